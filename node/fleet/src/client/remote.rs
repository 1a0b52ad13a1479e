//! What the session and the worker loop share, and how a request follows the worker between nodes.

use super::connection::{Client, Connection, cause_of};
use super::search::backoff;
use super::{WorkerEnd, WorkerOptions, WorkerParts};
use atelier_cluster::worker::{LeaseKey, Signs};
use atelier_engine::port::{Engine, EngineStep};
use atelier_ports::{Clock, Entropy, Purpose};
use atelier_proto::peer::v1 as pb;
use atelier_state::part::{Outcome, Part};
use atelier_state::{ArtifactRef, Digest, JobId, NodeId};
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tonic::{Code, Status};

/// The longest time between two tries of a request.
const BACKOFF_MAX: Duration = Duration::from_secs(2);
/// Tries of a request that is not permitted: a node that is a little behind may not know the lease.
const DENIED_TRIES_MAX: u32 = 4;
/// How many times more often a request is tried while the node is busy.
const BUSY_FACTOR: u32 = 10;
/// Keeps a faulty reply from making the worker spin.
const LEASE_MIN: Duration = Duration::from_millis(20);

/// An image as its receipt names it: by lease, digest and holders.
type Stored = (Option<LeaseKey>, Digest, Vec<NodeId>);

/// An ephemeral worker's view of its cluster.
pub(super) struct Remote {
    pub(super) node: NodeId,
    pub(super) lease: Duration,
    pub(super) features: u32,
    pub(super) gpu: String,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) entropy: Arc<dyn Entropy>,
    pub(super) engine: Option<Arc<dyn Engine>>,
    /// Whether its engine works for a pool.
    pub(super) has_pool: bool,
    pub(super) part: watch::Sender<Arc<Part>>,
    /// `None` while no node acknowledges heartbeats.
    pub(super) attached: watch::Sender<Option<Arc<Connection>>>,
    pub(super) end: watch::Sender<Option<WorkerEnd>>,
    /// As the cluster last named them.
    pub(super) nodes: Mutex<Vec<pb::PermanentNode>>,
    /// `None` until the supervisor runs.
    pub(super) signs: watch::Sender<Option<watch::Receiver<Signs>>>,
    pub(super) followed: Mutex<BTreeSet<JobId>>,
    /// For the next heartbeat. Further ones are dropped when it is full.
    pub(super) finished: Mutex<Vec<pb::AttemptTimes>>,
    pub(super) restarts: AtomicU64,
    /// Notified when an engine has become unfit, which is worth a heartbeat of its own.
    pub(super) became_unfit: Notify,
    pub(super) steps: Arc<Steps>,
    /// Kept while their attempt or rollout lasts. A catalog's is kept until the next one is stored.
    pub(super) receipts: Mutex<BTreeMap<Stored, Bytes>>,
    /// The number of images that are being uploaded.
    pub(super) uploads: watch::Sender<usize>,
}

/// The newest step of each attempt, until it is sent.
#[derive(Default)]
pub(super) struct Steps {
    pub(super) newest: Mutex<BTreeMap<LeaseKey, EngineStep>>,
    pub(super) added: Notify,
}

/// How a request is made.
#[derive(Clone, Copy)]
pub(super) struct Call {
    /// Selects the connection.
    pub(super) purpose: Purpose,
    /// For each try. A transfer may be without progress for this long.
    pub(super) timeout: Duration,
    /// Tries that may fail. One that is cancelled because the worker moves does not count.
    pub(super) tries: u32,
}

impl Remote {
    pub(super) fn new(
        parts: &WorkerParts,
        options: &WorkerOptions,
        reply: &pb::EnrollReply,
    ) -> Remote {
        let mut part = Part::default();
        part.is_ephemeral = true;
        Remote {
            node: NodeId(reply.node),
            lease: Duration::from_millis(reply.lease_ms).max(LEASE_MIN),
            features: options.features,
            gpu: options.gpu.clone(),
            clock: parts.clock.clone(),
            entropy: parts.entropy.clone(),
            engine: parts.engine.clone(),
            has_pool: parts.engine.as_ref().is_some_and(|engine| engine.pool().is_some()),
            part: watch::Sender::new(Arc::new(part)),
            attached: watch::Sender::new(None),
            end: watch::Sender::new(None),
            signs: watch::Sender::new(None),
            nodes: Mutex::new(reply.nodes.clone()),
            followed: Mutex::default(),
            finished: Mutex::default(),
            restarts: AtomicU64::new(0),
            became_unfit: Notify::new(),
            steps: Arc::default(),
            receipts: Mutex::default(),
            uploads: watch::Sender::new(0),
        }
    }

    /// Makes a request at the worker's node, and repeats it when it fails or the worker moves.
    /// Waits for as long as the worker is not attached.
    pub(super) async fn call<T, F: Future<Output = Result<T, Status>>>(
        &self,
        call: Call,
        request: impl Fn(Client) -> F,
    ) -> Result<T, Status> {
        let (Call { purpose, timeout, .. }, mut failures) = (call, 0);
        loop {
            let connection = until(&self.attached, |attached| attached.clone()).await;
            let moved = until(&self.attached, |attached| {
                attached.as_ref().filter(|it| !Arc::ptr_eq(it, &connection)).map(|_| ())
            });
            let status = tokio::select! {
                biased;
                result = connection.request(purpose, timeout, &request) => match result {
                    Ok(reply) => return Ok(reply),
                    Err(status) => status,
                },
                () = moved => continue,
            };
            failures += 1;
            connection.prepare_retry(purpose, &status, failures);
            if failures >= call.tries_after(status.code()) {
                return Err(Status::new(status.code(), cause_of(&status)));
            }
            let (address, cause) = (&*connection.address, cause_of(&status));
            tracing::debug!(address, %purpose, cause, "a request failed; retrying");
            self.clock.sleep(backoff(&*self.entropy, failures, BACKOFF_MAX)).await;
        }
    }

    /// Takes a part from the stream or from a reply; those may overtake each other.
    pub(super) fn receive(&self, wire: pb::WorkerPart) -> Result<(), WorkerEnd> {
        let received = atelier_codec::part::part_from_proto(wire).map_err(|error| {
            WorkerEnd::Refused(format!("cannot read the node's reply: {error}; upgrade the worker"))
        })?;
        if received.node.is_none() {
            let text = "this worker was removed from the cluster; start it again to rejoin";
            return Err(WorkerEnd::Removed(text.to_owned()));
        }
        let mut asked = self.followed.lock().clone();
        asked.extend(self.running().into_iter().map(|(job, _)| job));
        self.part.send_if_modified(|held| {
            let merged = merge(held, received, &asked);
            let is_modified = merged != **held;
            *held = Arc::new(merged);
            is_modified
        });
        Ok(())
    }

    /// Returns the receipts of images, in their order; `None` if their attempt has ended.
    pub(super) fn receipts_of<'a>(
        &self,
        lease: Option<LeaseKey>,
        images: impl IntoIterator<Item = &'a ArtifactRef>,
    ) -> Option<Vec<Bytes>> {
        let receipts = self.receipts.lock();
        let receipt =
            |it: &ArtifactRef| receipts.get(&(lease, it.digest, it.holders.clone())).cloned();
        images.into_iter().map(receipt).collect()
    }

    /// Drops the receipts and steps that nothing needs any more.
    pub(super) fn prune(&self) {
        let (running, part) = (self.running(), self.part.borrow().clone());
        let is_leased =
            |(job, token): LeaseKey| part.lease(job).is_some_and(|it| it.token == token);
        self.steps.newest.lock().retain(|lease, _| is_leased(*lease));
        self.receipts.lock().retain(|(lease, ..), _| match lease {
            Some(lease) => running.contains(lease) || is_leased(*lease),
            None => self.has_pool || part.registry.rollout.is_some(),
        });
    }

    fn running(&self) -> Vec<LeaseKey> {
        self.signs.borrow().as_ref().map(|it| it.borrow().running.clone()).unwrap_or_default()
    }

    /// Records why the worker has ended, unless it already has.
    pub(super) fn end_with(&self, end: WorkerEnd) {
        self.end.send_modify(|first| _ = first.get_or_insert(end));
    }

    pub(super) async fn ended(&self) -> WorkerEnd {
        until(&self.end, |end| end.clone()).await
    }
}

/// Returns the later part, with the final outcomes of `asked` that only the earlier one has: a node
/// does not repeat what it has sent.
pub(super) fn merge(held: &Part, received: Part, asked: &BTreeSet<JobId>) -> Part {
    let (mut later, earlier) = match received.applied >= held.applied {
        true => (received, held.outcomes.clone()),
        false => (held.clone(), received.outcomes),
    };
    for (job, outcome) in earlier {
        let is_open = later.outcomes.get(&job).is_none_or(|it| *it == Outcome::Unfinished);
        let is_final = !matches!(outcome, Outcome::Unfinished | Outcome::Unknown);
        if is_open && is_final && asked.contains(&job) && later.lease(job).is_none() {
            later.outcomes.insert(job, outcome);
        }
    }
    later
}

impl Call {
    fn tries_after(self, code: Code) -> u32 {
        match code {
            Code::InvalidArgument
            | Code::NotFound
            | Code::OutOfRange
            | Code::Unauthenticated
            | Code::FailedPrecondition => 1,
            Code::PermissionDenied => self.tries.min(DENIED_TRIES_MAX),
            // A busy node is no fault, but a checkpoint is soon replaced by a newer one.
            Code::ResourceExhausted if self.purpose != Purpose::Snapshot => {
                self.tries.saturating_mul(BUSY_FACTOR)
            }
            _ => self.tries,
        }
    }
}

/// Waits until `find` returns something for a watched value.
pub(super) async fn until<V, T>(value: &watch::Sender<V>, find: impl Fn(&V) -> Option<T>) -> T {
    let mut changes = value.subscribe();
    loop {
        if let Some(found) = find(&changes.borrow_and_update()) {
            return found;
        }
        changes.changed().await.expect("the sender is borrowed");
    }
}
