//! Proposes commands to the replicated log from any node.
//!
//! ```text
//!   propose ─► queue ─► Batcher ─► Forwarder ─┬─► Log::propose    if this node leads
//!                                   ▲    │    └─► Peer.Propose    otherwise, one hop
//!                                   └────┘ retries with backoff, also across an election
//! ```
//!
//! A request or its reply can be lost, so a command may be sent several times. Callers need no
//! retry logic of their own:
//!
//! - From feature level `RECORDED_FACTS` on, each command gets a request id, by which `apply`
//!   returns the first reply to a duplicate.
//! - A refused retry is reported as an unknown outcome, because an earlier copy may still arrive,
//!   or may have been applied without a record of its id.
//!
//! Commands keep their order within a batch, but not between batches. A caller that needs an order
//! waits for each reply.

mod batcher;
mod forwarder;

use crate::worker::AcceptTimes;
use atelier_net::channel_pool::Lines;
use atelier_ports::tasks;
use atelier_ports::view::{View, ViewHandle};
use atelier_ports::{Clock, Entropy, Log};
use atelier_state::command::Command;
use atelier_state::features::RECORDED_FACTS;
use atelier_state::limits::ENTRY_BYTES_MAX;
use atelier_state::mutants::FeatureBug;
use atelier_state::reply::{LogIndex, Reply};
use atelier_state::requests::RequestId;
use batcher::{Batcher, Next};
use forwarder::Forwarder;
use futures_util::FutureExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::task::{JoinHandle, JoinSet};
use tokio_util::sync::CancellationToken;

/// Capacity of the queue. It fills while clients outpace the log or there is no leader; when it is
/// full, a single command is rejected with [`ProposeFailure::Busy`].
pub const COMMANDS_WAITING_MAX: usize = 4096;
/// The most commands that one call of [`Proposer::propose_all`] may pass.
pub const COMMANDS_TOGETHER_MAX: usize = 1_000;
/// Commands in flight from all calls of `propose_all`. At the limit a call waits, which leaves
/// queue capacity for single commands.
const BULK_COMMANDS_MAX: usize = 3 * COMMANDS_TOGETHER_MAX;

const _: () = assert!(BULK_COMMANDS_MAX < COMMANDS_WAITING_MAX);
const _: () = assert!(BULK_COMMANDS_MAX <= u32::MAX as usize);

/// The proposer's dependencies.
#[derive(Clone)]
pub struct ProposerParts {
    /// This node's log.
    pub log: Arc<dyn Log>,
    /// Connections to peers.
    pub lines: Arc<Lines>,
    /// For deadlines and backoff.
    pub clock: Arc<dyn Clock>,
    /// For jitter.
    pub entropy: Arc<dyn Entropy>,
}

/// The proposer's cluster name and timeouts.
#[derive(Clone, Debug)]
pub struct ProposerSettings {
    /// The cluster's name. A leader of another cluster rejects the request.
    pub cluster: String,
    /// The deadline of [`Proposer::propose`]. Default 10 s, enough for several elections.
    pub deadline: Duration,
    /// Timeout of one request to the leader. Default 3 s; the retry goes to the current leader.
    pub forward: Duration,
}

impl ProposerSettings {
    /// Returns the default settings for a cluster.
    pub fn new(cluster: impl Into<String>) -> ProposerSettings {
        ProposerSettings {
            cluster: cluster.into(),
            deadline: Duration::from_secs(10),
            forward: Duration::from_secs(3),
        }
    }
}

/// Why a command has no reply. A refusal by `apply` is a reply.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeFailure {
    /// The queue is full; nothing was proposed. Retry later.
    #[error(
        "{COMMANDS_WAITING_MAX} commands are waiting for the log, which is the limit; retry later"
    )]
    Busy,
    /// The command is too large, or the leader rejected the request. Do not retry.
    #[error("{0}")]
    Refused(String),
    /// No leader accepted the command before the deadline; nothing was applied. Retry later.
    #[error("no leader accepted the command in time; a majority of the voters may be down")]
    Unavailable,
    /// The command may have been applied. Retry with the same ids, or read the state.
    #[error("the outcome is unknown: {0}; try again with the same id")]
    Unknown(String),
    /// This node is stopping or has failed; nothing was applied. Use another node.
    #[error("this node no longer accepts commands: {0}")]
    Stopped(String),
}

/// A handle for proposing commands. Clones share one queue.
#[derive(Clone)]
pub struct Proposer {
    queue: mpsc::Sender<Proposal>,
    bulk_permits: Arc<Semaphore>,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
    view: ViewHandle,
    deadline: Duration,
    accept_times: Arc<AcceptTimes>,
}

impl Proposer {
    /// Starts the proposer's loop, which runs until `shutdown`. Join the handle afterwards.
    ///
    /// Cancel it only after joining the supervisor, which still proposes while it drains.
    pub fn spawn(
        parts: ProposerParts,
        settings: ProposerSettings,
        shutdown: CancellationToken,
    ) -> (Proposer, JoinHandle<()>) {
        Proposer::spawn_after(std::future::ready(()), parts, settings, shutdown)
    }

    /// Like [`Proposer::spawn`], but commands stay queued until `begin` completes.
    pub fn spawn_after(
        begin: impl Future<Output = ()> + Send + 'static,
        parts: ProposerParts,
        settings: ProposerSettings,
        shutdown: CancellationToken,
    ) -> (Proposer, JoinHandle<()>) {
        let (queue, waiting) = mpsc::channel(COMMANDS_WAITING_MAX);
        let (clock, entropy) = (parts.clock.clone(), parts.entropy.clone());
        let view = parts.log.view_handle();
        let deadline = settings.deadline;
        let forwarder = Arc::new(Forwarder::new(parts, settings));

        let running = run(waiting, clock.clone(), forwarder, shutdown.clone());
        let task = tasks::spawn(async move {
            shutdown.run_until_cancelled(begin).await;
            running.await;
        });

        let bulk_permits = Arc::new(Semaphore::new(BULK_COMMANDS_MAX));
        let accept_times = Arc::default();
        (Proposer { queue, bulk_permits, clock, entropy, view, deadline, accept_times }, task)
    }

    /// Returns the times that this node took to accept requests. Clones share them.
    pub fn accept_times(&self) -> &AcceptTimes {
        &self.accept_times
    }

    /// Proposes a command within the default deadline; see [`Proposer::propose_within`].
    ///
    /// # Errors
    /// As [`Proposer::propose_within`].
    pub async fn propose(&self, command: Command) -> Result<(LogIndex, Reply), ProposeFailure> {
        self.propose_within(command, self.deadline).await
    }

    /// Proposes a command and returns its log index and reply. Waits while there is no leader, and
    /// retries after an unknown outcome, except for `AllocateNode`.
    ///
    /// # Errors
    /// - [`ProposeFailure::Busy`], [`ProposeFailure::Unavailable`], [`ProposeFailure::Stopped`]:
    ///   nothing was applied.
    /// - [`ProposeFailure::Refused`]: nothing was applied, and never will be.
    /// - [`ProposeFailure::Unknown`]: retry with the same ids.
    ///
    /// # Cancel safety
    /// The command may be applied after the future was dropped.
    pub async fn propose_within(
        &self,
        command: Command,
        within: Duration,
    ) -> Result<(LogIndex, Reply), ProposeFailure> {
        let (proposal, pending) = self.prepare(command, within)?;
        self.queue.try_send(proposal).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => ProposeFailure::Busy,
            mpsc::error::TrySendError::Closed(_) => stopping(),
        })?;
        pending.wait(self.clock.sleep(within), within).await
    }

    /// Proposes several commands and returns their outcomes in order. They share entries as their
    /// size allows; each is accepted or refused on its own.
    ///
    /// A call waits while too many such commands are in flight, so that single ones are not
    /// starved.
    ///
    /// # Errors
    /// Per command, as [`Proposer::propose_within`], but never [`ProposeFailure::Busy`].
    ///
    /// # Panics
    /// If there are more than [`COMMANDS_TOGETHER_MAX`] commands.
    ///
    /// # Cancel safety
    /// Any of them may be applied after the future was dropped.
    pub async fn propose_all(
        &self,
        commands: Vec<Command>,
        within: Duration,
    ) -> Vec<Result<(LogIndex, Reply), ProposeFailure>> {
        assert!(commands.len() <= COMMANDS_TOGETHER_MAX, "the caller splits what is more");
        let count = u32::try_from(commands.len()).expect("checked above");

        let timeout = self.clock.sleep(within).shared();
        let _permits = tokio::select! {
            biased;
            permits = self.bulk_permits.acquire_many(count) => permits,
            () = timeout.clone() => {
                return commands.iter().map(|_| Err(ProposeFailure::Unavailable)).collect();
            }
        };

        let mut queued = Vec::with_capacity(commands.len());
        for command in commands {
            queued.push(match self.prepare(command, within) {
                Ok((proposal, pending)) => tokio::select! {
                    biased;
                    sent = self.queue.send(proposal) => {
                        sent.map(|()| pending).map_err(|_| stopping())
                    }
                    () = timeout.clone() => Err(ProposeFailure::Unavailable),
                },
                Err(failure) => Err(failure),
            });
        }

        let mut outcomes = Vec::with_capacity(queued.len());
        for pending in queued {
            outcomes.push(match pending {
                Ok(pending) => pending.wait(timeout.clone(), within).await,
                Err(failure) => Err(failure),
            });
        }
        outcomes
    }

    fn prepare(
        &self,
        command: Command,
        within: Duration,
    ) -> Result<(Proposal, PendingReply), ProposeFailure> {
        let command = self.identify(command);
        let bytes = bytes_of(&command);
        if bytes > ENTRY_BYTES_MAX {
            return Err(ProposeFailure::Refused(format!(
                "the request has {bytes} bytes, at most {ENTRY_BYTES_MAX} fit into a log entry"
            )));
        }

        let may_be_applied = Arc::new(AtomicBool::new(false));
        let (reply, receiver) = oneshot::channel();
        let deadline = self.clock.now() + within;
        let proposal =
            Proposal { command, bytes, deadline, may_be_applied: may_be_applied.clone(), reply };
        Ok((proposal, PendingReply { may_be_applied, receiver }))
    }

    /// Gives a command a request id, if the feature level shows that every node can decode it.
    fn identify(&self, command: Command) -> Command {
        let View { state, applied } = self.view.get();
        if state.features() < RECORDED_FACTS || FeatureBug::ResendRefused.is_on() {
            return command;
        }

        let mut nonce = [0; 8];
        self.entropy.fill(&mut nonce);
        let id = match command.action() {
            Command::SetSettings(set) if FeatureBug::RequestIdFromContent.is_on() => {
                RequestId::new(LogIndex(set.expected_version), set.author.at_ms)
            }
            _ => RequestId::new(applied, u64::from_le_bytes(nonce)),
        };
        Command::Identified(id, Box::new(command))
    }
}

/// A queued command and the channel for its reply.
#[derive(Debug)]
struct Proposal {
    command: Command,
    bytes: usize,
    // On the monotonic clock. The caller enforces it; the forwarder uses it to limit an attempt.
    deadline: Duration,
    // Set while an attempt is in flight, and permanently after an unknown outcome.
    may_be_applied: Arc<AtomicBool>,
    reply: oneshot::Sender<Result<(LogIndex, Reply), ProposeFailure>>,
}

/// The caller's side of a [`Proposal`].
struct PendingReply {
    may_be_applied: Arc<AtomicBool>,
    receiver: oneshot::Receiver<Outcome>,
}

type Outcome = Result<(LogIndex, Reply), ProposeFailure>;

impl PendingReply {
    /// Waits for the outcome until `timeout` completes.
    async fn wait(mut self, timeout: impl Future<Output = ()>, within: Duration) -> Outcome {
        tokio::select! {
            biased;
            result = &mut self.receiver => self.received(result),
            () = timeout => Err(self.timed_out(within)),
        }
    }

    fn received(&self, result: Result<Outcome, oneshot::error::RecvError>) -> Outcome {
        match result {
            Ok(outcome) => outcome,
            Err(_) if self.may_be_applied() => {
                Err(ProposeFailure::Unknown("this node is shutting down".to_owned()))
            }
            Err(_) => Err(stopping()),
        }
    }

    fn timed_out(&self, within: Duration) -> ProposeFailure {
        match self.may_be_applied() {
            true => ProposeFailure::Unknown(format!("no response within {within:?}")),
            false => ProposeFailure::Unavailable,
        }
    }

    fn may_be_applied(&self) -> bool {
        self.may_be_applied.load(Ordering::SeqCst)
    }
}

fn stopping() -> ProposeFailure {
    ProposeFailure::Stopped("it is shutting down".to_owned())
}

/// The event loop: batches proposals and spawns a forwarding task for each batch.
async fn run(
    mut waiting: mpsc::Receiver<Proposal>,
    clock: Arc<dyn Clock>,
    forwarder: Arc<Forwarder>,
    shutdown: CancellationToken,
) {
    let mut batcher = Batcher::default();
    // Aborting these tasks drops their reply channels, which wakes the callers.
    let mut in_flight = JoinSet::new();

    loop {
        let wait = match batcher.next(clock.now()) {
            Next::Send(batch) => {
                in_flight.spawn(tasks::joined(forwarder.clone().send(batch)));
                continue;
            }
            Next::Wait(wait) => wait,
        };

        tokio::select! {
            biased;
            () = shutdown.cancelled() => break,
            Some(finished) = in_flight.join_next() => {
                if let Err(error) = finished {
                    tracing::error!(%error, "the task that sent the proposal failed");
                }
                batcher.landed();
            }
            proposal = waiting.recv(), if batcher.has_room() => {
                let Some(proposal) = proposal else { break };
                enqueue(&mut batcher, proposal, clock.now());
                // Add proposals that are already queued to the same batch.
                while batcher.has_room() && let Ok(proposal) = waiting.try_recv() {
                    enqueue(&mut batcher, proposal, clock.now());
                }
            }
            () = clock.sleep(wait.unwrap_or_default()), if wait.is_some() => {}
        }
    }

    in_flight.shutdown().await;
}

fn enqueue(batcher: &mut Batcher<Proposal>, proposal: Proposal, now: Duration) {
    let bytes = proposal.bytes;
    batcher.push(proposal, bytes, now);
}

/// Returns an upper bound on a command's encoded size in an entry.
fn bytes_of(command: &Command) -> usize {
    /// Covers the entry's framing, and a submission's tags and numbers at their longest.
    const FIXED: usize = 128;
    /// Covers a caller or a request id.
    const WRAPPER: usize = 40;

    match command {
        // Measuring copies a command's strings, which the submit path avoids.
        Command::Submit(submit) => FIXED + submit.text_bytes(),
        Command::OnBehalfOf(_, command) | Command::Identified(_, command) => {
            WRAPPER + bytes_of(command)
        }
        _ => FIXED + prost::Message::encoded_len(&atelier_codec::command_to_proto(command)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use atelier_codec::command_to_proto;
    use atelier_state::command::{Complete, Fail, Forget, RegisterNode, Submit};
    use atelier_state::job::{ArtifactRef, Digest, JobId};
    use atelier_state::lease::FencingToken;
    use atelier_state::roster::NodeId;
    use prost::Message;

    #[test]
    fn the_bound_of_a_command_is_never_below_its_bytes() {
        let text = |bytes| "x".repeat(bytes);
        let (job, token) = (JobId(u128::MAX), FencingToken(u64::MAX));
        let artifact = ArtifactRef {
            digest: Digest([0xff; 32]),
            bytes: u64::MAX,
            media_type: text(128),
            holders: vec![NodeId(u64::MAX); 8],
        };
        let commands = [
            Command::Submit(Submit {
                tenant: text(128).into(),
                idempotency_key: Some(text(128).into()),
                priority: 9,
                traceparent: text(128),
                tracestate: text(512),
                submitted_ms: u64::MAX,
                attempts_max: u32::MAX,
                ..Submit::new(job, text(128), vec![7; 16 * 1024].into())
            }),
            Command::Complete(Complete {
                job,
                token,
                artifacts: vec![artifact; 16],
                finished_ms: u64::MAX,
                warnings: Vec::new(),
            }),
            Command::Fail(Fail {
                job,
                token,
                error: text(1024),
                permanent: true,
                finished_ms: u64::MAX,
            }),
            Command::Forget(Forget { jobs: vec![job; 256] }),
            Command::RegisterNode(RegisterNode {
                node: NodeId(u64::MAX),
                address: text(512),
                incarnation: u64::MAX,
                slots: u32::MAX,
                class: text(512),
                model: text(512),
                witness: false,
                serves: None,
            }),
        ];
        for command in commands {
            let bytes = command_to_proto(&command).encoded_len();
            // In an entry each command has a tag and a length besides.
            assert!(bytes + 4 <= bytes_of(&command), "{bytes} of {}", bytes_of(&command));
        }
    }
}
