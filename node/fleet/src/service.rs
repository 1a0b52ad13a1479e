//! The permanent node's end of `Workers`. It trusts nothing that a worker sends.
//!
//! ```text
//!   request ─► gate: access, rate, capacity ─► body is read ─┬─► enroll, report ─► Proposer
//!                                                            ├─► images, checkpoints, files
//!   view ─► watcher ─► wakes or ends ─► session ◄────────────┘
//! ```
//!
//! All that it keeps about a worker may be lost: the worker then attaches again, here or elsewhere.

mod access;
mod account;
mod allowance;
mod bodies;
mod capacity;
mod catch_up;
mod checkpoints;
mod enroll;
mod files;
mod gate;
mod handlers;
mod images;
mod receipt;
mod report;
mod sanitize;
mod session;
mod watcher;

use account::Account;
use atelier_artifacts::Artifacts;
use atelier_artifacts::checkpoints::Checkpoints;
use atelier_artifacts::models::Models;
use atelier_cluster::liveness::LivenessTable;
use atelier_cluster::progress::ProgressBoard;
use atelier_cluster::proposer::Proposer;
use atelier_cluster::worker::Assignment;
use atelier_ports::view::ViewHandle;
use atelier_ports::{Clock, Entropy, Log, RaftStatus};
use atelier_proto::peer::v1 as pb;
use atelier_state::{FencingToken, JobId, LogIndex, NodeId, State};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use session::Session;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use tokio::sync::{Notify, Semaphore, watch};
use tokio_util::sync::CancellationToken;
use tonic::Status;

/// What the service needs from the layers above it.
pub trait Host: Send + Sync + 'static {
    /// Whether a text derives from one of this node's cluster tokens. False if it has none.
    fn is_node_credential(&self, text: &str) -> bool;

    /// Whether this node is shutting down.
    fn is_leaving(&self) -> bool;

    /// Asks the leader for its read index, for seconds at most.
    ///
    /// # Errors
    /// No leader with a quorum has responded.
    fn read_index(&self) -> BoxFuture<'_, Result<LogIndex, Status>>;

    /// Counts a lease that is sent to its worker for the first time.
    fn record_lease(&self, assignment: &Assignment);

    /// Counts the attempts and the engine restarts that a heartbeat reports.
    fn record_workers(&self, finished: &[pb::AttemptTimes], restarts: u64);
}

/// What a [`WorkerService`] is built from.
#[non_exhaustive]
pub struct ServiceParts {
    /// The layers above.
    pub host: Arc<dyn Host>,
    /// For the view and the members.
    pub log: Arc<dyn Log>,
    /// Proposes on the workers' behalf.
    pub proposer: Proposer,
    /// Relays their heartbeats.
    pub liveness: Arc<LivenessTable>,
    /// Stores their images.
    pub artifacts: Arc<Artifacts>,
    /// Holds their checkpoints.
    pub checkpoints: Arc<Checkpoints>,
    /// For deadlines and the times in commands.
    pub clock: Arc<dyn Clock>,
    /// For receipt keys.
    pub entropy: Arc<dyn Entropy>,
    /// Publishes their progress.
    pub board: Arc<ProgressBoard>,
    /// `None` in a world without files.
    pub models: Option<Arc<Models>>,
    /// The cluster's name.
    pub cluster: String,
    /// `jobs.checkpoint_steps`, which workers adopt.
    pub checkpoint_steps: u32,
    /// A witness serves no worker.
    pub is_witness: bool,
}

/// The gRPC service `Workers`. Mount it, and keep [`WorkerService::run`] running.
///
/// It checks a request's metadata before it reads the body, so no outer layer needs to.
#[derive(Clone)]
pub struct WorkerService(Arc<Service>);

struct Service {
    parts: ServiceParts,
    view: ViewHandle,
    status: watch::Receiver<RaftStatus>,
    catch_up: catch_up::CatchUp,
    capacity: capacity::Capacity,
    /// Limits the images that are being copied to other nodes.
    copying: Semaphore,
    /// The enrolment rate of each key; `None` is the cluster token.
    enrollments: Mutex<BTreeMap<Option<u64>, account::Bucket>>,
    /// The workers that have sent this node a request, until they lose access.
    accounts: Mutex<BTreeMap<NodeId, Arc<Account>>>,
    has_accounts: Notify,
    sessions: Mutex<BTreeMap<NodeId, Arc<Session>>>,
}

type LeaseKey = (JobId, FencingToken);

impl ServiceParts {
    /// Creates parts without a cluster name, model files or watchers of progress.
    pub fn new(
        host: Arc<dyn Host>,
        log: Arc<dyn Log>,
        proposer: Proposer,
        liveness: Arc<LivenessTable>,
        (artifacts, checkpoints): (Arc<Artifacts>, Arc<Checkpoints>),
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
    ) -> ServiceParts {
        ServiceParts {
            host,
            log,
            proposer,
            liveness,
            artifacts,
            checkpoints,
            clock,
            entropy,
            board: Arc::default(),
            models: None,
            cluster: String::new(),
            checkpoint_steps: 0,
            is_witness: false,
        }
    }
}

impl WorkerService {
    /// Creates the service.
    pub fn new(parts: ServiceParts) -> WorkerService {
        WorkerService(Arc::new(Service {
            view: parts.log.view_handle(),
            status: parts.log.status(),
            catch_up: catch_up::CatchUp::default(),
            capacity: capacity::Capacity::new(),
            copying: Semaphore::new(images::COPYING_MAX),
            enrollments: Mutex::default(),
            accounts: Mutex::default(),
            has_accounts: Notify::new(),
            sessions: Mutex::default(),
            parts,
        }))
    }

    /// Sends workers their new leases, and ends the streams of those that lose access, until
    /// `shutdown`. Every stream ends when this returns or is dropped.
    pub async fn run(self, shutdown: CancellationToken) {
        shutdown.run_until_cancelled(self.0.watch()).await;
    }
}

impl Service {
    fn state(&self) -> State {
        self.view.state()
    }

    /// Lists the members that serve workers.
    fn permanent_nodes(&self, state: &State) -> Vec<pb::PermanentNode> {
        let describe = |(node, address): (&NodeId, &String)| {
            let record =
                state.node(*node).filter(|it| !it.witness && !state.is_ephemeral(*node))?;
            let region = record.region().unwrap_or_default().to_owned();
            Some(pb::PermanentNode { node: node.0, address: address.clone(), region })
        };
        self.status.borrow().addresses.iter().filter_map(describe).collect()
    }
}

fn lease_from_wire(lease: &pb::RunningLease) -> Result<LeaseKey, Status> {
    let job = atelier_codec::command::job("lease.job", &lease.job).map_err(invalid)?;
    Ok((job, FencingToken(lease.token)))
}

fn invalid(error: impl Display) -> Status {
    Status::invalid_argument(error.to_string())
}
