//! The hub's three HTTP routes: a revision's commit, a commit's files, and a file's bytes.
//!
//! Validates everything from the server that becomes part of a local path. Sends the token only to
//! the endpoint's own origin.

use std::collections::BTreeMap;
use std::io::Read;
use std::time::Duration;

use atelier_peer::config::HubId;
use reqwest::blocking::{Client, Response};
use reqwest::header::{LINK, LOCATION, RANGE};
use reqwest::redirect::Policy;
use reqwest::{StatusCode, Url};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{HubError, Progress};

const REDIRECTS_MAX: usize = 10;
/// Pages of a file list, each with up to 1,000 entries.
const PAGES_MAX: usize = 100;
const JSON_BYTES_MAX: u64 = 16 << 20;
/// Retries in a row without progress. The pause doubles each time.
const RETRIES_MAX: u32 = 5;
const RETRY_PAUSE: Duration = Duration::from_millis(250);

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
struct Listed {
    #[serde(rename = "type")]
    kind: String,
    path: String,
    #[serde(default)]
    oid: String,
    #[serde(default)]
    size: u64,
    lfs: Option<Lfs>,
    #[serde(rename = "xetHash")]
    xet_hash: Option<String>,
}

#[derive(Deserialize)]
struct Lfs {
    oid: String,
}

/// A client for one repository.
pub(super) struct Api<'a> {
    client: Client,
    endpoint: Url,
    token: Option<String>,
    id: &'a HubId,
}

impl<'a> Api<'a> {
    pub(super) fn new(
        endpoint: &str,
        token: Option<String>,
        timeout: Duration,
        id: &'a HubId,
    ) -> Result<Self, HubError> {
        let url = Url::parse(endpoint).ok().filter(|url| ["http", "https"].contains(&url.scheme()));
        let endpoint = url.ok_or_else(|| {
            HubError::Permanent(format!("HF_ENDPOINT: expected https://HOST, got {endpoint}"))
        })?;
        // Fails only if a provider is installed already.
        let _ = tokio_rustls::rustls::crypto::ring::default_provider().install_default();
        let agent = concat!("atelier/", env!("CARGO_PKG_VERSION"));
        let client = Client::builder().redirect(Policy::none()).timeout(timeout).user_agent(agent);
        let client = client.build().map_err(|error| {
            HubError::Permanent(format!("cannot set up HTTPS: {}", described(error)))
        })?;
        Ok(Api { client, endpoint, token, id })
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
            let (page, next): (Vec<Listed>, _) = self.json(&url, progress)?;
            for listed in page.into_iter().filter(|listed| listed.kind == "file") {
                let (path, file) = validated(listed)?;
                tree.insert(path, file);
            }
            let Some(next) = next else { return Ok(tree) };
            url = next;
        }
        Err(HubError::Permanent(format!("the file list has more than {PAGES_MAX} pages")))
    }

    /// Requests a file from `offset` on. A server that ignores the range sends all of it with 200.
    pub(super) fn file(&self, commit: &str, name: &str, offset: u64) -> Result<Response, HubError> {
        self.get(self.url(&[], ["resolve", commit].into_iter().chain(name.split('/'))), offset)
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
        let mut retries = Retries::default();
        let (body, next) = loop {
            progress(0, 0);
            let attempt = self.get(url.clone(), 0).and_then(|response| {
                let (next, mut body) = (next_page(&response), Vec::new());
                let read = response.take(JSON_BYTES_MAX).read_to_end(&mut body);
                read.map_err(|error| HubError::Transient(described(error)))?;
                Ok((body, next))
            });
            match attempt {
                Ok(page) => break page,
                Err(error) => retries.wait_or_fail(error)?,
            }
        };
        let document = serde_json::from_slice(&body).map_err(|error| {
            let host = host(url);
            HubError::Permanent(format!(
                "unexpected response from {host}: {error}; check HF_ENDPOINT"
            ))
        })?;
        Ok((document, next))
    }

    fn get(&self, mut url: Url, offset: u64) -> Result<Response, HubError> {
        for _ in 0..=REDIRECTS_MAX {
            let mut request = self.client.get(url.clone());
            if let Some(token) = &self.token
                && url.origin() == self.endpoint.origin()
            {
                request = request.bearer_auth(token);
            }
            if offset > 0 {
                request = request.header(RANGE, format!("bytes={offset}-"));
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
        let HubId { repository, revision, .. } = self.id;
        let status = response.status();
        let reply = format!("{} returned {status}", host(response.url()));
        let token = match self.token {
            Some(_) => "check that the token (HF_TOKEN) has access",
            None => "set HF_TOKEN",
        };
        let is_busy =
            [StatusCode::REQUEST_TIMEOUT, StatusCode::TOO_MANY_REQUESTS].contains(&status);
        let remedy = match (header(response, "x-error-code"), status.as_u16()) {
            _ if is_busy || status.is_server_error() => return HubError::Transient(reply),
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
        HubError::Permanent(format!("{reply}; {remedy}"))
    }
}

/// Counts transient failures in a row.
#[derive(Default)]
pub(super) struct Retries(u32);

impl Retries {
    /// Sleeps before the next attempt, or returns the error if there is none.
    pub(super) fn wait_or_fail(&mut self, error: HubError) -> Result<(), HubError> {
        let (HubError::Transient(reason), 0..RETRIES_MAX) = (&error, self.0) else {
            return Err(error);
        };
        tracing::warn!(reason, "hub request failed; retrying");
        std::thread::sleep(RETRY_PAUSE * 2_u32.pow(self.0));
        self.0 += 1;
        Ok(())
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
    let (lfs_sha256, lfs_size) = lfs.map(|lfs| (lfs.oid, size)).unzip();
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
