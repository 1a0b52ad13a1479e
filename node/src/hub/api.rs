//! The hub's three HTTP routes: a revision's commit, a commit's files, and a file's bytes.
//!
//! Validates everything from the server that becomes part of a local path. Sends the token only to
//! the endpoint's own origin.

use std::collections::BTreeMap;
use std::io::Read;
use std::ops::Range;
use std::time::Duration;

use atelier_peer::config::HubId;
use reqwest::blocking::{Client, Response};
use reqwest::header::{LINK, LOCATION, RANGE, RETRY_AFTER};
use reqwest::redirect::Policy;
use reqwest::{StatusCode, Url};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::retry::{reset_s, retried};
use super::{HubError, Progress};

const REDIRECTS_MAX: usize = 10;
/// Pages of a file list, each with up to 1,000 entries.
const PAGES_MAX: usize = 100;
const JSON_BYTES_MAX: u64 = 16 << 20;
/// Between two progress reports while a response is read into memory.
const PIECE_BYTES: u64 = 64 << 10;

/// The files of a commit by path.
pub(super) type Tree = BTreeMap<String, RemoteFile>;

/// A file of a commit, in the format of the cache's `trees/`.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct RemoteFile {
    pub(super) size: u64,
    /// Git's SHA-1: of the content, or of the pointer for an LFS file.
    blob_id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) lfs_sha256: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    lfs_size: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    xet_hash: Option<String>,
}

impl RemoteFile {
    /// The digest of the content, which names its blob.
    pub(super) fn digest(&self) -> &str {
        self.lfs_sha256.as_deref().unwrap_or(&self.blob_id)
    }
}

#[derive(Deserialize)]
struct Revision {
    sha: String,
}

#[derive(Deserialize)]
struct Siblings {
    #[serde(default)]
    siblings: Vec<Listed>,
}

/// An entry of a tree or, with the aliases, of [`Siblings`].
#[derive(Deserialize)]
struct Listed {
    #[serde(default, rename = "type")]
    kind: String,
    #[serde(alias = "rfilename")]
    path: String,
    #[serde(default, alias = "blobId")]
    oid: String,
    #[serde(default)]
    size: u64,
    lfs: Option<Lfs>,
    #[serde(rename = "xetHash")]
    xet_hash: Option<String>,
}

#[derive(Deserialize)]
struct Lfs {
    oid: Option<String>,
    sha256: Option<String>,
}

/// A client for one repository.
pub(super) struct Api {
    client: Client,
    endpoint: Url,
    token: Option<String>,
    pub(super) id: HubId,
}

impl Api {
    pub(super) fn new(
        endpoint: &str,
        token: Option<String>,
        timeout: Duration,
        id: &HubId,
    ) -> Result<Self, HubError> {
        let url = Url::parse(endpoint).ok().filter(|url| ["http", "https"].contains(&url.scheme()));
        let endpoint = url.ok_or_else(|| {
            HubError::Permanent(format!("HF_ENDPOINT: expected https://HOST, got {endpoint}"))
        })?;
        atelier_net::tls::install_crypto_provider();
        let agent = concat!("atelier/", env!("CARGO_PKG_VERSION"));
        let client = Client::builder().redirect(Policy::none()).timeout(timeout).user_agent(agent);
        let client = client.build().map_err(|error| {
            HubError::Permanent(format!(
                "cannot set up HTTPS: {}; install ca-certificates, or set SSL_CERT_FILE",
                described(error)
            ))
        })?;
        Ok(Api { client, endpoint, token, id: id.clone() })
    }

    /// Resolves the id's revision to a commit.
    pub(super) fn commit(&self, progress: Progress) -> Result<String, HubError> {
        let url = self.url(&["api", "models"], ["revision", &self.id.revision]);
        let (Revision { sha }, _) = self.json(&url, progress)?;
        if is_hex(&sha, 40) { Ok(sha) } else { Err(invalid("commit", &sha)) }
    }

    /// Lists the files of a commit.
    pub(super) fn tree(&self, commit: &str, progress: Progress) -> Result<Tree, HubError> {
        let mut url = self.url(&["api", "models"], ["tree", commit]);
        url.set_query(Some("recursive=true"));
        let mut tree = Tree::new();
        for _ in 0..PAGES_MAX {
            let (page, next): (Vec<Listed>, _) = match self.json(&url, progress) {
                Err(HubError::Unavailable(_)) => return self.siblings(commit, progress),
                page => page?,
            };
            for listed in page.into_iter().filter(|listed| listed.kind == "file") {
                let (path, file) = validated(listed)?;
                tree.insert(path, file);
            }
            let Some(next) = next else { return Ok(tree) };
            url = next;
        }
        Err(HubError::Permanent(format!("the file list has more than {PAGES_MAX} pages")))
    }

    /// Lists the files on a mirror that has no route for trees.
    fn siblings(&self, commit: &str, progress: Progress) -> Result<Tree, HubError> {
        let mut url = self.url(&["api", "models"], ["revision", commit]);
        url.set_query(Some("blobs=true"));
        let (Siblings { siblings }, _) = self.json(&url, progress)?;

        if siblings.iter().all(|listed| listed.oid.is_empty()) {
            return Err(HubError::Permanent(format!(
                "{} has {}, but does not list its files with their digests; set HF_ENDPOINT to another mirror, or download the model with another tool and pass its directory",
                host(&url),
                self.id.repository
            )));
        }
        siblings.into_iter().map(validated).collect()
    }

    /// Requests a file from `offset` on. A server that ignores the range sends all of it with 200.
    pub(super) fn file(&self, commit: &str, name: &str, offset: u64) -> Result<Response, HubError> {
        let range = (offset > 0).then(|| format!("bytes={offset}-"));
        self.get(self.file_url(commit, name), range.as_deref())
    }

    /// Reads a non-empty range of a file. Returns nothing if the server cannot skip to its start.
    pub(super) fn range(
        &self,
        commit: &str,
        name: &str,
        range: Range<u64>,
        progress: Progress,
    ) -> Result<Vec<u8>, HubError> {
        let header = format!("bytes={}-{}", range.start, range.end - 1);
        retried(progress, |progress| {
            let response = self.get(self.file_url(commit, name), Some(&header))?;
            if range.start > 0 && response.status() != StatusCode::PARTIAL_CONTENT {
                return Ok(Vec::new());
            }
            body(response, range.end - range.start, progress)
        })
    }

    fn file_url(&self, commit: &str, name: &str) -> Url {
        self.url(&[], ["resolve", commit].into_iter().chain(name.split('/')))
    }

    /// Percent-encodes `before`, the repository and `after` as path segments.
    fn url<'b>(&self, before: &[&str], after: impl IntoIterator<Item = &'b str>) -> Url {
        let mut url = self.endpoint.clone();
        url.path_segments_mut()
            .expect("an HTTP URL has a path")
            .pop_if_empty()
            .extend(before)
            .extend(self.id.repository.split('/'))
            .extend(after);
        url
    }

    /// Returns a JSON document and the URL of its next page.
    fn json<T: DeserializeOwned>(
        &self,
        url: &Url,
        progress: Progress,
    ) -> Result<(T, Option<Url>), HubError> {
        let (next, body) = retried(progress, |progress| {
            let response = self.get(url.clone(), None)?;
            Ok((next_page(&response), body(response, JSON_BYTES_MAX, progress)?))
        })?;
        let document = serde_json::from_slice(&body).map_err(|error| {
            let host = host(url);
            HubError::Permanent(format!(
                "unexpected response from {host}: {error}; check HF_ENDPOINT"
            ))
        })?;
        Ok((document, next))
    }

    fn get(&self, mut url: Url, range: Option<&str>) -> Result<Response, HubError> {
        for _ in 0..=REDIRECTS_MAX {
            let mut request = self.client.get(url.clone());
            if let Some(token) = &self.token
                && url.origin() == self.endpoint.origin()
            {
                request = request.bearer_auth(token);
            }
            if let Some(range) = range {
                request = request.header(RANGE, range);
            }
            // The URL of a redirect carries a signature, which must not reach the log.
            let response = request.send().map_err(|error| {
                let reason = described(error.without_url());
                HubError::Transient(format!("cannot reach {}: {reason}", host(&url)))
            })?;
            let location = header(&response, LOCATION.as_str()).and_then(|to| url.join(to).ok());
            match location {
                Some(to) if response.status().is_redirection() => url = to,
                _ if response.status().is_success() => return Ok(response),
                _ => return Err(self.refusal(&response)),
            }
        }
        Err(HubError::Permanent(format!("more than {REDIRECTS_MAX} redirects; check HF_ENDPOINT")))
    }

    fn refusal(&self, response: &Response) -> HubError {
        let HubId { repository, revision, .. } = &self.id;
        let status = response.status();
        let reply = format!("{} returned {status}", host(response.url()));
        if let Some(error) = self.retryable(response, &reply) {
            return error;
        }

        let token = match self.token {
            Some(_) => "check that the token (HF_TOKEN) has access",
            None => "set HF_TOKEN",
        };
        let remedy = match (header(response, "x-error-code"), status.as_u16()) {
            (Some("RevisionNotFound"), _) => format!("{repository} has no revision {revision}"),
            (Some("GatedRepo"), _) => {
                format!("accept the terms of {repository} on the hub and {token}")
            }
            // Without a token, the hub also returns 401 for a repository that does not exist.
            (_, 401 | 403 | 404) => {
                format!("check the spelling of {repository}; if it is private, {token}")
            }
            _ => "check HF_ENDPOINT".to_owned(),
        };
        HubError::Unavailable(format!("{reply}; {remedy}"))
    }

    /// Returns the error for a refusal that may pass.
    fn retryable(&self, response: &Response, reply: &str) -> Option<HubError> {
        let status = response.status();
        let is_limited = status == StatusCode::TOO_MANY_REQUESTS;
        // A CDN refuses a signature that has expired, and a retry gets a new one from the hub.
        let is_from_cdn = response.url().origin() != self.endpoint.origin()
            && header(response, "x-error-code").is_none();
        let is_expired = is_from_cdn && status == StatusCode::FORBIDDEN;
        let is_outage = status == StatusCode::REQUEST_TIMEOUT || status.is_server_error();
        if !(is_limited || is_expired || is_outage) {
            return None;
        }

        let retry_after = header(response, RETRY_AFTER.as_str()).and_then(|text| text.parse().ok());
        let wait_s = header(response, "ratelimit").and_then(reset_s).max(retry_after);
        let mut reason = match wait_s {
            Some(wait_s) => format!("{reply} and asks to wait {wait_s} s"),
            None if is_limited => reply.to_owned(),
            None => return Some(HubError::Transient(reply.to_owned())),
        };
        if is_limited && self.token.is_none() {
            reason += "; set HF_TOKEN for a higher rate limit";
        }
        Some(HubError::Busy { reason, wait_s: wait_s.unwrap_or(0) })
    }
}

/// Reads the first `bytes_max` bytes of a response.
fn body(response: Response, bytes_max: u64, progress: Progress) -> Result<Vec<u8>, HubError> {
    let mut rest = response.take(bytes_max);
    let mut body = Vec::new();
    loop {
        match rest.by_ref().take(PIECE_BYTES).read_to_end(&mut body) {
            Ok(0) => return Ok(body),
            Ok(_) => progress(0, 0),
            Err(error) => return Err(HubError::Transient(described(error))),
        }
    }
}

/// Returns whether `text` is a digest of so many lowercase hexadecimal digits.
pub(super) fn is_hex(text: &str, digits: usize) -> bool {
    text.len() == digits && text.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'))
}

/// Formats an error with its causes.
pub(super) fn described(error: impl Into<anyhow::Error>) -> String {
    format!("{:#}", error.into())
}

fn validated(listed: Listed) -> Result<(String, RemoteFile), HubError> {
    let Listed { path, oid: blob_id, size, lfs, xet_hash, .. } = listed;
    let (lfs_sha256, lfs_size) =
        lfs.map(|lfs| (lfs.oid.or(lfs.sha256).unwrap_or_default(), size)).unzip();
    let file = RemoteFile { size, blob_id, lfs_sha256, lfs_size, xet_hash };
    if !HubId::is_safe_path(&path) {
        return Err(invalid("path", &path));
    }
    if !is_hex(file.digest(), if lfs_size.is_some() { 64 } else { 40 }) {
        return Err(invalid("digest", file.digest()));
    }
    Ok((path, file))
}

fn invalid(what: &str, got: &str) -> HubError {
    HubError::Permanent(format!("the hub sent the invalid {what} {got:?}; check HF_ENDPOINT"))
}

/// Reads `Link: <URL>; rel="next"` (RFC 8288).
fn next_page(response: &Response) -> Option<Url> {
    let mut links = header(response, LINK.as_str())?.split('<').filter_map(|it| it.split_once('>'));
    let (target, _) =
        links.find(|(_, parameters)| parameters.replace('"', "").contains("rel=next"))?;
    response.url().join(target).ok()
}

fn header<'a>(response: &'a Response, name: &str) -> Option<&'a str> {
    response.headers().get(name)?.to_str().ok()
}

fn host(url: &Url) -> &str {
    url.host_str().unwrap_or("the hub")
}
