//! Keeps the worker attached to one node: heartbeats and steps go out, and parts come in.
//!
//! A silent node keeps its stream while others are tried. If it responds first, the worker stays,
//! and its transfers continue.

use super::connection::{Connection, cause_of, sources};
use super::enroll::{Enrolled, distinct};
use super::remote::{Remote, until};
use super::search::{Goal, Search, jitter, random, refusal};
use super::transfers::lease_to_wire;
use super::{WorkerEnd, engine};
use atelier_cluster::progress::step_to_wire;
use atelier_cluster::worker::Signs;
use atelier_codec::command::job_bytes;
use atelier_ports::Purpose;
use atelier_proto::peer::v1 as pb;
use atelier_proto::peer::v1::from_worker::Message;
use futures_util::future::BoxFuture;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

/// The entries of `followed` and of `finished` that a heartbeat may have.
pub(super) const LIST_MAX: usize = 64;
/// The worker ends when it has not been attached for so many times `members.ephemeral_ttl_s`.
const DETACHED_TTLS_MAX: u32 = 5;
/// Bytes of steps that may be unacknowledged: half a second of a slow uplink.
const WINDOW_BYTES: usize = 96 * 1024;
/// What a step counts for without its preview.
const STEP_BYTES: usize = 512;
/// Messages that wait for the connection. Steps fill at most half; further ones are dropped.
const OUTBOUND_MAX: usize = 2 * WINDOW_BYTES / STEP_BYTES;

/// Chooses nodes.
pub(super) struct Session {
    remote: Arc<Remote>,
    addresses: Addresses,
    /// To the node that was used last.
    last: Arc<Connection>,
}

/// The addresses that the worker knows.
pub(super) struct Addresses {
    pub(super) configured: Vec<String>,
    pub(super) enrolled_through: String,
    pub(super) region: String,
    /// As the cluster last named them. The worker may not be able to reach any.
    pub(super) nodes: Vec<pb::PermanentNode>,
}

/// One stream to one node.
struct Attachment {
    connection: Arc<Connection>,
    inbound: Streaming<pb::ToWorker>,
    outbound: Outbound,
}

struct Outbound {
    messages: mpsc::Sender<pb::FromWorker>,
    signs: watch::Receiver<Signs>,
    heartbeat_due: BoxFuture<'static, ()>,
    window: Window,
    /// False while it competes with other streams, which must not use up steps and times.
    is_chosen: bool,
}

/// Keeps previews from queueing up ahead of heartbeats in the socket's buffers. An acknowledgement
/// shows that the steps before its heartbeat have arrived.
#[derive(Default)]
pub(super) struct Window {
    since_heartbeat: usize,
    /// For each unacknowledged heartbeat, the bytes between it and the one before.
    unacknowledged: VecDeque<usize>,
}

impl Session {
    pub(super) fn new(remote: Arc<Remote>, configured: Vec<String>, enrolled: Enrolled) -> Session {
        let Enrolled { reply: pb::EnrollReply { region, nodes, .. }, connection, .. } = enrolled;
        let enrolled_through = connection.address.clone();
        let addresses = Addresses { configured, enrolled_through, region, nodes };
        Session { remote, addresses, last: connection }
    }

    /// Runs until the cluster refuses the worker, or cannot be reached for too long.
    pub(super) async fn run(mut self) {
        let Err(end) = self.stay_attached().await;
        self.remote.attached.send_replace(None);
        self.remote.end_with(end);
    }

    async fn stay_attached(&mut self) -> Result<std::convert::Infallible, WorkerEnd> {
        let remote = self.remote.clone();
        let mut found = self.search(None).await?;
        loop {
            let (mut attachment, first) = found;
            self.last = attachment.connection.clone();
            attachment.outbound.is_chosen = true;
            self.receive(first)?;
            remote.attached.send_replace(Some(self.last.clone()));
            let (node, address) = (remote.node, self.last.address.clone());
            tracing::info!(%node, address, "attached to a node");
            let failure = loop {
                match remote.clock.timeout(remote.lease, attachment.next(&remote)).await {
                    Some(Ok(message)) => self.receive(message)?,
                    Some(Err(status)) => break Some(status),
                    None => break None,
                }
            };
            remote.attached.send_replace(None);
            if let Some(end) = failure.as_ref().and_then(|it| refusal(Goal::Attach, &address, it)) {
                return Err(end);
            }
            let cause = failure.as_ref().map_or("no acknowledgement".to_owned(), cause_of);
            tracing::warn!(%node, address, cause, "lost its node; looking for another");
            // Unless the node itself has ended the stream, its other connections may be dead too.
            if failure.as_ref().is_none_or(|status| sources(status).next().is_some()) {
                self.last = self.last.dialer.connect(&address);
            }
            found = self.move_on(&address, failure.is_none().then_some(attachment)).await?;
        }
    }

    /// Finds the next node, or returns to a silent one that responds again.
    async fn move_on(
        &self,
        left: &str,
        silent: Option<Attachment>,
    ) -> Result<(Attachment, pb::ToWorker), WorkerEnd> {
        let remote = &*self.remote;
        let resumed = async {
            let mut attachment = silent?;
            let message = attachment.next(remote).await.ok()?;
            Some((attachment, message))
        };
        let moved = async {
            // All workers of a node lose it at the same moment.
            remote.clock.sleep(jitter(&*remote.entropy, remote.lease / 8)).await;
            self.search(Some(left)).await
        };
        tokio::select! {
            biased;
            Some(resumed) = resumed => Ok(resumed),
            moved = moved => moved,
        }
    }

    async fn search(&self, left: Option<&str>) -> Result<(Attachment, pb::ToWorker), WorkerEnd> {
        let remote = &*self.remote;
        let (clock, entropy) = (&*remote.clock, &*remote.entropy);
        let signs = until(&remote.signs, |signs| signs.clone()).await;
        let mut candidates = Vec::new();
        for address in self.addresses.in_order(left, random(entropy)) {
            let is_last = address == self.last.address;
            candidates.push(if is_last {
                self.last.clone()
            } else {
                self.last.dialer.connect(&address)
            });
        }
        // Every address is tried within three quarters of a lease time.
        let hedge = remote.lease * 3 / (4 * candidates.len().max(3) as u32);
        let timeout = Duration::from_secs(remote.part.borrow().settings.ttl_s) * DETACHED_TTLS_MAX;
        let (goal, backoff_max) = (Goal::Attach, remote.lease);
        let search = Search { goal, clock, entropy, hedge, backoff_max, timeout };
        search.run(candidates, |to| Attachment::open(remote, to, signs.clone())).await
    }

    fn receive(&mut self, message: pb::ToWorker) -> Result<(), WorkerEnd> {
        if !message.nodes.is_empty() {
            self.remote.nodes.lock().clone_from(&message.nodes);
            self.addresses.nodes = message.nodes;
        }
        message.part.map_or(Ok(()), |part| self.remote.receive(part))
    }
}

impl Addresses {
    /// Lists the addresses to try: configured ones before learned ones, of each the worker's region
    /// first, and the node that it has `left` last. `turn` spreads workers over their region's nodes.
    pub(super) fn in_order(&self, left: Option<&str>, turn: u64) -> Vec<String> {
        let is_near = |address: &String| {
            self.nodes.iter().any(|node| node.address == *address && node.region == self.region)
        };
        let mut order = distinct(&self.configured);
        order.retain(|address| is_near(address) && Some(address.as_str()) != left);
        let first = turn.checked_rem(order.len() as u64).unwrap_or(0);
        order.rotate_left(first as usize);
        order.push(self.enrolled_through.clone());
        order.extend(self.configured.iter().cloned());
        let mut learned: Vec<String> = self.nodes.iter().map(|it| it.address.clone()).collect();
        learned.sort_by_key(|address| !is_near(address));
        order.extend(learned);
        order.sort_by_key(|it| (!self.configured.contains(it), Some(it.as_str()) == left));
        distinct(&order)
    }
}

impl Attachment {
    /// Opens a stream, and waits for the first acknowledgement.
    async fn open(
        remote: &Remote,
        connection: Arc<Connection>,
        signs: watch::Receiver<Signs>,
    ) -> Result<(Attachment, pb::ToWorker), Status> {
        let (messages, waiting) = mpsc::channel(OUTBOUND_MAX);
        let (heartbeat_due, window) = (remote.clock.sleep(remote.lease), Window::default());
        let mut outbound = Outbound { messages, signs, heartbeat_due, window, is_chosen: false };
        outbound.send_heartbeat(remote);
        let mut client = connection.client(Purpose::Control)?;
        let inbound = client.attach(ReceiverStream::new(waiting)).await?.into_inner();
        let mut attachment = Attachment { connection, inbound, outbound };
        let first = attachment.next(remote).await?;
        Ok((attachment, first))
    }

    /// Sends what is due until the node's next message arrives.
    ///
    /// # Cancel safety
    /// Safe.
    async fn next(&mut self, remote: &Remote) -> Result<pb::ToWorker, Status> {
        let outbound = &mut self.outbound;
        let message = loop {
            let may_send_steps = outbound.is_chosen && outbound.window.is_open();
            tokio::select! {
                biased;
                message = self.inbound.message() => break message?,
                Ok(()) = outbound.signs.changed() => outbound.send_heartbeat(remote),
                () = remote.became_unfit.notified() => outbound.send_heartbeat(remote),
                () = &mut outbound.heartbeat_due => outbound.send_heartbeat(remote),
                () = remote.steps.added.notified(), if may_send_steps => outbound.send_steps(remote),
            }
        };
        outbound.window.acknowledge();
        message.ok_or_else(|| Status::unavailable("the node has closed the stream"))
    }
}

impl Outbound {
    fn send_heartbeat(&mut self, remote: &Remote) {
        self.heartbeat_due = remote.clock.sleep(remote.lease / 2);
        remote.prune();
        let signs = self.signs.borrow_and_update().clone();
        let followed =
            remote.followed.lock().iter().take(LIST_MAX).copied().map(job_bytes).collect();
        let finished = self.is_chosen.then(|| std::mem::take(&mut *remote.finished.lock()));
        self.window.add_heartbeat();
        self.send(Message::Heartbeat(pb::WorkerHeartbeat {
            incarnation: signs.incarnation,
            running: signs.running.into_iter().map(lease_to_wire).collect(),
            features: remote.features,
            status: Some(engine::status(remote)),
            followed,
            finished: finished.unwrap_or_default(),
        }));
    }

    fn send_steps(&mut self, remote: &Remote) {
        let steps = std::mem::take(&mut *remote.steps.newest.lock());
        for (lease, step) in steps {
            let mut step = step_to_wire(step);
            if !self.window.is_open() {
                step.preview.clear();
            }
            let needs_heartbeat = self.window.add_step(step.preview.len());
            let (lease, step) = (Some(lease_to_wire(lease)), Some(step));
            self.send(Message::Progress(pb::WorkerProgress { lease, step }));
            if needs_heartbeat {
                self.send_heartbeat(remote);
            }
        }
    }

    /// A stream that takes no messages gets no acknowledgements, and is replaced.
    fn send(&self, message: Message) {
        drop(self.messages.try_send(pb::FromWorker { message: Some(message) }));
    }
}

impl Window {
    pub(super) fn is_open(&self) -> bool {
        self.since_heartbeat + self.unacknowledged.iter().sum::<usize>() < WINDOW_BYTES
    }

    /// Returns whether a heartbeat should follow at once, so that the window opens again in time.
    pub(super) fn add_step(&mut self, preview_bytes: usize) -> bool {
        self.since_heartbeat += STEP_BYTES + preview_bytes;
        self.since_heartbeat >= WINDOW_BYTES / 2
    }

    pub(super) fn add_heartbeat(&mut self) {
        self.unacknowledged.push_back(std::mem::take(&mut self.since_heartbeat));
    }

    pub(super) fn acknowledge(&mut self) {
        self.unacknowledged.pop_front();
    }
}
