//! Backups.

use super::{Moment, wire};
use atelier_json::responses;

type Listing = Result<wire::ListBackupsReply, tonic::Status>;

responses! {
    Backups(node: u64, storage: &Listing, directory: &Listing) {
        /// The node that responded; directory lists its own
        node: u64 = node,
        storage: BackupList = BackupList::new(storage),
        directory: BackupList = BackupList::new(directory),
    };

    BackupList(listing: &Listing) {
        /// Whether the node backs up to this destination
        configured: bool = listing.as_ref().map_or(true, |it| it.configured),
        /// Why the backups cannot be listed
        error: Option<String> = listing.as_ref().err().map(|status| status.message().to_owned()),
        /// Newest first
        backups: Vec<Backup> =
            listing.iter().flat_map(|it| &it.backups).rev().map(Backup::new).collect(),
    };

    Backup(backup: &wire::StoredBackup) {
        /// The URL or file, for atelierd restore --from
        place: String,
        /// false: it shares images with earlier backups of its week
        full: bool,
        /// The node that made it
        node: u64,
        made_ms: Moment,
        log_index: u64,
        /// Of the state, without images
        bytes: u64,
        images: u64,
        missing_images: u64,
        missing_model_files: u64,
        encrypted: bool,
        /// Empty in a directory
        state_digest: String,
        /// Why its description cannot be read; only place is then set
        damage: String,
    };

    StartedBackup(backup: Option<&wire::StoredBackup>) {
        /// null: it is still running
        backup: Option<Backup> = backup.map(Backup::new),
    };
}
