//! Lets root work in a directory whose path a service may change meanwhile.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags};

/// An open directory.
pub(super) struct Directory(File);

impl Directory {
    /// Opens a directory, and creates it and its parents if necessary.
    ///
    /// # Errors
    /// Also if the path has a symbolic link that another user could have placed.
    pub(super) fn open(path: &Path) -> io::Result<Directory> {
        // This fails for a loop of links, on which the recursion would not end.
        path.try_exists()?;
        let (Some(parent), Some(last)) = (path.parent(), path.components().next_back()) else {
            return File::open(path).map(Directory);
        };
        let folder = Directory::open(parent)?;
        let entry = folder.path().join(last);

        if let Ok(target) = entry.read_link() {
            if !folder.is_protected()? {
                return Err(io::Error::other(format!(
                    "{} is a symbolic link in a folder that not only root can change; use the \
                     real path",
                    path.display()
                )));
            }
            // A link without a target may point to a disk that is not mounted.
            entry.metadata()?;
            return Directory::open(&parent.join(target));
        }

        let is_new = !entry.try_exists()?;
        if is_new {
            fs::create_dir(&entry)?;
        }
        let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let opened = File::from(rustix::fs::open(&entry, flags, Mode::empty())?);
        if is_new {
            // Root's umask must not keep a service from reaching its directory.
            opened.set_permissions(Permissions::from_mode(0o755))?;
        }
        Ok(Directory(opened))
    }

    /// Returns a path that names this directory while it is open, whatever is renamed.
    pub(super) fn path(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.0.as_raw_fd()).into()
    }

    /// Whether no other user but root can change its entries.
    fn is_protected(&self) -> io::Result<bool> {
        let found = self.0.metadata()?;
        let is_own = [0, rustix::process::geteuid().as_raw()].contains(&found.uid());
        Ok(is_own && found.mode() & 0o022 == 0)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn a_link_is_followed_only_if_no_other_user_could_have_placed_it() -> io::Result<()> {
        let root = tempfile::tempdir()?;
        let at = |name: &str| root.path().join(name);
        fs::create_dir(at("target"))?;
        fs::create_dir(at("shared"))?;
        fs::set_permissions(root.path(), Permissions::from_mode(0o755))?;
        fs::set_permissions(at("shared"), Permissions::from_mode(0o777))?;
        symlink("target", at("trusted"))?;
        symlink("../target", at("shared/planted"))?;
        symlink("shared/planted", at("indirect"))?;
        symlink("loop", at("loop"))?;
        symlink("unmounted", at("dangling"))?;

        for refused in ["shared/planted", "shared/planted/new", "indirect", "loop", "dangling"] {
            assert!(Directory::open(&at(refused)).is_err(), "{refused}");
        }
        assert_eq!(at("target").read_dir()?.count(), 0);

        Directory::open(&at("trusted/new/data"))?;
        assert!(at("target/new/data").is_dir());
        Ok(())
    }

    #[test]
    fn an_open_directory_cannot_be_swapped_for_a_link() -> io::Result<()> {
        let root = tempfile::tempdir()?;
        let at = |name: &str| root.path().join(name);
        let opened = Directory::open(&at("data"))?;

        fs::rename(at("data"), at("moved"))?;
        symlink(".", at("data"))?;
        fs::write(opened.path().join("file"), "")?;

        assert!(at("moved/file").exists() && !at("file").exists());
        Ok(())
    }
}
