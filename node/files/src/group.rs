//! Lets several users share a directory through its group, whatever their umasks are.
//!
//! Each machine may give a service another user id, and a network file system compares the numbers.

use std::fs::{self, Metadata, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::Path;

const GROUP_WRITE: u32 = 0o020;
/// What a folder takes from the shared directory: the group's permissions, and setgid.
const FOLDER_BITS: u32 = 0o2070;
const FILE_BITS: u32 = 0o060;

/// Creates a folder below a directory, unless it exists, and [shares](share) it.
pub fn create_folder(directory: &Metadata, path: &Path) -> io::Result<()> {
    match fs::create_dir(path) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
        _ => share(directory, path),
    }
    Ok(())
}

/// [Shares](share) a folder and everything below it.
pub fn share_all(directory: &Metadata, path: &Path) {
    if directory.mode() & GROUP_WRITE == 0 {
        return;
    }

    share(directory, path);
    for entry in fs::read_dir(path).into_iter().flatten().flatten() {
        match entry.file_type().is_ok_and(|it| it.is_dir()) {
            true => share_all(directory, &entry.path()),
            false => share(directory, &entry.path()),
        }
    }
}

/// Gives a file or a folder the group of a directory and that group's permissions, if it may write.
///
/// Errors are ignored: only the owner can do this, and some file systems have no permissions.
pub fn share(directory: &Metadata, path: &Path) {
    if directory.mode() & GROUP_WRITE == 0 {
        return;
    }
    let Ok(found) = path.symlink_metadata() else { return };
    if found.is_symlink() {
        return;
    }

    let is_in_group =
        found.gid() == directory.gid() || chown(path, None, Some(directory.gid())).is_ok();
    let bits = directory.mode() & if found.is_dir() { FOLDER_BITS } else { FILE_BITS };
    if is_in_group && found.mode() & bits != bits {
        let _ = fs::set_permissions(path, Permissions::from_mode(found.mode() | bits));
    }
}

/// Adds to a denied access who owns the nearest existing part of its path.
pub fn explain(path: &Path, error: io::Error) -> io::Error {
    let nearest = path.ancestors().find_map(|part| Some((part, part.metadata().ok()?)));
    let Some((part, found)) = nearest.filter(|_| error.kind() == ErrorKind::PermissionDenied)
    else {
        return error;
    };

    let text = format!(
        "{error}: {} belongs to user {} and group {}, with mode {:o}; every node's user needs \
         write access, for example through that group",
        part.display(),
        found.uid(),
        found.gid(),
        found.mode() & 0o7777
    );
    io::Error::new(ErrorKind::PermissionDenied, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_directory_that_its_group_can_write_passes_that_on() -> io::Result<()> {
        for (mode, of_folder, of_file) in [(0o2770, 0o2770, 0o660), (0o755, 0o700, 0o600)] {
            let root = tempfile::tempdir()?;
            let (folder, file) = (root.path().join("folder"), root.path().join("file"));
            fs::create_dir(&folder)?;
            fs::write(&file, "")?;
            for (path, mode) in [(&*folder, 0o700), (&*file, 0o600), (root.path(), mode)] {
                fs::set_permissions(path, Permissions::from_mode(mode))?;
            }

            create_folder(&root.path().metadata()?, &folder)?;
            share(&root.path().metadata()?, &file);

            assert_eq!(folder.metadata()?.mode() & 0o7777, of_folder);
            assert_eq!(file.metadata()?.mode() & 0o7777, of_file);
        }
        Ok(())
    }

    #[test]
    fn a_denied_access_names_the_owner() -> io::Result<()> {
        let root = tempfile::tempdir()?;
        let error = explain(&root.path().join("a/b"), ErrorKind::PermissionDenied.into());
        let owner =
            format!("{} belongs to user {}", root.path().display(), root.path().metadata()?.uid());
        assert!(error.to_string().contains(&owner), "{error}");
        Ok(())
    }
}
