//! Checks that no unrelated user can change what the engine loads.

use std::collections::HashSet;
use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::sets::{entries, file_name};

const GROUP_WRITE: u32 = 0o020;
const OTHERS_WRITE: u32 = 0o002;
const STICKY: u32 = 0o1000;

/// The users whose files may be loaded. Each check returns its reason as the error.
pub(super) struct Trust {
    users: Vec<u32>,
    /// The text of `/etc/passwd`.
    accounts: String,
    /// The text of `/etc/group`.
    groups: String,
}

impl Trust {
    /// Trusts root, this process's user, and the owner of the program, who could replace it anyway.
    pub(super) fn of_process() -> Self {
        let mut trust = Self {
            users: vec![0, rustix::process::geteuid().as_raw()],
            accounts: fs::read_to_string("/etc/passwd").unwrap_or_default(),
            groups: fs::read_to_string("/etc/group").unwrap_or_default(),
        };
        trust.add_owner(Path::new("/proc/self/exe"));
        // In a user namespace, root's files can appear with another id.
        trust.add_owner(Path::new("/"));
        trust
    }

    /// Trusts the owner of a path, unless any user could have created it.
    pub(super) fn add_owner(&mut self, path: &Path) {
        let is_public = |folder: &Path| {
            fs::metadata(folder).is_ok_and(|metadata| metadata.mode() & OTHERS_WRITE != 0)
        };
        if path.is_relative() || path.ancestors().any(is_public) {
            return;
        }

        if let Ok(metadata) = fs::metadata(path) {
            self.users.push(metadata.uid());
        }
    }

    /// Checks a folder and NVIDIA's libraries in it.
    pub(super) fn libraries(&self, folder: &Path) -> Result<(), String> {
        self.path(folder)?;
        for file in entries(folder) {
            let name = file_name(&file);
            if (name.starts_with("libcu") || name.starts_with("libnv")) && file.exists() {
                self.path(&file)?;
            }
        }
        Ok(())
    }

    /// Checks a folder and everything below it.
    pub(super) fn tree(&self, folder: &Path) -> Result<(), String> {
        self.path(folder)?;

        let mut pending: Vec<PathBuf> = entries(folder);
        let mut visited = HashSet::new();
        while let Some(path) = pending.pop() {
            let Ok(metadata) = fs::metadata(&path) else { continue };
            if path.is_symlink() {
                self.path(&path)?;
            }
            self.writers(&path, &metadata)?;
            if metadata.is_dir() && visited.insert((metadata.dev(), metadata.ino())) {
                pending.extend(entries(&path));
            }
        }
        Ok(())
    }

    /// Checks a file or folder, and every folder and link on the way to it.
    pub(super) fn path(&self, path: &Path) -> Result<(), String> {
        if path.is_relative() {
            return Err("it depends on the working directory; use an absolute path".to_owned());
        }

        // This also fails for a loop of links, so the recursion below ends.
        let metadata = fs::metadata(path).map_err(|error| error.to_string())?;
        self.route(path)?;
        self.writers(path, &metadata)
    }

    fn route(&self, path: &Path) -> Result<(), String> {
        // Without a trailing slash, which would hide a link.
        let steps: Vec<&Path> = path.components().as_path().ancestors().collect();

        // From the root, so that one recursive chmod of the reported folder corrects everything.
        for step in steps.into_iter().rev() {
            let metadata = fs::symlink_metadata(step).map_err(|error| error.to_string())?;
            if let Ok(target) = fs::read_link(step) {
                self.owner(step, &metadata)?;
                self.route(&step.with_file_name(target))?;
            } else if metadata.mode() & STICKY != 0 {
                // As in /tmp, only the owner of an entry can replace it.
                self.owner(step, &metadata)?;
            } else {
                self.writers(step, &metadata)?;
            }
        }
        Ok(())
    }

    fn owner(&self, path: &Path, metadata: &Metadata) -> Result<(), String> {
        if self.users.contains(&metadata.uid()) {
            return Ok(());
        }
        Err(format!("{} belongs to another user (id {})", path.display(), metadata.uid()))
    }

    fn writers(&self, path: &Path, metadata: &Metadata) -> Result<(), String> {
        self.owner(path, metadata)?;

        // With an access control list, the group's bits stand for every user in it.
        let has_list =
            || rustix::fs::getxattr(path, "system.posix_acl_access", &mut [0u8; 0]).is_ok();
        let is_shared =
            metadata.mode() & GROUP_WRITE != 0 && (has_list() || !self.has_group(metadata.gid()));
        if is_shared || metadata.mode() & OTHERS_WRITE != 0 {
            return Err(format!("other users can write to {}; use chmod -R go-w", path.display()));
        }
        Ok(())
    }

    /// Whether every member of a group is trusted. Ubuntu gives each user such a group, and lets it
    /// write to new files.
    fn has_group(&self, group: u32) -> bool {
        if group == 0 {
            return true;
        }

        let group = group.to_string();
        let Some([.., members]) = records(&self.groups).find(|[_, _, id, _]| *id == group) else {
            return false;
        };

        let mut members: HashSet<&str> = members.split_terminator(',').collect();
        for [name, _, user, primary_group] in records(&self.accounts) {
            if user.parse().is_ok_and(|user| self.users.contains(&user)) {
                members.remove(name);
            } else if primary_group == group {
                return false;
            }
        }
        members.is_empty()
    }
}

/// Returns the first four fields of each line.
fn records(text: &str) -> impl Iterator<Item = [&str; 4]> {
    text.lines().filter_map(|line| line.split(':').take(4).collect::<Vec<_>>().try_into().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_is_trusted_if_all_of_its_members_are() {
        let trust = Trust {
            users: vec![0, 1000],
            accounts: "me:x:1000:1000::/:\nother:x:1001:100::/:\n".to_owned(),
            groups: "me:x:1000:\nusers:x:100:\nmine:x:7:me\nteam:x:8:me,other\nldap:x:9:far\n"
                .into(),
        };
        let trusted = [1000, 100, 7, 8, 9, 10].into_iter().filter(|group| trust.has_group(*group));
        assert_eq!(trusted.collect::<Vec<_>>(), [1000, 7]);
    }

    #[test]
    fn a_folder_of_another_user_is_refused() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        assert_eq!(Trust::of_process().path(folder.path()), Ok(()));

        let mut stranger = Trust { users: Vec::new(), ..Trust::of_process() };
        stranger.add_owner(Path::new("."));
        let reason = stranger.path(folder.path()).expect_err("its owner is not trusted");
        assert!(reason.contains("belongs to another user"), "{reason}");
    }
}
