//! Tells `backup.directory` from its bare mount point, where a backup would be lost with the machine.
//!
//! The same path may be each node's own disk, or one share. So there are two records:
//!
//! | Recorded | Where | The directory must have |
//! |---|---|---|
//! | this node has a backup there | the data directory | this node's folder |
//! | nodes share it | the state | any node's folder, unless it is a network file system |

use atelier_files::atomic::{self, Durability};
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

const FILE: &str = "backup-folder";

/// Records a folder that has a backup. Blocks.
pub(super) fn write(data: &Path, folder: &Path) -> io::Result<()> {
    if is_recorded(data, folder) {
        return Ok(());
    }
    atomic::write(&data.join(FILE), folder.as_os_str().as_bytes(), 0o600, Durability::Full)
}

/// Fails if a folder is recorded, but missing. Blocks.
pub(super) fn check(data: &Path, folder: &Path) -> io::Result<()> {
    if !is_recorded(data, folder) || folder.try_exists()? {
        return Ok(());
    }
    Err(unmounted("this node's earlier backups", folder))
}

/// Returns the name under which the state marks a directory as shared.
pub(super) fn shared_location(directory: &Path, cluster: &str) -> String {
    directory.join(cluster).display().to_string()
}

/// Lists the folders of a cluster's nodes. Blocks.
pub(super) fn node_folders(directory: &Path, cluster: &str) -> io::Result<Vec<PathBuf>> {
    let start = format!("{cluster}-node-");
    let mut entries = fs::read_dir(directory)?.collect::<io::Result<Vec<_>>>()?;
    entries.retain(|entry| entry.file_name().as_bytes().starts_with(start.as_bytes()));
    Ok(entries.iter().map(fs::DirEntry::path).collect())
}

/// Returns the error for a directory that lacks some backups.
pub(super) fn unmounted(lacking: &str, folder: &Path) -> io::Error {
    let why = format!(
        "it lacks {lacking}, so it is unmounted or was emptied; mount it, or to use it as it is, \
         create the folder {}",
        folder.display()
    );
    io::Error::new(ErrorKind::NotFound, why)
}

fn is_recorded(data: &Path, folder: &Path) -> bool {
    fs::read(data.join(FILE)).is_ok_and(|recorded| recorded == folder.as_os_str().as_bytes())
}
