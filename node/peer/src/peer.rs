//! One peer, composed: what it is made of, how it starts, and how it leaves.
//!
//! ```text
//!   Outside: clock, entropy, dial, store, shelf, engine       (ports; real or simulated)
//!      │
//!      ├─► RaftNode ─► view, status ──┬─► supervisor ───┬─► proposer ─► log, here or at the leader
//!      │                              ├─► gateway ──────┘
//!      │                              └─► leader loops ───► log, while this peer leads
//!      └─► listeners: gRPC (Raft, Peer, Atelier, health, reflection), HTTP (dialects, page, probes)
//! ```
//!
//! Owns every task: it starts them in order of need and ends them in the opposite order. It must
//! not decide anything; whoever wants to know why a job moved will not find it here.

mod archive;
mod auditor;
mod backups;
mod bootstrap;
mod certificates;
mod credential_dial;
mod environment;
mod expiry;
mod first_start;
mod gateway;
mod grpc_health;
mod liveness_probe;
mod models;
mod notify;
mod observer;
mod overrides;
mod restore;
mod run;
mod self_check;
mod serve;
mod shutdown;
mod signals;
mod start_error;
mod storage;
mod succession;
mod upstream;
mod votes;
mod worker;
mod worker_directory;
mod worker_service;

#[doc(hidden)]
pub use crate::legacy::in_peer::grpc_server;
pub use bootstrap::OriginError;
pub use environment::{Instruments, Outside};
pub use liveness_probe::{Others, majority_beside, others_of_survivor, running_cluster};
pub use overrides::Overrides;
#[doc(hidden)]
pub use restore::restore;
pub use restore::{replace_keys, restore_all};
pub use run::{Place, RunError, run};
pub use serve::Listeners;
pub use signals::Signals;
pub use start_error::StartError;
pub use worker::{WorkerSetup, run_worker};
pub use worker_directory::claim_directory;

use crate::config::{Config, Shutdown};
use atelier_api::{JobNotifier, Leader as WayToLeader};
use atelier_artifacts::checkpoints::{CheckpointParts, CheckpointSettings, Checkpoints};
use atelier_artifacts::models::Models;
use atelier_artifacts::{ArtifactParts, Artifacts};
use atelier_cluster::cluster_time::ClusterTime;
use atelier_cluster::leader::Leader;
use atelier_cluster::liveness::LivenessTable;
use atelier_cluster::peer_service::{Door, PeerService, PeerServiceParts};
use atelier_cluster::progress::ProgressBoard;
use atelier_cluster::proposer::{Proposer, ProposerParts, ProposerSettings};
use atelier_cluster::traces::{self, Tracer};
use atelier_cluster::waiters::AwaitedJobs;
use atelier_cluster::worker::{Supervisor, SupervisorParts, SupervisorSettings};
use atelier_engine::port::Engine;
use atelier_http::Probes;
use atelier_metrics::metered::{MeteredEngine, MeteredShelf, MeteredStore};
use atelier_metrics::metrics::Metrics;
use atelier_net::channel_pool::Lines;
use atelier_ports::members::Members;
use atelier_ports::relay::Relays;
use atelier_ports::tasks;
use atelier_ports::{Clock, Log};
use atelier_raft::{RaftNode, RaftOptions};
use atelier_state::NodeId;
use observer::Readiness;
use serve::{Servers, Services};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use succession::Succession;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

/// For one task to end after it was told to; then it is dropped where it stands.
const TASK_END_MAX: Duration = Duration::from_secs(8);

/// A running peer. Dropping it ends it abruptly, as a crash would; [`Peer::stop`] ends it well.
pub struct Peer {
    raft: RaftNode,
    clock: Arc<dyn Clock>,
    readiness: Readiness,
    draining: watch::Sender<bool>,
    leaving: watch::Sender<bool>,
    closing: watch::Sender<bool>,
    awaited: Arc<AwaitedJobs>,
    given_up: watch::Receiver<Option<String>>,
    liveness: Arc<LivenessTable>,
    shutdown: Shutdown,
    servers: Servers,
    supervisor: Task,
    /// Leader loops, collector and observer.
    loops: Vec<Task>,
    proposer: Task,
}

/// A task, the token that ends it, and its name for the log.
struct Task {
    name: &'static str,
    stop: CancellationToken,
    handle: JoinHandle<()>,
}

/// What the tasks share.
struct Shared {
    log: Arc<dyn Log>,
    members: Arc<dyn Members>,
    lines: Arc<Lines>,
    liveness: Arc<LivenessTable>,
    board: Arc<ProgressBoard>,
    artifacts: Arc<Artifacts>,
    checkpoints: Arc<Checkpoints>,
    /// None in a world without files.
    models: Option<Arc<Models>>,
    awaited: Arc<AwaitedJobs>,
    relays: Arc<Relays>,
    lookout: Arc<JobNotifier>,
    metrics: Arc<Metrics>,
    backups: backups::Destinations,
    /// As [`self_check::Standing::admitted`].
    admitted: CancellationToken,
    tracer: Tracer,
}

impl Peer {
    /// Starts everything, and forms the cluster where that is this peer's part. It returns before the
    /// peer is ready: see [`Peer::ready`]. Without listeners it is reached by its
    /// [`Peer::routes`] alone, and Raft runs on the threads of whoever starts it.
    ///
    /// # Errors
    /// As the variants of [`StartError`] say. An ephemeral worker is no peer, and is refused:
    /// [`run`] starts one.
    pub async fn start(
        config: &Config,
        outside: Outside,
        listeners: Option<Listeners>,
    ) -> Result<Peer, StartError> {
        Peer::start_with(config, outside, listeners, Overrides::default()).await
    }

    /// As [`Peer::start`]. `overrides` replaces some defaults.
    ///
    /// # Errors
    /// As [`Peer::start`].
    pub async fn start_with(
        config: &Config,
        mut outside: Outside,
        listeners: Option<Listeners>,
        overrides: Overrides,
    ) -> Result<Peer, StartError> {
        let (time, mute) = outside.wrap_ports(config);
        let config = &bootstrap::settle(config, &outside).await?;
        let upstream = upstream::open(config, overrides.upstream.clone())?;
        let metrics = Arc::new(Metrics::new(&config.data, outside.instruments.cards.clone()));
        let raft = start_raft(config, &outside, listeners.is_some(), metrics.clone()).await?;
        let [draining, leaving, closing] = [false; 3].map(watch::Sender::new);
        let shared = Shared::new(config, &outside, &raft, time, metrics, &overrides);
        let upstream = upstream.map(|it| shared.start_upstream(config, &mut outside, it));
        let (health, forming) = first_start::health(&raft, &outside, &draining).await;
        let (proposer, proposer_task) = shared.start_proposer(config, &outside);
        let supervisor = shared.start_supervisor(config, &outside, proposer.clone());
        let mut loops = shared.start_loops(config, &outside);
        loops.extend(upstream);
        loops.extend(shared.start_model_loops(config, &outside, proposer.clone()));
        loops.push(shared.start_first_start(config, &outside, proposer.clone(), forming));
        loops.push(shared.start_vote_keeper(config, &outside, &raft, proposer.clone()));
        loops.push(shared.start_expiry(&outside, &raft, proposer.clone()));
        let (given_up, given_up_seen) = watch::channel(None);
        loops.push(shared.start_standing(config, &outside, &raft, given_up));
        let archiver = shared.archiver(&config.cluster, &outside, proposer.clone());
        loops.extend(archiver.clone().map(|it| Task::spawn("archiver", |stop| it.run(stop))));
        let (upkeep, leaves) = (Arc::new(raft.clone()), [&leaving, &closing]);
        let gateway = shared.gateway(config, &outside, proposer.clone(), leaves, upkeep, archiver);
        let gateway = Arc::new(gateway.with_mute(mute));
        let readiness = Readiness { health: health.clone(), gateway: gateway.clone() };
        let started = Arc::<AtomicBool>::default();
        let (view, metrics, clock) = (raft.view(), shared.metrics.clone(), outside.clock.clone());
        let services = Services {
            raft: raft.service(),
            peer: shared.peer_service(config, &outside, gateway::door(config, &gateway)),
            relay: shared.relay_service(config),
            workers: shared.worker_service(config, &outside, proposer, &gateway, &leaving),
            models: shared.models.clone(),
            artifacts: shared.artifacts.clone(),
            peers: bootstrap::others_of(config),
            gateway,
            tls: outside.tls.clone(),
            listen: config.listen.clone(),
            probes: Probes { health, view, metrics, clock, started: started.clone() },
        };
        let (servers, reporter) = serve::start(listeners, services)?;
        loops.push(servers.start_webhooks(overrides.webhooks));
        let (metrics, engine) = (shared.metrics.clone(), outside.engine.clone());
        loops.push(observer::start(readiness.clone(), engine, metrics, reporter, started));
        loops.push(auditor::start(shared.log.view_handle()));
        loops.extend(forms_the_cluster(config).then(|| formation(raft.clone(), config)));
        Ok(Peer {
            raft,
            clock: outside.clock,
            readiness,
            draining,
            leaving,
            closing,
            awaited: shared.awaited,
            given_up: given_up_seen,
            liveness: shared.liveness,
            shutdown: config.shutdown.clone(),
            servers,
            supervisor,
            loops,
            proposer: proposer_task,
        })
    }

    /// Where HTTP is answered; none without listeners.
    #[must_use]
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.servers.sockets.as_ref().map(|sockets| sockets.http_address)
    }

    /// Where gRPC is answered; none without listeners.
    #[must_use]
    pub fn grpc_address(&self) -> Option<SocketAddr> {
        self.servers.sockets.as_ref().map(|sockets| sockets.grpc_address)
    }

    /// The gRPC services, for whoever calls them without a socket.
    #[must_use]
    pub fn routes(&self) -> Routes {
        self.servers.routes.clone()
    }

    /// Builds the HTTP router, for callers without a socket.
    #[must_use]
    pub fn http_routes(&self) -> Routes {
        serve::http_router(self.servers.front.clone(), self.readiness.gateway.mute_state()).into()
    }

    /// Every reason why this peer is not ready; none when it is.
    #[must_use]
    pub fn unready_reasons(&self) -> Vec<String> {
        self.readiness.reasons()
    }

    /// The node's part in Raft, for whoever wants to watch it.
    #[must_use]
    pub fn raft(&self) -> &RaftNode {
        &self.raft
    }

    /// Waits until the peer serves: a leader is known, the state is restored, the engine can draw.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn ready(&self) {
        let mut readiness = self.readiness.clone();
        while !readiness.reasons().is_empty() {
            readiness.changed().await;
        }
    }

    /// Waits until this peer learns that its cluster was recovered without it, and says so.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn given_up(&self) -> String {
        let mut given_up = self.given_up.clone();
        let told = given_up.wait_for(Option::is_some).await.ok().and_then(|told| told.clone());
        match told {
            Some(why) => why,
            None => std::future::pending().await,
        }
    }
}

impl Task {
    fn spawn<F: Future<Output = ()> + Send + 'static>(
        name: &'static str,
        run: impl FnOnce(CancellationToken) -> F,
    ) -> Task {
        let stop = CancellationToken::new();
        let handle = tasks::spawn(run(stop.clone()));
        Task { name, stop, handle }
    }

    /// Tells the task to end, and waits for it.
    async fn end(self) {
        self.end_after(Duration::ZERO).await;
    }

    /// As [`Task::end`], for a task that may first work for a grace period.
    async fn end_after(mut self, grace: Duration) {
        self.stop.cancel();
        match tokio::time::timeout(grace + TASK_END_MAX, &mut self.handle).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::error!(task = self.name, %error, "task died"),
            Err(_) => {
                tracing::warn!(task = self.name, "task did not end in time, it is dropped");
                self.handle.abort();
            }
        }
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.handle.abort();
    }
}

impl Shared {
    fn new(
        config: &Config,
        outside: &Outside,
        raft: &RaftNode,
        time: Arc<ClusterTime>,
        metrics: Arc<Metrics>,
        overrides: &Overrides,
    ) -> Shared {
        let lines = Arc::new(Lines::new(outside.dial.clone()));
        let parts = ArtifactParts {
            shelf: Arc::new(MeteredShelf {
                inner: outside.shelf.clone(),
                metrics: metrics.clone(),
            }),
            lines: lines.clone(),
            status: raft.status(),
            view: raft.view(),
            clock: outside.clock.clone(),
        };
        let checkpoints = CheckpointParts {
            lines: lines.clone(),
            status: raft.status(),
            view: raft.view(),
            clock: outside.clock.clone(),
        };
        let settings = CheckpointSettings::new(config.cluster.clone());
        let checkpoints = Checkpoints::new(checkpoints, settings);
        let settings = overrides.artifact_settings(config);
        let models = models::open(config, outside, raft, &lines);
        let artifacts = Artifacts::new(parts, settings).with_bucket(outside.blobs.clone());
        let artifacts = Arc::new(artifacts.with_models(models.clone()));
        let stores = (&artifacts, &models);
        let liveness = Arc::new(LivenessTable::telling(lease(config), time, outside.features));
        Shared {
            backups: backups::Destinations::new(config, outside, raft, stores, &metrics, &liveness),
            models,
            log: Arc::new(raft.clone()),
            members: Arc::new(raft.clone()),
            lines,
            liveness,
            board: Arc::default(),
            artifacts,
            checkpoints: Arc::new(checkpoints),
            awaited: Arc::default(),
            relays: Arc::default(),
            lookout: Arc::default(),
            admitted: CancellationToken::new(),
            metrics,
            tracer: tracer(config, outside),
        }
    }

    fn start_proposer(&self, config: &Config, outside: &Outside) -> (Proposer, Task) {
        let parts = ProposerParts {
            log: self.log.clone(),
            lines: self.lines.clone(),
            clock: outside.clock.clone(),
            entropy: outside.entropy.clone(),
        };
        let settings = ProposerSettings::new(config.cluster.clone());
        let stop = CancellationToken::new();
        let (proposer, handle) = Proposer::spawn_after(
            self.admitted.clone().cancelled_owned(),
            parts,
            settings,
            stop.clone(),
        );
        (proposer, Task { name: "proposer", stop, handle })
    }

    fn start_supervisor(&self, config: &Config, outside: &Outside, proposer: Proposer) -> Task {
        let metered = |engine: &Arc<dyn Engine>| -> Arc<dyn Engine> {
            Arc::new(MeteredEngine {
                inner: engine.clone(),
                metrics: self.metrics.clone(),
                clock: outside.clock.clone(),
            })
        };
        let (metrics, clock) = (self.metrics.clone(), outside.clock.clone());
        let census = Arc::new(move |begun: &_| metrics.began(begun, clock.wall_ms()));
        let metrics = self.metrics.clone();
        let succession = Succession {
            node: NodeId(config.node),
            log: self.log.clone(),
            proposer: proposer.clone(),
            clock: outside.clock.clone(),
        };
        let taken_over = Arc::new(move |from, without| {
            metrics.took_over(from, without);
            succession.note(from, without);
        });
        let parts = SupervisorParts {
            log: self.log.clone(),
            proposer,
            engine: outside.engine.as_ref().map(metered),
            artifacts: self.artifacts.clone(),
            checkpoints: self.checkpoints.clone(),
            board: self.board.clone(),
            liveness: self.liveness.clone(),
            lines: self.lines.clone(),
            clock: outside.clock.clone(),
            tracer: self.tracer.clone(),
            census,
            taken_over,
        };
        let (cluster, node) = (config.cluster.clone(), NodeId(config.node));
        let settings = SupervisorSettings {
            slots: config.engine.slots,
            checkpoint_steps: config.jobs.checkpoint_steps,
            witness: config.witness,
            serves: Some(&*config.engine.upstream.serves)
                .filter(|it| !it.is_empty())
                .map(Arc::from),
            lease: lease(config),
            ..SupervisorSettings::new(cluster, node, config.advertised())
        };
        let supervisor = Supervisor::new(parts, settings).with_models(self.model_store(outside));
        let has_checkpoints = upstream::image_engine(config, outside).is_some();
        let grace_ms = if has_checkpoints { 0 } else { config.shutdown.hold_ms };
        let supervisor = supervisor.with_grace(Duration::from_millis(grace_ms));
        Task::spawn("supervisor", |stop| supervisor.run(stop))
    }

    fn start_loops(&self, config: &Config, outside: &Outside) -> Vec<Task> {
        let (log, clock) = (self.log.clone(), outside.clock.clone());
        let mut cluster_id = [0; 8];
        outside.entropy.fill(&mut cluster_id);
        let leader = Leader::new(log, clock, self.liveness.clone()).tracing(self.tracer.clone());
        let leader = leader.with_cluster_id(u64::from_be_bytes(cluster_id));
        let (artifacts, checkpoints) = (self.artifacts.clone(), self.checkpoints.clone());
        let (lookout, view) = (self.lookout.clone(), self.log.view());
        let mut loops = vec![
            Task::spawn("lookout", |stop| lookout.run(view, stop)),
            Task::spawn("leader loops", |stop| leader.run(stop)),
            Task::spawn("artifact collector", |stop| artifacts.run_collector(stop)),
            Task::spawn("checkpoint collector", |stop| checkpoints.run_collector(stop)),
        ];
        if let Some(tls) = outside.tls.clone() {
            loops.push(certificates::start(
                Some(config.advertised()),
                tls,
                self.metrics.clone(),
                outside.clock.clone(),
            ));
        }
        loops.extend(self.backups.start());
        loops
    }

    fn peer_service(
        &self,
        config: &Config,
        outside: &Outside,
        door: Option<Arc<dyn Door>>,
    ) -> PeerService {
        PeerService::new(PeerServiceParts {
            door,
            promote: config.promote,
            cluster: config.cluster.clone(),
            log: self.log.clone(),
            members: self.members.clone(),
            liveness: self.liveness.clone(),
            board: self.board.clone(),
            artifacts: self.artifacts.clone(),
            checkpoints: self.checkpoints.clone(),
            awaited: self.awaited.clone(),
            clock: outside.clock.clone(),
            engine: outside.engine.as_ref().map(|engine| engine.ready()),
        })
        .with_shared_config(config.shared_values())
        .with_engine(outside.engine.clone())
    }

    fn way_to_leader(&self, config: &Config, outside: &Outside) -> WayToLeader {
        WayToLeader {
            cluster: config.cluster.clone(),
            log: self.log.clone(),
            lines: self.lines.clone(),
            clock: outside.clock.clone(),
            members: self.members.clone(),
            liveness: self.liveness.clone(),
        }
    }

    fn start_standing(
        &self,
        config: &Config,
        outside: &Outside,
        raft: &RaftNode,
        given_up: watch::Sender<Option<String>>,
    ) -> Task {
        self_check::start(self_check::Standing {
            raft: raft.clone(),
            leader: self.way_to_leader(config, outside),
            lines: self.lines.clone(),
            clock: outside.clock.clone(),
            cluster: config.cluster.clone(),
            others: bootstrap::others_of(config),
            promote: config.promote,
            store: outside.store.clone(),
            admitted: self.admitted.clone(),
            given_up,
        })
    }
}

fn tracer(config: &Config, outside: &Outside) -> Tracer {
    let Some(sink) = outside.instruments.traces.clone() else { return Tracer::default() };
    let (clock, entropy) = (outside.clock.clone(), outside.entropy.clone());
    Tracer::new(traces::Parts { sink, clock, entropy, node: NodeId(config.node) })
}

fn raft_options(config: &Config) -> RaftOptions {
    let (node, cluster) = (NodeId(config.node), config.cluster.clone());
    RaftOptions {
        heartbeat_ms: config.raft.heartbeat_ms,
        election_ms_min: config.raft.election_ms_min,
        election_ms_max: config.raft.election_ms_max,
        snapshot_entries: config.raft.snapshot_entries,
        entries_kept: config.raft.entries_kept,
        ..RaftOptions::new(node, cluster, config.advertised())
    }
}

fn lease(config: &Config) -> Duration {
    Duration::from_millis(config.jobs.lease_ms)
}

/// Forms the cluster beside everything else: other members, which it asks, may start much later.
fn formation(raft: RaftNode, config: &Config) -> Task {
    let members = config.initial_members().into_iter();
    let members: BTreeMap<_, _> =
        members.map(|member| (NodeId(member.id), member.address)).collect();
    Task::spawn("formation", |stop| async move {
        tokio::select! {
            () = stop.cancelled() => {}
            formed = raft.initialize(members) => if let Err(error) = formed {
                tracing::error!(%error, "the cluster was not formed");
            }
        }
    })
}

/// Starts Raft on a store that is measured.
///
/// # Errors
/// When the store cannot be opened, and as [`bootstrap::check_founders`] where a cluster would be formed.
async fn start_raft(
    config: &Config,
    outside: &Outside,
    has_own_threads: bool,
    metrics: Arc<Metrics>,
) -> Result<RaftNode, StartError> {
    let options = match has_own_threads {
        true => raft_options(config),
        false => RaftOptions { threads: 0, ..raft_options(config) },
    };
    let (clock, inner) = (outside.clock.clone(), outside.store.clone());
    let store = Arc::new(MeteredStore { inner, metrics, clock });
    let dial = outside.dial.clone();
    let raft = RaftNode::start(options, store, dial, outside.entropy.as_ref()).await?;
    if let Err(refused) = bootstrap::check_founders(config)
        && forms_the_cluster(config)
        && !raft.is_initialized().await
    {
        raft.shutdown().await;
        return Err(refused.into());
    }
    Ok(raft)
}

/// One of the initial members forms the cluster, the one with the least id; doing it again is no
/// harm.
fn forms_the_cluster(config: &Config) -> bool {
    let members = config.initial_members();
    let joins = config.join || !config.join_through.is_empty();
    !joins && members.iter().map(|member| member.id).min() == Some(config.node)
}

#[cfg(test)]
mod tests;
