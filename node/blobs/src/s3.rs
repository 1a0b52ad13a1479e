//! Objects in an S3-compatible bucket.
//!
//! Requests run on the store's own threads. Signing hashes the whole object, and TLS encrypts it;
//! neither may delay the node's tasks.

pub(crate) mod folder;
mod signed;

use crate::credentials::Credentials;
use crate::names::{Failure, check_directory, check_name, join};
use crate::s3_errors::{failure, is_missing_object};
use crate::settings::{Bucket, ConfigError, StorageSettings};
use crate::transfer_time;
use atelier_ports::blobs::{BLOB_PIECE_BYTES, BlobError, BlobFault, BlobStore, Listed};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::client::{HttpConnector, ReqwestConnector};
use object_store::path::Path;
use object_store::{ClientOptions, ObjectStoreExt, RetryConfig};
use reqwest::Url;
use signed::Signed;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

const THREADS: usize = 2;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The pauses between attempts, in 120ths of the timeout: 0.25 s to 4 s. Callers then retry on their
/// own schedule, and report the failure meanwhile.
const PAUSES: [u32; 5] = [1, 2, 4, 8, 16];
/// The variables through which EKS and ECS give a pod or a task its role.
const ROLE_VARIABLES: [(&str, AmazonS3ConfigKey); 6] = [
    ("AWS_WEB_IDENTITY_TOKEN_FILE", AmazonS3ConfigKey::WebIdentityTokenFile),
    ("AWS_ROLE_ARN", AmazonS3ConfigKey::RoleArn),
    ("AWS_ROLE_SESSION_NAME", AmazonS3ConfigKey::RoleSessionName),
    ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", AmazonS3ConfigKey::ContainerCredentialsRelativeUri),
    ("AWS_CONTAINER_CREDENTIALS_FULL_URI", AmazonS3ConfigKey::ContainerCredentialsFullUri),
    ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", AmazonS3ConfigKey::ContainerAuthorizationTokenFile),
];

/// A store in a bucket. Dropping a call cancels its request.
pub(crate) struct S3Blobs {
    client: AmazonS3,
    signed: Signed,
    /// Whether the last write got a version.
    is_versioned: AtomicBool,
    prefix: String,
    location: String,
    timeout: Duration,
    /// `None` only during `drop`.
    runtime: Option<Runtime>,
}

impl S3Blobs {
    /// Builds the client. `timeout` is how long a call may take without transferring data.
    pub(crate) fn open(
        settings: &StorageSettings,
        bucket: Bucket,
        credentials: Credentials,
        timeout: Duration,
    ) -> Result<S3Blobs, ConfigError> {
        let url = settings.bucket_url(&bucket.name)?;
        // Fails only if a provider is installed already.
        #[expect(deprecated, reason = "ring has no post-quantum key exchange")]
        let _ = tokio_rustls::rustls::crypto::ring::default_provider().install_default();

        let builder = AmazonS3Builder::new()
            .with_bucket_name(&bucket.name)
            .with_region(settings.signing_region()?)
            // This only means that the endpoint includes the bucket, as it does in any style.
            .with_virtual_hosted_style_request(true)
            .with_endpoint(url.as_str().trim_end_matches('/'))
            .with_client_options(client_options(&url))
            // `call` retries, also after a transfer has begun.
            .with_retry(RetryConfig { max_retries: 0, ..RetryConfig::default() })
            // Not every service has it.
            .with_disable_bulk_delete(true);
        let builder = match credentials {
            Credentials::Keys(keys) => builder.with_credentials(std::sync::Arc::new(keys)),
            // Without these variables, the client queries the instance metadata service.
            Credentials::Instance => ROLE_VARIABLES.iter().fold(builder, |builder, (name, key)| {
                match std::env::var(name) {
                    Ok(value) if !value.is_empty() => builder.with_config(*key, value),
                    _ => builder,
                }
            }),
        };
        let no_https = |error| {
            let detail = failure(&error).1;
            let problem = format!("cannot set up HTTPS ({detail}); install ca-certificates");
            ConfigError::new("endpoint", problem)
        };
        let client = builder.build().map_err(no_https)?;
        let signed = Signed {
            http: ReqwestConnector::default().connect(&client_options(&url)).map_err(no_https)?,
            credentials: client.credentials().clone(),
            region: settings.signing_region()?.to_owned(),
            url: url.as_str().trim_end_matches('/').to_owned(),
            has_real_versions: Default::default(),
        };
        let mut runtime = Builder::new_multi_thread();
        let runtime = runtime.worker_threads(THREADS).thread_name("object-storage").enable_all();
        let runtime = runtime.build().map_err(|error| {
            ConfigError::new("url", format!("cannot start the client's threads: {error}"))
        })?;
        let location = join(&format!("s3://{}", bucket.name), &bucket.prefix);
        let (prefix, is_versioned, runtime) =
            (bucket.prefix, AtomicBool::new(false), Some(runtime));
        Ok(S3Blobs { client, signed, is_versioned, prefix, location, timeout, runtime })
    }

    /// Makes a request, and repeats it after a failure that may pass.
    fn call<'a, T, F>(
        &'a self,
        name: &'a str,
        check: fn(&str) -> Result<(), Failure>,
        request: impl Fn(AmazonS3, Path, Duration) -> F + Send + Sync + 'a,
    ) -> BoxFuture<'a, Result<T, BlobError>>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Failure>> + Send + 'static,
    {
        let result = async move {
            check(name)?;
            // Unlike `Path::from`, this does not percent-encode the name.
            let path = Path::parse(join(&self.prefix, name))
                .map_err(|error| (BlobFault::Other, error.to_string()))?;
            let runtime = self.runtime.as_ref().expect("the store has not been dropped");
            let (mut pauses, mut slow_attempts) = (PAUSES.into_iter(), 0);
            loop {
                let begun = Instant::now();
                let task = runtime.spawn(request(self.client.clone(), path.clone(), self.timeout));
                let joined = AbortOnDropHandle::new(task).await;
                let result = joined.map_err(|error| (BlobFault::Other, error.to_string()))?;
                slow_attempts += u32::from(begun.elapsed() >= self.timeout);
                let may_pass =
                    matches!(result, Err((BlobFault::Unreachable | BlobFault::Other, _)));
                match pauses.next().filter(|_| may_pass && slow_attempts < 2) {
                    Some(pause) => tokio::time::sleep(self.timeout * pause / 120).await,
                    None => return result,
                }
            }
        };
        Box::pin(async move {
            let object = join(&self.location, name);
            result.await.map_err(|(cause, detail)| BlobError { object, cause, detail })
        })
    }
}

impl Drop for S3Blobs {
    fn drop(&mut self) {
        // Dropping a runtime blocks, which panics in async code.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl BlobStore for S3Blobs {
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> BoxFuture<'a, Result<(), BlobError>> {
        self.put_as(name, bytes, None)
    }

    fn put_as<'a>(
        &'a self,
        name: &'a str,
        bytes: Bytes,
        media_type: Option<&'static str>,
    ) -> BoxFuture<'a, Result<(), BlobError>> {
        let put = move || {
            let bytes = bytes.clone();
            self.call(name, check_name, move |_, path, timeout| {
                let (signed, bytes) = (self.signed.clone(), bytes.clone());
                let limit = timeout + transfer_time(bytes.len() as u64);
                async move { within(limit, signed.put(path.as_ref(), bytes, media_type)).await? }
            })
        };
        Box::pin(async move {
            let is_versioned = match put().await {
                // MinIO sometimes denies a valid put that races with deletes in the same folder.
                Err(error) if error.cause == BlobFault::Denied => put().await?,
                stored => stored?,
            };
            self.is_versioned.store(is_versioned, Ordering::Relaxed);
            Ok(())
        })
    }

    fn get<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Bytes>, BlobError>> {
        self.call(name, check_name, get)
    }

    fn list<'a>(&'a self, directory: &'a str) -> BoxFuture<'a, Result<Vec<Listed>, BlobError>> {
        self.call(directory, check_directory, |_, path, timeout| {
            list(self.signed.clone(), path, timeout, directory.to_owned())
        })
    }

    fn list_page<'a>(
        &'a self,
        directory: &'a str,
        after: &'a str,
        limit: usize,
    ) -> BoxFuture<'a, Result<Vec<String>, BlobError>> {
        self.call(directory, check_directory, move |_, path, timeout| {
            let root =
                if self.prefix.is_empty() { String::new() } else { format!("{}/", self.prefix) };
            let (signed, after) = (self.signed.clone(), format!("{root}{after}"));
            async move {
                let keys = signed.list_page(&prefix_of(&path), &after, limit, timeout).await?;
                Ok(keys.iter().filter_map(|key| key.strip_prefix(&root)).map(Into::into).collect())
            }
        })
    }

    fn folders<'a>(&'a self, directory: &'a str) -> BoxFuture<'a, Result<Vec<String>, BlobError>> {
        self.call(directory, check_directory, |_, path, timeout| {
            folders(self.signed.clone(), path, timeout)
        })
    }

    fn list_tags<'a>(
        &'a self,
        directory: &'a str,
    ) -> BoxFuture<'a, Result<BTreeMap<String, String>, BlobError>> {
        self.call(directory, check_directory, |_, path, timeout| {
            list_tags(self.signed.clone(), path, timeout, directory.to_owned())
        })
    }

    fn copy<'a>(&'a self, from: &'a str, to: &'a str) -> BoxFuture<'a, Result<(), BlobError>> {
        self.call(to, check_name, move |_, path, timeout| {
            let signed = self.signed.clone();
            let source = check_name(from).map(|()| join(&self.location["s3://".len()..], from));
            async move { within(timeout, signed.copy(&source?, path.as_ref())).await? }
        })
    }

    fn keeps_deleted<'a>(&'a self, directory: &'a str) -> BoxFuture<'a, bool> {
        let expires = self.call(directory, check_directory, |_, path, timeout| {
            let signed = self.signed.clone();
            async move { within(timeout, signed.expires_versions(&prefix_of(&path))).await? }
        });
        Box::pin(
            async move { self.is_versioned.load(Ordering::Relaxed) && expires.await != Ok(true) },
        )
    }

    fn has_versions(&self) -> BoxFuture<'_, bool> {
        // This needs a permission of its own. Without it, only a write shows versions.
        let asked = self.call("", check_directory, |_, _, timeout| {
            let signed = self.signed.clone();
            async move { within(timeout, signed.has_versioning()).await? }
        });
        Box::pin(
            async move { self.is_versioned.load(Ordering::Relaxed) || asked.await == Ok(true) },
        )
    }

    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), BlobError>> {
        self.call(name, check_name, |client, path, timeout| async move {
            match within(timeout, client.delete(&path)).await? {
                Err(error) if !is_missing_object(&error) => Err(failure(&error)),
                _ => Ok(()),
            }
        })
    }

    fn location(&self) -> &str {
        &self.location
    }
}

fn client_options(url: &Url) -> ClientOptions {
    let is_plain = url.scheme() == "http";
    let options = ClientOptions::new()
        .with_allow_http(is_plain)
        .with_no_system_certificates(is_plain)
        .with_connect_timeout(CONNECT_TIMEOUT)
        // Each call has its own limit, which depends on the object's size.
        .with_timeout_disabled();
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    if host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback()) {
        // Naming a proxy that is never used is the only way to ignore those of the environment.
        return options.with_proxy_url(url.as_str()).with_proxy_excludes(host);
    }
    options
}

async fn get(client: AmazonS3, path: Path, timeout: Duration) -> Result<Option<Bytes>, Failure> {
    let response = match within(timeout, client.get(&path)).await? {
        Ok(response) => response,
        Err(error) if is_missing_object(&error) => return Ok(None),
        Err(error) => return Err(failure(&error)),
    };
    let size = response.meta.size;
    let read = async {
        let mut bytes = Vec::with_capacity(size.min(BLOB_PIECE_BYTES as u64) as usize);
        let mut chunks = response.into_stream();
        while let Some(chunk) = within(timeout, chunks.next()).await? {
            bytes.extend_from_slice(&chunk.map_err(|error| failure(&error))?);
        }
        Ok(Some(bytes.into()))
    };
    within(timeout + transfer_time(size), read).await?
}

/// Returns what the keys below a directory begin with.
fn prefix_of(path: &Path) -> String {
    if path.as_ref().is_empty() { String::new() } else { format!("{path}/") }
}

async fn folders(signed: Signed, path: Path, timeout: Duration) -> Result<Vec<String>, Failure> {
    let prefix = prefix_of(&path);
    let listed = signed.list(&prefix, true, timeout).await?.common_prefixes;
    let names = listed.iter().filter_map(|it| it.prefix.strip_prefix(&prefix)?.strip_suffix('/'));
    let mut names: Vec<_> = names.filter(|it| check_name(it).is_ok()).map(str::to_owned).collect();
    names.sort();
    Ok(names)
}

/// Leaves out foreign keys that are not valid names.
async fn list(
    signed: Signed,
    path: Path,
    timeout: Duration,
    directory: String,
) -> Result<Vec<Listed>, Failure> {
    let (prefix, mut sizes) = (prefix_of(&path), BTreeMap::new());
    for object in signed.list(&prefix, false, timeout).await?.contents {
        if let Some(name) = object.key.strip_prefix(&prefix).filter(|it| check_name(it).is_ok()) {
            sizes.insert(join(&directory, name), object.size);
        }
    }
    // Web consoles create an empty object for each folder.
    let is_folder = |name: &str| {
        let below = format!("{name}/");
        sizes.range(below.clone()..).next().is_some_and(|(next, _)| next.starts_with(&below))
    };
    let objects = sizes.iter().filter(|(name, bytes)| **bytes > 0 || !is_folder(name));
    Ok(objects.map(|(name, &bytes)| Listed { name: name.clone(), bytes }).collect())
}

async fn list_tags(
    signed: Signed,
    path: Path,
    timeout: Duration,
    directory: String,
) -> Result<BTreeMap<String, String>, Failure> {
    let (prefix, mut tags) = (prefix_of(&path), BTreeMap::new());
    for object in signed.list(&prefix, false, timeout).await?.contents {
        if let Some(name) = object.key.strip_prefix(&prefix).filter(|it| check_name(it).is_ok()) {
            tags.insert(join(&directory, name), format!("{} {}", object.size, object.e_tag));
        }
    }
    Ok(tags)
}

async fn within<T>(limit: Duration, future: impl Future<Output = T>) -> Result<T, Failure> {
    let result = tokio::time::timeout(limit, future).await;
    result.map_err(|_| (BlobFault::Unreachable, format!("timed out after {} s", limit.as_secs())))
}
