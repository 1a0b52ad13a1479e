//! Lists and prunes the backup directory of one node.
//!
//! Owns the names. Pictures lie there as on the shelf of a peer, each once, however many backups name it.

use super::file::{Head, UNFINISHED};
use super::{RestoreError, blocking};
use atelier_artifacts::DirectoryShelf;
use atelier_ports::backups::StoredBackup;
use atelier_ports::blob_store::Shelf;
use atelier_raft::base_of;
use atelier_state::{Digest, LogIndex, NodeId};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// How the name of a backup ends.
const BACKUP: &str = "backup";
/// Where the pictures lie.
const PICTURES: &str = "pictures";

/// One node's directory below the one that peers may share.
pub(super) struct Place {
    directory: PathBuf,
    shelf: DirectoryShelf,
}

impl Place {
    /// Opens the directory, makes it where it is missing, and drops what unfinished writes left. Blocks.
    ///
    /// # Errors
    /// When it cannot be made or read, or when there is nothing above it: a disk may not be mounted.
    pub(super) fn open(above: &Path, cluster: &str, node: NodeId) -> io::Result<Place> {
        if !above.is_dir() {
            let why = "there is no such directory; create it, or mount its storage";
            return Err(io::Error::new(ErrorKind::NotFound, why));
        }
        let directory = of_node(above, cluster, node);
        let shelf = DirectoryShelf::open(directory.join(PICTURES)).map_err(io::Error::other)?;
        files(&directory, UNFINISHED)?.iter().try_for_each(fs::remove_file)?;
        Ok(Place { directory, shelf })
    }

    /// Names the backup of the state at an entry. Names sort by age.
    pub(super) fn backup_at(&self, index: LogIndex) -> PathBuf {
        self.directory.join(format!("{:020}.{BACKUP}", index.0))
    }

    /// When the newest backup was made, by the wall clock in milliseconds; 0 where there is none.
    ///
    /// # Errors
    /// When it cannot be read.
    pub(super) async fn newest_ms(&self) -> io::Result<u64> {
        let directory = self.directory.clone();
        let look = move || match newest(&directory)? {
            Some(newest) => Ok(Head::read(&mut File::open(newest)?)?.made_ms),
            None => Ok(0),
        };
        blocking(look).await
    }

    /// The pictures that are there.
    ///
    /// # Errors
    /// When the system fails.
    pub(super) async fn pictures(&self) -> io::Result<BTreeSet<Digest>> {
        let listed = self.shelf.list().await.map_err(io::Error::other)?;
        Ok(listed.into_iter().map(|(digest, _)| digest).collect())
    }

    /// Puts a picture there, durably.
    ///
    /// # Errors
    /// When the system fails.
    pub(super) async fn put(&self, picture: Digest, bytes: Bytes) -> io::Result<()> {
        self.shelf.put(picture, bytes).await.map_err(io::Error::other)
    }

    /// Removes all but the newest backups, and then the pictures that none of these names.
    ///
    /// # Errors
    /// When the system fails, or a backup cannot be read: nobody knows what it names, so all pictures stay.
    pub(super) async fn clean(&self, keep: usize) -> io::Result<()> {
        let (directory, pictures) = (self.directory.clone(), self.pictures().await?);
        for picture in blocking(move || prune(&directory, keep, pictures)).await? {
            self.shelf.remove(picture).await.map_err(io::Error::other)?;
        }
        Ok(())
    }
}

fn of_node(above: &Path, cluster: &str, node: NodeId) -> PathBuf {
    above.join(format!("{cluster}-node-{node}"))
}

/// Lists a node's backups, oldest first, without disturbing one that is being written. Blocks.
///
/// # Errors
/// When the directory cannot be read.
pub(super) fn list(above: &Path, cluster: &str, node: NodeId) -> io::Result<Vec<StoredBackup>> {
    let directory = of_node(above, cluster, node);
    if above.is_dir() && !directory.exists() {
        return Ok(Vec::new());
    }
    let described = |path: PathBuf| {
        let damaged =
            |why: io::Error| StoredBackup { damage: why.to_string(), ..Default::default() };
        StoredBackup {
            place: path.display().to_string(),
            ..describe(&path).unwrap_or_else(damaged)
        }
    };
    Ok(files(&directory, BACKUP)?.into_iter().map(described).collect())
}

fn describe(backup: &Path) -> io::Result<StoredBackup> {
    let mut file = File::open(backup)?;
    let (head, images) = (Head::read(&mut file)?, pictures_of(backup));
    let missing = head.pictures.iter().filter(|image| !images.join(image.to_string()).exists());
    Ok(StoredBackup {
        is_full: true,
        node: head.node.0,
        made_ms: head.made_ms,
        log_index: backup.file_stem().and_then(|stem| stem.to_str()?.parse().ok()).unwrap_or(0),
        bytes: file.metadata()?.len(),
        images: head.pictures.len() as u64,
        missing_images: missing.count() as u64,
        ..StoredBackup::default()
    })
}

/// Finds a cluster's newest backup in `backup.directory`, or the newest with a file name. Blocks.
///
/// # Errors
/// [`RestoreError::Missing`].
pub fn find_in(above: &Path, cluster: &str, name: Option<&str>) -> Result<PathBuf, RestoreError> {
    let is_own = |entry: &fs::DirEntry| {
        let name = entry.file_name().to_string_lossy().into_owned();
        name.rsplit_once("-node-").is_some_and(|(of, _)| base_of(of) == base_of(cluster))
    };
    let nodes = fs::read_dir(above).into_iter().flatten().flatten().filter(is_own);
    let backups = nodes.flat_map(|node| files(&node.path(), BACKUP).unwrap_or_default());
    let named = backups.filter(|backup| name.is_none_or(|name| backup.ends_with(name)));
    let newest = named.max_by_key(|backup| backup.metadata().and_then(|it| it.modified()).ok());
    newest.ok_or_else(|| RestoreError::Missing(above.join(name.unwrap_or_default())))
}

/// The newest backup in a node's directory, if there is one. Blocks.
///
/// # Errors
/// When the directory cannot be read.
pub(super) fn newest(directory: &Path) -> io::Result<Option<PathBuf>> {
    Ok(files(directory, BACKUP)?.pop())
}

/// Where the pictures of a backup lie.
pub(super) fn pictures_of(backup: &Path) -> PathBuf {
    backup.with_file_name(PICTURES)
}

/// Removes all but the newest backups, and returns those of some pictures that none of these names.
fn prune(
    directory: &Path,
    keep: usize,
    mut pictures: BTreeSet<Digest>,
) -> io::Result<BTreeSet<Digest>> {
    let backups = files(directory, BACKUP)?;
    let (old, kept) = backups.split_at(backups.len().saturating_sub(keep));
    old.iter().try_for_each(fs::remove_file)?;
    for backup in kept {
        let named = Head::read(&mut File::open(backup)?)?.pictures;
        pictures.retain(|picture| !named.contains(picture));
    }
    Ok(pictures)
}

/// The files whose names end so, in order.
fn files(directory: &Path, ending: &str) -> io::Result<Vec<PathBuf>> {
    let entries = fs::read_dir(directory)?.map(|entry| Ok(entry?.path()));
    let mut files = entries.collect::<io::Result<Vec<PathBuf>>>()?;
    files.retain(|path| path.extension().is_some_and(|found| found == ending));
    files.sort();
    Ok(files)
}
