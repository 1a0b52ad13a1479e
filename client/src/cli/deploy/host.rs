//! The changes that `atelier deploy install` makes to its machine: accounts, directories and files.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, fchown};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};
use atelier_files::atomic::{self, Durability};

use super::bundle::DATA_DIRECTORY;
use super::directory::Directory;
use super::worker_user;

/// The user and the group of a node.
pub(super) const NODE_USER: &str = "atelier";
/// Those of a worker, which may run untrusted code and so must not read a node's secrets.
pub(super) const WORKER_USER: &str = "atelier-worker";
/// Begins the name of a folder in the data directory that holds an earlier node's data.
const SET_ASIDE: &str = "set-aside-";
/// What a node keeps of its cluster in its data directory.
const NODE_ENTRIES: [&str; 6] =
    ["log", "state", "artifacts", "artifacts.owners", "models", "restore-under-way"];
/// The file there that names the member whose place the node takes.
const REPLACES: &str = "replaces";

/// Returns a service's group. Creates it and its user if necessary, since the tarball does not.
pub(super) fn service_group(user: &str) -> anyhow::Result<u32> {
    id("-g", user).or_else(|_| {
        let home = if user == WORKER_USER { worker_user::HOME } else { DATA_DIRECTORY };
        let shell = "--shell=/usr/sbin/nologin";
        execute("useradd", &["--system", "--user-group", "--home-dir", home, shell, user])?;
        id("-g", user)
    })
}

fn id(flag: &str, user: &str) -> anyhow::Result<u32> {
    execute("id", &[flag, user])?.trim().parse().context("`id` did not print a number")
}

/// Adds a user to the group of NVIDIA's device files, unless everybody may use them.
pub(super) fn allow_gpus(user: &str) -> anyhow::Result<()> {
    let Ok(device) = fs::metadata("/dev/nvidiactl") else { return Ok(()) };
    if device.mode() & 0o006 == 0o006 || device.gid() == 0 {
        return Ok(());
    }

    // In a container, the host's group may have no name.
    let gid = device.gid().to_string();
    if execute("getent", &["group", &gid]).is_err() {
        execute("groupadd", &["--gid", &gid, &format!("gpu-{gid}")])?;
    }
    execute("usermod", &["--append", "--groups", &gid, user]).map(drop)
}

/// Creates a directory that only a service's user can enter, or gives that user an existing one.
pub(super) fn create_directory(path: &str, user: &str) -> anyhow::Result<()> {
    let directory =
        Directory::open(Path::new(path)).with_context(|| format!("cannot create {path}"))?;
    chown(directory.path(), Some(id("-u", user)?), Some(id("-g", user)?))
        .and_then(|()| fs::set_permissions(directory.path(), Permissions::from_mode(0o700)))
        .with_context(|| format!("cannot give {path} to the user {user}"))
}

/// Writes a file atomically and durably. Only its owner and `group` can ever read it.
pub(super) fn write(
    directory: &Path,
    name: &str,
    text: &str,
    group: Option<u32>,
) -> io::Result<()> {
    if !directory.try_exists()? {
        fs::create_dir(directory)?;
        fs::set_permissions(directory, Permissions::from_mode(0o755))?;
    }

    let file = atomic::stage(directory, text.as_bytes(), atomic::SECRET)?;
    if group.is_some() {
        fchown(file.as_file(), None, group)?;
        file.as_file().set_permissions(Permissions::from_mode(0o640))?;
    }
    atomic::commit(file, &directory.join(name), Durability::Full)
}

/// Lets only its owner and a group read a file, if that exists.
pub(super) fn share(path: &Path, group: u32) -> io::Result<()> {
    if !path.exists() {
        return Ok(());
    }
    chown(path, None, Some(group))?;
    fs::set_permissions(path, Permissions::from_mode(0o640))
}

/// Whether every user can read a file of variables, one of which holds a key or a token.
pub(super) fn exposes_secret(path: &Path) -> bool {
    let is_secret = |line: &str| {
        line.split_once('=')
            .is_some_and(|(name, _)| name.ends_with("_KEY") || name.ends_with("_TOKEN"))
    };
    path.metadata().is_ok_and(|found| found.mode() & 0o004 != 0)
        && atelier_files::text::read(path).is_ok_and(|text| text.lines().any(is_secret))
}

pub(super) fn has_data(directory: &Path) -> io::Result<bool> {
    if !directory.try_exists()? {
        return Ok(false);
    }

    for entry in directory.read_dir()? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        // A newly formatted disk has `lost+found`.
        let is_ignored = name == "lost+found" || name == REPLACES || name.starts_with(SET_ASIDE);
        if !is_ignored {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether a node has run in a directory. It may hold other files too.
pub(super) fn is_of_a_node(directory: &Path) -> bool {
    ["log", "state"].iter().all(|name| directory.join(name).is_dir())
}

/// Moves a node's own files into a new folder of its directory, which may be a mount point.
pub(super) fn set_aside(directory: &Path) -> io::Result<PathBuf> {
    let now_s = time::OffsetDateTime::now_utc().unix_timestamp();
    let folder = directory.join(format!("{SET_ASIDE}{now_s}"));
    let (from, to) = (Directory::open(directory)?, Directory::open(&folder)?);
    for name in NODE_ENTRIES.into_iter().filter(|name| from.path().join(name).exists()) {
        fs::rename(from.path().join(name), to.path().join(name))?;
    }
    Ok(folder)
}

/// Allows the node of a data directory to take a member's place, once.
pub(super) fn note_replacement(directory: &Path, member: u64) -> anyhow::Result<()> {
    let (directory, group) = (Directory::open(directory)?, service_group(NODE_USER)?);
    Ok(write(&directory.path(), REPLACES, &format!("{member}\n"), Some(group))?)
}

/// Runs a program, and returns its standard output.
pub(super) fn execute(program: &str, arguments: &[&str]) -> anyhow::Result<String> {
    let output = Command::new(program).args(arguments).output();
    let output = output.with_context(|| format!("cannot run {program}"))?;
    let [out, error] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    // supervisorctl prints its errors on standard output.
    let cause = if error.trim().is_empty() { out.trim() } else { error.trim() };
    ensure!(output.status.success(), "`{program} {}` failed: {cause}", arguments.join(" "));
    Ok(out.into_owned())
}
