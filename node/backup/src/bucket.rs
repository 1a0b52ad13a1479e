//! Weekly full and daily incremental backups in object storage.
//!
//! ```text
//!   backups/<cluster>/cluster-<id>/<week>/images/<digest>                  each once a week
//!                                        /<time>-<index>-<node>/state/<n>  a backup file, in pieces
//!                                                              /fingerprints
//!                                                              /done       written last
//!                                 /activity/<node>                         grows while it writes
//! ```
//!
//! A backup exists only once its `done` does. Weeks share nothing but model files, so retention
//! deletes whole weeks and needs no reference counts. The storage itself copies the unchanged images
//! to a new week. Nodes hold only public keys.

mod encryption;
mod layout;
mod old_layout;
mod prune;
mod read;
mod requests;
mod reuse;
mod run;
mod schedule;
#[cfg(test)]
pub(crate) mod tests;
mod write;

pub use encryption::{Identities, Recipients};
pub use read::Selection;
pub(crate) use read::Source;

use crate::owner::{Found, Owner, check_current, other_clusters};
use crate::{BackupParts, BackupSettings, agreement};
use atelier_artifacts::models::Models;
use atelier_ports::backups::{BucketBackupService, Notices, Standing, StoredBackup};
use atelier_ports::blobs::{BlobError, BlobStore};
use atelier_ports::lineage::{base_of, generation_of};
use atelier_ports::view::ViewHandle;
use atelier_state::{NodeId, State};
use futures_util::future::BoxFuture;
use layout::{BACKUPS, Catalog, describe};
use requests::Requests;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// The longest that one request waits for a backup.
const WAIT_MAX: Duration = Duration::from_secs(2);
/// How long a requested backup waits for a new cluster's first model, and between two checks.
const MODEL_WAIT_MAX: Duration = Duration::from_secs(300);
const MODEL_POLL: Duration = Duration::from_millis(100);
/// How long after a start the lack of any backup is not reported. A first upload can take hours.
const FIRST_MAX: Duration = Duration::from_secs(6 * 3_600);

/// Why a backup in a bucket was not written or read.
#[derive(Debug, thiserror::Error)]
pub enum BucketError {
    /// A call to the storage failed.
    #[error(transparent)]
    Store(#[from] BlobError),
    /// The storage cannot be opened with these settings, or this node may not write to it.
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
    /// The URL or path matches the backups of several clusters; each text begins with one's place.
    #[error("several clusters or lineages have backups there; give one of these:\n  {}", .0.join("\n  "))]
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
    pub(crate) fn damaged(object: String, why: impl Into<String>) -> BucketError {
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
    view: ViewHandle,
    store: Arc<dyn BlobStore>,
    models: Option<Arc<Models>>,
    report: Box<dyn Fn(&Standing) + Send + Sync>,
    is_model_pending: Box<dyn Fn(&State) -> bool + Send + Sync>,
    settings: BackupSettings,
    /// The cluster's name with its lineage.
    cluster: String,
    requests: watch::Sender<Requests>,
    standing: watch::Sender<Standing>,
    notices: watch::Sender<Notices>,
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
        let (standing, notices) = Default::default();
        BucketBackups {
            view: parts.view.clone().into(),
            parts,
            store,
            models,
            report,
            is_model_pending: Box::new(|_| false),
            settings,
            cluster,
            requests,
            standing,
            notices,
        }
    }

    /// Makes backups wait while `is_pending` says that the cluster is about to get its first model.
    /// A backup that is made without it counts as incomplete.
    #[must_use]
    pub fn with_pending_model(
        self,
        is_pending: impl Fn(&State) -> bool + Send + Sync + 'static,
    ) -> BucketBackups {
        BucketBackups { is_model_pending: Box::new(is_pending), ..self }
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

    fn owner(&self) -> Option<Owner> {
        Owner::of(&self.view.state())
    }

    fn lacks_model(&self, state: &State) -> bool {
        self.models.is_some() && (self.is_model_pending)(state)
    }

    fn awaits_model(&self) -> bool {
        let state = self.view.state();
        self.lacks_model(&state)
    }

    /// Reads this cluster's catalog. It is empty while a new cluster has no id.
    async fn catalog(&self) -> Result<Catalog, BucketError> {
        let Some(owner) = self.owner() else { return Ok(Catalog::default()) };
        Catalog::of_owner(&*self.store, &self.cluster, owner).await
    }

    /// Describes the backups of every cluster with this one's name.
    async fn namesakes(&self) -> Result<Vec<Found>, BucketError> {
        let is_namesake = |lineage: &str| base_of(lineage) == base_of(&self.cluster);
        let catalogs = Catalog::read_all(&*self.store, is_namesake).await?;
        Ok(catalogs.iter().flat_map(|catalog| catalog.found(&*self.store)).collect())
    }

    async fn look_for_other_clusters(&self) {
        let owner = self.owner();
        // A node that has just joined does not know its cluster's id yet.
        if owner.is_none() && !self.parts.status.borrow().follows_closely() {
            return;
        }
        match self.namesakes().await {
            Ok(found) => {
                let others = other_clusters(&found, &self.cluster, owner);
                self.notices.send_modify(|notices| notices.other_clusters = others);
            }
            Err(error) => tracing::debug!(%error, "cannot list the backups of other clusters"),
        }
    }

    /// Makes a backup, applies the retention, and updates `catalog`.
    async fn make(&self, catalog: &mut Catalog, full: bool) -> Result<StoredBackup, BucketError> {
        let BackupParts { clock, artifacts, .. } = &self.parts;
        Owner::wait(&self.view, &**clock).await.map_err(BucketError::Settings)?;
        let deadline = clock.now() + MODEL_WAIT_MAX;
        while self.awaits_model() && clock.now() < deadline {
            clock.sleep(MODEL_POLL).await;
        }
        let (name, done) = loop {
            *catalog = self.catalog().await?;
            let pin = artifacts.pin().await;
            let newest_index = catalog.newest().map_or(0, |(_, done)| done.log_index);
            agreement::check_location(pin.state(), self.node(), &*self.store)
                .and_then(|()| {
                    agreement::check_encryption(pin.state(), self.node(), &self.settings)
                })
                .and_then(|()| match catalog.newest() {
                    Some((name, _)) if name.week.encryption == encryption::PLAIN => Ok(()),
                    _ => agreement::check_plain_backup(pin.state(), self.node(), &self.settings),
                })
                .and_then(|()| check_current(pin.state(), newest_index))
                .map_err(BucketError::Settings)?;
            let plan = schedule::plan(catalog, &self.settings, clock.wall_ms(), full);
            match self.announced(self.write(catalog, plan, pin)).await? {
                Some(written) => break written,
                None => tracing::info!("another node has started a new week; backing up again"),
            }
        };
        let (made, kind) = (describe(&*self.store, &name, Ok(&done)), done.kind);
        tracing::info!(
            backup = made.place,
            ?kind,
            missing_images = made.missing_images,
            missing_model_files = made.missing_model_files,
            "backup complete"
        );
        catalog.finished.insert(name, Ok(done));
        self.report(catalog, None);
        self.apply_retention(catalog).await;
        Ok(made)
    }

    /// Prunes, and notes what keeps old backups in the bucket.
    async fn apply_retention(&self, catalog: &Catalog) {
        // Without a leader, the state may lack jobs whose images must stay.
        if !self.parts.status.borrow().is_led() {
            return;
        }
        let failed = self.prune(catalog).await.err().map(|error| error.to_string());
        if let Some(error) = &failed {
            tracing::warn!(storage = self.store.location(), error, "cannot delete old backups");
        }
        let keeps = self.store.keeps_deleted(&format!("{BACKUPS}/{}", catalog.folder)).await;
        self.notices.send_modify(|it| (it.prune_failed, it.keeps_deleted) = (failed, keeps));
    }

    /// Publishes the newest backup, and the last failure if there is one.
    fn report(&self, catalog: &Catalog, failed: Option<String>) {
        if let Some(error) = &failed {
            tracing::warn!(storage = self.store.location(), error, "backup failed");
        }
        self.publish(catalog, failed);
    }

    fn publish(&self, catalog: &Catalog, failed: Option<String>) {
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
            let ended = requests.wait_for(|requests| requests.outcome(ticket) != Ok(None));
            self.parts.clock.timeout(WAIT_MAX, ended).await;
            self.requests.borrow().outcome(ticket)
        })
    }

    fn list(&self) -> BoxFuture<'_, Result<Vec<StoredBackup>, String>> {
        Box::pin(async {
            let (owner, generation) = (self.owner(), generation_of(&self.cluster));
            // After a restore, the backups of earlier lineages are the only ones.
            let is_own = |it: &Found| {
                let is_earlier = generation_of(&it.lineage) < generation;
                let made = owner.is_some_and(|owner| owner.made(it.id, it.backup.log_index));
                made && (is_earlier || it.lineage == self.cluster)
                    || is_earlier && owner.is_some_and(Owner::predates_ids)
            };
            let found = self.namesakes().await.map_err(|error| error.to_string())?;
            Ok(found.into_iter().filter(is_own).map(|it| it.backup).collect())
        })
    }

    fn kept_until_ms(&self, backup: &StoredBackup) -> u64 {
        // A week lasts until the first backup after `full_every_s`.
        let week_s =
            self.settings.full_every_s.div_ceil(self.settings.every_s) * self.settings.every_s;
        let is_pruned = backup.place.contains(&format!("/{}/{}/", layout::BACKUPS, self.cluster));
        if is_pruned { backup.made_ms + self.settings.keep_full as u64 * week_s * 1_000 } else { 0 }
    }

    fn refresh(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            let before = self.standing.borrow().clone();
            let (catalog, ()) = tokio::join!(self.catalog(), self.look_for_other_clusters());
            // A backup that ended meanwhile has published a newer status.
            if let Some(catalog) = catalog.ok().filter(|_| *self.standing.borrow() == before) {
                self.publish(&catalog, before.failed);
            }
        })
    }

    fn notices(&self) -> Notices {
        self.notices.borrow().clone()
    }
}
