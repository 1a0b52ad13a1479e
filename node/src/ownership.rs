//! Lets root write into a data directory that the service's user owns.
//!
//! That user could put a link where root is about to write. So root first takes the folders from it,
//! and refuses any link in them. Afterwards the user gets them back, with the new files.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, bail};
use atelier_storage::OpenError;
use rustix::fs::{Mode, OFlags};

const OTHERS_WRITE: u32 = 0o022;

/// A user and a group.
#[derive(Clone, Copy)]
struct Owner {
    uid: u32,
    gid: u32,
}

/// The folders that root has taken, as they were before.
type Taken = BTreeMap<PathBuf, Metadata>;

/// Runs an action that writes the entries of a data directory that `is_written` accepts. If this
/// process is root's, the directory's owner gets the new files, also after a failure.
pub(crate) fn keeping_owner<T>(
    data: &Path,
    config: Option<&Path>,
    is_written: fn(&OsStr) -> bool,
    action: impl FnOnce() -> Result<T>,
) -> Result<T> {
    let owner = owner_of(data, config).filter(|_| rustix::process::geteuid().is_root());
    let Some(owner) = owner else { return action() };
    if is_running(data) {
        return Err(OpenError::Busy(data.join("log").display().to_string()).into());
    }

    let mut taken = Taken::new();
    let existing = data.canonicalize().ok();
    let outcome = existing.map_or(Ok(()), |data| take(&data, is_written, owner, &mut taken));
    // File systems take their times from a coarser clock.
    let since = outcome.is_ok().then(|| SystemTime::now() - Duration::from_secs(2));
    let outcome = outcome.and_then(|()| action());

    let Ok(data) = data.canonicalize() else { return outcome };
    let given = give(&data, is_written, (owner, since), &taken).with_context(|| {
        let (Owner { uid, gid }, data) = (owner, data.display());
        format!("cannot give {data} to its user; run: chown -R {uid}:{gid} {data}")
    });
    outcome.and_then(|value| given.map(|()| value))
}

/// Whether a node has its log open. It must not lose its folders, even for a moment.
fn is_running(data: &Path) -> bool {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK;
    let lock = rustix::fs::open(data.join("log/lock"), flags, Mode::empty());
    lock.is_ok_and(|lock| matches!(File::from(lock).try_lock(), Err(fs::TryLockError::WouldBlock)))
}

/// Leaves only root able to change a folder, and then those below it.
fn take(
    path: &Path,
    is_written: fn(&OsStr) -> bool,
    owner: Owner,
    taken: &mut Taken,
) -> Result<()> {
    let found = path.symlink_metadata()?;
    if found.is_symlink() {
        bail!(
            "{} is a symbolic link, which root does not follow in a data directory; nothing was \
             changed. If the link is yours, run this command with `sudo -u '#{}'`",
            path.display(),
            owner.uid
        );
    }
    if !found.is_dir() {
        return Ok(());
    }

    let context = || format!("cannot change {}; run this command as its user", path.display());
    lchown(path, Some(0), None).with_context(context)?;
    taken.insert(path.to_owned(), found.clone());
    fs::set_permissions(path, Permissions::from_mode(found.mode() & !OTHERS_WRITE))?;
    entries(path, is_written)?.iter().try_for_each(|entry| take(entry, |_| true, owner, taken))
}

fn entries(folder: &Path, accepts: fn(&OsStr) -> bool) -> io::Result<Vec<PathBuf>> {
    let mut entries = fs::read_dir(folder)?.collect::<io::Result<Vec<_>>>()?;
    entries.retain(|entry| accepts(&entry.file_name()));
    Ok(entries.iter().map(fs::DirEntry::path).collect())
}

/// Returns the directory's owner. If the directory is lost, or is root's and empty, the group of the
/// configuration file names the service's user, as `atelier deploy install` sets it up. So it does
/// if the directory is root's with that group, as a killed command leaves it.
fn owner_of(data: &Path, config: Option<&Path>) -> Option<Owner> {
    let directory = data.metadata().ok();
    if let Some(directory) = directory.as_ref().filter(|directory| directory.uid() != 0) {
        return Some(Owner { uid: directory.uid(), gid: directory.gid() });
    }

    let gid = config?.metadata().ok()?.gid();
    let has_files = entries(data, |name| name != "lost+found").is_ok_and(|it| !it.is_empty());
    if has_files && directory.is_some_and(|directory| directory.gid() != gid) {
        return None;
    }

    let users = fs::read_to_string("/etc/passwd").ok()?;
    let service = users.lines().find_map(|line| line.strip_prefix("atelier:"))?;
    let mut ids = service.split(':').skip(1).map(str::parse);
    let owner = Owner { uid: ids.next()?.ok()?, gid: ids.next()?.ok()? };
    (owner.gid == gid).then_some(owner)
}

/// Gives the owner the folders that were taken, and root's files that were written `since` then. It
/// follows no link, and leaves each folder only after what is in it.
fn give(
    path: &Path,
    is_written: fn(&OsStr) -> bool,
    (owner, since): (Owner, Option<SystemTime>),
    taken: &Taken,
) -> io::Result<()> {
    let found = path.symlink_metadata()?;
    if found.is_dir() {
        for entry in entries(path, is_written)? {
            give(&entry, |_| true, (owner, since), taken)?;
        }
    }

    let before = taken.get(path).filter(|_| found.is_dir());
    if let Some(before) = before {
        fs::set_permissions(path, before.permissions())?;
    }
    let is_new =
        found.uid() == 0 && since.is_some_and(|it| found.modified().is_ok_and(|at| at >= it));
    if is_new || before.is_some() { lchown(path, Some(owner.uid), Some(owner.gid)) } else { Ok(()) }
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

        let outcome: Result<()> = keeping_owner(
            data.path(),
            None,
            |_| true,
            || {
                fs::create_dir(data.path().join("log"))?;
                fs::write(data.path().join("log/db"), "")?;
                symlink(&outside, data.path().join("link"))?;
                anyhow::bail!("interrupted")
            },
        );

        assert_eq!(outcome.unwrap_err().to_string(), "interrupted");
        assert_eq!(data.path().join("log/db").metadata().unwrap().uid(), uid);
        for other in [outside.path(), &old] {
            assert_eq!(other.metadata().unwrap().uid(), own_uid);
        }
    }

    #[test]
    fn root_follows_no_link_of_the_owner_who_can_make_none_meanwhile() {
        if !rustix::process::geteuid().is_root() {
            return atelier_testing::skip("only root writes for another user", "run as root");
        }
        let data = tempfile::tempdir().unwrap();
        let log = data.path().join("log");
        fs::create_dir(&log).unwrap();
        fs::set_permissions(&log, Permissions::from_mode(0o777)).unwrap();
        symlink("/etc", data.path().join("models")).unwrap();
        [data.path(), &log].iter().for_each(|it| chown(it, Some(65_534), None).unwrap());
        let access = || log.metadata().map(|it| (it.uid(), it.mode() & 0o777)).unwrap();
        let run = || keeping_owner(data.path(), None, |name| name == "log", || Ok(access()));

        assert_eq!((run().unwrap(), access()), ((0, 0o755), (65_534, 0o777)));

        let lock = File::create(log.join("lock")).unwrap();
        lock.try_lock().unwrap();
        assert!(matches!(run().unwrap_err().downcast_ref(), Some(OpenError::Busy(_))));
        drop(lock);

        symlink("/etc/passwd", log.join("current")).unwrap();
        assert!(run().unwrap_err().to_string().contains("symbolic link"));
        assert_eq!((access(), data.path().metadata().unwrap().uid()), ((65_534, 0o777), 65_534));
    }
}
