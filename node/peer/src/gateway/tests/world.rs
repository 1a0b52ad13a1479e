//! A gateway over a log that works at once, or fails as it is told.

use super::*;

pub(super) struct World {
    pub(super) log: Arc<MemoryLog>,
    pub(super) board: Arc<ProgressBoard>,
    pub(super) leaving: channel::Sender<bool>,
    pub(super) gateway: Gateway,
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
pub(super) const UNANSWERED: &str = "http://127.0.0.1:1";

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

pub(super) fn world() -> World {
    world_of(Arc::new(MemoryLog::led_by_itself()), Arc::new(TonicDial))
}

/// A peer with its part in a log, and its ways to others.
pub(super) fn world_of(log: Arc<MemoryLog>, dial: Arc<dyn Dial>) -> World {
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
    let lookout = Arc::<Lookout>::default();
    tokio::spawn(lookout.clone().run(log.view(), CancellationToken::new()));
    let gateway = Gateway {
        log: log.clone(),
        proposer,
        lookout,
        progress,
        artifacts: Arc::new(Artifacts::new(parts, ArtifactSettings::new("test"))),
        checkpoints,
        awaited: Arc::default(),
        leader,
        clock,
        entropy,
        metrics: Arc::new(Metrics::new(std::path::Path::new("/"), None)),
        tracer: Tracer::default(),
        upkeep: Arc::new(NoUpkeep),
        examined: Examined { data: None, tls: None, engine: None, model: Arc::default() },
        backups: None,
        leaving: leaving_seen.clone(),
        closing: leaving_seen,
        attempts_max: 3,
        hosts: vec!["draw.example.com".to_owned()],
        unfinished_bytes_max: UNFINISHED_BYTES_MAX,
        turns: Default::default(),
        reading: Default::default(),
        known: Default::default(),
        reads: Default::default(),
        stamps: Default::default(),
        acknowledged: AtomicU64::new(0),
    };
    World { log, board, leaving, gateway }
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

pub(super) fn cat() -> wire::SubmitRequest {
    let cat = wire::TextToImage { prompt: "a cat".to_owned(), ..Default::default() };
    let parameters = Some(wire::submit_request::Parameters::TextToImage(cat));
    wire::SubmitRequest { parameters, ..Default::default() }
}

impl World {
    pub(super) async fn submit(&self) -> wire::SubmitReply {
        self.gateway.submit(Request::new(cat())).await.expect("accepted").into_inner()
    }

    pub(super) async fn refused_submit(&self, request: Request<wire::SubmitRequest>) -> Status {
        self.gateway.submit(request).await.expect_err("must be refused")
    }

    pub(super) fn register(&self, node: u64) {
        self.log.apply(&[Command::RegisterNode(RegisterNode {
            node: NodeId(node),
            address: format!("http://127.0.0.1:{node}"),
            incarnation: 1,
            slots: 1,
            class: "flex".to_owned(),
            model: "toy".to_owned(),
            witness: false,
        })]);
    }

    pub(super) fn assign(&self, job: JobId, node: u64) -> FencingToken {
        let assign = Assign { job, node: NodeId(node), incarnation: 1 };
        match self.log.apply(&[Command::Assign(assign)]).replies.remove(0) {
            Reply::Assigned { token } => token,
            other => panic!("expected a lease, got {other:?}"),
        }
    }

    pub(super) async fn watch(&self, job: &str) -> <Gateway as Atelier>::WatchStream {
        let request = wire::WatchRequest { job_id: job.to_owned(), ..Default::default() };
        self.gateway.watch(Request::new(request)).await.expect("it is known").into_inner()
    }
}
