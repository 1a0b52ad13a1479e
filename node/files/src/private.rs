//! Keeps folders from the other users of a machine.

use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::Path;

const OTHERS_ENTER: u32 = 0o001;

/// Creates a folder for its user alone, and any parents as usual. An existing one keeps its mode.
pub fn create_folder(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    match DirBuilder::new().mode(0o700).create(path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists && path.is_dir() => Ok(()),
        created => created,
    }
}

/// Whether every user of this machine can enter a folder.
pub fn is_public(path: &Path) -> bool {
    let admits_all = |part: &Path| part.metadata().is_ok_and(|it| it.mode() & OTHERS_ENTER != 0);
    path.canonicalize().is_ok_and(|path| path.ancestors().all(admits_all))
}
