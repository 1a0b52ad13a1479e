//! Stores images and other artifacts, replicates them to peers, fetches them and deletes unused
//! ones.
//!
//! Owns where copies go and come from; [`atelier_ports::blob_store`] owns the bytes on this machine. It
//! must not know engines or attempts. The log names digests and who held them; the bytes go round
//! it. A digest is the only name, so bytes from any peer are as good as any other's: they are
//! hashed on arrival.

#![forbid(unsafe_code)]

mod archive;
mod cache;
pub mod checkpoints;
mod collect;
mod copies;
mod directory;
mod erase;
mod fetch;
mod hand_over;
pub mod inventory;
mod lease_files;
mod legacy;
pub mod models;
mod owners;
mod peers;
mod repair;
mod reserve;
mod stall;
mod uploads;
mod wire;

pub use archive::{
    ArchivedImage, IMAGE_COPIES_MAX, OldIndex, image_index, is_indexed, tenant_segment,
};
pub use cache::CacheUsage;
pub use collect::RUNNING_JOB_GRACE;
pub use directory::DirectoryShelf;
pub use erase::Sweep;
pub use inventory::InventoryService;
pub use owners::Ownership;
pub use uploads::{UPLOAD_TENANT, UploadError, UploadUsage};
pub use wire::chunks_of;

use atelier_net::channel_pool::Lines;
use atelier_ports::blob_store::{Shelf, ShelfError};
use atelier_ports::blobs::BlobStore;
use atelier_ports::tasks;
use atelier_ports::view::{View, ViewHandle};
use atelier_ports::{Clock, RaftStatus};
use atelier_state::job::{Digest, JobId};
use atelier_state::limits::HOLDERS_MAX;
use atelier_state::mutants::{self, FeatureBug, Mutant};
use atelier_state::roster::NodeId;
use atelier_state::{FencingToken, Job, State};
use bytes::Bytes;
use cache::Cache;
use futures_util::FutureExt;
use owners::{FileOwner, Holder, Transfer};
use parking_lot::Mutex;
use peers::PeerHealth;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Bytes of one artifact; larger ones are refused.
pub const ARTIFACT_BYTES_MAX: usize = 64 * 1024 * 1024;

/// How artifacts are kept.
#[derive(Clone, Debug)]
pub struct ArtifactSettings {
    /// Name of the cluster; peers of another one refuse.
    pub cluster: String,
    /// Peers that shall have an artifact before it is named in the log, this one included; never
    /// more than there are members. Default 2: any one machine may be lost. If labels name two
    /// regions, one copy is in another region, even where that exceeds this number.
    pub copies: usize,
    /// For all copies together. Then the job completes with those there are, and repair makes the
    /// others. Default 20 s.
    pub copy_deadline: Duration,
    /// For a peer to respond. A transfer to or from a peer that responds may take longer. Default 3 s.
    pub call: Duration,
    /// After this, plus the time that the bytes take, the next peer is asked as well. Default 0.5 s.
    pub hedge: Duration,
    /// The rate that `hedge` expects of a link. Default 2 MiB a second.
    pub bytes_per_second: u64,
    /// A peer that failed is asked last for this long. Default 10 s.
    pub shy: Duration,
    /// What no job names is dropped when it is this old. Default 10 min: the log may still name it.
    pub unnamed_kept: Duration,
    /// Between two collections, and before the first. Default 5 min.
    pub collect_every: Duration,
    /// The size limit of the local store. Default none.
    pub bytes_max: Option<u64>,
}

impl ArtifactSettings {
    /// Makes the defaults for a cluster.
    pub fn new(cluster: impl Into<String>) -> ArtifactSettings {
        ArtifactSettings {
            cluster: cluster.into(),
            copies: 2,
            copy_deadline: Duration::from_secs(20),
            call: Duration::from_secs(3),
            hedge: Duration::from_millis(500),
            bytes_per_second: 2 * 1024 * 1024,
            shy: Duration::from_secs(10),
            unnamed_kept: Duration::from_secs(600),
            collect_every: Duration::from_secs(300),
            bytes_max: None,
        }
    }
}

/// What artifacts work with.
#[derive(Clone)]
pub struct ArtifactParts {
    /// This machine's shelf.
    pub shelf: Arc<dyn Shelf>,
    /// The way to other peers.
    pub lines: Arc<Lines>,
    /// Who the other peers are.
    pub status: watch::Receiver<RaftStatus>,
    /// Which artifacts have a name, and who holds them.
    pub view: watch::Receiver<View>,
    /// For deadlines.
    pub clock: Arc<dyn Clock>,
}

/// Why an artifact was not kept.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeepError {
    /// Too large; another attempt makes the same bytes.
    #[error("artifact has {0} bytes, at most {ARTIFACT_BYTES_MAX} are allowed")]
    TooLarge(usize),
    /// The bytes do not have the digest that came with them; send them again.
    #[error("the bytes have the digest {got}, expected {expected}")]
    Digest {
        /// What came with the bytes.
        expected: Digest,
        /// What they have.
        got: Digest,
    },
    /// This machine could not keep it.
    #[error(transparent)]
    Shelf(#[from] ShelfError),
}

/// Why there are no bytes.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FetchError {
    /// Nobody has it; every peer was asked.
    #[error("no node has the artifact {0}")]
    NotFound(Digest),
    /// Nobody who answered has it, and this many peers did not answer. Try again later.
    #[error("no reachable node has the artifact {digest}; {silent} did not respond")]
    Unavailable {
        /// What was asked for.
        digest: Digest,
        /// How many did not answer.
        silent: usize,
    },
    /// The image is archived, and the bucket does not provide it.
    #[error("cannot read the archived image {digest}: {detail}")]
    Archive {
        /// What was asked for.
        digest: Digest,
        /// The cause and the remedy.
        detail: String,
    },
}

/// An artifact on its peers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Kept {
    /// Its name.
    pub digest: Digest,
    /// Who has it, this node first where its own disk took it.
    pub holders: Vec<NodeId>,
}

/// The artifacts of one peer.
pub struct Artifacts {
    parts: ArtifactParts,
    view: ViewHandle,
    settings: ArtifactSettings,
    bucket: Option<Arc<dyn BlobStore>>,
    // The same object as `parts.shelf`, if the store has a size limit.
    cache: Option<Arc<Cache>>,
    // A leader has been known for at least one collection interval.
    has_stable_leader: AtomicBool,
    lease_ages: Mutex<collect::LeaseAges>,
    lease_files: lease_files::LeaseFiles,
    traffic: owners::Traffic,
    recent_erasures: erase::RecentErasures,
    is_at_reserve: AtomicBool,
    // Where the next copies begin, so that they spread.
    rotation: AtomicUsize,
    peers: PeerHealth,
    uploads: uploads::Uploads,
    models: Option<Arc<models::Models>>,
    pins: inventory::Pins,
    hand_overs: Mutex<hand_over::HandOvers>,
    // The copies that a hand-over has read, so that a repeat continues. Cleared when the members change.
    verified: Mutex<BTreeSet<(NodeId, Digest)>>,
    last_report: Mutex<Option<Arc<inventory::Report>>>,
    // The last known holders of this node's blobs that the log names none for; renewed by each repair.
    located: Mutex<BTreeMap<Digest, Vec<NodeId>>>,
    // The holders of each artifact that lacks a copy or a region; renewed in the same way.
    exposed: Mutex<BTreeMap<Digest, Vec<NodeId>>>,
    // When the repair of a blob last failed, while it lacks a copy.
    repair_failed_at: Mutex<BTreeMap<Digest, Duration>>,
}

impl Artifacts {
    /// Makes the artifacts of one peer.
    pub fn new(mut parts: ArtifactParts, settings: ArtifactSettings) -> Artifacts {
        assert!(settings.copies > 0);
        let (rotation, peers) = (AtomicUsize::new(0), PeerHealth::new(settings.shy));
        let (pins, hand_overs, verified, last_report, located, exposed) = Default::default();
        let cache = settings.bytes_max.map(|max| Arc::new(Cache::new(parts.shelf.clone(), max)));
        if let Some(cache) = &cache {
            parts.shelf = cache.clone();
        }
        let (bucket, has_stable_leader) = (None, AtomicBool::new(false));
        Artifacts {
            view: parts.view.clone().into(),
            parts,
            settings,
            bucket,
            cache,
            has_stable_leader,
            lease_ages: Mutex::default(),
            lease_files: Default::default(),
            traffic: Default::default(),
            recent_erasures: Default::default(),
            is_at_reserve: AtomicBool::new(false),
            rotation,
            peers,
            uploads: uploads::Uploads::default(),
            models: None,
            pins,
            hand_overs,
            verified,
            last_report,
            located,
            exposed,
            repair_failed_at: Mutex::default(),
        }
    }

    /// Adds the node's model files to the inventory.
    #[must_use]
    pub fn with_models(self, models: Option<Arc<models::Models>>) -> Artifacts {
        Artifacts { models, ..self }
    }

    /// Records which members the leader does not hear from. They are asked last.
    pub fn set_unresponsive(&self, nodes: &BTreeSet<NodeId>) {
        self.peers.report(self.parts.clock.now(), nodes);
    }

    /// Keeps bytes on this machine, flushed.
    ///
    /// # Errors
    /// As [`KeepError`] tells.
    pub async fn put(&self, bytes: Bytes) -> Result<Digest, KeepError> {
        self.put_owned(Vec::new(), bytes).await
    }

    /// As [`Artifacts::put`], for a file that a job is about to name.
    ///
    /// # Errors
    /// As [`KeepError`] tells.
    pub async fn put_for_job(&self, job: JobId, bytes: Bytes) -> Result<Digest, KeepError> {
        let owner =
            self.state().job(job).map(|it| FileOwner::of_job(it, Holder::Job(job, it.accepted)));
        self.put_owned(Vec::from_iter(owner), bytes).await
    }

    async fn put_owned(&self, owners: Vec<FileOwner>, bytes: Bytes) -> Result<Digest, KeepError> {
        let digest = name_of(&bytes).await?;
        let transfer = self.begin_transfer(digest, owners, None)?;
        self.store(&transfer, bytes).await?;
        Ok(digest)
    }

    /// Stores a copy from another node, with the records of its owners. The copy of a new upload
    /// names its `uploader`, and counts against that tenant's limit.
    ///
    /// # Errors
    /// As [`UploadError`] describes; nothing is stored then, and the sender tries another node.
    pub async fn put_copy(
        &self,
        expected: Digest,
        bytes: Bytes,
        records: &[String],
        uploader: Option<&str>,
    ) -> Result<(), UploadError> {
        let mut owners = Vec::from_iter(owners::decoded(records));
        // An earlier release sends no records.
        owners.extend(uploader.filter(|_| records.is_empty()).map(|it| self.uploaded_by(it)));
        let transfer = self.begin_copy(expected, owners).await.map_err(KeepError::from)?;

        let got = name_of(&bytes).await?;
        if got != expected {
            return Err(KeepError::Digest { expected, got }.into());
        }

        let _reservation = match uploader {
            Some(tenant) => Some(self.reserve(tenant, expected, bytes.len() as u64, true).await?),
            None => None,
        };
        Ok(self.store(&transfer, bytes).await.map_err(KeepError::from)?)
    }

    /// Keeps bytes here and on as many other peers as the settings ask for, before the deadline;
    /// with fewer it goes on and says so in the log. What this machine's disk does not take is kept by others alone, so
    /// that nothing is drawn in vain.
    ///
    /// # Errors
    /// As [`Artifacts::put`], and only where no other peer took it either.
    pub async fn keep(&self, bytes: Bytes) -> Result<Kept, KeepError> {
        self.keep_output(None, bytes).await
    }

    /// As [`Artifacts::keep`], for a file that belongs to a lease, if one is given.
    ///
    /// # Errors
    /// As [`Artifacts::keep`], and if the job has been deleted.
    pub async fn keep_output(
        &self,
        lease: Option<(JobId, FencingToken)>,
        bytes: Bytes,
    ) -> Result<Kept, KeepError> {
        let digest = name_of(&bytes).await?;
        let (mut owners, mut wait) = (Vec::new(), self.settings.copy_deadline);
        if let Some((id, token)) = lease {
            let state = self.state();
            let job = state.job(id).ok_or_else(|| ShelfError::Medium {
                what: format!("cannot store a file of job {id}"),
                error: "it has been deleted".to_owned(),
            })?;
            owners.push(FileOwner::of_job(job, Holder::Lease(id, token)));
            wait = self.copy_wait(job);
        }

        let transfer = self.begin_transfer(digest, owners, None)?;
        self.replicate(&transfer, bytes, None, wait).await
    }

    /// The wait for copies counts towards a job's time limit, so it ends after a tenth of that, or
    /// after `call` if that is longer.
    fn copy_wait(&self, job: &Job) -> Duration {
        let ArtifactSettings { call, copy_deadline, .. } = self.settings;
        match job.submit.max_runtime_s {
            0 => copy_deadline,
            limit_s => (Duration::from_secs(limit_s.into()) / 10).max(call).min(copy_deadline),
        }
    }

    /// Stores a new file here and on other nodes at the same time. With a `refusal`, only the others
    /// store it.
    async fn replicate(
        &self,
        transfer: &Transfer,
        bytes: Bytes,
        refusal: Option<ShelfError>,
        wait: Duration,
    ) -> Result<Kept, KeepError> {
        let digest = transfer.digest;
        let status = self.parts.status.borrow().clone();
        let goal = self.goal(&status);
        let (wanted, clock) = (goal.copies, &self.parts.clock);
        let deadline = clock.now() + wait;

        // If this node cannot store it, the others must make one more copy, so those begin again.
        let both = async {
            refusal.map_or(Ok(()), Err)?;
            let here = self.store(transfer, bytes.clone());
            let others = self.copy_beside_own(transfer, &bytes, status.clone(), &goal, wait);
            tokio::try_join!(biased; here, others.map(Ok))
        };
        let (kept_here, mut holders) = match both.await {
            Ok(((), holders)) => (Ok(()), holders),
            Err(error) => (Err::<(), ShelfError>(error), Vec::new()),
        };

        if let Err(error) = &kept_here {
            if !self.stores_none() {
                tracing::error!(node = %status.node, %digest, %error, "cannot keep an artifact here, others shall");
            }
            let deadline = clock.sleep(deadline.saturating_sub(clock.now()));
            self.copy(transfer, &bytes, &status, &goal, &mut holders, deadline).await;
        }
        if holders.len() < wanted {
            tracing::warn!(
                node = %status.node, %digest, copies = holders.len(), wanted,
                "artifact has fewer copies than it should",
            );
        }
        match kept_here {
            Err(error) if holders.is_empty() => return Err(error.into()),
            _ => self.note_holders(digest, &goal, &holders),
        }
        // A late copy in another region may exceed the limit. It is the last one, and must stay.
        while holders.len() > HOLDERS_MAX {
            holders.remove(1);
        }
        Ok(Kept { digest, holders })
    }

    /// Makes the copies that a file needs if this node stores it too. Returns the holders, this
    /// node first.
    async fn copy_beside_own(
        &self,
        transfer: &Transfer,
        bytes: &Bytes,
        mut status: RaftStatus,
        goal: &copies::Goal,
        wait: Duration,
    ) -> Vec<NodeId> {
        let mut holders = vec![status.node];
        if mutants::is(Mutant::ArtifactBeforeItsCopy) {
            holders.extend(status.voters.iter().filter(|node| **node != status.node));
            holders.truncate(goal.copies);
        }
        // A sole voter works on without any other member. Asking a dead one would slow every job.
        if status.voters.len() == 1 {
            let unresponsive = self.unresponsive();
            status.learners.retain(|node| !unresponsive.contains(node));
        }

        self.copy(transfer, bytes, &status, goal, &mut holders, self.parts.clock.sleep(wait)).await;
        holders
    }

    /// Says how many bytes an artifact has: by its jobs, else as it lies here; none where neither is.
    pub async fn length(&self, digest: Digest) -> Option<u64> {
        let state = self.state();
        match state.artifact_holders(&digest) {
            Some(named) => Some(named.bytes),
            None => self.parts.shelf.length(digest).await.ok().flatten(),
        }
    }

    /// Returns an artifact's bytes from this machine alone.
    ///
    /// # Errors
    /// When they are corrupt or the medium fails.
    pub async fn here(&self, digest: Digest) -> Result<Option<Bytes>, ShelfError> {
        self.parts.shelf.get(digest).await
    }

    /// As [`Artifacts::here`], with the records of its owners.
    ///
    /// # Errors
    /// As [`Artifacts::here`], and if the owners of an unneeded file cannot be read.
    pub async fn here_with_owners(
        &self,
        digest: Digest,
    ) -> Result<Option<(Bytes, Vec<String>)>, ShelfError> {
        // First, because a deletion removes them last.
        let records = self.records_for_copy(digest).await;
        let Some(bytes) = self.here(digest).await? else { return Ok(None) };
        Ok(Some((bytes, Vec::from_iter(records?))))
    }

    fn hedge_delay(&self, bytes: u64) -> Duration {
        let transfer_ms = bytes.saturating_mul(1_000) / self.settings.bytes_per_second;
        self.settings.hedge + Duration::from_millis(transfer_ms)
    }

    fn note_failure(&self, node: NodeId, what: &str, error: &wire::CallError) {
        tracing::warn!(peer = %node, %error, "cannot {what} an artifact");
        self.peers.note_failure(self.parts.clock.now(), node);
    }

    fn state(&self) -> State {
        self.view.state()
    }

    fn has_stable_leader(&self) -> bool {
        self.has_stable_leader.load(Ordering::Relaxed)
    }

    /// Deletes unused artifacts, enforces the size limit and replaces missing copies until `shutdown`.
    pub async fn run_collector(self: Arc<Self>, shutdown: CancellationToken) {
        if FeatureBug::OwnersForgottenAtRestart.is_on() {
            for file in self.old_images(Duration::ZERO).await.unwrap_or_default() {
                let _ = self.set_owners(file, &[]).await;
            }
        }
        tokio::select! {
            biased;
            () = shutdown.cancelled() => {}
            () = self.run_collections() => {}
            () = self.run_repairs() => {}
            () = self.run_reports() => {}
            () = self.run_evictions() => {}
            () = self.watch_space() => {}
            () = self.delete_abandoned_parts() => {}
        }
    }
}

/// Waits for a status; for ever once nobody tells it any more.
async fn until(status: &mut watch::Receiver<RaftStatus>, wanted: impl Fn(&RaftStatus) -> bool) {
    if status.wait_for(|status| wanted(status)).await.is_err() {
        std::future::pending::<()>().await;
    }
}

/// The digest of bytes that are to be kept, where they are not too many.
async fn name_of(bytes: &Bytes) -> Result<Digest, KeepError> {
    match bytes.len() {
        0..=ARTIFACT_BYTES_MAX => Ok(digest_of(bytes).await),
        length => Err(KeepError::TooLarge(length)),
    }
}

/// Hashes beside the runtime where that takes long.
pub async fn digest_of(bytes: &Bytes) -> Digest {
    // BLAKE3 hashes about a gigabyte a second: below this it takes less than half a millisecond.
    const INLINE_BYTES_MAX: usize = 256 * 1024;
    if bytes.len() <= INLINE_BYTES_MAX {
        return Digest(*blake3::hash(bytes).as_bytes());
    }
    let bytes = bytes.clone();
    let hash = tasks::blocking(move || blake3::hash(&bytes)).await;
    Digest(*hash.expect("hashing does not panic").as_bytes())
}
