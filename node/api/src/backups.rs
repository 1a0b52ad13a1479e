//! Starts and awaits backups to object storage, and lists backups.

use crate::RequestContext;
use crate::gateway::Common;
use crate::members::admin::RECORD_MAX;
use crate::messages::errors;
use crate::replica::Replica;
use crate::requests::Requests;
use atelier_ports::Clock;
use atelier_ports::backups::{BackupService, BucketBackupService, StoredBackup};
use atelier_proto::client::v1 as wire;
use atelier_proto::rpc;
use std::sync::Arc;
use std::time::Duration;
use tonic::{Code, Status};

/// How long a request waits for its backup. The generated proxies resend a request after 20 s.
const BACKUP_WAIT_MAX: Duration = Duration::from_secs(10);
/// How long it waits for a list: beyond the retries of a refused connection, which name the cause.
const LIST_WAIT_MAX: Duration = Duration::from_secs(15);

/// Starts and lists backups.
#[non_exhaustive]
pub struct Backups {
    replica: Arc<Replica>,
    requests: Arc<Requests>,
    clock: Arc<dyn Clock>,
    directory_backups: Option<Arc<dyn BackupService>>,
    bucket_backups: Option<Arc<dyn BucketBackupService>>,
}

impl Backups {
    pub(crate) fn new(common: &Common) -> Backups {
        Backups {
            replica: common.replica.clone(),
            requests: common.requests.clone(),
            clock: common.parts.clock.clone(),
            directory_backups: common.parts.backups.clone(),
            bucket_backups: common.parts.bucket_backups.clone(),
        }
    }

    /// Backs up to object storage. Returns `None` if the backup continues beyond a few seconds.
    pub async fn back_up_to_storage(
        &self,
        context: &RequestContext,
        is_full: bool,
    ) -> Result<Option<wire::StoredBackup>, Status> {
        let begun = self.clock.now();
        let ticket = self.queue_backup(context, is_full).await?.ticket;
        loop {
            let backup = self.await_backup(context, ticket).await?.backup;
            if backup.is_some() || self.clock.now() >= begun + BACKUP_WAIT_MAX {
                return Ok(backup);
            }
        }
    }

    /// Lists the backups in object storage and those in this node's directory. Each can fail alone.
    pub async fn read_all_backups(
        &self,
        context: &RequestContext,
    ) -> (Result<wire::ListBackupsReply, Status>, Result<wire::ListBackupsReply, Status>) {
        let list = |in_storage| async move {
            let listed =
                self.clock.timeout(LIST_WAIT_MAX, self.read_backups(context, in_storage)).await;
            listed.ok_or_else(|| {
                failed("listing the backups timed out; run `atelier doctor`".to_owned())
            })?
        };
        tokio::join!(list(true), list(false))
    }

    /// Queues a backup to object storage on this node.
    pub(crate) async fn queue_backup(
        &self,
        context: &RequestContext,
        is_full: bool,
    ) -> Result<wire::StartBackupReply, Status> {
        let author = self.replica.author(context, None)?;
        let Some(backups) = &self.bucket_backups else { return Ok(Default::default()) };
        let act =
            format!("start a backup to object storage at node {}", self.replica.raft_status().node);
        let start = async {
            self.replica.catch_up_briefly().await;
            backups.start(is_full).map_err(failed)
        };
        let start = self.replica.recorded(act, (author, RECORD_MAX), start);
        Ok(wire::StartBackupReply {
            ticket: self.requests.measured(context, rpc::START_BACKUP, start).await?,
        })
    }

    /// Waits a few seconds for a queued backup.
    pub(crate) async fn await_backup(
        &self,
        context: &RequestContext,
        ticket: u64,
    ) -> Result<wire::WaitBackupReply, Status> {
        let wait = async {
            let backups = self.bucket_backups.as_ref();
            let unknown = || failed("this node does not back up to object storage".to_owned());
            let backup = backups.ok_or_else(unknown)?.wait(ticket).await.map_err(failed)?;
            Ok(wire::WaitBackupReply { backup: backup.map(to_wire) })
        };
        self.requests.measured(context, rpc::WAIT_BACKUP, wait).await
    }

    /// Lists the backups in object storage, or in this node's directory.
    pub(crate) async fn read_backups(
        &self,
        context: &RequestContext,
        in_storage: bool,
    ) -> Result<wire::ListBackupsReply, Status> {
        let list = async {
            let backups = match (in_storage, &self.bucket_backups, &self.directory_backups) {
                (true, Some(it), _) => listed(it.list().await, |backup| it.kept_until_ms(backup))?,
                (false, _, Some(it)) => listed(it.list().await, |backup| it.kept_until_ms(backup))?,
                _ => return Ok(wire::ListBackupsReply::default()),
            };
            Ok(wire::ListBackupsReply { configured: true, backups })
        };
        self.requests.measured(context, rpc::LIST_BACKUPS, list).await
    }

    /// Backs up the cluster on this node.
    pub(crate) async fn back_up(
        &self,
        context: &RequestContext,
    ) -> Result<wire::BackUpReply, Status> {
        let author = self.replica.author(context, None)?;
        let operation = async {
            let Some(backups) = &self.directory_backups else {
                return Ok(wire::BackUpReply::default());
            };
            let node = self.replica.raft_status().node;
            let act = format!("back the cluster up at node {node}");
            let made = async {
                self.replica.catch_up_briefly().await;
                let made = backups.back_up().await;
                made.map_err(|why| errors::backup_failed(why).status(Code::FailedPrecondition))
            };
            let made = self.replica.recorded(act, (author, RECORD_MAX), made).await?;
            Ok(wire::BackUpReply {
                place: made.place.display().to_string(),
                log_index: made.log_index,
                bytes: made.bytes,
                pictures: made.pictures as u64,
                missing: made.missing as u64,
            })
        };
        self.requests.measured(context, rpc::BACK_UP, operation).await
    }
}

fn failed(why: String) -> Status {
    errors::backup_failed(why).status(Code::FailedPrecondition)
}

fn listed(
    backups: Result<Vec<StoredBackup>, String>,
    kept_until_ms: impl Fn(&StoredBackup) -> u64,
) -> Result<Vec<wire::StoredBackup>, Status> {
    let convert = |it| wire::StoredBackup { kept_until_ms: kept_until_ms(&it), ..to_wire(it) };
    Ok(backups.map_err(failed)?.into_iter().map(convert).collect())
}

fn to_wire(backup: StoredBackup) -> wire::StoredBackup {
    wire::StoredBackup {
        place: backup.place,
        full: backup.is_full,
        node: backup.node,
        made_ms: backup.made_ms,
        log_index: backup.log_index,
        bytes: backup.bytes,
        images: backup.images,
        missing_images: backup.missing_images,
        missing_model_files: backup.missing_model_files,
        encrypted: backup.is_encrypted,
        state_digest: backup.state_digest,
        damage: backup.damage,
        kept_until_ms: 0,
    }
}
