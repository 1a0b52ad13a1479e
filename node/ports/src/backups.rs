//! The port through which the API requests backups and reads their status.

use futures_util::future::BoxFuture;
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
