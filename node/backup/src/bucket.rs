//! Weekly full and daily incremental backups in object storage.
//!
//! ```text
//!   backups/<cluster>/<week>/images/<digest>                  each once a week
//!                           /<time>-<index>-<node>/state/<n>  the pieces of a backup file
//!                                                 /done       written last
//!   backups/<cluster>/activity/<node>                         changes while that node is writing
//! ```
//!
//! A backup exists only once its `done` does. Weeks share nothing but model files, so retention
//! deletes whole weeks and needs no reference counts. Nodes hold only public keys.

mod encryption;
mod layout;
mod prune;
mod read;
mod requests;
mod run;
mod schedule;
#[cfg(test)]
mod tests;
mod write;

pub use encryption::{Identities, Recipients};
pub use read::Selection;
pub(crate) use read::Source;

use crate::{BackupParts, BackupSettings};
use atelier_artifacts::models::Models;
use atelier_ports::backups::{BucketBackupService, Standing, StoredBackup};
use atelier_ports::blobs::{BlobError, BlobStore};
use atelier_ports::lineage::base_of;
use atelier_state::NodeId;
use futures_util::future::BoxFuture;
use layout::{BACKUPS, Catalog, describe, url};
use requests::Requests;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// The longest that one request waits for a backup.
const WAIT_MAX: Duration = Duration::from_secs(2);
/// How long after a start the lack of any backup is not reported. A first upload can take hours.
const FIRST_MAX: Duration = Duration::from_secs(6 * 3_600);

/// Why a backup in a bucket was not written or read.
#[derive(Debug, thiserror::Error)]
pub enum BucketError {
    /// A call to the storage failed.
    #[error(transparent)]
    Store(#[from] BlobError),
    /// The storage cannot be opened with these settings.
    #[error("{0}")]
    Settings(String),
    /// A model file cannot be transferred, or is damaged.
    #[error("{0}")]
    Model(String),
    /// The state cannot be encoded or encrypted.
    #[error("cannot encode the backup: {0}")]
    Encode(#[from] std::io::Error),
    /// An object is missing or has changed.
    #[error("{object} is damaged: {why}")]
    Damaged {
        /// Its URL.
        object: String,
        /// What was found.
        why: String,
    },
    /// Nothing matches the URL.
    #[error(
        "there is no complete backup at {0}; give the cluster's storage.url, or a backup's URL"
    )]
    NoBackup(String),
    /// The URL matches the backups of these clusters.
    #[error("several clusters have backups there; choose one:\n  {}", .0.join("\n  "))]
    SeveralClusters(Vec<String>),
    /// No identity matches these recipients.
    #[error(
        "the backup is encrypted, and no given identity opens it; give --identity FILE with the \
         secret key of {}",
        .0.join(" or ")
    )]
    Encrypted(Vec<String>),
}

impl BucketError {
    fn damaged(object: String, why: impl Into<String>) -> BucketError {
        BucketError::Damaged { object, why: why.into() }
    }
}

/// What backups in a bucket need beyond [`BackupParts`].
pub struct BucketParts {
    /// The bucket.
    pub store: Arc<dyn BlobStore>,
    /// The node's model files; `None` where it has no file system.
    pub models: Option<Arc<Models>>,
    /// Receives the status after each check of the bucket.
    pub report: Box<dyn Fn(&Standing) + Send + Sync>,
}

/// One node's part in the cluster's backups to a bucket.
pub struct BucketBackups {
    parts: BackupParts,
    store: Arc<dyn BlobStore>,
    models: Option<Arc<Models>>,
    report: Box<dyn Fn(&Standing) + Send + Sync>,
    settings: BackupSettings,
    /// The cluster's name with its lineage.
    cluster: String,
    requests: watch::Sender<Requests>,
    standing: watch::Sender<Standing>,
}

impl BucketBackups {
    /// Creates the service. Nothing is read or written before [`BucketBackups::run`].
    pub fn new(
        parts: BackupParts,
        BucketParts { store, models, report }: BucketParts,
        settings: BackupSettings,
        cluster: String,
    ) -> BucketBackups {
        let requests = watch::Sender::new(Requests::new(parts.clock.wall_ms()));
        let standing = watch::Sender::default();
        BucketBackups { parts, store, models, report, settings, cluster, requests, standing }
    }

    /// Makes backups when they are due or requested, until `shutdown`.
    pub async fn run(self: Arc<Self>, shutdown: CancellationToken) {
        tokio::select! {
            biased;
            () = shutdown.cancelled() => {}
            never = self.make_all() => match never {},
        }
    }

    fn node(&self) -> NodeId {
        self.parts.status.borrow().node
    }

    async fn catalog(&self) -> Result<Catalog, BucketError> {
        Catalog::read(&*self.store, &format!("{BACKUPS}/{}", self.cluster)).await
    }

    /// Makes a backup, applies the retention, and updates `catalog`.
    async fn make(&self, catalog: &mut Catalog, full: bool) -> Result<StoredBackup, BucketError> {
        *catalog = self.catalog().await?;
        let now_ms = self.parts.clock.wall_ms();
        let plan = schedule::plan(catalog, &self.settings, &self.cluster, now_ms, full);
        let (name, done) = self.announced(self.write(catalog, plan)).await?;
        let (made, kind) = (describe(url(&*self.store, &name.directory()), Ok(&done)), done.kind);
        tracing::info!(
            backup = made.place,
            ?kind,
            missing_images = made.missing_images,
            missing_model_files = made.missing_model_files,
            "backup complete"
        );
        catalog.finished.insert(name, Ok(done));
        self.report(catalog, None);
        if let Err(error) = self.prune(catalog).await {
            tracing::warn!(%error, "cannot delete old backups");
        }
        Ok(made)
    }

    /// Publishes the newest backup, and the last failure if there is one.
    fn report(&self, catalog: &Catalog, failed: Option<String>) {
        if let Some(error) = &failed {
            tracing::warn!(storage = self.store.location(), error, "backup failed");
        }
        let newest = catalog.newest().map(|(_, done)| done);
        let standing = Standing {
            newest_ms: newest.map_or(0, |done| done.made_ms),
            missing: newest.map_or(0, |done| done.missing_images.len()),
            missing_model_files: newest.map_or(0, |done| done.missing_model_files as usize),
            failed,
        };
        (self.report)(&standing);
        (self.parts.told)(standing.newest_ms);
        self.standing.send_replace(standing);
    }
}

impl BucketBackupService for BucketBackups {
    fn location(&self) -> &str {
        self.store.location()
    }

    fn standing(&self) -> (Standing, bool) {
        let (standing, clock) = (self.standing.borrow().clone(), &self.parts.clock);
        let is_late = match standing.newest_ms {
            0 => clock.now() > FIRST_MAX,
            made_ms => clock.wall_ms().saturating_sub(made_ms) > 2_000 * self.settings.every_s,
        };
        (standing, is_late)
    }

    fn start(&self, is_full: bool) -> Result<u64, String> {
        let mut ticket = Ok(0);
        self.requests.send_modify(|requests| ticket = requests.add(is_full));
        ticket
    }

    fn wait(&self, ticket: u64) -> BoxFuture<'_, Result<Option<StoredBackup>, String>> {
        Box::pin(async move {
            let mut requests = self.requests.subscribe();
            tokio::select! {
                biased;
                _ = requests.wait_for(|requests| requests.outcome(ticket) != Ok(None)) => {}
                () = self.parts.clock.sleep(WAIT_MAX) => {}
            }
            self.requests.borrow().outcome(ticket)
        })
    }

    fn list(&self) -> BoxFuture<'_, Result<Vec<StoredBackup>, String>> {
        Box::pin(async {
            // Every lineage: after a restore, the earlier backups are the only ones.
            let catalog = Catalog::read(&*self.store, BACKUPS).await;
            let catalog = catalog.map_err(|error| error.to_string())?;
            let described = catalog
                .finished
                .iter()
                .filter(|(name, _)| base_of(&name.week.cluster) == base_of(&self.cluster))
                .map(|(name, done)| describe(url(&*self.store, &name.directory()), done.as_ref()));
            Ok(described.collect())
        })
    }
}
