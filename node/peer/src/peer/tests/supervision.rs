//! Panics and stalls in a node's tasks, injected through its ports.

use super::*;
use crate::peer::watchdog::LEADER_TASK;
use atelier_ports::{Dial, DialError, Entropy, Line, Purpose};
use atelier_testing::polling::until;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

/// The watchdog's second. Other waits of exactly one second are shortened too.
const CHECK: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, PartialEq)]
enum Fault {
    PanicIn(tokio::task::Id),
    Block(tokio::task::Id),
    PanicInSubmission,
    PanicInRaft,
}

struct FaultyPorts {
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
    dial: Arc<dyn Dial>,
    fault: Mutex<Option<Fault>>,
    /// The time that has passed without the process, and that its clocks show.
    paused_ms: AtomicU64,
    checks: Option<Checks>,
}

/// Gets a sender for each of the watchdog's sleeps, which lasts until that sender is used.
type Checks = mpsc::UnboundedSender<oneshot::Sender<()>>;

fn is_on_raft_thread() -> bool {
    std::thread::current().name().is_some_and(|it| it.starts_with("raft-"))
}

impl FaultyPorts {
    fn set(&self, fault: Option<Fault>) {
        *self.fault.lock().expect("not poisoned") = fault;
    }

    fn has(&self, fault: Fault) -> bool {
        *self.fault.lock().expect("not poisoned") == Some(fault)
    }
}

impl Clock for FaultyPorts {
    fn now(&self) -> Duration {
        self.clock.now() + Duration::from_millis(self.paused_ms.load(Ordering::Relaxed))
    }

    fn wall_ms(&self) -> u64 {
        self.clock.wall_ms() + self.paused_ms.load(Ordering::Relaxed)
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        if let Some(task) = tokio::task::try_id() {
            assert!(!self.has(Fault::PanicIn(task)), "injected");
            while self.has(Fault::Block(task)) {
                std::thread::sleep(CHECK);
            }
        }
        if let Some(checks) = &self.checks
            && duration == Duration::from_secs(1)
            && is_on_raft_thread()
        {
            let (wake, woken) = oneshot::channel();
            if checks.send(wake).is_ok() {
                return woken.map(drop).boxed();
            }
        }
        self.clock.sleep(if duration == Duration::from_secs(1) { CHECK } else { duration })
    }
}

impl Entropy for FaultyPorts {
    fn fill(&self, bytes: &mut [u8]) {
        // The proposer's jitter takes one byte.
        assert!(bytes.len() == 1 || !self.has(Fault::PanicInSubmission), "injected");
        self.entropy.fill(bytes);
    }
}

impl Dial for FaultyPorts {
    fn line(&self, address: &str, purpose: Purpose) -> Result<Line, DialError> {
        assert!(!is_on_raft_thread() || !self.has(Fault::PanicInRaft), "injected");
        self.dial.line(address, purpose)
    }
}

/// Node 1 leads. It has faulty ports, and a single thread besides Raft's.
struct Rig {
    one: Running,
    others: Vec<Running>,
    ports: Arc<FaultyPorts>,
    runtime: Option<Runtime>,
    _data: TempDir,
}

impl Rig {
    async fn start(size: u64) -> Rig {
        Rig::start_with(size, Config::default().jobs.lease_ms, None).await
    }

    async fn start_with(size: u64, lease_ms: u64, checks: Option<Checks>) -> Rig {
        let data = TempDir::new().expect("a directory");
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.expect("a thread");

        let mut sockets = vec![runtime.spawn(listeners()).await.expect("no panic")];
        for _ in 1..size {
            sockets.push(listeners().await);
        }
        let member = |(id, bound): (u64, &Listeners)| {
            let address = format!("http://{}", bound.grpc.local_addr().expect("it is bound"));
            Member { id, address }
        };
        let peers: Vec<_> = (1..).zip(&sockets).map(member).collect();

        let mut first = config(1, data.path(), peers.clone());
        first.jobs.lease_ms = lease_ms;
        let first = start_faulty(first, sockets.remove(0), checks);
        let (one, ports) = runtime.spawn(first).await.expect("no panic");
        let mut others = Vec::new();
        for (id, sockets) in (2..).zip(sockets) {
            others.push(start(config(id, data.path(), peers.clone()), sockets).await);
        }

        let rig = Rig { one, others, ports, runtime: Some(runtime), _data: data };
        ready(&rig.one).await;
        rig.elect_node_1().await;
        rig
    }

    async fn elect_node_1(&self) {
        until("node 1 is elected", async || {
            for node in self.others.iter().chain([&self.one]) {
                if node.peer.raft().transfer_leader(NodeId(1)).await.is_ok() {
                    return true;
                }
            }
            false
        })
        .await;
    }

    async fn another_leads(&self) {
        until("another node leads", async || {
            self.others.iter().any(|it| it.peer.raft().status().borrow().is_leader)
        })
        .await;
    }

    async fn is_live(&self) -> bool {
        http(&self.one, "/livez").await.starts_with("HTTP/1.1 200")
    }

    /// Aborting it has the effect of an await that never ends.
    fn leader_task(&self) -> tokio::task::AbortHandle {
        self.one.peer.tasks.handle(LEADER_TASK)
    }

    async fn failure(&self) -> String {
        timeout(SOON, self.one.peer.failed()).await.expect("the node fails").to_string()
    }

    /// Waits for longer than a stall takes to fail the node.
    async fn assert_survives(&self) {
        assert_eq!(timeout(70 * CHECK, self.one.peer.failed()).await.ok(), None);
        until("the node is live", async || self.is_live().await).await;
    }
}

impl Drop for Rig {
    fn drop(&mut self) {
        self.ports.set(None);
        self.runtime.take().expect("dropped once").shutdown_background();
    }
}

async fn start_faulty(
    config: Config,
    listeners: Listeners,
    checks: Option<Checks>,
) -> (Running, Arc<FaultyPorts>) {
    let engine = Arc::new(PaperEngine::new(Duration::from_millis(20)));
    let outside = Outside::open(&config, Some(engine)).await.expect("a new directory opens");
    let Outside { clock, entropy, dial, .. } = outside;
    let (fault, paused_ms) = Default::default();
    let ports = Arc::new(FaultyPorts { clock, entropy, dial, fault, paused_ms, checks });
    let outside =
        Outside { clock: ports.clone(), entropy: ports.clone(), dial: ports.clone(), ..outside };

    let peer = Peer::start(&config, outside, Some(listeners)).await.expect("the peer starts");
    let address = format!("http://{}", peer.grpc_address().expect("it listens"));
    let channel = Channel::from_shared(address).expect("an address").connect_lazy();
    (Running { peer, config, client: AtelierClient::new(channel) }, ports)
}

/// A sole voter whose control loop has ended, and whose watchdog checks only when it is told to.
struct Stepped {
    rig: Rig,
    sleeps: mpsc::UnboundedReceiver<oneshot::Sender<()>>,
    wake: Option<oneshot::Sender<()>>,
}

impl Stepped {
    async fn start(lease_ms: u64) -> Stepped {
        let (checks, mut sleeps) = mpsc::unbounded_channel();
        let rig = Rig::start_with(1, lease_ms, Some(checks)).await;
        assert_runs_a_job(&rig.one).await;
        rig.leader_task().abort();
        until("the leader's task ends", async || rig.leader_task().is_finished()).await;

        let wake = timeout(SOON, sleeps.recv()).await.expect("the watchdog sleeps");
        let mut stepped = Stepped { rig, sleeps, wake };
        // This check sees the loop's last iterations.
        assert!(!stepped.is_stalled_after(1).await);
        stepped
    }

    async fn is_stalled_after(&mut self, checks: u32) -> bool {
        for _ in 0..checks {
            self.wake.take().expect("the watchdog sleeps").send(()).expect("it runs");
            self.wake = timeout(SOON, self.sleeps.recv()).await.expect("the check ends");
        }
        self.rig.one.peer.servers.front.is_stalled.load(Ordering::Relaxed)
    }
}

async fn assert_runs_a_job(node: &Running) {
    let (job, _) = watched(node, &submit(node, 1).await).await;
    assert_eq!(job.phase(), wire::Phase::Succeeded);
}

#[tokio::test]
async fn a_panic_in_the_leaders_loop_fails_the_node_with_its_cause() {
    let rig = Rig::start(1).await;
    rig.ports.set(Some(Fault::PanicIn(rig.leader_task().id())));

    assert_eq!(rig.failure().await, r#"background task "leader loops" panicked: injected"#);
}

#[tokio::test]
async fn a_panic_in_a_task_of_openraft_fails_the_node() {
    let rig = Rig::start(1).await;
    rig.ports.set(Some(Fault::PanicInRaft));

    // Replication dials the new member.
    let sockets = listeners().await;
    let address = format!("http://{}", sockets.grpc.local_addr().expect("it is bound"));
    let add = rig.one.peer.raft().add_learner(NodeId(2), address);
    let failure = tokio::select! {
        failure = rig.failure() => failure,
        _ = add => rig.failure().await,
    };

    assert_eq!(failure, r#"background task "raft" panicked: injected"#);
}

#[tokio::test]
async fn a_panic_in_a_request_costs_only_that_request() {
    let rig = Rig::start(1).await;
    let address = rig.one.peer.http_address().expect("it listens");
    let post = || ask(address, "POST /api/v1/jobs", r#"{"prompt":"a cat"}"#);

    rig.ports.set(Some(Fault::PanicInSubmission));
    rig.one.client.clone().submit(cat(1)).await.expect_err("its handler panics");
    assert_eq!(post().await, "", "the connection is closed");
    rig.ports.set(None);

    assert!(post().await.starts_with("HTTP/1.1 20"));
    assert_runs_a_job(&rig.one).await;
    assert_eq!(rig.one.peer.failed().now_or_never(), None);
}

#[tokio::test]
async fn a_stalled_leader_gives_up_leadership_each_time_it_is_elected() {
    let rig = Rig::start(3).await;
    rig.leader_task().abort();

    until("the node is not live", async || !rig.is_live().await).await;
    rig.another_leads().await;

    rig.elect_node_1().await;
    rig.another_leads().await;
    assert!(!rig.is_live().await);
    assert_runs_a_job(&rig.others[0]).await;
}

#[tokio::test]
async fn a_leader_whose_only_thread_is_blocked_gives_up_leadership_and_can_recover() {
    let rig = Rig::start(3).await;
    rig.ports.set(Some(Fault::Block(rig.leader_task().id())));

    let is_stalled = &rig.one.peer.servers.front.is_stalled;
    until("the stall is noticed", async || is_stalled.load(Ordering::Relaxed)).await;
    rig.another_leads().await;

    rig.ports.set(None);
    rig.assert_survives().await;
}

#[tokio::test]
async fn a_stalled_sole_voter_fails_livez_and_then_exits() {
    let rig = Rig::start(1).await;
    rig.leader_task().abort();

    until("the node is not live", async || !rig.is_live().await).await;
    let response = http(&rig.one, "/livez").await;
    assert!(response.starts_with("HTTP/1.1 503") && response.contains("no progress"), "{response}");

    assert_eq!(rig.failure().await, r#"background task "leader loops" made no progress for 60 s"#);
}

#[tokio::test]
async fn the_limits_of_a_stall_grow_by_an_eighth_of_the_lease_time() {
    let mut node = Stepped::start(9_000).await;

    assert!(!node.is_stalled_after(10).await);
    assert!(node.is_stalled_after(1).await);

    // From here on the watchdog checks by itself.
    drop((node.sleeps, node.wake));
    let failure = node.rig.failure().await;
    assert_eq!(failure, r#"background task "leader loops" made no progress for 61 s"#);
}

#[tokio::test]
async fn a_pause_of_the_process_counts_as_one_second_of_a_stall() {
    let mut node = Stepped::start(3_000).await;

    node.rig.ports.paused_ms.store(3_600_000, Ordering::Relaxed);

    assert!(!node.is_stalled_after(9).await);
    assert_eq!(node.rig.one.peer.failed().now_or_never(), None);
    assert!(node.is_stalled_after(1).await);
}

#[tokio::test]
async fn an_idle_leader_is_not_stalled() {
    Rig::start(1).await.assert_survives().await;
}

#[tokio::test]
async fn a_leader_without_a_quorum_is_not_stalled() {
    let mut rig = Rig::start(3).await;
    futures_util::future::join_all(rig.others.drain(..).map(|it| it.peer.abandon())).await;

    rig.assert_survives().await;
}

#[tokio::test]
async fn a_node_whose_raft_has_stopped_stays_up_to_report_it() {
    let rig = Rig::start(1).await;
    rig.one.peer.raft().shutdown().await;
    until("the leader's task ends", async || rig.leader_task().is_finished()).await;

    assert_eq!(timeout(10 * CHECK, rig.one.peer.failed()).await.ok(), None);
    assert!(rig.is_live().await);
}
