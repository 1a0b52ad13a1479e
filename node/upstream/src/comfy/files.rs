//! Deletes workers' files in `engine.upstream_dir`, since ComfyUI has no route for that.
//!
//! Only `{input,output,temp}/atelier/ID` is deleted. A workflow can run code there, so each folder
//! is opened relative to its parent, and no link is followed.

use super::prompt::{FOLDER, is_id};
use rustix::fs::{AtFlags, CWD, Dir, Mode, OFlags, openat, unlinkat};
use rustix::io::Errno;
use std::ffi::{CStr, CString};
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;
use std::time::Duration;

const KINDS: [&str; 3] = ["input", "output", "temp"];
/// The age at which another process's folder is deleted. Until then, it may belong to the worker of
/// another server with the same directory.
pub(super) const ABANDONED_AFTER: Duration = Duration::from_secs(24 * 60 * 60);
/// Levels of folders; deeper ones stay.
const DEPTH_MAX: u32 = 64;

/// The folders to delete.
pub(super) enum Which {
    /// Those of these prompts and workers.
    Named(Vec<String>),
    /// Those that a worker has left when it was killed.
    Abandoned,
}

/// Checks that a directory, if one is set, is ComfyUI's.
pub(super) async fn check(directory: &Path) -> Result<(), String> {
    if directory.as_os_str().is_empty() {
        return Ok(());
    }
    for kind in KINDS {
        if tokio::fs::metadata(directory.join(kind)).await.is_ok() {
            return Ok(());
        }
    }
    Err("engine.upstream_dir has no folder input, output or temp; set it to ComfyUI's directory"
        .to_owned())
}

/// Deletes folders, if a directory is set. A failure is only logged.
pub(super) async fn delete(directory: &Path, which: Which) {
    if directory.as_os_str().is_empty() {
        return;
    }
    let directory = directory.to_owned();
    let deleted = tokio::task::spawn_blocking(move || {
        for kind in KINDS {
            match delete_in(&directory, kind, &which) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => tracing::warn!(
                    %error,
                    kind,
                    "cannot delete in engine.upstream_dir; check its permissions and links"
                ),
                _ => {}
            }
        }
    });
    drop(deleted.await);
}

fn delete_in(directory: &Path, kind: &str, which: &Which) -> io::Result<()> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let root = openat(CWD, directory, flags, Mode::empty())?;
    let own = open(open(root, kind)?, FOLDER)?;
    let mut result = Ok(());
    for name in names(&own)? {
        let id = name.to_str().unwrap_or_default();
        let is_chosen = match which {
            Which::Named(ids) => ids.iter().any(|it| it == id),
            Which::Abandoned => age(&own, id).is_some_and(|age| age >= ABANDONED_AFTER),
        };
        if is_id(id) && is_chosen {
            result = result.and(remove(&own, &name, DEPTH_MAX));
        }
    }
    result
}

fn remove(parent: &OwnedFd, name: &CStr, depth_left: u32) -> io::Result<()> {
    match open(parent, name) {
        Ok(_) if depth_left == 0 => Err(io::Error::other("its folders are nested too deeply")),
        Ok(folder) => {
            for child in names(&folder)? {
                remove(&folder, &child, depth_left - 1)?;
            }
            Ok(unlinkat(parent, name, AtFlags::REMOVEDIR)?)
        }
        // A file, or the link itself.
        Err(Errno::NOTDIR | Errno::LOOP) => Ok(unlinkat(parent, name, AtFlags::empty())?),
        Err(error) => Err(error.into()),
    }
}

fn open(parent: impl AsFd, name: impl rustix::path::Arg) -> rustix::io::Result<OwnedFd> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    openat(parent, name, flags, Mode::empty())
}

fn names(folder: &OwnedFd) -> io::Result<Vec<CString>> {
    let names = Dir::read_from(folder)?.map(|entry| entry.map(|it| it.file_name().to_owned()));
    let mut names = names.collect::<Result<Vec<CString>, Errno>>()?;
    names.retain(|name| !matches!(name.as_bytes(), b"." | b".."));
    Ok(names)
}

fn age(parent: &OwnedFd, name: &str) -> Option<Duration> {
    File::from(open(parent, name).ok()?).metadata().ok()?.modified().ok()?.elapsed().ok()
}
