//! Objects in an S3-compatible bucket.
//!
//! Requests run on the store's own threads. Signing hashes the whole object, and TLS encrypts it;
//! neither may delay the node's tasks.

pub(crate) mod folder;

use crate::credentials::Credentials;
use crate::names::{Failure, check_directory, check_name, join};
use crate::s3_errors::{failure, is_missing_object};
use crate::settings::{Bucket, ConfigError, StorageSettings};
use crate::transfer_time;
use atelier_ports::blobs::{BLOB_PIECE_BYTES, BlobError, BlobFault, BlobStore, Listed};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::path::Path;
use object_store::{BackoffConfig, ClientOptions, ObjectStore, ObjectStoreExt, RetryConfig};
use reqwest::Url;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};
use tokio_util::task::AbortOnDropHandle;

const THREADS: usize = 2;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Few, because callers retry on their own schedule and report the failure meanwhile.
const RETRIES_MAX: usize = 2;

/// A store in a bucket. Dropping a call cancels its request.
pub(crate) struct S3Blobs {
    client: AmazonS3,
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
        let _ = tokio_rustls::rustls::crypto::ring::default_provider().install_default();
        let backoff = BackoffConfig {
            init_backoff: Duration::from_millis(200),
            max_backoff: Duration::from_secs(2),
            base: 2.0,
        };
        let builder = AmazonS3Builder::new()
            .with_bucket_name(&bucket.name)
            .with_region(settings.signing_region()?)
            // This only means that the endpoint includes the bucket, as it does in any style.
            .with_virtual_hosted_style_request(true)
            .with_endpoint(url.as_str().trim_end_matches('/'))
            .with_client_options(client_options(&url))
            .with_retry(RetryConfig { backoff, max_retries: RETRIES_MAX, retry_timeout: timeout })
            // Not every service has it.
            .with_disable_bulk_delete(true);
        let builder = match credentials {
            Credentials::Keys(keys) => builder.with_credentials(std::sync::Arc::new(keys)),
            // A client without keys queries the instance metadata service.
            Credentials::Instance => builder,
        };
        let client = builder.build().map_err(|error| {
            let detail = failure(&error).1;
            let problem = format!("cannot set up HTTPS ({detail}); install ca-certificates");
            ConfigError::new("endpoint", problem)
        })?;
        let mut runtime = Builder::new_multi_thread();
        let runtime = runtime.worker_threads(THREADS).thread_name("object-storage").enable_all();
        let runtime = runtime.build().map_err(|error| {
            ConfigError::new("url", format!("cannot start the client's threads: {error}"))
        })?;
        let location = join(&format!("s3://{}", bucket.name), &bucket.prefix);
        Ok(S3Blobs { client, prefix: bucket.prefix, location, timeout, runtime: Some(runtime) })
    }

    fn call<'a, T, F>(
        &'a self,
        name: &'a str,
        check: fn(&str) -> Result<(), Failure>,
        request: impl FnOnce(AmazonS3, Path, Duration) -> F + Send + 'a,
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
            let task = runtime.spawn(request(self.client.clone(), path, self.timeout));
            AbortOnDropHandle::new(task).await.map_err(|e| (BlobFault::Other, e.to_string()))?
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
        self.call(name, check_name, |client, path, timeout| async move {
            let limit = timeout + transfer_time(bytes.len() as u64);
            let stored = within(limit, client.put(&path, bytes.into())).await?;
            stored.map(drop).map_err(|error| failure(&error))
        })
    }

    fn get<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Bytes>, BlobError>> {
        self.call(name, check_name, get)
    }

    fn list<'a>(&'a self, directory: &'a str) -> BoxFuture<'a, Result<Vec<Listed>, BlobError>> {
        self.call(directory, check_directory, |client, path, timeout| {
            list(client, path, timeout, directory.to_owned())
        })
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

async fn list(
    client: AmazonS3,
    path: Path,
    timeout: Duration,
    directory: String,
) -> Result<Vec<Listed>, Failure> {
    let prefix = if path.as_ref().is_empty() { String::new() } else { format!("{path}/") };
    let mut sizes = BTreeMap::new();
    let mut objects = client.list(Some(&path));
    while let Some(object) = within(timeout, objects.next()).await? {
        let object = object.map_err(|error| failure(&error))?;
        if let Some(name) = object.location.as_ref().strip_prefix(&prefix) {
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

async fn within<T>(limit: Duration, future: impl Future<Output = T>) -> Result<T, Failure> {
    let result = tokio::time::timeout(limit, future).await;
    result.map_err(|_| (BlobFault::Unreachable, format!("timed out after {} s", limit.as_secs())))
}
