//! Gets models from the Hugging Face hub, through the cache that `huggingface_hub` uses.
//!
//! ```text
//!  id ─▶ api: commit, file list ─▶ select, variant: needed files ─▶ remote ─▶ outline: headers
//!                                                                     ▼
//!                             cache: links, ref ◀─ blob: one file ◀─ transfer: four at once
//! ```
//!
//! Knows repositories and files, and of their contents only where the header is.

mod api;
mod blob;
mod cache;
mod outline;
mod remote;
mod retry;
mod select;
mod transfer;
mod variant;

pub(crate) use select::{Found, Part};

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use atelier_peer::config::HubId;
use tempfile::TempDir;

use api::Api;
use cache::Repository;
use remote::Remote;

const DEFAULT_ENDPOINT: &str = "https://huggingface.co";
/// Seconds without data before a request is retried. The limit is below the node's start timeout.
const TIMEOUT_S_DEFAULT: u64 = 30;
const TIMEOUT_S_MAX: u64 = 300;

/// Receives bytes done and total; `(0, 0)` before the total is known. Also called while waiting.
pub(crate) type Progress<'a> = &'a mut dyn FnMut(u64, u64);
/// Reads an environment variable; `None` if it is unset or empty.
type Environment<'a> = &'a dyn Fn(&str) -> Option<OsString>;

/// Why files could not be provided.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HubError {
    /// The cache lacks files, and the network may not be used.
    #[error(
        "HF_HUB_OFFLINE is set and {} has no complete snapshot; unset it to download, or set HF_HOME to the cache that has one",
        cache.display()
    )]
    Offline { cache: PathBuf },
    /// A retry may help.
    #[error("{0}; check the network and HF_ENDPOINT, then retry: the download resumes")]
    Transient(String),
    /// A retry may help after so many seconds.
    #[error("{reason}; retry later: the download resumes")]
    Busy { reason: String, wait_s: u64 },
    /// The hub lacks what was named, or denies access to it.
    #[error("{0}")]
    Unavailable(String),
    /// A retry will not help.
    #[error("{0}")]
    Permanent(String),
    /// The cache cannot be written.
    #[error("cannot write {}: {error}; set HF_HOME to a writable directory with enough space", path.display())]
    Cache { path: PathBuf, error: io::Error },
    /// An outline cannot be written; the download is still possible.
    #[error("cannot write a temporary file: {0}; set TMPDIR to a writable directory")]
    Outline(io::Error),
    /// Another file of the same transfer failed.
    #[error("the download was cancelled")]
    Cancelled,
}

impl HubError {
    fn cache(path: &Path) -> impl Fn(io::Error) -> HubError {
        move |error| HubError::Cache { path: path.to_owned(), error }
    }
}

/// The hub and its local cache.
pub(crate) struct Hub {
    endpoint: String,
    home: Option<PathBuf>,
    cache: Option<PathBuf>,
    is_offline: bool,
    /// The commits that were listed. They take precedence over the cache.
    remotes: Vec<Remote>,
    /// Holds the outlines, outside the cache.
    outlines: Option<TempDir>,
    /// Whether weights wait for [`Hub::download`].
    defers_weights: bool,
}

/// Returns `HF_HOME` or its default.
pub(crate) fn home(environment: Environment) -> Option<PathBuf> {
    let user = || Some(Path::new(&environment("HOME")?).join(".cache"));
    let default = || Some(path(environment, "XDG_CACHE_HOME").or_else(user)?.join("huggingface"));
    path(environment, "HF_HOME").or_else(default)
}

impl Hub {
    /// Reads the variables of `huggingface_hub`. Uses neither the disk nor the network.
    pub(crate) fn from_environment() -> Hub {
        let home = home(&variable);
        let named = ["HF_HUB_CACHE", "HUGGINGFACE_HUB_CACHE"];
        let cache = named.iter().find_map(|name| path(&variable, name));
        let offline = text("HF_HUB_OFFLINE").unwrap_or_default().to_ascii_lowercase();
        Hub {
            endpoint: text("HF_ENDPOINT").unwrap_or_else(|| DEFAULT_ENDPOINT.to_owned()),
            cache: cache.or_else(|| Some(home.as_ref()?.join("hub"))),
            home,
            is_offline: ["1", "on", "yes", "true"].contains(&offline.as_str()),
            remotes: Vec::new(),
            outlines: None,
            defers_weights: true,
        }
    }

    /// Finds a part of a repository. A complete cached snapshot is used without the network.
    ///
    /// Until [`Hub::download`] is called, missing weights are only [outlines](outline).
    ///
    /// # Errors
    /// See [`HubError`]. Finished and partial downloads are kept for the next call.
    pub(crate) fn get(
        &mut self,
        id: &HubId,
        part: &Part,
        progress: Progress,
    ) -> Result<Found, HubError> {
        if !self.remotes.iter().any(|remote| remote.is_named_by(id)) {
            let repository = self.repository(id)?;
            match repository.cached(id, part) {
                Some(found) => return Ok(found),
                None if self.is_offline => {
                    return Err(HubError::Offline { cache: repository.folder });
                }
                None => self.refresh(id, progress)?,
            }
        }

        let remote = self.remotes.iter_mut().find(|remote| remote.is_named_by(id));
        let remote = remote.expect("it was listed");
        let mut found = remote.want(id, part)?;
        if !self.defers_weights {
            self.download(progress)?;
            return Ok(found);
        }

        let outlines = match &mut self.outlines {
            Some(outlines) => outlines,
            none => {
                none.insert(TempDir::with_prefix("atelier-headers-").map_err(HubError::Outline)?)
            }
        };
        found.snapshot = outlines.path().join(&id.repository).join(&found.commit);
        remote.outline(&found.snapshot, progress)?;
        Ok(found)
    }

    /// Makes [`Hub::get`] use the revision's current commit instead of the cached one, unless offline.
    ///
    /// # Errors
    /// As [`Hub::get`].
    pub(crate) fn refresh(&mut self, id: &HubId, progress: Progress) -> Result<(), HubError> {
        if self.is_offline {
            return Ok(());
        }

        let timeout_s = text("HF_HUB_DOWNLOAD_TIMEOUT").and_then(|text| text.parse().ok());
        let timeout_s = timeout_s.unwrap_or(TIMEOUT_S_DEFAULT).clamp(1, TIMEOUT_S_MAX);
        let api = Api::new(&self.endpoint, self.token(), Duration::from_secs(timeout_s), id)?;
        self.remotes.push(Remote::list(api, self.repository(id)?, progress)?);
        Ok(())
    }

    /// Returns whether [`Hub::get`] may have returned outlines.
    pub(crate) fn has_pending_downloads(&self) -> bool {
        self.defers_weights && !self.remotes.is_empty()
    }

    /// Deletes the outlines, and downloads every file that [`Hub::get`] was asked for.
    ///
    /// # Errors
    /// As [`Hub::get`].
    pub(crate) fn download(&mut self, progress: Progress) -> Result<(), HubError> {
        self.defers_weights = false;
        self.outlines = None;

        transfer::run(self.remotes.iter().flat_map(Remote::downloads).collect(), progress)?;
        self.remotes.iter().try_for_each(Remote::publish)
    }

    fn repository(&self, id: &HubId) -> Result<Repository, HubError> {
        let unknown = || HubError::Permanent("HOME is not set; set HF_HOME".to_owned());
        Ok(Repository::new(self.cache.as_deref().ok_or_else(unknown)?, &id.repository))
    }

    fn token(&self) -> Option<String> {
        let stored = || {
            let default = || Some(self.home.as_ref()?.join("token"));
            let file = path(&variable, "HF_TOKEN_PATH").or_else(default)?;
            atelier_peer::config::read_text_file(&file).ok()
        };
        let token = text("HF_TOKEN").or_else(|| text("HUGGING_FACE_HUB_TOKEN")).or_else(stored)?;
        Some(token.trim().to_owned()).filter(|token| !token.is_empty())
    }
}

fn variable(name: &str) -> Option<OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}

fn text(name: &str) -> Option<String> {
    variable(name)?.into_string().ok()
}

/// Reads a path and expands a leading `~`, as `huggingface_hub` does.
fn path(environment: Environment, name: &str) -> Option<PathBuf> {
    let path = PathBuf::from(environment(name)?);
    let expanded = || Some(Path::new(&environment("HOME")?).join(path.strip_prefix("~").ok()?));
    expanded().or(Some(path))
}
