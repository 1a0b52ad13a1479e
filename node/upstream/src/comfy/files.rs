//! Deletes workers' files in `engine.upstream_dir`, since ComfyUI has no route for that.
//!
//! Only `{input,output,temp}/atelier/ID` is deleted, and the files that a prompt has written. A workflow
//! can run code there, so each folder is opened relative to its parent, and no link is followed.

use super::prompt::{FOLDER, is_id};
use atelier_workflow::OutputFile;
use rustix::fs::{AtFlags, CWD, Dir, Mode, OFlags, openat, statat, unlinkat};
use rustix::io::Errno;
use std::ffi::{CStr, CString};
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const KINDS: [&str; 3] = ["input", "output", "temp"];
/// The age at which another process's folder is deleted. Until then, it may belong to the worker of
/// another server with the same directory.
pub(super) const ABANDONED_AFTER: Duration = Duration::from_secs(24 * 60 * 60);
/// Levels of folders; deeper ones stay.
const DEPTH_MAX: u32 = 64;

/// What to delete.
pub(super) enum Which {
    /// The folder of the worker with this id, and files of its prompts.
    Own(String, Vec<Written>),
    /// The folders that a worker has left when it was killed.
    Abandoned,
}

/// A file that a prompt has listed. A node may also list an older file, which is not ours to delete.
pub(super) struct Written {
    pub(super) file: OutputFile,
    /// Its size, if it was fetched.
    pub(super) bytes: Option<u64>,
    /// When its prompt was submitted.
    pub(super) since: SystemTime,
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

/// Deletes files, if a directory is set. A failure is only logged.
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
    let top = open(root, kind)?;
    let mut result = Ok(());
    if let Which::Own(_, written) = which {
        for written in written.iter().filter(|it| it.file.kind == kind) {
            result = result.and(remove_written(&top, written));
        }
    }

    let Ok(own) = open(&top, FOLDER) else { return result };
    for name in names(&own)? {
        let id = name.to_str().unwrap_or_default();
        let is_chosen = match which {
            Which::Own(worker, _) => worker == id,
            Which::Abandoned => age(&own, id).is_some_and(|age| age >= ABANDONED_AFTER),
        };
        if is_id(id) && is_chosen {
            result = result.and(remove(&own, &name, DEPTH_MAX));
        }
    }
    result
}

fn remove_written(top: &OwnedFd, Written { file, bytes, since }: &Written) -> io::Result<()> {
    let path = format!("{}/{}", file.subfolder, file.filename);
    let mut parts = Vec::from_iter(path.split(['/', '\\']).filter(|part| !part.is_empty()));
    let Some(name) = parts.pop().filter(|_| !parts.contains(&"..")) else { return Ok(()) };
    let mut folder = top.try_clone()?;
    for part in parts {
        folder = open(&folder, part)?;
    }

    // File systems may round the time down to a second.
    let stat = statat(&folder, name, AtFlags::SYMLINK_NOFOLLOW)?;
    let since_s = since.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let is_new = u64::try_from(stat.st_mtime).is_ok_and(|modified_s| modified_s + 1 >= since_s);
    if is_new && bytes.is_none_or(|bytes| u64::try_from(stat.st_size) == Ok(bytes)) {
        unlinkat(&folder, name, AtFlags::empty())?;
    }
    Ok(())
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
