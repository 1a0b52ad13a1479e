//! Restores a backup into an empty data directory, as the only voter of a new lineage.

use super::bucket::{BucketError, Source};
use super::directory::{
    around, beside, choose_in, choose_of_cluster, choose_of_node, denied, pictures_of, related,
};
use super::file::{self, Head};
use super::owner::{Chosen, Found, Preference, cluster_id_of, latest_lineage, passed_over};
use atelier_artifacts::models::bucket as models;
use atelier_artifacts::{DirectoryShelf, digest_of};
use atelier_blobs::DirectoryBlobs;
use atelier_ports::Store;
use atelier_ports::backups::StoredBackup;
use atelier_ports::blob_store::{Shelf, ShelfError};
use atelier_ports::lineage::{base_of, generation_of};
use atelier_raft::{RecoverError, begin_log, decode_state, next_lineage, put_state};
use atelier_state::auth::{Anonymous, ApiKey};
use atelier_state::{Author, Digest, NodeId, SnapshotError, State};
use atelier_storage::snapshots::Snapshots;
use atelier_storage::{Identity, LoadError, OpenError, SledStore};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::fs::{self, DirEntry, File, TryLockError};
use std::io;
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Where engines keep compiled kernels, within the data directory. It holds no state, and may be removed.
pub const CACHE_FOLDER: &str = "cache";

/// What the system itself puts into the root of a disk.
const LOST_AND_FOUND: &str = "lost+found";

/// Lies in a data directory while that is filled.
const BEING_FILLED: &str = "restore-under-way";

/// The folders of a data directory whose files are named by content, so that a restore can resume.
const IMAGES: &str = "artifacts";
const MODELS: &str = "models";

/// A backup that was read and found whole, but for its pictures.
pub struct Backup {
    /// Its path or URL.
    pub path: PathBuf,
    /// What it says of itself.
    pub head: Head,
    /// The state.
    pub state: State,
    pub(crate) origin: Origin,
    pub(crate) notes: Vec<String>,
    /// The latest lineage that has backups beside it.
    pub(crate) latest: String,
    /// The id of its cluster, as the backups beside it record it. The state may be older than the id,
    /// by which the kept results are found.
    pub(crate) cluster_id: Option<NonZeroU64>,
}

/// The outcome of a selection that never passes over a newer backup by itself.
#[non_exhaustive]
pub enum Selected {
    /// The backup that was named or preferred, or else the newest.
    Backup(Box<Backup>),
    /// The newest backups are incomplete or damaged, and an older one is complete. They are listed
    /// newest first, with the complete one last. Select again, by a place or with a [`Preference`].
    Undecided(Vec<StoredBackup>),
}

/// Where a backup's images and models are stored.
pub(crate) enum Origin {
    Directory,
    Bucket(Box<Source>),
}

/// The node that a backup is restored to.
#[derive(Clone, Debug)]
pub struct RestoreTarget {
    /// Its data directory, which must be empty.
    pub data: PathBuf,
    /// Its id; `None` takes the id of the node that made the backup.
    pub node: Option<NodeId>,
    /// The gRPC address that it advertises.
    pub address: String,
}

/// What came of a restoration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restoration {
    /// The cluster's name with its new lineage.
    pub cluster: String,
    /// What was found besides the state; only intact images are restored.
    pub contents: Contents,
}

/// The condition of a backup's images and model files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Contents {
    /// Its images.
    pub pictures: Pictures,
    /// Why the active model or a LoRA is incomplete. A backup in a directory has only the LoRAs.
    pub model_error: Option<String>,
}

impl Contents {
    /// Whether nothing is damaged or missing.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        let Pictures { damaged, missing, .. } = &self.pictures;
        damaged.is_empty() && missing.is_empty() && self.model_error.is_none()
    }
}

/// What lies where the pictures of a backup should.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pictures {
    /// How many are there, to the byte.
    pub whole: usize,
    /// Those that cannot be read, or have become others.
    pub damaged: Vec<Digest>,
    /// Those that are not there.
    pub missing: Vec<Digest>,
}

/// Why nothing was restored.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// There is no such file, or it is a directory without backups.
    #[error(
        "there is no backup at {}; give a backup file, or one node's directory in \
         backup.directory, such as studio-node-1", .0.display()
    )]
    Missing(PathBuf),
    /// It cannot be read, or is damaged. Another one may be whole.
    #[error("{} is damaged or is not a backup: {error}; use another backup", path.display())]
    Backup {
        /// What was named.
        path: PathBuf,
        /// What was found.
        error: io::Error,
    },
    /// The backup cannot be found in the bucket, or read from it.
    #[error(transparent)]
    Bucket(#[from] BucketError),
    /// An object of the backup is damaged.
    #[error("{error}\n{}", previous.as_ref().map_or_else(
        || "there is no earlier backup without this object".to_owned(),
        |previous| format!("use the previous backup: --from {previous}"),
    ))]
    Fallback {
        /// Names the object.
        error: BucketError,
        /// The URL of the newest earlier backup that does not need it.
        previous: Option<String>,
    },
    /// The data directory does not return the state that was written to it.
    #[error("the state in {} differs from the backup's; check the disk", .0.display())]
    Mismatch(PathBuf),
    /// It is another cluster's.
    #[error("{} is a backup of cluster `{found}`, but the configuration is for `{expected}`", path.display())]
    OtherCluster {
        /// What was named.
        path: PathBuf,
        /// Whose it is.
        found: String,
        /// Whose it should be.
        expected: String,
    },
    /// There may be something in it that is still needed.
    #[error("{} is not empty; set `data` to an empty directory, or move its contents away", .0.display())]
    NotEmpty(PathBuf),
    /// A part of a backup lies in it.
    #[error(
        "a restore into {} was interrupted; repeat it to resume, or empty the directory and \
         restore again", .0.display()
    )]
    Interrupted(PathBuf),
    /// The data directory cannot be made or written.
    #[error("{}: {error}; set `data` to a writable directory that nothing else uses", path.display())]
    Directory {
        /// What was named.
        path: PathBuf,
        /// What the system said.
        error: io::Error,
    },
    /// The data directory cannot be made or used.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The state cannot be written.
    #[error(transparent)]
    State(#[from] LoadError),
    /// A picture cannot be written.
    #[error(transparent)]
    Shelf(#[from] ShelfError),
    /// The log cannot be begun.
    #[error(transparent)]
    Log(#[from] RecoverError),
    /// The state cannot be changed to its new place; this is a bug.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
}

impl Backup {
    /// Reads a backup, or the newest one in a node's directory, for a cluster. Blocks.
    ///
    /// # Errors
    /// [`RestoreError::Missing`], [`RestoreError::Backup`] and [`RestoreError::OtherCluster`].
    pub fn open(path: &Path, cluster: &str) -> Result<Backup, RestoreError> {
        Backup::read(path)?.of_cluster(cluster)
    }

    /// As [`Backup::open`], for any cluster.
    ///
    /// # Errors
    /// [`RestoreError::Missing`] and [`RestoreError::Backup`].
    pub fn read(path: &Path) -> Result<Backup, RestoreError> {
        Backup::read_preferred(path, &Preference::default())
    }

    /// As [`Backup::read`], with a preference among the backups in a node's directory.
    ///
    /// # Errors
    /// As [`Backup::read`], and [`RestoreError::Bucket`] if several clusters have backups there.
    pub fn read_preferred(path: &Path, wish: &Preference) -> Result<Backup, RestoreError> {
        if path.is_dir() || !path.exists() {
            return Backup::read_chosen(choose_of_node(path, wish)?);
        }
        Backup::read_file(path.to_owned(), Vec::new())
    }

    /// Selects a backup file, or the newest backup of the cluster that a node's folder belongs to,
    /// which may be in the folder of another node. Blocks.
    ///
    /// # Errors
    /// As [`Backup::read_preferred`].
    pub fn select_in_directory(path: &Path, wish: &Preference) -> Result<Selected, RestoreError> {
        if let Some(error) = denied(path) {
            return Err(RestoreError::Bucket(BucketError::Store(error)));
        }
        if !path.is_dir() {
            return Ok(Selected::Backup(Box::new(Backup::read_preferred(path, wish)?)));
        }

        let mut chosen = choose_of_cluster(path, wish)?;
        let warn = |error| format!("warning: another node may have a newer backup: {error}");
        chosen.notes.extend(beside(path).iter().filter_map(|other| denied(other)).map(warn));
        if !chosen.choices.is_empty() {
            return Ok(Selected::Undecided(chosen.choices));
        }
        if !Path::new(&chosen.place).starts_with(path) {
            chosen.notes.push(format!(
                "it is from another node than {}, which has no better one",
                path.display()
            ));
        }
        Ok(Selected::Backup(Box::new(Backup::read_chosen(chosen)?)))
    }

    /// Reads a backup of any node in `backup.directory`, optionally by its file name. Blocks.
    ///
    /// # Errors
    /// As [`Backup::read_preferred`].
    pub fn find(
        above: &Path,
        cluster: &str,
        name: Option<&str>,
        wish: &Preference,
    ) -> Result<Backup, RestoreError> {
        Backup::read_chosen(choose_in(above, cluster, name, wish)?)
    }

    fn read_chosen(Chosen { place, notes, .. }: Chosen) -> Result<Backup, RestoreError> {
        Backup::read_file(place.into(), notes)
    }

    fn read_file(path: PathBuf, mut notes: Vec<String>) -> Result<Backup, RestoreError> {
        let (head, state) = match file::read(&path) {
            Ok(read) => read,
            Err(error) => return Err(RestoreError::Backup { path, error }),
        };
        let found = around(&path, &head.cluster);
        let latest = latest_lineage(&head.cluster, found.iter().map(|it| it.lineage.clone()));
        let canonical = path.canonicalize().unwrap_or_default();
        let cluster_id = cluster_id_of(&found, &canonical.display().to_string());
        let age = |it: &Found| (generation_of(&it.lineage), it.backup.log_index);
        let newest = related(found, &head.cluster, state.cluster().id).max_by_key(age);
        let newer = newest.filter(|it| age(it) > (generation_of(&head.cluster), state.applied().0));
        notes.extend(newer.map(|it| passed_over(&it.backup)));
        Ok(Backup { path, head, state, origin: Origin::Directory, notes, latest, cluster_id })
    }

    /// Returns which other backups were passed over when this one was selected, and why.
    #[must_use]
    pub fn notes(&self) -> &[String] {
        &self.notes
    }

    /// Replaces the state's API and worker keys with one API key. With `closes`, callers without a key
    /// get no access.
    ///
    /// # Errors
    /// [`RestoreError::Snapshot`] if the cluster is closed and the key is not a permanent admin key.
    pub fn replace_keys(&mut self, key: ApiKey, closes: bool) -> Result<(), RestoreError> {
        let mut snapshot = self.state.to_snapshot();
        snapshot.usage.keys.clear();
        let fleet = Arc::make_mut(&mut snapshot.fleet);
        fleet.keys.clear();
        // The restore removes the workers, after it has noted the memory of the largest.
        for node in fleet.ephemeral.keys() {
            if let Some(admission) = fleet.admissions.get_mut(node) {
                admission.key = None;
            }
        }
        let auth = Arc::make_mut(&mut snapshot.auth);
        auth.keys.clear();
        auth.keys.insert(key.id, Arc::new(key));
        auth.is_configured = true;
        auth.anonymous = if closes { Anonymous::None } else { auth.anonymous };
        self.state = State::from_snapshot(snapshot)?;
        Ok(())
    }

    /// Returns the backup if it belongs to any lineage of a cluster.
    ///
    /// # Errors
    /// [`RestoreError::OtherCluster`].
    pub fn of_cluster(self, cluster: &str) -> Result<Backup, RestoreError> {
        if base_of(&self.head.cluster) == base_of(cluster) {
            return Ok(self);
        }
        let (found, expected) = (self.head.cluster, cluster.to_owned());
        Err(RestoreError::OtherCluster { path: self.path, found, expected })
    }

    /// Reads the images and model files as [`restore_to`] does, and keeps none.
    ///
    /// # Errors
    /// [`RestoreError::Bucket`] and [`RestoreError::Fallback`], for a backup in a bucket.
    pub async fn check(&self) -> Result<Contents, RestoreError> {
        self.read_contents(&self.head.pictures, async |_, _| Ok(()), None).await
    }

    async fn read_contents(
        &self,
        images: &BTreeSet<Digest>,
        put: impl AsyncFn(Digest, Bytes) -> Result<(), RestoreError>,
        models: Option<&Path>,
    ) -> Result<Contents, RestoreError> {
        Ok(match &self.origin {
            Origin::Directory => Contents {
                pictures: self.read_pictures(images, put).await?,
                model_error: self.read_loras(models).await,
            },
            Origin::Bucket(source) => Contents {
                pictures: source.read_images(images, put).await?,
                model_error: source.read_models(&self.state, models).await?,
            },
        })
    }

    /// Copies the LoRAs of a backup in a directory, or only reads them. Returns why they are incomplete.
    async fn read_loras(&self, into: Option<&Path>) -> Option<String> {
        let path = std::path::absolute(&self.path).ok()?;
        let store = DirectoryBlobs::new(path.parent()?);
        let read = match into {
            Some(directory) => models::download_loras(&store, &self.state, directory).await,
            None => models::verify_loras(&store, &self.state).await,
        };
        // The versions before cluster ids stored no LoRAs in a directory.
        read.err().filter(|_| self.state.cluster().id != 0).map(|error| error.to_string())
    }

    /// Reads images from a directory, and passes the intact ones to `put`.
    async fn read_pictures<E>(
        &self,
        images: &BTreeSet<Digest>,
        put: impl AsyncFn(Digest, Bytes) -> Result<(), E>,
    ) -> Result<Pictures, E> {
        let (from, mut found) = (pictures_of(&self.path), Pictures::default());
        for picture in images {
            let bytes = tokio::fs::read(from.join(picture.to_string())).await.map(Bytes::from);
            match bytes {
                Ok(bytes) if digest_of(&bytes).await == *picture => {
                    found.whole += 1;
                    put(*picture, bytes).await?;
                }
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    found.missing.push(*picture);
                }
                Ok(_) | Err(_) => found.damaged.push(*picture),
            }
        }
        Ok(found)
    }
}

/// Makes sure that nothing but a cache lies in a directory that is to be filled; it may be missing. Blocks.
///
/// # Errors
/// [`RestoreError::NotEmpty`], and [`RestoreError::Interrupted`].
pub fn check_empty(data: &Path) -> Result<(), RestoreError> {
    check_whole(data)?;
    // One that cannot be listed is missing, or cannot be filled either, and then that says why.
    let Ok(mut entries) = fs::read_dir(data) else { return Ok(()) };
    let is_nothing = |entry: io::Result<DirEntry>| {
        entry.is_ok_and(|entry| {
            entry.file_name() == LOST_AND_FOUND || entry.file_name() == CACHE_FOLDER
        })
    };
    if entries.all(is_nothing) { Ok(()) } else { Err(RestoreError::NotEmpty(data.to_owned())) }
}

/// Makes sure that no restoration was interrupted in a directory. Blocks.
///
/// # Errors
/// [`RestoreError::Interrupted`].
pub fn check_whole(data: &Path) -> Result<(), RestoreError> {
    match data.join(BEING_FILLED).exists() {
        true => Err(RestoreError::Interrupted(data.to_owned())),
        false => Ok(()),
    }
}

/// Keeps other restores out of a directory: one that is only slow must not be resumed.
fn lock(data: &Path) -> Result<File, RestoreError> {
    let locked = || {
        atelier_files::private::create_folder(data)?;
        let directory = File::open(data)?;
        match directory.try_lock() {
            Err(TryLockError::WouldBlock) => {
                Err(io::Error::other("another restore is running there"))
            }
            // Not every network file system can lock a directory.
            Ok(()) | Err(TryLockError::Error(_)) => Ok(directory),
        }
    };
    locked().map_err(|error| RestoreError::Directory { path: data.to_owned(), error })
}

/// Marks a directory as being filled, or as whole, and has that survive a power cut.
fn mark(data: &Path, is_whole: bool) -> Result<(), RestoreError> {
    let marked = || {
        atelier_files::private::create_folder(data)?;
        let mark = data.join(BEING_FILLED);
        if is_whole {
            fs::remove_file(mark)?
        } else {
            File::create(mark)?.sync_all()?
        }
        atelier_files::atomic::sync_directory(data)
    };
    marked().map_err(|error| RestoreError::Directory { path: data.to_owned(), error })
}

/// Fills an empty data directory from a backup. The node that starts from it is the only voter of a
/// new lineage of the cluster: others join it.
///
/// `now_ms` is the wall clock, for the trail; `chance` makes the lineage another one than any that is begun from the same
/// backup.
///
/// # Errors
/// As the variants of [`RestoreError`] say. The directory is then emptied again, unless the storage
/// failed or the process was killed: then no node starts from it, and the next call resumes.
pub async fn restore_to(
    backup: &Backup,
    target: &RestoreTarget,
    now_ms: u64,
    chance: [u8; 4],
) -> Result<Restoration, RestoreError> {
    let _lock = lock(&target.data)?;
    match check_empty(&target.data) {
        Err(RestoreError::Interrupted(path)) => empty(&target.data, &[IMAGES, MODELS])
            .map_err(|error| RestoreError::Directory { path, error })?,
        checked => checked?,
    }
    mark(&target.data, false)?;
    let restored = fill(backup, target, now_ms, chance).await;
    let may_resume = matches!(restored, Err(RestoreError::Bucket(BucketError::Store(_))));
    if restored.is_ok() || !may_resume && empty(&target.data, &[]).is_ok() {
        mark(&target.data, true)?;
    }
    restored
}

async fn fill(
    backup: &Backup,
    target: &RestoreTarget,
    now_ms: u64,
    chance: [u8; 4],
) -> Result<Restoration, RestoreError> {
    let shelf = DirectoryShelf::open(target.data.join(IMAGES))?;
    let open = || Ok(SledStore::open(&target.data)?);
    restore_into(backup, target, (&shelf, open), now_ms, chance).await
}

/// Does the work of [`restore_to`] on any image store, and on the empty store that `open` returns.
/// Only model files go to the target's directory, which is neither checked nor locked.
///
/// # Errors
/// As [`restore_to`], but nothing is cleaned up.
pub async fn restore_into<S: Store>(
    backup: &Backup,
    target: &RestoreTarget,
    (shelf, open): (&dyn Shelf, impl FnOnce() -> Result<S, RestoreError>),
    now_ms: u64,
    chance: [u8; 4],
) -> Result<Restoration, RestoreError> {
    let lacking = lacking_on(shelf, &backup.head.pictures).await?;
    let put = async |name, bytes| Ok(shelf.put(name, bytes).await?);
    let mut contents = backup.read_contents(&lacking, put, Some(&target.data.join(MODELS))).await?;
    contents.pictures.whole += backup.head.pictures.len() - lacking.len();
    let node = target.node.unwrap_or(backup.head.node);
    let identity = Identity { node, cluster: next_lineage(&backup.latest, chance) };
    let state = held_by(node, &backup.state)?;
    let store = open()?;
    put_state(&store, &state, &identity)?;
    let written = Snapshots::load(&store)?.1.and_then(|bytes| decode_state(&bytes).ok());
    if written.is_none_or(|written| written.digest() != state.digest()) {
        return Err(RestoreError::Mismatch(target.data.clone()));
    }
    let why = format!("from {}", backup.path.display());
    let author = Author { who: "restore".to_owned(), why, at_ms: now_ms };
    begin_log(&store, &state, backup.cluster_id, &identity, &target.address, author)?;
    Ok(Restoration { cluster: identity.cluster, contents })
}

/// Returns the images that an interrupted restore has not stored, and removes any others that it has.
async fn lacking_on(
    shelf: &dyn Shelf,
    images: &BTreeSet<Digest>,
) -> Result<BTreeSet<Digest>, ShelfError> {
    let mut lacking = images.clone();
    for (image, _) in shelf.list().await? {
        let stored = shelf.get(image).await.ok().flatten().filter(|_| images.contains(&image));
        match stored {
            Some(bytes) if digest_of(&bytes).await == image => drop(lacking.remove(&image)),
            _ => shelf.remove(image).await?,
        }
    }
    Ok(lacking)
}

/// Removes what a restore has written, except its marker and the folders that are `kept`.
fn empty(data: &Path, kept: &[&str]) -> io::Result<()> {
    for entry in fs::read_dir(data)? {
        let entry = entry?;
        let mut kept = [LOST_AND_FOUND, CACHE_FOLDER, BEING_FILLED].iter().chain(kept);
        if kept.any(|it| entry.file_name() == *it) {
            continue;
        }
        match entry.file_type()?.is_dir() {
            true => fs::remove_dir_all(entry.path())?,
            false => fs::remove_file(entry.path())?,
        }
    }
    Ok(())
}

/// The state with every result held by the node that restores it: those who held them are gone.
fn held_by(node: NodeId, state: &State) -> Result<State, SnapshotError> {
    let mut snapshot = state.to_snapshot();
    for job in snapshot.jobs.iter_mut().filter(|job| !job.artifacts.is_empty()) {
        Arc::make_mut(job).artifacts.iter_mut().for_each(|result| result.holders = vec![node]);
    }
    State::from_snapshot(snapshot)
}
