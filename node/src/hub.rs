//! Gets models from the Hugging Face hub, through the cache that `huggingface_hub` uses.
//!
//! ```text
//!  id ─▶ api: commit, file list ─▶ select: needed files ─▶ blob: download ─▶ cache: links, ref
//! ```
//!
//! Knows repositories and files, and nothing about their contents.

mod api;
mod blob;
mod cache;
mod select;

pub(crate) use select::Part;

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use atelier_peer::config::HubId;
use indicatif::DecimalBytes;

use api::Api;
use cache::Repository;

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
    /// A retry will not help.
    #[error("{0}")]
    Permanent(String),
    /// The cache cannot be written.
    #[error("cannot write {}: {error}; set HF_HOME to a writable directory with enough space", path.display())]
    Cache { path: PathBuf, error: io::Error },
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
        }
    }

    /// Returns the local path of a part of a repository. A complete cached snapshot is used
    /// without the network.
    ///
    /// # Errors
    /// See [`HubError`]. Finished and partial downloads are kept for the next call.
    pub(crate) fn get(
        &self,
        id: &HubId,
        part: &Part,
        progress: Progress,
    ) -> Result<PathBuf, HubError> {
        let repository = self.repository(id)?;
        match repository.cached(id, part) {
            Some(path) => Ok(path),
            None if self.is_offline => Err(HubError::Offline { cache: repository.folder }),
            None => self.download(&repository, id, part, progress),
        }
    }

    /// Like [`Hub::get`], but asks the hub for the revision's current commit unless offline.
    ///
    /// # Errors
    /// As [`Hub::get`].
    pub(crate) fn update(
        &self,
        id: &HubId,
        part: &Part,
        progress: Progress,
    ) -> Result<PathBuf, HubError> {
        match self.is_offline {
            true => self.get(id, part, progress),
            false => self.download(&self.repository(id)?, id, part, progress),
        }
    }

    fn repository(&self, id: &HubId) -> Result<Repository, HubError> {
        let unknown = || HubError::Permanent("HOME is not set; set HF_HOME".to_owned());
        Ok(Repository::new(self.cache.as_deref().ok_or_else(unknown)?, &id.repository))
    }

    fn download(
        &self,
        repository: &Repository,
        id: &HubId,
        part: &Part,
        progress: Progress,
    ) -> Result<PathBuf, HubError> {
        let timeout_s = text("HF_HUB_DOWNLOAD_TIMEOUT").and_then(|text| text.parse().ok());
        let timeout_s = timeout_s.unwrap_or(TIMEOUT_S_DEFAULT).clamp(1, TIMEOUT_S_MAX);
        let api = Api::new(&self.endpoint, self.token(), Duration::from_secs(timeout_s), id)?;
        let commit = api.commit(progress)?;
        let tree = api.tree(&commit, progress)?;
        let names: Vec<&str> = tree.keys().map(String::as_str).collect();
        let selection = select::select(&names, id, part).map_err(HubError::Permanent)?;
        let files = || selection.files.iter().map(|name| (*name, &tree[*name]));

        repository.create(&commit)?;
        let total = files().fold(0, |sum: u64, (_, file)| sum.saturating_add(file.size));
        let present = files().map(|(_, file)| blob::bytes_present(repository, file)).sum();
        check_space(&repository.folder, total.saturating_sub(present))?;
        let mut done = 0;
        for (name, file) in files() {
            let download = blob::Download { api: &api, repository, commit: &commit, name, file };
            download.run(&mut |bytes| progress(done + bytes, total))?;
            repository.link(&commit, name, file)?;
            done += file.size;
        }
        repository.publish(&id.revision, &commit, &tree)?;
        Ok(selection.path_in(repository.snapshot(&commit)))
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

fn check_space(folder: &Path, needed: u64) -> Result<(), HubError> {
    // Some network file systems report no size; a full one still fails the write.
    let Some(disk) = rustix::fs::statvfs(folder).ok().filter(|disk| disk.f_blocks > 0) else {
        return Ok(());
    };
    let free = disk.f_bavail.saturating_mul(disk.f_frsize);
    if needed <= free {
        return Ok(());
    }
    let (needed, free, folder) = (DecimalBytes(needed), DecimalBytes(free), folder.display());
    Err(HubError::Permanent(format!(
        "the download needs {needed}, but {folder} has {free} free; free some space or set HF_HOME to a larger disk"
    )))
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
