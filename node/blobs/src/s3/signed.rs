//! The requests that `object_store` cannot make, sent with its signer, keys and HTTP client.
//!
//! It sends no `Content-MD5`, which Object Lock requires and every S3 service accepts. It also fails
//! a whole listing for one foreign name that is not a valid path, such as `a//b`, and takes
//! almost any response with status 200 for a finished copy.

use super::within;
use crate::names::{Failure, check_name};
use crate::s3_errors::{element, failure, failure_of_connection, failure_of_response};
use atelier_ports::blobs::BlobFault;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use md5::{Digest, Md5};
use object_store::aws::{AwsAuthorizer, AwsCredentialProvider};
use object_store::client::{HttpClient, HttpRequest, HttpResponse};
use reqwest::header::{CONTENT_LENGTH, CONTENT_TYPE, HeaderValue};
use reqwest::{Method, StatusCode};
use serde::Deserialize;
use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// The most keys that S3 lists in one response.
const PAGE_KEYS_MAX: usize = 1_000;

/// The client of one bucket.
#[derive(Clone)]
pub(super) struct Signed {
    pub(super) http: HttpClient,
    pub(super) credentials: AwsCredentialProvider,
    pub(super) region: String,
    /// The bucket's URL, without a final `/`.
    pub(super) url: String,
    /// Whether a version that a write was given is also seen by a read.
    pub(super) has_real_versions: Arc<OnceLock<bool>>,
}

/// A listing, or one page of it.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Listing {
    #[serde(default)]
    pub(super) contents: Vec<Object>,
    #[serde(default)]
    pub(super) common_prefixes: Vec<Folder>,
    /// Required, so that a web server's page is not taken for an empty bucket.
    is_truncated: bool,
    next_continuation_token: Option<String>,
    next_marker: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Object {
    pub(super) key: String,
    pub(super) size: u64,
    #[serde(default)]
    pub(super) e_tag: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Folder {
    pub(super) prefix: String,
}

impl Signed {
    /// Stores an object, and returns whether the bucket gave it a version.
    pub(super) async fn put(
        &self,
        key: &str,
        bytes: Bytes,
        media_type: Option<&'static str>,
    ) -> Result<bool, Failure> {
        let md5 = STANDARD.encode(Md5::digest(&bytes));
        let (length, mut request) = (bytes.len(), HttpRequest::new(bytes.into()));
        *request.method_mut() = Method::PUT;

        let headers = request.headers_mut();
        headers.insert(CONTENT_LENGTH, length.into());
        headers.insert("content-md5", HeaderValue::try_from(md5).expect("base64 is a valid value"));
        if let Some(media_type) = media_type {
            headers.insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
        }

        let path = encode(key, "/");
        if !has_version(&self.send(request, &path).await?) {
            return Ok(false);
        }

        // Cloudflare R2 keeps no versions, but names one for each write.
        if self.has_real_versions.get().is_none()
            && let Ok(read) = self.send(HttpRequest::new(Bytes::new().into()), &path).await
        {
            self.has_real_versions.get_or_init(|| has_version(&read));
        }
        Ok(self.has_real_versions.get() != Some(&false))
    }

    /// Copies `source`, which is `BUCKET/KEY`, within the service.
    pub(super) async fn copy(&self, source: &str, key: &str) -> Result<(), Failure> {
        let mut request = HttpRequest::new(Bytes::new().into());
        *request.method_mut() = Method::PUT;
        let source = HeaderValue::try_from(encode(source, "/")).expect("it is percent-encoded");
        request.headers_mut().insert("x-amz-copy-source", source);
        request.headers_mut().insert(CONTENT_LENGTH, 0.into());

        // A copy that fails after it has begun still has the status 200.
        match text_of(self.send(request, &encode(key, "/")).await?).await? {
            xml if xml.contains("</CopyObjectResult>") => Ok(()),
            xml if xml.is_empty() => Err((BlobFault::Denied, "the copy was ignored".to_owned())),
            xml => Err(failure_of_response(StatusCode::OK, &xml)),
        }
    }

    /// Lists the keys that begin with `prefix`. With `is_shallow`, deeper ones are given as folders.
    pub(super) async fn list(
        &self,
        prefix: &str,
        is_shallow: bool,
        page_timeout: Duration,
    ) -> Result<Listing, Failure> {
        let delimiter = if is_shallow { "&delimiter=%2F" } else { "" };
        let first = format!("?list-type=2&prefix={}{delimiter}", encode(prefix, ""));
        let (mut all, mut query) = (Listing::default(), first.clone());
        loop {
            let (page, more) = self.read_listing(&query, "", page_timeout).await?;
            all.contents.extend(page.contents);
            all.common_prefixes.extend(page.common_prefixes);
            let Some(more) = more else { return Ok(all) };
            query = format!("{first}{more}");
        }
    }

    /// Lists the first `limit` valid keys that begin with `prefix` and sort after `after`.
    ///
    /// Some services ignore `start-after` or `max-keys`, which only costs time.
    pub(super) async fn list_page(
        &self,
        prefix: &str,
        after: &str,
        limit: usize,
        page_timeout: Duration,
    ) -> Result<Vec<String>, Failure> {
        let mut first = format!("?list-type=2&prefix={}", encode(prefix, ""));
        // MinIO rejects a start outside of the prefix.
        if after.starts_with(prefix) && after != prefix {
            first = format!("{first}&start-after={}", encode(after, ""));
        }
        let mut query = format!("{first}&max-keys={}", limit.clamp(1, PAGE_KEYS_MAX));
        let mut keys = BTreeSet::new();
        let is_wanted = |key: &String| {
            key.as_str() > after
                && key.strip_prefix(prefix).is_some_and(|it| check_name(it).is_ok())
        };
        loop {
            let (page, more) = self.read_listing(&query, after, page_timeout).await?;
            keys.extend(page.contents.into_iter().map(|it| it.key).filter(is_wanted));
            match more.filter(|_| keys.len() < limit) {
                Some(more) => query = format!("{first}{more}"),
                None => return Ok(keys.into_iter().take(limit).collect()),
            }
        }
    }

    /// Returns one page of a listing and, unless it is the last, the parameter for the next one.
    ///
    /// A service without ListObjectsV2 continues from a marker, which skips the keys up to `after`.
    async fn read_listing(
        &self,
        query: &str,
        after: &str,
        timeout: Duration,
    ) -> Result<(Listing, Option<String>), Failure> {
        let xml = match within(timeout, self.get(query)).await? {
            Err((_, detail)) if detail.starts_with("NotImplemented") => {
                within(timeout, self.get(&query.replace("list-type=2&", ""))).await??
            }
            xml => xml?,
        };
        let invalid = |why| (BlobFault::Other, format!("the listing is invalid: {why}"));
        let mut page: Listing =
            quick_xml::de::from_str(&xml).map_err(|error| invalid(error.to_string()))?;
        if !page.is_truncated {
            return Ok((page, None));
        }

        if let Some(token) = page.next_continuation_token.take().filter(|token| !token.is_empty()) {
            return Ok((page, Some(format!("&continuation-token={}", encode(&token, "")))));
        }

        let last = page.contents.last().map(|object| object.key.as_str());
        let marker = page.next_marker.as_deref().max(last).unwrap_or_default();
        let more = format!("&marker={}", encode(marker.max(after), ""));
        if query.ends_with(&more) {
            return Err(invalid("the service repeats a page".to_owned()));
        }
        Ok((page, Some(more)))
    }

    /// Whether a lifecycle rule expires the old versions of the keys that begin with `prefix`.
    pub(super) async fn expires_versions(&self, prefix: &str) -> Result<bool, Failure> {
        let applies = |rule: &str| {
            element(rule, "Status") == Some("Enabled")
                && rule.contains("<NoncurrentVersionExpiration>")
                && prefix.starts_with(element(rule, "Prefix").unwrap_or_default())
        };
        Ok(self.get("?lifecycle=").await?.split("<Rule>").any(applies))
    }

    /// Whether the bucket has versioning, or has had it: a suspended one keeps its old versions.
    pub(super) async fn has_versioning(&self) -> Result<bool, Failure> {
        let xml = self.get("?versioning=").await?;
        Ok(matches!(element(&xml, "Status"), Some("Enabled" | "Suspended")))
    }

    async fn get(&self, query: &str) -> Result<String, Failure> {
        text_of(self.send(HttpRequest::new(Bytes::new().into()), query).await?).await
    }

    async fn send(&self, mut request: HttpRequest, rest: &str) -> Result<HttpResponse, Failure> {
        let uri = format!("{}/{rest}", self.url).parse();
        *request.uri_mut() =
            uri.map_err(|_| (BlobFault::Other, "the name is too long".to_owned()))?;
        let keys = self.credentials.get_credential().await.map_err(|error| failure(&error))?;
        let signed =
            AwsAuthorizer::new(&keys, "s3", &self.region).try_authorize(&mut request, None);
        signed.map_err(|error| failure(&error))?;
        let response = self.http.execute(request).await;
        let response = response.map_err(|error| failure_of_connection(&error))?;
        match response.status() {
            status if status.is_success() => Ok(response),
            status => {
                Err(failure_of_response(status, &text_of(response).await.unwrap_or_default()))
            }
        }
    }
}

fn has_version(response: &HttpResponse) -> bool {
    response.headers().get("x-amz-version-id").is_some_and(|version| version != "null")
}

async fn text_of(response: HttpResponse) -> Result<String, Failure> {
    let body = response.into_body().bytes().await.map_err(|error| failure_of_connection(&error))?;
    Ok(String::from_utf8_lossy(&body).into_owned())
}

/// Percent-encodes all but the unreserved characters and `also`, as Signature Version 4 requires.
fn encode(text: &str, also: &str) -> String {
    let is_plain = |byte: u8| {
        byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) || also.as_bytes().contains(&byte)
    };
    let encode = |byte: u8| match is_plain(byte) {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    text.bytes().map(encode).collect()
}
