//! Test support: a gateway over an in-memory log that commits at once, or fails on request.

use crate::diagnostics::Examined;
use crate::jobs::notifier::JobNotifier;
use crate::replica::leader::Leader;
use crate::{Gateway, GatewayParts};
use atelier_artifacts::checkpoints::{CheckpointParts, CheckpointSettings, Checkpoints};
use atelier_artifacts::models::{ModelParts, Models};
use atelier_artifacts::{ArtifactParts, ArtifactSettings, Artifacts};
use atelier_auth::{Authenticator, AuthenticatorParts};
use atelier_cluster::liveness::LivenessTable;
use atelier_cluster::peer_service::PeerServiceParts;
use atelier_cluster::progress::{ProgressBoard, ProgressFollower};
use atelier_cluster::proposer::{Proposer, ProposerParts, ProposerSettings};
use atelier_cluster::traces::Tracer;
use atelier_engine::port::{Engine, EngineStep, StageTimes};
use atelier_metrics::metrics::Metrics;
use atelier_net::channel_pool::Lines;
use atelier_net::system::TonicDial;
use atelier_ports::blob_store::MemoryShelf;
use atelier_ports::maintenance::Upkeep;
use atelier_ports::members::{Members, MembersError};
use atelier_ports::testing::{Counting, MemoryLog, StillClock};
use atelier_ports::{Clock, Dial, Entropy, Log};
use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::atelier_server::Atelier;
use atelier_state::limits::UNFINISHED_BYTES_MAX;
use atelier_state::{Assign, Command, FencingToken, JobId, LogIndex, NodeId, RegisterNode, Reply};
use futures_util::future::BoxFuture;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch as channel;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Status};

pub struct World {
    pub log: Arc<MemoryLog>,
    pub board: Arc<ProgressBoard>,
    pub leaving: channel::Sender<bool>,
    pub gateway: Gateway,
}

/// Keeps nothing.
struct NoUpkeep;

impl Upkeep for NoUpkeep {
    fn take_snapshot(&self) -> BoxFuture<'_, Result<(LogIndex, u64), String>> {
        Box::pin(std::future::ready(Err("there is no disk".to_owned())))
    }

    fn marked(&self, _index: LogIndex) -> Option<atelier_state::State> {
        None
    }
}

/// To add a peer of this address takes for ever.
pub const UNANSWERED: &str = "http://127.0.0.1:1";

/// Changes the status at once.
struct MemoryMembers(Arc<MemoryLog>);

impl Members for MemoryMembers {
    fn check_quorum(
        &self,
        _leaves: Option<NodeId>,
        _comes: Option<NodeId>,
    ) -> BoxFuture<'_, Result<(), MembersError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    fn add_learner(
        &self,
        node: NodeId,
        address: String,
    ) -> BoxFuture<'_, Result<(), MembersError>> {
        if address == UNANSWERED {
            return Box::pin(std::future::pending());
        }
        self.0.status.send_modify(|status| {
            status.learners.insert(node);
            status.addresses.insert(node, address);
        });
        Box::pin(std::future::ready(Ok(())))
    }

    fn promote(&self, node: NodeId) -> BoxFuture<'_, Result<(), MembersError>> {
        let mut known = false;
        self.0.status.send_modify(|status| {
            known = status.learners.remove(&node);
            status.voters.extend(known.then_some(node));
        });
        let refusal = || MembersError::Refused(format!("node {node} is no learner"));
        Box::pin(std::future::ready(known.then_some(()).ok_or_else(refusal)))
    }

    fn demote(&self, node: NodeId) -> BoxFuture<'_, Result<(), MembersError>> {
        self.0.status.send_modify(|status| {
            let known = status.voters.remove(&node);
            status.learners.extend(known.then_some(node));
        });
        Box::pin(std::future::ready(Ok(())))
    }

    fn replace(&self, leaves: NodeId, comes: NodeId) -> BoxFuture<'_, Result<(), MembersError>> {
        self.0.status.send_modify(|status| {
            status.learners.remove(&comes);
            status.voters.insert(comes);
            status.voters.remove(&leaves);
            status.addresses.remove(&leaves);
        });
        Box::pin(std::future::ready(Ok(())))
    }

    fn transfer(
        &self,
        to: Option<NodeId>,
        _avoided: BTreeSet<NodeId>,
    ) -> BoxFuture<'_, Result<(), MembersError>> {
        self.0.status.send_modify(|status| status.leader = to);
        Box::pin(std::future::ready(Ok(())))
    }

    fn remove(&self, node: NodeId) -> BoxFuture<'_, Result<(), MembersError>> {
        self.0.status.send_modify(|status| {
            status.learners.remove(&node);
            status.voters.remove(&node);
            status.addresses.remove(&node);
        });
        Box::pin(std::future::ready(Ok(())))
    }
}

pub fn world() -> World {
    world_of(Arc::new(MemoryLog::led_by_itself()), Arc::new(TonicDial))
}

/// A peer with its part in a log, and its ways to others.
pub fn world_of(log: Arc<MemoryLog>, dial: Arc<dyn Dial>) -> World {
    let clock: Arc<dyn Clock> = Arc::new(StillClock);
    let entropy: Arc<dyn Entropy> = Arc::new(Counting::default());
    let lines = Arc::new(Lines::new(dial));
    let board = Arc::new(ProgressBoard::default());
    let (leaving, leaving_seen) = channel::channel(false);
    let shutdown = CancellationToken::new();
    let (proposer, _task) = Proposer::spawn(
        ProposerParts {
            log: log.clone(),
            lines: lines.clone(),
            clock: clock.clone(),
            entropy: entropy.clone(),
        },
        ProposerSettings::new("test"),
        shutdown,
    );
    let parts = ArtifactParts {
        shelf: Arc::new(MemoryShelf::new(clock.clone())),
        lines: lines.clone(),
        status: log.status(),
        view: log.view(),
        clock: clock.clone(),
    };
    let checkpoints = checkpoints(&log, &lines, &clock);
    let leader = Leader {
        cluster: "test".to_owned(),
        log: log.clone(),
        lines: lines.clone(),
        clock: clock.clone(),
        members: Arc::new(MemoryMembers(log.clone())),
        liveness: Arc::new(LivenessTable::new(Duration::from_secs(3))),
    };
    let progress = follower(&log, lines, &board, &clock);
    let lookout = Arc::<JobNotifier>::default();
    tokio::spawn(lookout.clone().run(log.view(), CancellationToken::new()));
    let gateway = Gateway::new(GatewayParts {
        authenticator: authenticator(&log, &clock),
        log: log.clone(),
        proposer,
        lookout,
        progress,
        artifacts: Arc::new(Artifacts::new(parts, ArtifactSettings::new("test"))),
        checkpoints,
        models: None,
        awaited: Arc::default(),
        relays: Arc::default(),
        leader,
        clock,
        entropy,
        metrics: Arc::new(Metrics::new(std::path::Path::new("/"), None)),
        tracer: Tracer::default(),
        upkeep: Arc::new(NoUpkeep),
        examined: Examined::default(),
        backups: None,
        bucket_backups: None,
        archive: None,
        leaving: leaving_seen.clone(),
        closing: leaving_seen,
        attempts_max: 3,
        hosts: vec!["draw.example.com".to_owned()],
        unfinished_bytes_max: UNFINISHED_BYTES_MAX,
    });
    World { log, board, leaving, gateway }
}

/// The cluster token of a [`World`].
pub const CLUSTER_TOKEN: &str = "a token for tests";

fn authenticator(log: &MemoryLog, clock: &Arc<dyn Clock>) -> Authenticator {
    let (view, clock) = (log.view(), clock.clone());
    let parts = AuthenticatorParts { view, clock, cluster_token: CLUSTER_TOKEN, admin_key: None };
    let authenticator = Authenticator::new(parts);
    authenticator.note_caught_up();
    authenticator
}

fn follower(
    log: &MemoryLog,
    lines: Arc<Lines>,
    board: &Arc<ProgressBoard>,
    clock: &Arc<dyn Clock>,
) -> ProgressFollower {
    let (cluster, board, clock) = ("test".to_owned(), board.clone(), clock.clone());
    ProgressFollower { cluster, board, lines, status: log.status(), view: log.view(), clock }
}

fn checkpoints(log: &MemoryLog, lines: &Arc<Lines>, clock: &Arc<dyn Clock>) -> Arc<Checkpoints> {
    let (lines, clock) = (lines.clone(), clock.clone());
    let parts = CheckpointParts { lines, status: log.status(), view: log.view(), clock };
    Arc::new(Checkpoints::new(parts, CheckpointSettings::new("test")))
}

pub fn cat() -> wire::SubmitRequest {
    let cat = wire::TextToImage { prompt: "a cat".to_owned(), ..Default::default() };
    let parameters = Some(wire::submit_request::Parameters::TextToImage(cat));
    wire::SubmitRequest { parameters, ..Default::default() }
}

/// Access to the gateway's parts for the tests of other crates.
impl Gateway {
    /// Rebuilds the services from changed parts, which empties their caches.
    pub(crate) fn reconfigure(&mut self, change: impl FnOnce(&mut GatewayParts)) {
        change(&mut self.parts);
        *self = Gateway::compose(self.parts.clone());
    }

    pub fn artifact_store(&self) -> &Artifacts {
        &self.parts.artifacts
    }

    pub fn checkpoint_store(&self) -> &Checkpoints {
        &self.parts.checkpoints
    }

    pub fn set_engine(&mut self, engine: Arc<dyn Engine>) {
        self.reconfigure(|parts| parts.examined.engine = Some(engine));
    }

    /// Gives the gateway a store in `directory`, and a configured model that may have `loras/`.
    pub fn set_model_store(&mut self, directory: PathBuf, configured: PathBuf) {
        let store = Models::new(ModelParts {
            cluster: self.replica.cluster(),
            directory,
            configured,
            lines: self.parts.leader.lines.clone(),
            status: self.parts.log.status(),
            view: self.parts.log.view(),
            clock: self.parts.clock.clone(),
        });
        self.reconfigure(|parts| parts.models = Some(store));
    }

    pub fn set_tracer(&mut self, tracer: Tracer) {
        self.reconfigure(|parts| parts.tracer = tracer);
    }

    pub fn set_unfinished_bytes_max(&mut self, bytes: u64) {
        self.reconfigure(|parts| parts.unfinished_bytes_max = bytes);
    }

    /// Returns the parts of the service that this node offers its peers.
    pub fn peer_service_parts(&self, board: Arc<ProgressBoard>) -> PeerServiceParts {
        PeerServiceParts {
            cluster: self.replica.cluster(),
            log: self.parts.log.clone(),
            members: self.parts.leader.members.clone(),
            liveness: self.parts.leader.liveness.clone(),
            board,
            artifacts: self.parts.artifacts.clone(),
            checkpoints: self.parts.checkpoints.clone(),
            awaited: self.parts.awaited.clone(),
            door: None,
            promote: false,
            clock: self.parts.clock.clone(),
            engine: None,
        }
    }
}

/// Returns the status that a client gets for a refusal of the state.
pub fn status_of(refusal: &atelier_state::Refusal) -> Status {
    crate::error::refused(refusal)
}

impl World {
    pub async fn submit(&self) -> wire::SubmitReply {
        self.gateway.submit(Request::new(cat())).await.expect("accepted").into_inner()
    }

    pub async fn refused_submit(&self, request: Request<wire::SubmitRequest>) -> Status {
        self.gateway.submit(request).await.expect_err("must be refused")
    }

    pub fn register(&self, node: u64) {
        self.log.apply(&[Command::RegisterNode(RegisterNode {
            node: NodeId(node),
            address: format!("http://127.0.0.1:{node}"),
            incarnation: 1,
            slots: 1,
            class: "flex".to_owned(),
            model: "toy".to_owned(),
            witness: false,
            serves: None,
        })]);
    }

    pub fn assign(&self, job: JobId, node: u64) -> FencingToken {
        let assign = Assign { job, node: NodeId(node), incarnation: 1 };
        match self.log.apply(&[Command::Assign(assign)]).replies.remove(0) {
            Reply::Assigned { token } => token,
            other => panic!("expected a lease, got {other:?}"),
        }
    }

    pub async fn watch(&self, job: &str) -> <Gateway as Atelier>::WatchStream {
        let request = wire::WatchRequest { job_id: job.to_owned(), ..Default::default() };
        self.gateway.watch(Request::new(request)).await.expect("it is known").into_inner()
    }
}

/// Reads the text format, strictly enough to find a broken family: name → type.
pub fn families(text: &str) -> BTreeMap<String, String> {
    let mut families = BTreeMap::new();
    let mut helped = None;
    let mut ended = false;
    for line in text.lines() {
        assert!(!ended, "nothing follows the end: {line}");
        let mut words = line.splitn(4, ' ');
        match (words.next(), words.next(), words.next(), words.next()) {
            (Some("#"), Some("HELP"), Some(name), Some(help)) => {
                assert!(help.ends_with('.'), "{line}");
                helped = Some(name.to_owned());
            }
            (Some("#"), Some("TYPE"), Some(name), Some(kind)) => {
                assert_eq!(helped.as_deref(), Some(name), "help comes before type");
                families.insert(name.to_owned(), kind.to_owned());
            }
            (Some("#"), Some("UNIT"), Some(name), Some(unit)) => {
                assert!(name.ends_with(unit), "{line}");
            }
            (Some("#"), Some("EOF"), None, None) => ended = true,
            (Some(sample), Some(value), None, None) => {
                let name = sample.split('{').next().expect("a sample has a name");
                let family = helped.as_deref().expect("a sample has a family");
                assert!(name.starts_with(family), "{line}");
                assert!(value.parse::<f64>().is_ok(), "{line}");
            }
            _ => panic!("neither comment nor sample: {line}"),
        }
    }
    assert!(ended, "the text ends with # EOF");
    families
}

pub fn step(step: u32) -> EngineStep {
    EngineStep {
        stage: "denoise".to_owned(),
        image: 0,
        step,
        steps: 8,
        spent: StageTimes::default(),
        preview: None,
    }
}
