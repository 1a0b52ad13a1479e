//! An ephemeral worker's folder, which caches model files and compiled kernels.

use super::StartError;
use crate::config::Config;
use atelier_storage::OpenError;
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::Path;

/// Workers that can share one data directory.
const FOLDERS_MAX: usize = 64;
/// What a worker of release 0.2.0 left in its folder. The log holds every tenant's prompts.
const MEMBER_FOLDERS: [&str; 3] = ["log", "state", "artifacts"];

/// Points an ephemeral worker's `data` at the first folder `ephemeral-N` below it that no process
/// uses. The folder is this process's while the file stays open.
///
/// It deletes the log, state and images that release 0.2.0 left in any unused folder.
///
/// Returns `None`, and changes nothing, for a permanent node.
///
/// # Errors
/// [`StartError::Store`] if a folder cannot be written, or all 64 are in use.
pub fn claim_directory(config: &mut Config) -> Result<Option<File>, StartError> {
    if !config.ephemeral {
        return Ok(None);
    }
    let mut claimed = None;
    for number in 1..=FOLDERS_MAX {
        let directory = config.data.join(format!("ephemeral-{number}"));
        if claimed.is_some() && !MEMBER_FOLDERS.iter().any(|name| directory.join(name).exists()) {
            continue;
        }
        let lock = claim(&directory).map_err(|error| OpenError::Io {
            place: directory.display().to_string(),
            reason: error.to_string(),
        })?;
        claimed = claimed.or(lock.map(|lock| (directory, lock)));
    }
    let (directory, lock) = claimed.ok_or_else(|| {
        let data = config.data.display();
        OpenError::Busy(format!("each of the {FOLDERS_MAX} worker folders in {data}"))
    })?;
    config.data = directory;
    Ok(Some(lock))
}

fn claim(directory: &Path) -> io::Result<Option<File>> {
    atelier_files::private::create_folder(directory)?;
    let lock = File::create(directory.join("worker.lock"))?;
    match lock.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => return Ok(None),
        Err(TryLockError::Error(error)) => return Err(error),
    }
    for folder in MEMBER_FOLDERS.map(|name| directory.join(name)) {
        if folder.exists() {
            fs::remove_dir_all(folder)?;
        }
    }
    Ok(Some(lock))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::PathBuf;

    fn start(data: &Path) -> Result<(PathBuf, Option<File>), StartError> {
        let mut config = Config { ephemeral: true, data: data.into(), ..Config::default() };
        claim_directory(&mut config).map(|lock| (config.data, lock))
    }

    fn create(data: &Path, files: &[&str]) {
        for file in files.iter().map(|it| data.join(it)) {
            fs::create_dir_all(file.parent().expect("a folder")).expect("it is created");
            fs::write(file, "").expect("it is written");
        }
    }

    #[test]
    fn old_logs_are_deleted_in_every_unused_folder_and_nothing_else_is_touched() {
        let data = tempfile::tempdir().expect("a directory");
        let data = data.path();
        let first = start(data).expect("it is writable");
        let kept = ["log/of-a-voter", "ephemeral-1/log/in-use", "ephemeral-2/models/cached"];
        let deleted = ["ephemeral-2/log/old", "ephemeral-9/state/old", "ephemeral-9/artifacts/old"];
        create(data, &[kept, deleted].concat());
        let second = start(data).expect("it is writable");
        assert_eq!([first.0, second.0], ["ephemeral-1", "ephemeral-2"].map(|it| data.join(it)));
        assert!(kept.iter().all(|file| data.join(file).exists()));
        assert!(deleted.iter().all(|file| !data.join(file).exists()));
        assert!(!data.join("ephemeral-3").exists());
    }

    #[test]
    fn a_full_directory_is_refused() {
        let data = tempfile::tempdir().expect("a directory");
        let _all = Vec::from_iter((0..FOLDERS_MAX).map(|_| start(data.path()).expect("a folder")));
        let refused = start(data.path()).expect_err("none is left").to_string();
        assert!(refused.starts_with("each of the 64 worker folders in "), "{refused}");
    }
}
