//! Requests about backups in object storage, and the list of backups.

use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::backups_client::BackupsClient;
use atelier_proto::line::Line;

use crate::budget::Kind;
use crate::client::Client;
use crate::error::Error;
use crate::service::{Service, if_implemented};
use crate::types::NodeId;

const BACKUPS: Service<BackupsClient<Line>> = Service::new(BackupsClient::new);

/// Where a node stores backups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum BackupDestination {
    /// Its `backup.directory`, which holds its own backups.
    Directory,
    /// Its `storage.url`, which holds those of the whole cluster.
    Storage,
}

/// A complete backup.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredBackup {
    /// Its URL, or its path on the node; `atelierd restore --from` takes it.
    pub place: String,
    /// False if it shares images with earlier backups of its week.
    pub full: bool,
    /// The node that made it.
    pub node: NodeId,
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
    /// The model and LoRA files that it lacks. A directory holds only LoRAs, and counts at most 1.
    pub missing_model_files: u64,
    /// Whether it needs an `age` identity.
    pub encrypted: bool,
    /// The digest of its state; `None` in a directory.
    pub state_digest: Option<String>,
    /// Why its description cannot be read. If set, only `place` is valid.
    pub damage: Option<String>,
    /// In a list: by when retention deletes it if the schedule is kept. `None` if it never does, or
    /// the node is too old to say.
    pub kept_until_ms: Option<u64>,
}

impl Client {
    /// Backs up to object storage on the node that responds; `None` if that node is not configured
    /// for it. `full` starts a new week. Connect to one node only.
    ///
    /// The deadline applies to each poll, so the upload may take any time.
    ///
    /// # Errors
    /// - [`Error::Conflict`]: the backup failed; the text gives the cause and the remedy.
    /// - [`Error::Unavailable`] and [`Error::Deadline`]: the node does not respond.
    ///
    /// # Cancel safety
    /// When dropped, the backup continues.
    pub async fn back_up_to_storage(&self, full: bool) -> Result<Option<StoredBackup>, Error> {
        let start = async |rpc: &mut BackupsClient<Line>, request| {
            if_implemented(rpc.start_backup(request).await)
        };
        let started =
            self.call(Kind::Local, &BACKUPS, start, wire::StartBackupRequest { full }).await?;
        let request = wire::WaitBackupRequest { ticket: started.unwrap_or_default().ticket };
        if request.ticket == 0 {
            return Ok(None);
        }

        loop {
            let reply =
                self.call(Kind::Local, &BACKUPS, BackupsClient::wait_backup, request).await?;
            if let Some(backup) = reply.backup {
                return Ok(Some(from_wire(backup)));
            }
        }
    }

    /// Lists the complete backups at a destination of the node that responds, oldest first; `None`
    /// if that node does not back up there, or is too old to list backups.
    ///
    /// # Errors
    /// - [`Error::Conflict`]: the destination cannot be read; the text gives the cause.
    /// - [`Error::Unavailable`] and [`Error::Deadline`]: the node does not respond.
    ///
    /// # Cancel safety
    /// Changes nothing.
    pub async fn backups(
        &self,
        destination: BackupDestination,
    ) -> Result<Option<Vec<StoredBackup>>, Error> {
        let request =
            wire::ListBackupsRequest { storage: destination == BackupDestination::Storage };
        let list = async |rpc: &mut BackupsClient<Line>, request| {
            if_implemented(rpc.list_backups(request).await)
        };
        let reply = self.call(Kind::Local, &BACKUPS, list, request).await?.unwrap_or_default();
        Ok(reply.configured.then(|| reply.backups.into_iter().map(from_wire).collect()))
    }
}

fn from_wire(backup: wire::StoredBackup) -> StoredBackup {
    let text = |text: String| (!text.is_empty()).then_some(text);
    StoredBackup {
        place: backup.place,
        full: backup.full,
        node: backup.node,
        made_ms: backup.made_ms,
        log_index: backup.log_index,
        bytes: backup.bytes,
        images: backup.images,
        missing_images: backup.missing_images,
        missing_model_files: backup.missing_model_files,
        encrypted: backup.encrypted,
        state_digest: text(backup.state_digest),
        damage: text(backup.damage),
        kept_until_ms: (backup.kept_until_ms > 0).then_some(backup.kept_until_ms),
    }
}
