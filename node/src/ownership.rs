//! Leaves the files that root writes into a data directory to the service's user.

use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::Path;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result};

/// A user and a group.
#[derive(Clone, Copy)]
struct Owner {
    uid: u32,
    gid: u32,
}

/// Runs an action that writes into a data directory. If this process is root's, the directory's
/// owner gets the new files, also after a failure.
pub(crate) fn keeping_owner<T>(
    data: &Path,
    config: Option<&Path>,
    action: impl FnOnce() -> Result<T>,
) -> Result<T> {
    let owner = owner_of(data, config).filter(|_| rustix::process::geteuid().is_root());
    // File systems take their times from a coarser clock.
    let since = SystemTime::now() - Duration::from_secs(2);
    let outcome = action();

    let Some(owner) = owner.filter(|_| data.exists()) else { return outcome };
    let given = data.canonicalize().and_then(|data| give(&data, owner, since)).with_context(|| {
        let (Owner { uid, gid }, data) = (owner, data.display());
        format!("cannot give {data} to its user; run: chown -R {uid}:{gid} {data}")
    });
    outcome.and_then(|value| given.map(|()| value))
}

/// Returns the directory's owner. If the directory is lost, or is root's and empty, the group of the
/// configuration file names the service's user, as `atelier deploy install` sets it up.
fn owner_of(data: &Path, config: Option<&Path>) -> Option<Owner> {
    if let Some(directory) = data.metadata().ok().filter(|directory| directory.uid() != 0) {
        return Some(Owner { uid: directory.uid(), gid: directory.gid() });
    }

    if data.read_dir().is_ok_and(|mut entries| {
        entries.any(|it| it.is_ok_and(|it| it.file_name() != "lost+found"))
    }) {
        return None;
    }

    let gid = config?.metadata().ok()?.gid();
    let users = fs::read_to_string("/etc/passwd").ok()?;
    let service = users.lines().find_map(|line| line.strip_prefix("atelier:"))?;
    let mut ids = service.split(':').skip(1).map(str::parse);
    let owner = Owner { uid: ids.next()?.ok()?, gid: ids.next()?.ok()? };
    (owner.gid == gid).then_some(owner)
}

/// Changes the owner of root's files below a path that were written `since` then. It follows no link.
fn give(path: &Path, owner: Owner, since: SystemTime) -> io::Result<()> {
    let found = path.symlink_metadata()?;
    if found.is_dir() {
        for entry in fs::read_dir(path)? {
            give(&entry?.path(), owner, since)?;
        }
    }

    let is_new = found.uid() == 0 && found.modified()? >= since;
    if is_new { lchown(path, Some(owner.uid), Some(owner.gid)) } else { Ok(()) }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test that panics has failed")]
mod tests {
    use super::*;
    use std::os::unix::fs::{chown, symlink};

    #[test]
    fn new_files_belong_to_the_directorys_owner_also_after_a_failure() {
        let [data, outside] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let own_uid = rustix::process::geteuid().as_raw();
        let uid = if own_uid == 0 { 65_534 } else { own_uid };
        chown(&data, Some(uid), None).unwrap();

        let old = data.path().join("old");
        fs::File::create(&old).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();

        let outcome: Result<()> = keeping_owner(data.path(), None, || {
            fs::create_dir(data.path().join("log"))?;
            fs::write(data.path().join("log/db"), "")?;
            symlink(&outside, data.path().join("link"))?;
            anyhow::bail!("interrupted")
        });

        assert_eq!(outcome.unwrap_err().to_string(), "interrupted");
        assert_eq!(data.path().join("log/db").metadata().unwrap().uid(), uid);
        for other in [outside.path(), &old] {
            assert_eq!(other.metadata().unwrap().uid(), own_uid);
        }
    }
}
