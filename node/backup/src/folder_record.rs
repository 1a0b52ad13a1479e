//! Records in the data directory which folder has this node's backups.
//!
//! That folder then marks `backup.directory`. Without it, the directory is a bare mount point, and a
//! backup there would be lost with the machine.

use atelier_files::atomic::{self, Durability};
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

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
    let why = format!(
        "it lacks this node's earlier backups, so it is unmounted or was emptied; mount it, or if \
         they are gone for good, create the folder {}",
        folder.display()
    );
    Err(io::Error::new(ErrorKind::NotFound, why))
}

fn is_recorded(data: &Path, folder: &Path) -> bool {
    fs::read(data.join(FILE)).is_ok_and(|recorded| recorded == folder.as_os_str().as_bytes())
}
