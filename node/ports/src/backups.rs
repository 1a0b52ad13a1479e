//! The port through which the API requests backups and reads their status.

use futures_util::future::{BoxFuture, ready};
use std::path::{Path, PathBuf};

/// The backups of one node.
pub trait BackupService: Send + Sync + 'static {
    /// Returns the directory that backups are written to.
    fn directory(&self) -> &Path;

    /// Returns the status, and whether the next backup is overdue by a whole interval.
    fn standing(&self) -> (Standing, bool);

    /// Makes a backup now, after those that were requested earlier.
    ///
    /// # Errors
    /// The reason why no backup was made.
    ///
    /// # Cancel safety
    /// Dropping the future does not withdraw the request.
    fn back_up(&self) -> BoxFuture<'_, Result<Made, String>>;

    /// Lists this node's backups, oldest first.
    ///
    /// # Errors
    /// The reason why the directory cannot be read.
    fn list(&self) -> BoxFuture<'_, Result<Vec<StoredBackup>, String>>;

    /// Returns the time by which retention deletes a backup if the schedule is kept; 0 for never.
    fn kept_until_ms(&self, backup: &StoredBackup) -> u64 {
        let _ = backup;
        0
    }

    /// Reads the directory again, for the notices.
    ///
    /// # Errors
    /// The reason why the directory cannot be read.
    fn refresh(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(ready(Ok(())))
    }

    /// Returns what needs attention although backups succeed.
    fn notices(&self) -> Notices {
        Notices::default()
    }
}

/// The cluster's backups in object storage, as one node makes and sees them.
pub trait BucketBackupService: Send + Sync + 'static {
    /// Returns the URL of the storage.
    fn location(&self) -> &str;

    /// Returns the status, and whether the next backup is overdue by a whole interval.
    fn standing(&self) -> (Standing, bool);

    /// Queues a backup, and returns its ticket, which is never 0.
    ///
    /// # Errors
    /// When too many are pending.
    fn start(&self, is_full: bool) -> Result<u64, String>;

    /// Waits a few seconds for the backup of a ticket; `None` while it is in progress.
    ///
    /// # Errors
    /// The reason why no backup was made.
    fn wait(&self, ticket: u64) -> BoxFuture<'_, Result<Option<StoredBackup>, String>>;

    /// Lists the complete backups, oldest first.
    ///
    /// # Errors
    /// The reason why the storage cannot be read.
    fn list(&self) -> BoxFuture<'_, Result<Vec<StoredBackup>, String>>;

    /// Returns the time by which retention deletes a backup if the schedule is kept; 0 for never.
    fn kept_until_ms(&self, backup: &StoredBackup) -> u64 {
        let _ = backup;
        0
    }

    /// Reads the storage again, for the status and the notices.
    fn refresh(&self) -> BoxFuture<'_, ()> {
        Box::pin(ready(()))
    }

    /// Returns what needs attention although backups succeed.
    fn notices(&self) -> Notices {
        Notices::default()
    }
}

/// What needs attention at a destination although backups to it succeed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Notices {
    /// Why old backups were not deleted.
    pub prune_failed: Option<String>,
    /// The newest backup of each other cluster with this cluster's name.
    pub other_clusters: Vec<StoredBackup>,
    /// Whether the bucket keeps deleted objects as versions that never expire.
    pub keeps_deleted: bool,
    /// The folder of the backups, if every user of the machine can enter it.
    pub public_folder: Option<std::path::PathBuf>,
}

/// A complete backup in a directory or in object storage.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredBackup {
    /// Its URL or path.
    pub place: String,
    /// False if it shares images with earlier backups of its week.
    pub is_full: bool,
    /// The node that made it.
    pub node: u64,
    /// When it was made, in milliseconds since the Unix epoch.
    pub made_ms: u64,
    /// The last log entry in its state.
    pub log_index: u64,
    /// The size of the state, without images.
    pub bytes: u64,
    /// The images that its state references.
    pub images: u64,
    /// Of these, the images that it lacks.
    pub missing_images: u64,
    /// The files of registered versions and LoRAs that it lacks; in a directory, 1 for any LoRA.
    pub missing_model_files: u64,
    /// Whether it needs an `age` identity.
    pub is_encrypted: bool,
    /// The digest of its state; empty in a directory.
    pub state_digest: String,
    /// Why its description cannot be read. If not empty, only what its name shows is set.
    pub damage: String,
}

/// A backup that was made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Made {
    /// The backup file.
    pub place: PathBuf,
    /// When it was made, in milliseconds since the Unix epoch.
    pub made_ms: u64,
    /// The entry that the state is of.
    pub log_index: u64,
    /// Of the file, without pictures.
    pub bytes: u64,
    /// That belong to it.
    pub pictures: usize,
    /// Of these, pictures that no peer has any more, or none that answers.
    pub missing: usize,
}

/// How backups stand.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Standing {
    /// When the newest one was made, by the wall clock in milliseconds; 0 where none is known.
    pub newest_ms: u64,
    /// Pictures that it lacks, since no peer gave them; 0 also where an earlier process made it.
    pub missing: usize,
    /// Model and LoRA files that it lacks. A directory holds only LoRAs.
    pub missing_model_files: usize,
    /// Why there is no newer one; none where the last attempt succeeded.
    pub failed: Option<String>,
}

/// How long ago a backup was made, in words.
#[must_use]
pub fn age(made_ms: u64, now_ms: u64) -> String {
    match now_ms.saturating_sub(made_ms) / 60_000 {
        minutes @ ..120 => format!("{minutes} min ago"),
        minutes @ ..2_880 => format!("{} h ago", minutes / 60),
        minutes => format!("{} days ago", minutes / 1_440),
    }
}
