//! One worker's `Attach` stream: heartbeats and progress in, its part of the state out.
//!
//! A message is computed only when it can be sent, so nothing queues up for a worker that does not
//! read. A session has no timer; the watcher ends it.

use super::account::{Account, Ending};
use super::{LeaseKey, Service, access, invalid, lease_from_wire, sanitize};
use atelier_cluster::progress::ProgressWriter;
use atelier_cluster::worker::Assignment;
use atelier_codec::command::{job, job_bytes};
use atelier_codec::part::part_to_proto;
use atelier_ports::tasks;
use atelier_proto::peer::v1 as pb;
use atelier_proto::peer::v1::from_worker::Message;
use atelier_state::limits::SLOTS_MAX;
use atelier_state::part::Part;
use atelier_state::pools::Protocol;
use atelier_state::{JobId, LogIndex};
use futures_util::stream::{self, BoxStream, StreamExt};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

/// After so many lease times without a heartbeat, a session is closed.
const SILENT_LEASES_MAX: u32 = 3;
/// After so many lease times, an unchanged part is sent again with its new index.
///
/// 1. The worker gets a newer part from its previous node, and ignores this node's first one.
/// 2. The state changes back, so this node sees no difference from what it has sent.
const REFRESH_LEASES: u32 = 5;

/// What other tasks see of a session.
pub(super) struct Session {
    pub(super) ending: Ending,
    /// Notified when the worker's leases have changed.
    pub(super) wake: Notify,
    shared: Mutex<Shared>,
}

#[derive(Default)]
struct Shared {
    heard_at: Duration,
    /// The jobs whose outcome the worker needs.
    asked: BTreeSet<JobId>,
    /// Whether the reply to a report has given the worker another part than the one sent last.
    is_overtaken: bool,
    /// For the leases of the part that was sent last.
    progress: BTreeMap<LeaseKey, ProgressWriter>,
}

/// The session's task.
struct Conversation {
    service: Arc<Service>,
    account: Arc<Account>,
    session: Arc<Session>,
    /// `None` before the first heartbeat.
    heard: Option<Heard>,
    sent: Option<Sent>,
    nodes: Vec<pb::PermanentNode>,
}

/// From the last heartbeat.
struct Heard {
    running: Vec<LeaseKey>,
    followed: Vec<JobId>,
    restarts: u64,
}

struct Sent {
    part: Part,
    at: Duration,
    /// The part is known to hold up to this entry.
    checked: LogIndex,
}

/// Starts a worker's session, which replaces its previous one.
pub(super) fn start(
    service: Arc<Service>,
    account: Arc<Account>,
    messages: Streaming<pb::FromWorker>,
) -> BoxStream<'static, Result<pb::ToWorker, Status>> {
    let shared = Mutex::new(Shared { heard_at: service.parts.clock.now(), ..Shared::default() });
    let session = Arc::new(Session { ending: Ending::default(), wake: Notify::new(), shared });
    let replaced = service.sessions.lock().insert(account.identity.node, session.clone());
    if let Some(replaced) = replaced {
        replaced.ending.end(Status::unavailable("the worker has attached again"));
    }
    let (replies, received) = mpsc::channel(1);
    let (heard, sent, nodes) = (None, None, Vec::new());
    let conversation =
        Conversation { service, account, session: session.clone(), heard, sent, nodes };
    tasks::spawn(conversation.run(messages, replies));
    let last = async move {
        session.ending.end(access::shutting_down());
        Err(session.ending.wait().await)
    };
    ReceiverStream::new(received).map(Ok).chain(stream::once(last)).boxed()
}

impl Session {
    /// Returns the jobs that a part must answer for, and has the session send its next one in full.
    pub(super) fn overtake(&self) -> BTreeSet<JobId> {
        let mut shared = self.shared.lock();
        shared.is_overtaken = true;
        shared.asked.clone()
    }

    pub(super) fn check_silence(&self, now: Duration, lease: Duration) {
        let mut shared = self.shared.lock();
        let silence = now.saturating_sub(shared.heard_at);
        if silence > lease {
            // The worker has probably moved, and those who follow its jobs must look for it.
            shared.progress.clear();
        }
        if silence > SILENT_LEASES_MAX * lease {
            self.ending.end(Status::unavailable("no heartbeat has arrived; attach again"));
        }
    }
}

impl Conversation {
    async fn run(
        mut self,
        messages: Streaming<pb::FromWorker>,
        replies: mpsc::Sender<pb::ToWorker>,
    ) {
        let (session, account) = (self.session.clone(), self.account.clone());
        let status = tokio::select! {
            biased;
            status = account.denied.wait() => status,
            status = session.ending.wait() => status,
            () = replies.closed() => closed(),
            Err(status) = self.converse(messages, &replies) => status,
        };
        let worker = account.identity.node;
        tracing::debug!(%worker, cause = status.message(), "a worker has detached");
        session.ending.end(status);
        session.shared.lock().progress.clear();
        // Under the lock, so that this cannot follow the first heartbeat of the next session.
        let mut sessions = self.service.sessions.lock();
        if sessions.get(&worker).is_some_and(|current| Arc::ptr_eq(current, &session)) {
            sessions.remove(&worker);
            if let Some(models) = &self.service.parts.models {
                models.set_offer(worker, Vec::new());
            }
            let last =
                pb::RelayedHeartbeat { node: worker.0, detached: true, ..Default::default() };
            self.service.parts.liveness.relay(last);
        }
    }

    async fn converse(
        &mut self,
        mut messages: Streaming<pb::FromWorker>,
        replies: &mpsc::Sender<pb::ToWorker>,
    ) -> Result<Infallible, Status> {
        let (session, clock) = (self.session.clone(), self.service.parts.clock.clone());
        // The worker counts the acknowledgements, to know how much of its progress has arrived.
        let (mut unacknowledged, mut is_woken) = (0_u64, false);
        loop {
            let message = tokio::select! {
                biased;
                place = replies.reserve(), if unacknowledged > 0 || is_woken => {
                    let (place, update) = (place.map_err(|_| closed())?, self.update()?);
                    if unacknowledged > 0 || update != pb::ToWorker::default() {
                        place.send(update);
                    }
                    (unacknowledged, is_woken) = (unacknowledged.saturating_sub(1), false);
                    continue;
                }
                () = session.wake.notified(), if self.heard.is_some() => {
                    is_woken = true;
                    continue;
                }
                message = messages.message() => message?.ok_or_else(closed)?,
            };
            while let Err(wait) = self.account.count_message(clock.now()) {
                clock.sleep(wait).await;
            }
            match message.message {
                Some(Message::Heartbeat(heartbeat)) => {
                    self.hear(heartbeat)?;
                    unacknowledged += 1;
                }
                Some(Message::Progress(progress)) => self.publish(progress)?,
                // A later version may send other kinds.
                None => {}
            }
        }
    }

    fn hear(&mut self, mut heartbeat: pb::WorkerHeartbeat) -> Result<(), Status> {
        sanitize::heartbeat(&mut heartbeat)?;
        let pb::WorkerHeartbeat { incarnation, running, features, status, followed, finished } =
            heartbeat;
        access::check_features(&self.service.current_state()?, features)?;
        let running: Vec<_> = running.iter().map(lease_from_wire).collect::<Result<_, _>>()?;
        let followed = followed.iter().map(|id| job("followed", id).map_err(invalid));
        let followed = followed.collect::<Result<_, _>>()?;
        let parts = &self.service.parts;
        // Restarts before this session may have been counted by another node.
        let total = status.as_ref().map_or(0, |status| status.restarts);
        let before = self.heard.as_ref().map_or(total, |heard| heard.restarts);
        let restarts = total.saturating_sub(before).min(SLOTS_MAX.into());
        if restarts > 0 || !finished.is_empty() {
            parts.host.record_workers(&finished, restarts);
        }
        let to_wire =
            |(job, token): &LeaseKey| pb::RunningLease { job: job_bytes(*job), token: token.0 };
        parts.liveness.relay(pb::RelayedHeartbeat {
            node: self.account.identity.node.0,
            incarnation,
            running: running.iter().map(to_wire).collect(),
            features,
            status,
            detached: false,
        });
        self.session.shared.lock().heard_at = parts.clock.now();
        self.heard = Some(Heard { running, followed, restarts: total.max(before) });
        Ok(())
    }

    /// Ignores the steps of other leases than the worker's, since one may just have ended.
    fn publish(&self, progress: pb::WorkerProgress) -> Result<(), Status> {
        let (job, token) = lease_from_wire(&progress.lease.unwrap_or_default())?;
        let lease = self.sent.as_ref().and_then(|sent| sent.part.lease(job));
        if let Some((step, lease)) = progress.step.zip(lease.filter(|it| it.token == token)) {
            let step = sanitize::step(&step, *lease.kind == *Protocol::ComfyUi.kind());
            let mut shared = self.session.shared.lock();
            let begin = || self.service.parts.board.begin(job, token);
            shared.progress.entry((job, token)).or_insert_with(begin).publish(step);
        }
        Ok(())
    }

    /// Returns what has changed for the worker.
    fn update(&mut self) -> Result<pb::ToWorker, Status> {
        let (state, identity) = (self.service.current_state()?, self.account.identity);
        let parts = &self.service.parts;
        let (now, refresh) = (parts.clock.now(), REFRESH_LEASES * parts.liveness.lease());
        identity.check(&state, parts.clock.wall_ms())?;
        let (asked, applied) = (self.asked(), state.applied());
        let is_overtaken = std::mem::take(&mut self.session.shared.lock().is_overtaken);
        let is_due = self.sent.as_ref().is_none_or(|sent| {
            sent.part.applied < applied && (is_overtaken || now >= sent.at + refresh)
        });

        // The membership changes without a change of the state.
        let (mut update, nodes) = (pb::ToWorker::default(), self.service.permanent_nodes(&state));
        if nodes != self.nodes {
            (update.nodes, self.nodes) = (nodes.clone(), nodes);
        }

        let is_answered =
            |sent: &Sent| sent.checked == applied && sent.part.outcomes.keys().eq(&asked);
        if !is_due && self.sent.as_ref().is_some_and(is_answered) {
            return Ok(update);
        }
        let mut part = state.part(identity.node, asked);
        if let Some(sent) = self.sent.as_mut().filter(|_| !is_due) {
            (part.applied, sent.checked) = (sent.part.applied, applied);
            if part == sent.part {
                return Ok(update);
            }
            part.applied = applied;
        }
        self.note_leases(&part);
        update.part = Some(part_to_proto(identity.node, &part));
        self.sent = Some(Sent { part, at: now, checked: applied });
        self.session.shared.lock().asked = self.asked();
        Ok(update)
    }

    fn asked(&self) -> BTreeSet<JobId> {
        let leased = self.sent.iter().flat_map(|sent| &sent.part.leases).map(|lease| lease.job);
        let running = self.heard.iter().flat_map(|heard| &heard.running).map(|(job, _)| *job);
        let followed = self.heard.iter().flat_map(|heard| &heard.followed).copied();
        leased.chain(running).chain(followed).collect()
    }

    /// Opens the progress of the leases in the next part, and counts the new ones.
    fn note_leases(&self, part: &Part) {
        let (parts, mut shared) = (&self.service.parts, self.session.shared.lock());
        shared
            .progress
            .retain(|(job, token), _| part.lease(*job).is_some_and(|it| it.token == *token));
        for lease in &part.leases {
            let key = (lease.job, lease.token);
            shared.progress.entry(key).or_insert_with(|| parts.board.begin(lease.job, lease.token));
            let is_counted = match &self.sent {
                Some(sent) => sent.part.lease(lease.job).is_some_and(|it| it.token == lease.token),
                // The worker's previous session has counted what runs.
                None => self.heard.as_ref().is_some_and(|heard| heard.running.contains(&key)),
            };
            if !is_counted {
                parts.host.record_lease(&Assignment::from(lease));
            }
        }
    }
}

fn closed() -> Status {
    Status::unavailable("the worker has closed its stream")
}

#[cfg(test)]
mod tests {
    use super::*;
    use atelier_cluster::progress::ProgressBoard;
    use atelier_state::FencingToken;
    use futures_util::FutureExt;

    #[test]
    fn a_silent_session_loses_its_progress_and_then_ends() {
        let (board, lease) = (Arc::<ProgressBoard>::default(), Duration::from_secs(3));
        let (job, token) = (JobId(1), FencingToken(1));
        let progress = BTreeMap::from([((job, token), board.begin(job, token))]);
        let shared = Mutex::new(Shared { progress, ..Shared::default() });
        let session = Session { ending: Ending::default(), wake: Notify::new(), shared };
        let after = |leases: u32| {
            session.check_silence(leases * lease, lease);
            let is_open = session.ending.wait().now_or_never().is_none();
            (board.watch(job, token, false).is_some(), is_open)
        };
        assert_eq!([1, 3, 4].map(after), [(true, true), (false, true), (false, false)]);
    }
}
