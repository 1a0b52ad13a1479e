//! The layout of the cache, as `huggingface_hub` writes it.
//!
//! ```text
//! .locks/models--OWNER--NAME/DIGEST.lock        held with flock while a blob is downloaded
//! models--OWNER--NAME/blobs/DIGEST              the content; DIGEST.incomplete while it arrives
//!                     snapshots/COMMIT/PATH     a relative link to the blob
//!                     refs/REVISION             the commit, without a newline
//!                     trees/COMMIT.json         the commit's files; older clients do not write it
//! ```

use std::fs;
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use atelier_engine::model_files::Listing;
use atelier_peer::config::HubId;
use serde::{Deserialize, Serialize};

use super::HubError;
use super::api::{RemoteFile, Tree, is_hex};
use super::select::{self, Found, Part};

const TREE_FORMAT: u32 = 1;

#[derive(Serialize, Deserialize)]
struct StoredTree<T> {
    format_version: u32,
    files: T,
}

/// One repository in the cache.
pub(super) struct Repository {
    pub(super) folder: PathBuf,
    locks: PathBuf,
}

impl Repository {
    pub(super) fn new(cache: &Path, repository: &str) -> Repository {
        let name = format!("models--{}", repository.replace('/', "--"));
        Repository { folder: cache.join(&name), locks: cache.join(".locks").join(name) }
    }

    /// Finds a part if all of its files are cached.
    pub(super) fn cached(&self, id: &HubId, part: &Part) -> Option<Found> {
        let commit = match is_hex(&id.revision, 40) {
            true => id.revision.clone(),
            false => fs::read_to_string(self.folder.join("refs").join(&id.revision)).ok()?,
        };
        let commit = Some(commit.trim()).filter(|commit| is_hex(commit, 40))?;
        let (snapshot, tree) = (self.snapshot(commit), self.stored_tree(commit));
        let present = Listing::of_model(&snapshot).files;
        let present: Vec<&str> = present.iter().filter_map(|(path, _)| path.to_str()).collect();
        // A snapshot that works is used even if the hub's list would select other files.
        let usable = select::select(&present, id, part).ok();
        if let Some(selection) = usable.filter(|selection| selection.is_self_contained(part)) {
            return Some(selection.found_in(snapshot, commit));
        }
        let names: Vec<&str> = tree.as_ref()?.keys().map(String::as_str).collect();
        let selection = select::select(&names, id, part).ok()?;
        let is_complete = selection.files.iter().all(|name| snapshot.join(name).is_file());
        is_complete.then(|| selection.found_in(snapshot, commit))
    }

    pub(super) fn snapshot(&self, commit: &str) -> PathBuf {
        self.folder.join("snapshots").join(commit)
    }

    pub(super) fn blob(&self, file: &RemoteFile) -> PathBuf {
        self.folder.join("blobs").join(file.digest())
    }

    pub(super) fn partial(&self, file: &RemoteFile) -> PathBuf {
        self.blob(file).with_extension("incomplete")
    }

    pub(super) fn lock(&self, file: &RemoteFile) -> PathBuf {
        self.locks.join(file.digest()).with_extension("lock")
    }

    /// Creates the folders that a download needs.
    pub(super) fn create(&self, commit: &str) -> Result<(), HubError> {
        let folders = [self.folder.join("blobs"), self.snapshot(commit), self.locks.clone()];
        folders.iter().try_for_each(|it| fs::create_dir_all(it).map_err(HubError::cache(it)))
    }

    /// Adds a downloaded file to a snapshot.
    pub(super) fn link(&self, commit: &str, name: &str, file: &RemoteFile) -> Result<(), HubError> {
        let path = self.snapshot(commit).join(name);
        // Another node may be loading it already.
        if path.is_file() {
            return Ok(());
        }
        let target =
            format!("{}blobs/{}", "../".repeat(name.split('/').count() + 1), file.digest());
        replace(&path, |temporary| symlink(&target, temporary))
    }

    /// Records the commit's files, then points the revision at it.
    pub(super) fn publish(
        &self,
        revision: &str,
        commit: &str,
        tree: &Tree,
    ) -> Result<(), HubError> {
        let write = |path: PathBuf, content: &[u8]| match fs::read(&path) {
            Ok(before) if before == content => Ok(()),
            _ => replace(&path, |temporary| fs::write(temporary, content)),
        };
        let stored = StoredTree { format_version: TREE_FORMAT, files: tree };
        let json = serde_json::to_vec(&stored).expect("a map with string keys is valid JSON");
        write(self.tree_path(commit), &json)?;
        if revision == commit {
            return Ok(());
        }
        write(self.folder.join("refs").join(revision), commit.as_bytes())
    }

    fn stored_tree(&self, commit: &str) -> Option<Tree> {
        let json = fs::read(self.tree_path(commit)).ok()?;
        let stored: StoredTree<Tree> = serde_json::from_slice(&json).ok()?;
        (stored.format_version == TREE_FORMAT).then_some(stored.files)
    }

    fn tree_path(&self, commit: &str) -> PathBuf {
        self.folder.join(format!("trees/{commit}.json"))
    }
}

/// Creates a file or link under a hidden name and renames it, so that readers never see half of it.
fn replace(path: &Path, create: impl FnOnce(&Path) -> io::Result<()>) -> Result<(), HubError> {
    let folder = path.parent().expect("it is inside the cache");
    // Containers that share a cache can have equal process ids.
    let unique = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos();
    let temporary = folder.join(format!(".{}-{unique}", std::process::id()));
    fs::create_dir_all(folder)
        .and_then(|()| create(&temporary))
        .and_then(|()| fs::rename(&temporary, path))
        .map_err(HubError::cache(path))
}
