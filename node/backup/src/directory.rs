//! Lists and prunes the backup directory of one node.
//!
//! Owns the names. Pictures lie there as on the shelf of a peer, each once, however many backups name it.

use super::blocking;
use super::file::{Head, UNFINISHED};
use atelier_artifacts::DirectoryShelf;
use atelier_ports::blob_store::Shelf;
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
        let directory = above.join(format!("{cluster}-node-{node}"));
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
