//! The operations that clients call, their gRPC service, and the limits around them.
//!
//! ```text
//!   grpc ─────────┐ RequestContext
//!                 ├────────────────► operations ──► convert ──► proposer ──► log
//!   atelier-http ─┘                      ▲                                    │
//!                                        ├── watch ◄── applied state ◄────────┘
//!                                        └── progress from the job's worker, outside the log
//! ```
//!
//! A transport builds a [`RequestContext`] and calls a method of [`Gateway`]. Methods without a context
//! only read this node's own state or lend its resources.
//!
//! It defines what a client may request and how a request is refused. It must not decide what the
//! state or the leader's loops decide. Any node handles any request, and queries the leader if needed.

#![forbid(unsafe_code)]

mod auth;
mod backups;
pub mod comfy;
mod context;
mod convert;
mod diagnostics;
mod edges;
pub mod error;
mod grpc;
pub mod image_parameters;
pub mod input_images;
mod inventory;
mod jobs;
mod legacy;
pub mod limits;
mod members;
pub mod messages;
mod models;
pub mod mute;
mod operations;
mod pools;
mod regions;
mod settings;
#[cfg(any(test, feature = "testing"))]
#[allow(missing_docs)]
pub mod testing;
pub mod traced;
mod usage;
pub mod webhooks;

pub use auth::access::denied;
pub use auth::join::JoinAuth;
pub use auth::tenancy::{tenant_for, visible_job};
pub use auth::worker_keys::ROLE as WORKER_ROLE;
pub use context::{Principal, RequestContext, Trace};
pub use convert::{TENANT_DEFAULT, or_default};
pub use diagnostics::{Examined, SharedConfig};
pub use edges::EdgesRequest;
pub use jobs::notifier::JobNotifier;
pub use jobs::served::{RelayOrder, RelayedJob};
pub use jobs::{
    BETWEEN_JOBS_MS, DeletedJobs, FieldFault, GenerateRequest, Interface, JobFilter, JobWaiter,
    KeptJobs, KeyedJob, Keys, Part, RelayMeter, loras_from_json,
};
#[doc(hidden)]
pub use legacy::{Lookout, TokenDoor, exposition, health, metered, metrics, png_header};
pub use members::leader::Leader;
pub use messages::warning;
pub use models::loras::LoraUpload;
pub use operations::{JobEvents, Listed, WatchUntil, beside};

use atelier_artifacts::Artifacts;
use atelier_artifacts::checkpoints::Checkpoints;
use atelier_artifacts::models::Models;
use atelier_auth::Authenticator;
use atelier_cluster::progress::ProgressFollower;
use atelier_cluster::proposer::Proposer;
use atelier_cluster::traces::Tracer;
use atelier_cluster::waiters::AwaitedJobs;
use atelier_metrics::metrics::Metrics;
use atelier_ports::archive::ArchiveService;
use atelier_ports::backups::{BackupService, BucketBackupService};
use atelier_ports::maintenance::Upkeep;
use atelier_ports::relay::Relays;
use atelier_ports::view::View;
use atelier_ports::{Clock, Entropy, Log};
use atelier_state::mutants::{self, Mutant};
use atelier_state::{Command, JobId, LogIndex, Refusal, Reply};
use context::DEADLINE_DEFAULT;
use error::unavailable;
use limits::response_budget::Reading;
use members::linearizable_read::Reads;
use messages::errors;
use settings::Stamps;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch as channel;
use tonic::{Code, Status};

/// How long a read waits for the local view to catch up before it tells what it sees.
const CATCH_UP_MAX: Duration = Duration::from_secs(2);

/// How long a read waits for the leader's opinions before it tells what this peer knows by itself. Shorter than
/// the patience of whoever asks how a cluster without a leader is.
const OPINIONS_MAX: Duration = Duration::from_millis(500);

/// What a [`Gateway`] is built from.
pub struct GatewayParts {
    /// The replicated log.
    pub log: Arc<dyn Log>,
    /// Checks credentials and permissions.
    pub authenticator: Authenticator,
    /// Proposes commands.
    pub proposer: Proposer,
    /// Notifies the watchers of jobs.
    pub lookout: Arc<JobNotifier>,
    /// Follows the progress of jobs on their workers.
    pub progress: ProgressFollower,
    /// The artifact store.
    pub artifacts: Arc<Artifacts>,
    /// The checkpoints of running jobs.
    pub checkpoints: Arc<Checkpoints>,
    /// The store of model files and LoRAs; `None` in a simulation, which has no files.
    pub models: Option<Arc<Models>>,
    /// The jobs that clients of this node wait for.
    pub awaited: Arc<AwaitedJobs>,
    /// The requests for served models whose clients are connected to this node.
    pub relays: Arc<Relays>,
    /// Reaches the leader.
    pub leader: Leader,
    /// The node's clock.
    pub clock: Arc<dyn Clock>,
    /// Random numbers.
    pub entropy: Arc<dyn Entropy>,
    /// Snapshots and state digests.
    pub upkeep: Arc<dyn Upkeep>,
    /// What the diagnostics inspect.
    pub examined: Examined,
    /// None where the configuration names no directory for them.
    pub backups: Option<Arc<dyn BackupService>>,
    /// `None` on a node that does not back up to object storage.
    pub bucket_backups: Option<Arc<dyn BucketBackupService>>,
    /// The archive of kept results; `None` on a node without object storage.
    pub archive: Option<Arc<dyn ArchiveService>>,
    /// The node's metrics.
    pub metrics: Arc<Metrics>,
    /// Creates spans.
    pub tracer: Tracer,
    /// True once the peer leaves: watchers are sent to another one.
    pub leaving: channel::Receiver<bool>,
    /// True once it holds no call any longer, not even of clients that know no other peer.
    pub closing: channel::Receiver<bool>,
    /// From the configuration; it holds until the cluster has settings.
    pub attempts_max: u32,
    /// Names by which people open the page, from the configuration.
    pub hosts: Vec<String>,
    /// Bytes of unfinished jobs above which new ones are refused.
    pub unfinished_bytes_max: u64,
}

/// The client operations of one node.
pub struct Gateway {
    parts: GatewayParts,
    /// For pictures that clients send.
    turns: input_images::Turns,
    sent_uploads: input_images::SentUploads,
    /// For answers that clients are reading.
    reading: Arc<Reading>,
    /// What the model takes, as others told.
    known: models::defaults::Known,
    last_lora_refresh: models::loras::LastRefresh,
    lora_uploads: models::loras::UploadSlots,
    lora_words: models::loras::WordCache,
    /// Linearizable reads in progress.
    reads: Reads,
    /// Timestamps of settings changes.
    stamps: Stamps,
    /// The newest entry that this gateway told a client of: whoever asks for it here waits until it is in the view.
    acknowledged: AtomicU64,
    mute: mute::Mute,
    mounts: diagnostics::Mounts,
    examination: diagnostics::SharedExamination,
    /// The configuration key `primary_region`; empty for none.
    configured_primary: String,
    departures: members::departure::Departures,
    reports: inventory::Reports,
    manifests: pools::manifests::Manifests,
    /// Each [`RelayMeter`] holds a clone until its request is counted.
    open_meters: Arc<()>,
    comfy: comfy::Memory,
}

impl Gateway {
    /// Creates the gateway of a node.
    pub fn new(parts: GatewayParts) -> Gateway {
        parts.metrics.observe_artifacts(&parts.artifacts);
        parts.metrics.observe_workers(&parts.leader.liveness, &parts.clock);
        parts.metrics.observe_backups(parts.backups.as_ref(), parts.bucket_backups.as_ref());
        Gateway {
            mute: mute::Mute::new(parts.clock.clone()),
            mounts: Default::default(),
            examination: Default::default(),
            configured_primary: String::new(),
            departures: Default::default(),
            reports: Default::default(),
            manifests: Default::default(),
            open_meters: Arc::default(),
            comfy: Default::default(),
            turns: input_images::Turns::default(),
            sent_uploads: input_images::SentUploads::default(),
            reading: Arc::default(),
            known: models::defaults::Known::default(),
            last_lora_refresh: models::loras::LastRefresh::default(),
            lora_uploads: Default::default(),
            lora_words: Default::default(),
            reads: Reads::default(),
            stamps: Stamps::default(),
            acknowledged: AtomicU64::new(0),
            parts,
        }
    }

    /// Returns the node's clock.
    pub fn clock(&self) -> &Arc<dyn Clock> {
        &self.parts.clock
    }

    /// Returns the node's source of random numbers.
    pub fn entropy(&self) -> &Arc<dyn Entropy> {
        &self.parts.entropy
    }

    /// Returns the node's metrics.
    pub fn metrics(&self) -> &Arc<Metrics> {
        &self.parts.metrics
    }

    /// Returns the node's tracer.
    pub fn tracer(&self) -> &Tracer {
        &self.parts.tracer
    }

    /// Returns the memory budget for responses, which all transports share.
    pub fn response_budget(&self) -> &Reading {
        &self.reading
    }

    /// Whether the node is shutting down and accepts no new jobs.
    pub fn is_leaving(&self) -> bool {
        *self.parts.leaving.borrow()
    }

    /// Whether the node has stopped holding requests open.
    pub fn is_closing(&self) -> bool {
        *self.parts.closing.borrow()
    }

    /// Whether the node serves TLS.
    pub fn has_tls(&self) -> bool {
        self.parts.examined.tls.is_some()
    }

    /// Whether `listen.hosts` contains a host name.
    pub fn lists_host(&self, host: &str) -> bool {
        self.parts.hosts.iter().any(|listed| listed == host)
    }

    /// Waits briefly until the local view has every entry that this node has acknowledged.
    pub async fn catch_up_with_own_writes(&self) {
        self.catch_up(LogIndex(self.acknowledged.load(Ordering::Relaxed))).await;
    }

    /// Waits until the local view has the leader's read index; gives up if no leader responds.
    pub async fn catch_up_with_leader(&self) {
        if let Ok(last) = self.parts.leader.last_index(DEADLINE_DEFAULT).await {
            self.catch_up(last).await;
        }
    }

    /// The newest applied state.
    pub fn view(&self) -> View {
        self.parts.log.view().borrow().clone()
    }

    /// Makes a job id: time first, so that ids sort by age, then chance.
    pub fn new_job_id(&self) -> JobId {
        let mut chance = [0; 16];
        self.parts.entropy.fill(&mut chance);
        let chance = u128::from_be_bytes(chance) >> 48;
        JobId((u128::from(self.parts.clock.wall_ms()) << 80) | chance)
    }

    /// Proposes a command on behalf of a client, and tells its failure as a status. The local view may show the entry
    /// later: see [`Gateway::catch_up`].
    async fn propose(
        &self,
        command: Command,
        deadline: Duration,
        what: &str,
    ) -> Result<(LogIndex, Reply), Status> {
        let named = pools::named_by(&command);
        match self.parts.proposer.propose_within(self.with_caller(command), deadline).await {
            Ok((_, Reply::Refused(refusal))) => Err(match (refusal, named) {
                (Refusal::Pool(refusal), Some((pool, tenant))) => {
                    error::refused_by_pool(refusal, &pool, &tenant)
                }
                (refusal, _) => error::refused(&refusal),
            }),
            Ok((index, reply)) => {
                self.acknowledged.fetch_max(index.0, Ordering::Relaxed);
                Ok((index, reply))
            }
            Err(failure) => {
                let leader = self.parts.leader.address();
                Err(error::not_proposed(&failure, what, leader.as_deref()))
            }
        }
    }

    /// Waits, not for long, until the local view contains an entry.
    pub async fn catch_up(&self, index: LogIndex) {
        let mut view = self.parts.log.view();
        let reached = async {
            while view.borrow_and_update().applied < index {
                if view.changed().await.is_err() {
                    return;
                }
            }
        };
        tokio::select! {
            () = reached => {}
            () = self.parts.clock.sleep(CATCH_UP_MAX) => {}
        }
    }

    /// Waits until the local view has come as far as a client has seen elsewhere.
    ///
    /// # Errors
    /// UNAVAILABLE when this peer lags for long: another one may be ahead.
    async fn reach(&self, index: LogIndex) -> Result<(), Status> {
        self.catch_up(index).await;
        let applied = self.view().applied;
        if applied >= index {
            return Ok(());
        }
        Err(unavailable(
            errors::node_lagging(applied.0, index.0),
            self.parts.leader.address().as_deref(),
        ))
    }

    /// Waits until the local view has a change that was made, so that the answer shows it.
    ///
    /// # Errors
    /// DEADLINE_EXCEEDED when this peer lags for long: it cannot tell what came of the change, and a repeat at another
    /// peer finds it made.
    async fn show(&self, index: LogIndex, what: &str) -> Result<(), Status> {
        self.catch_up(index).await;
        let applied = self.view().applied;
        if applied >= index || mutants::is(Mutant::ChangeShownEarly) {
            return Ok(());
        }
        let text = errors::committed_not_applied(what, index.0, applied.0);
        let leader = self.parts.leader.address();
        Err(error::status(Code::DeadlineExceeded, text, leader.as_deref(), None))
    }

    /// Makes sure that a job which the local view does not know is not known to the leader either.
    ///
    /// # Errors
    /// NOT_FOUND when it does not exist; UNAVAILABLE when the leader could not be asked.
    async fn find(&self, job: JobId) -> Result<View, Status> {
        let view = self.view();
        if view.state.job(job).is_some() {
            return Ok(view);
        }
        self.catch_up_with_own_writes().await;
        let view = self.view();
        if view.state.job(job).is_some() {
            return Ok(view);
        }
        let last = self.parts.leader.last_index(CATCH_UP_MAX).await.map_err(|_| {
            let text = errors::job_lookup_without_leader(job);
            unavailable(text, self.parts.leader.address().as_deref())
        })?;
        self.catch_up(last).await;
        let view = self.view();
        match view.state.job(job) {
            Some(_) => Ok(view),
            None if view.applied < last => {
                let text = errors::job_lookup_lagging(job);
                Err(unavailable(text, self.parts.leader.address().as_deref()))
            }
            None => Err(not_found(job)),
        }
    }
}

fn not_found(job: JobId) -> Status {
    errors::job_not_found(job).status(Code::NotFound)
}

#[cfg(test)]
mod tests;
