//! The parts that a node's loops and services are built from. They are needed only at its start.

use super::backups::Destinations;
use super::marker::MarkedStorage;
use super::{Outside, Overrides, Stage, TaskSet, models};
use crate::config::Config;
use atelier_api::{JobNotifier, Leader as WayToLeader};
use atelier_artifacts::checkpoints::{CheckpointParts, CheckpointSettings, Checkpoints};
use atelier_artifacts::models::Models;
use atelier_artifacts::{ArtifactParts, Artifacts};
use atelier_cluster::cluster_time::ClusterTime;
use atelier_cluster::liveness::LivenessTable;
use atelier_cluster::progress::ProgressBoard;
use atelier_cluster::proposer::{Proposer, ProposerParts, ProposerSettings};
use atelier_cluster::traces::{self, Tracer};
use atelier_cluster::waiters::AwaitedJobs;
use atelier_metrics::metered::MeteredShelf;
use atelier_metrics::metrics::Metrics;
use atelier_net::channel_pool::Lines;
use atelier_ports::Log;
use atelier_ports::relay::Relays;
use atelier_raft::RaftNode;
use atelier_state::NodeId;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

pub(super) struct Shared {
    pub(super) config: Config,
    pub(super) outside: Outside,
    pub(super) tasks: TaskSet,
    pub(super) phases: super::shutdown::Phases,
    /// Set by the watchdog, and read by `/livez`.
    pub(super) is_stalled: Arc<AtomicBool>,
    /// Set by the self-check, and read by the HTTP API.
    pub(super) origins: atelier_http::NodeOrigins,

    pub(super) raft: RaftNode,
    /// `raft`, for the parts that take it as a port.
    pub(super) log: Arc<RaftNode>,
    pub(super) lines: Arc<Lines>,
    pub(super) proposer: Proposer,
    leader: WayToLeader,
    /// Cancelled once no member says that this node was removed. The proposer waits for it.
    pub(super) admitted: CancellationToken,
    pub(super) liveness: Arc<LivenessTable>,
    pub(super) joiners: super::founding::Joiners,

    pub(super) artifacts: Arc<Artifacts>,
    pub(super) checkpoints: Arc<Checkpoints>,
    /// None in a world without files.
    pub(super) models: Option<Arc<Models>>,
    pub(super) backups: Destinations,
    /// The same object as `outside.blobs`.
    pub(super) storage: Option<Arc<MarkedStorage>>,

    pub(super) board: Arc<ProgressBoard>,
    pub(super) awaited: Arc<AwaitedJobs>,
    pub(super) relays: Arc<Relays>,
    pub(super) lookout: Arc<JobNotifier>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) tracer: Tracer,
}

impl Shared {
    /// Creates the parts, and starts the proposer.
    pub(super) fn new(
        config: Config,
        mut outside: Outside,
        raft: RaftNode,
        time: Arc<ClusterTime>,
        metrics: Arc<Metrics>,
        overrides: &Overrides,
    ) -> Shared {
        let tasks = TaskSet::of_node(&raft);
        let log = Arc::new(raft.clone());
        let lines = Arc::new(Lines::new(outside.dial.clone()));
        let lease = Duration::from_millis(config.jobs.lease_ms);
        let liveness = Arc::new(LivenessTable::telling(lease, time, outside.features));

        let admitted = CancellationToken::new();
        let parts = ProposerParts {
            log: log.clone(),
            lines: lines.clone(),
            clock: outside.clock.clone(),
            entropy: outside.entropy.clone(),
        };
        let proposer = start_proposer(&tasks, parts, &config, admitted.clone());

        let leader = WayToLeader {
            cluster: config.cluster.clone(),
            log: log.clone(),
            lines: lines.clone(),
            clock: outside.clock.clone(),
            members: log.clone(),
            liveness: liveness.clone(),
        };
        let marked = |store| {
            MarkedStorage::new(store, NodeId(config.node), leader.clone(), proposer.clone())
        };
        let storage = outside.blobs.take().map(marked);
        outside.blobs = storage.clone().map(|storage| storage as _);

        let checkpoints = open_checkpoints(&config, &outside, &raft, &lines);
        let models = models::open(&config, &outside, &raft, &lines);
        let artifacts = open_artifacts(&config, &outside, &raft, &lines, &metrics, overrides);
        let artifacts = Arc::new(artifacts.with_models(models.clone()));
        let (consensus, stores) = ((&raft, &proposer), (&artifacts, &models));
        let backups = Destinations::new(&config, &outside, consensus, stores, &metrics, &liveness);

        Shared {
            joiners: Default::default(),
            backups,
            tracer: tracer(&config, &outside),
            config,
            outside,
            tasks,
            phases: Default::default(),
            is_stalled: Arc::default(),
            origins: Default::default(),
            raft,
            log,
            lines,
            proposer,
            admitted,
            liveness,
            artifacts,
            checkpoints: Arc::new(checkpoints),
            models,
            storage,
            leader,
            board: Arc::default(),
            awaited: Arc::default(),
            relays: Arc::default(),
            lookout: Arc::default(),
            metrics,
        }
    }

    pub(super) fn way_to_leader(&self) -> WayToLeader {
        self.leader.clone()
    }
}

fn open_checkpoints(
    config: &Config,
    outside: &Outside,
    raft: &RaftNode,
    lines: &Arc<Lines>,
) -> Checkpoints {
    let parts = CheckpointParts {
        lines: lines.clone(),
        status: raft.status(),
        view: raft.view(),
        clock: outside.clock.clone(),
    };
    Checkpoints::new(parts, CheckpointSettings::new(config.cluster.clone()))
}

fn open_artifacts(
    config: &Config,
    outside: &Outside,
    raft: &RaftNode,
    lines: &Arc<Lines>,
    metrics: &Arc<Metrics>,
    overrides: &Overrides,
) -> Artifacts {
    let parts = ArtifactParts {
        shelf: Arc::new(MeteredShelf { inner: outside.shelf.clone(), metrics: metrics.clone() }),
        lines: lines.clone(),
        status: raft.status(),
        view: raft.view(),
        clock: outside.clock.clone(),
    };
    Artifacts::new(parts, overrides.artifact_settings(config)).with_bucket(outside.blobs.clone())
}

fn start_proposer(
    tasks: &TaskSet,
    parts: ProposerParts,
    config: &Config,
    admitted: CancellationToken,
) -> Proposer {
    let settings = ProposerSettings::new(&config.cluster);
    let stop = tasks.token(Stage::Proposer);
    let (proposer, task) = Proposer::spawn_after(admitted.cancelled_owned(), parts, settings, stop);
    tasks.adopt(Stage::Proposer, "proposer", task);
    proposer
}

fn tracer(config: &Config, outside: &Outside) -> Tracer {
    let Some(sink) = outside.instruments.traces.clone() else { return Tracer::default() };
    let (clock, entropy) = (outside.clock.clone(), outside.entropy.clone());
    Tracer::new(traces::Parts { sink, clock, entropy, node: NodeId(config.node) })
}
