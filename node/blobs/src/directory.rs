//! Objects as files below a directory.

use crate::names::{Failure, PARTIAL, check_directory, check_name, join};
use crate::{TIMEOUT, transfer_time};
use atelier_files::{atomic, group};
use atelier_ports::blobs::{BLOB_PIECE_BYTES, BlobError, BlobFault, BlobStore, Listed};
use atelier_ports::mount::Mount;
use atelier_ports::tasks;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use rustix::fs::{Access, access};
use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The age at which a partial file is taken to be left by a crash.
const PARTIAL_AGE_MAX: Duration = Duration::from_secs(24 * 3600);

/// How often a put creates its folders, which concurrent deletes remove while they are empty.
const RENAME_ATTEMPTS_MAX: u32 = 16;

/// The types of network file systems, as `statfs(2)` has them: NFS, SMB2, CIFS, FUSE and CephFS.
const NETWORK_FILE_SYSTEMS: [u32; 5] = [0x6969, 0xFE53_4D42, 0xFF53_4D42, 0x6573_5546, 0x00C3_6400];

/// A store in a directory, which several nodes may share, also through its group.
///
/// The directory is never created, so nothing is written while its file system is unmounted.
/// A name cannot be both an object and the folder of another.
#[derive(Clone, Debug)]
pub struct DirectoryBlobs {
    root: PathBuf,
    location: String,
    mount: Mount,
    was_mount_point: Arc<AtomicBool>,
}

impl DirectoryBlobs {
    /// Creates the store without accessing the directory.
    pub fn new(root: impl Into<PathBuf>) -> DirectoryBlobs {
        let root: PathBuf = root.into().components().collect();
        let location = format!("file://{}", root.display());
        DirectoryBlobs { root, location, mount: Mount::default(), was_mount_point: Arc::default() }
    }

    /// Runs `work` on the root and the name, on a thread that may block.
    fn call<'a, T: Send + 'static>(
        &'a self,
        name: &'a str,
        check: fn(&str) -> Result<(), Failure>,
        work: impl FnOnce(&Path, &str) -> io::Result<T> + Send + 'static,
    ) -> BoxFuture<'a, Result<T, BlobError>> {
        let (root, owned, mount) = (self.root.clone(), name.to_owned(), self.mount.clone());
        let was_mount_point = self.was_mount_point.clone();
        let work = move || {
            check(&owned)?;
            // A hung mount usually shows here, long before the limit of a large transfer.
            mount.run(&root, TIMEOUT, |root| Ok(root.exists())).map_err(failure)?;
            check_root(&root, &was_mount_point)?;

            let result = work(&root, &owned).map_err(|it| group::explain(&root.join(&owned), it));
            // If the root has gone meanwhile, an object would only seem to be missing.
            check_root(&root, &was_mount_point)?;
            result.map_err(failure)
        };
        Box::pin(async move {
            let limit = TIMEOUT + transfer_time(BLOB_PIECE_BYTES as u64);
            let result = match tokio::time::timeout(limit, tasks::blocking(work)).await {
                Ok(Ok(result)) => result,
                Ok(Err(error)) => Err((BlobFault::Other, error.to_string())),
                Err(_) => Err((BlobFault::Unreachable, "the file system timed out".to_owned())),
            };
            let object = join(&self.location, name);
            result.map_err(|(cause, detail)| BlobError { object, cause, detail })
        })
    }
}

impl BlobStore for DirectoryBlobs {
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> BoxFuture<'a, Result<(), BlobError>> {
        self.call(name, check_name, move |root, name| put(root, name, &bytes))
    }

    fn get<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Bytes>, BlobError>> {
        self.call(name, check_name, |root, name| {
            Ok(if_present(fs::read(root.join(name)))?.map(Bytes::from))
        })
    }

    fn list<'a>(&'a self, directory: &'a str) -> BoxFuture<'a, Result<Vec<Listed>, BlobError>> {
        self.call(directory, check_directory, |root, directory| {
            let sizes = list(root, directory, fs::Metadata::len)?;
            Ok(sizes.into_iter().map(|(name, bytes)| Listed { name, bytes }).collect())
        })
    }

    fn list_tags<'a>(
        &'a self,
        directory: &'a str,
    ) -> BoxFuture<'a, Result<BTreeMap<String, String>, BlobError>> {
        self.call(directory, check_directory, |root, directory| {
            list(root, directory, |it| format!("{} {}.{}", it.len(), it.mtime(), it.mtime_nsec()))
        })
    }

    fn copy<'a>(&'a self, from: &'a str, to: &'a str) -> BoxFuture<'a, Result<(), BlobError>> {
        let from = from.to_owned();
        self.call(to, check_name, move |root, to| link(root, &from, to))
    }

    fn list_page<'a>(
        &'a self,
        directory: &'a str,
        after: &'a str,
        limit: usize,
    ) -> BoxFuture<'a, Result<Vec<String>, BlobError>> {
        let after = after.to_owned();
        self.call(directory, check_directory, move |root, it| list_page(root, it, &after, limit))
    }

    fn folders<'a>(&'a self, directory: &'a str) -> BoxFuture<'a, Result<Vec<String>, BlobError>> {
        self.call(directory, check_directory, folders)
    }

    fn may_be_unmounted(&self) -> BoxFuture<'_, bool> {
        let is_mounted = self.call("", check_directory, |root, _| {
            let kind = rustix::fs::statfs(root)?.f_type as u32;
            // A mount point proves nothing: a container's volume is one, whatever its host has mounted.
            Ok(NETWORK_FILE_SYSTEMS.contains(&kind))
        });
        Box::pin(async move { is_mounted.await != Ok(true) })
    }

    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), BlobError>> {
        self.call(name, check_name, delete)
    }

    fn location(&self) -> &str {
        &self.location
    }
}

/// Fails if the root is missing, or is the directory that an unmounted file system has left.
fn check_root(root: &Path, was_mount_point: &AtomicBool) -> Result<(), Failure> {
    match fs::metadata(root) {
        Ok(found) if found.is_dir() => {}
        Ok(_) => return Err((BlobFault::Missing, "not a directory".to_owned())),
        Err(error) if is_absent(&error) => return Err((BlobFault::Missing, error.to_string())),
        Err(error) => return Err(failure(error)),
    }

    if is_mount_point(root).map_err(failure)? {
        was_mount_point.store(true, Ordering::Relaxed);
    } else if was_mount_point.load(Ordering::Relaxed) {
        return Err((BlobFault::Missing, "it was unmounted; mount it again".to_owned()));
    }

    // For a caller without a marker, this is the only sign of a file system that was never mounted.
    let is_read_only = access(root, Access::WRITE_OK).is_err();
    if is_read_only && fs::read_dir(root).map_err(failure)?.next().is_none() {
        let detail = "the directory is empty and not writable; mount it, or change its owner";
        let error = io::Error::new(ErrorKind::PermissionDenied, detail);
        return Err((BlobFault::Denied, group::explain(root, error).to_string()));
    }
    Ok(())
}

fn is_mount_point(directory: &Path) -> io::Result<bool> {
    Ok(fs::metadata(directory)?.dev() != fs::metadata(directory.join(".."))?.dev())
}

fn put(root: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    let partial = root.join(PARTIAL);
    let shared = fs::metadata(root)?;
    group::create_folder(&shared, &partial)?;
    remove_abandoned(&partial)?;

    let mut file = atomic::stage(&partial, bytes, 0o660)?;
    group::share(&shared, file.path());
    // Before the folders are created, so that a delete has little time to remove them again.
    file.as_file().sync_all()?;

    let folders = folders_of(root, name);
    let mut attempts = 1;
    while let Err(error) = folders
        .iter()
        .rev()
        .try_for_each(|folder| group::create_folder(&shared, folder))
        .and_then(|()| fs::rename(file.path(), root.join(name)))
    {
        if error.kind() != ErrorKind::NotFound || attempts == RENAME_ATTEMPTS_MAX {
            return Err(error);
        }
        attempts += 1;
    }
    file.disable_cleanup(true);

    // All of them: another writer may have created a folder and not yet synced its parent.
    sync_folders(root, &folders)
}

/// Gives a file a second name. A put replaces a name's file, so it never changes the other object.
fn link(root: &Path, from: &str, to: &str) -> io::Result<()> {
    check_name(from).map_err(|(_, why)| io::Error::other(why))?;
    let (shared, folders) = (fs::metadata(root)?, folders_of(root, to));
    folders.iter().rev().try_for_each(|folder| group::create_folder(&shared, folder))?;
    fs::hard_link(root.join(from), root.join(to))?;
    sync_folders(root, &folders)
}

fn delete(root: &Path, name: &str) -> io::Result<()> {
    if if_present(fs::remove_file(root.join(name)))?.is_none() {
        return Ok(());
    }
    let folders = folders_of(root, name);
    // Only an empty folder can be removed.
    let _ = folders.iter().try_for_each(fs::remove_dir);
    sync_folders(root, &folders)
}

fn list<T>(
    root: &Path,
    directory: &str,
    describe: fn(&fs::Metadata) -> T,
) -> io::Result<BTreeMap<String, T>> {
    let (mut listed, mut pending) = (BTreeMap::new(), vec![directory.to_owned()]);
    while let Some(folder) = pending.pop() {
        for entry in if_present(fs::read_dir(root.join(&folder)))?.into_iter().flatten() {
            let Some(entry) = if_present(entry)? else { break };
            let Some(name) = name_of(&folder, &entry) else { continue };
            match if_present(fs::metadata(entry.path()))? {
                Some(found) if found.is_file() => drop(listed.insert(name, describe(&found))),
                Some(found) if found.is_dir() => pending.push(name),
                _ => {}
            }
        }
    }
    Ok(listed)
}

/// Walks in the order of the names, and opens only the folders that the page reaches.
fn list_page(root: &Path, directory: &str, after: &str, limit: usize) -> io::Result<Vec<String>> {
    // Descending. A folder has a final `/`, so that it sorts as the names below it do.
    let (mut names, mut pending) = (Vec::new(), vec![format!("{directory}/")]);
    while let Some(next) = pending.pop().filter(|_| names.len() < limit) {
        let Some(folder) = next.strip_suffix('/') else {
            names.push(next);
            continue;
        };
        let mut children = Vec::new();
        for entry in if_present(fs::read_dir(root.join(folder)))?.into_iter().flatten() {
            let Some(entry) = if_present(entry)? else { break };
            let Some(name) = name_of(folder, &entry) else { continue };
            // Unlike its metadata, an entry's type comes with the folder's listing.
            let kind = match if_present(entry.file_type())? {
                Some(kind) if kind.is_symlink() => {
                    if_present(fs::metadata(entry.path()))?.map(|it| it.file_type())
                }
                kind => kind,
            };
            match kind {
                Some(kind) if kind.is_file() => children.push(name),
                Some(kind) if kind.is_dir() => children.push(name + "/"),
                _ => {}
            }
        }
        children.retain(|it| {
            it.as_str() > after || it.ends_with('/') && after.starts_with(it.as_str())
        });
        children.sort_unstable_by(|a, b| b.cmp(a));
        pending.append(&mut children);
    }
    Ok(names)
}

/// Returns an entry's whole name, or `None` if it is not part of the store.
fn name_of(folder: &str, entry: &fs::DirEntry) -> Option<String> {
    let name = entry.file_name().into_string().ok()?;
    // An ext4 volume has this folder at its top, and only root may read it.
    let is_foreign = check_name(&name).is_err() || folder.is_empty() && name == "lost+found";
    (!is_foreign).then(|| join(folder, &name))
}

fn folders(root: &Path, directory: &str) -> io::Result<Vec<String>> {
    let mut folders = Vec::new();
    for entry in if_present(fs::read_dir(root.join(directory)))?.into_iter().flatten() {
        let Some(entry) = if_present(entry)? else { break };
        let name = entry.file_name().into_string().ok().filter(|name| check_name(name).is_ok());
        folders.extend(name.filter(|_| entry.path().is_dir()));
    }
    folders.sort();
    Ok(folders)
}

/// Returns the folders between an object and the root, innermost first.
fn folders_of(root: &Path, name: &str) -> Vec<PathBuf> {
    name.rmatch_indices('/').map(|(end, _)| root.join(&name[..end])).collect()
}

fn sync_folders(root: &Path, folders: &[PathBuf]) -> io::Result<()> {
    for folder in folders.iter().map(PathBuf::as_path).chain([root]) {
        if_present(atomic::sync_directory(folder))?;
    }
    Ok(())
}

fn remove_abandoned(partial: &Path) -> io::Result<()> {
    for entry in fs::read_dir(partial)?.flatten() {
        let modified = entry.metadata().and_then(|metadata| metadata.modified());
        if modified.is_ok_and(|at| at.elapsed().is_ok_and(|age| age > PARTIAL_AGE_MAX)) {
            // Another writer may remove it first.
            let _ = fs::remove_file(entry.path());
        }
    }
    Ok(())
}

fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if is_absent(&error) => Ok(None),
        result => result.map(Some),
    }
}

fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::IsADirectory)
}

fn failure(error: io::Error) -> Failure {
    let cause = match error.kind() {
        ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => BlobFault::Denied,
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => BlobFault::Full,
        ErrorKind::TimedOut | ErrorKind::StaleNetworkFileHandle => BlobFault::Unreachable,
        _ => BlobFault::Other,
    };
    (cause, error.to_string())
}
