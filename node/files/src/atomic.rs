//! Writes a file under a temporary name and renames it, so that no reader sees a part of it.
//!
//! An error leaves the destination as it was, unless only the sync of its directory failed. Errors
//! are the system's own, and never name the temporary file.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use tempfile::{Builder, NamedTempFile};

/// The extension of temporary files, by which a directory's owner finds those left by a crash.
pub const UNFINISHED: &str = "unfinished";
/// The mode of an ordinary file, which only the umask restricts.
pub const ORDINARY: u32 = 0o666;
/// The mode of a file that only its owner may read.
pub const SECRET: u32 = 0o600;

/// What a power loss may do to a file that was just written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Durability {
    /// Nothing is synced, so the file may be truncated.
    Unsynced,
    /// The contents are synced. The rename may be undone, but the file is never truncated.
    Contents,
    /// The directory is synced too, so the file survives.
    Full,
}

/// Creates or replaces a file.
pub fn write(path: &Path, bytes: &[u8], mode: u32, durability: Durability) -> io::Result<()> {
    commit(stage(directory_of(path), bytes, mode)?, path, durability)
}

/// Creates an ordinary file with [`Durability::Contents`].
///
/// # Errors
/// [`io::ErrorKind::AlreadyExists`] if the name is taken, even by a concurrent writer.
pub fn write_new(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let staged = stage(directory_of(path), bytes, ORDINARY)?;
    staged.as_file().sync_all()?;
    staged.persist_noclobber(path)?;
    Ok(())
}

/// Creates a hidden temporary file that begins with `bytes`. Dropping it deletes it.
pub fn stage(directory: &Path, bytes: &[u8], mode: u32) -> io::Result<NamedTempFile> {
    let create = |path: &Path| File::options().write(true).create_new(true).mode(mode).open(path);
    let suffix = format!(".{UNFINISHED}");
    let staged = Builder::new().prefix(".atelier-").suffix(&suffix).make_in(directory, create)?;

    staged.as_file().write_all(bytes)?;
    Ok(staged)
}

/// Moves a file from [`stage`] to its destination.
pub fn commit(mut staged: NamedTempFile, path: &Path, durability: Durability) -> io::Result<()> {
    rename(staged.as_file(), staged.path(), path, durability)?;
    staged.disable_cleanup(true);
    Ok(())
}

/// As [`commit`], for a file that outlives errors and restarts, such as a resumable download.
pub fn rename(file: &File, from: &Path, to: &Path, durability: Durability) -> io::Result<()> {
    if durability != Durability::Unsynced {
        file.sync_all()?;
    }
    fs::rename(from, to)?;
    if durability == Durability::Full {
        sync_directory(directory_of(to))?;
    }
    Ok(())
}

/// Makes the creations, renames and deletions in a directory durable.
pub fn sync_directory(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

/// Returns the directory that contains a file, which is `.` for a bare name.
pub fn directory_of(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::MetadataExt;

    #[test]
    fn only_write_replaces_a_file_and_no_failure_leaves_one_behind() -> io::Result<()> {
        let directory = tempfile::tempdir()?;
        let path = directory.path().join("file");
        write_new(&path, b"first")?;

        let refused = write_new(&path, b"second").expect_err("the name is taken");
        assert_eq!(refused.kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(fs::read(&path)?, b"first");

        write(&path, b"third", SECRET, Durability::Full)?;
        assert_eq!(fs::read(&path)?, b"third");
        assert_eq!(path.metadata()?.mode() & 0o777, SECRET);

        let folder = directory.path().join("folder");
        fs::create_dir(&folder)?;
        assert!(write(&folder, b"", ORDINARY, Durability::Unsynced).is_err());
        assert_eq!(fs::read_dir(&directory)?.count(), 2);
        Ok(())
    }

    #[test]
    fn a_staged_secret_is_private_and_can_be_found_after_a_crash() -> io::Result<()> {
        let directory = tempfile::tempdir()?;
        let staged = stage(directory.path(), b"key", SECRET)?;
        assert_eq!(staged.path().metadata()?.mode() & 0o777, SECRET);
        assert_eq!(staged.path().extension(), Some(UNFINISHED.as_ref()));
        Ok(())
    }

    #[test]
    fn an_error_is_the_systems_own() -> io::Result<()> {
        let missing = tempfile::tempdir()?.path().join("file");
        let error = write_new(&missing, b"").expect_err("the directory is gone");
        assert!(error.raw_os_error().is_some(), "{error}");
        Ok(())
    }
}
