//! Publishes openraft's metrics as a `RaftStatus` whenever it changes.

use super::compaction::Compaction;
use super::disk_identity::{self, OwnDisk};
use super::log_storage::LogBytes;
use super::options::RaftOptions;
use super::types::{LogId, Membership, Raft, TypeConfig, Vote};
use atelier_ports::RaftStatus;
use atelier_state::{LogIndex, NodeId};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::Fatal;
use openraft::type_config::alias::WatchReceiverOf;
use openraft::{Instant, RaftMetrics, ServerState};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::watch;

/// What openraft's metrics lack: when a leader was last heard, and which peers refuse connections.
/// Pre-votes change no state, so a partitioned follower keeps its leader in the metrics forever,
/// yet it must report that it has none.
#[derive(Clone, Debug, Default)]
pub(super) struct Heard(Arc<Mutex<HeardOf>>);

#[derive(Debug, Default)]
struct HeardOf {
    at: Option<tokio::time::Instant>,
    // The leader's commit index at that time.
    committed: u64,
    // The peers that refused the connection for this leader's last heartbeat.
    refusing: BTreeSet<NodeId>,
    // Whether this node leads, and cannot commit.
    lacks_quorum: bool,
}

impl Heard {
    /// Records an accepted heartbeat and its commit index.
    pub(super) fn now(&self, committed: u64) {
        let mut heard = self.lock();
        heard.at = Some(tokio::time::Instant::now());
        // A follower sends no heartbeats, so this set would be stale when it leads again.
        heard.refusing.clear();
        heard.committed = heard.committed.max(committed);
    }

    /// Records whether a heartbeat got a response or a refused connection. Other failures prove
    /// nothing.
    pub(super) fn listens(&self, node: NodeId, listens: bool) {
        let refusing = &mut self.lock().refusing;
        if listens {
            refusing.remove(&node)
        } else {
            refusing.insert(node)
        };
    }

    pub(super) fn set_lacks_quorum(&self, lacks_quorum: bool) {
        self.lock().lacks_quorum = lacks_quorum;
    }

    pub(super) fn lacks_quorum(&self) -> bool {
        self.lock().lacks_quorum
    }

    fn refusing(&self, leads: bool) -> BTreeSet<NodeId> {
        if leads { self.lock().refusing.clone() } else { BTreeSet::new() }
    }

    fn within(&self, time: Duration) -> bool {
        self.lock().at.is_some_and(|at| at.elapsed() <= time)
    }

    fn committed(&self) -> LogIndex {
        LogIndex(self.lock().committed)
    }

    fn lock(&self) -> MutexGuard<'_, HeardOf> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

const SHUT_DOWN: &str = "it was shut down";
/// The longest delay of a status in which only log indexes changed. Each entry changes them several
/// times, and each update wakes every task that watches the leader.
const COUNTS_LATE: Duration = Duration::from_millis(10);

type Metrics = WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>;

/// The inputs of a status. Most heartbeats change none, and comparing is cheaper than building one.
#[derive(PartialEq, Eq)]
struct Sources {
    news: News,
    counts: [LogIndex; 4],
    // Match indexes only grow under one leader, so their sum reveals any change.
    matched: u64,
    // These two expire without any change in the metrics.
    acked: bool,
    follows: bool,
    refusing: BTreeSet<NodeId>,
}

/// Changes that are published at once: leadership, membership, and whether this node runs.
#[derive(PartialEq, Eq)]
struct News {
    vote: Vote,
    leader: Option<u64>,
    leads: bool,
    is_current: bool,
    membership: Option<LogId>,
    runs: bool,
}

impl Sources {
    fn of(metrics: &RaftMetrics<TypeConfig>, options: &RaftOptions, heard: &Heard) -> Sources {
        let leads = metrics.state == ServerState::Leader;
        let news = News {
            vote: metrics.vote,
            leader: metrics.current_leader,
            leads,
            is_current: is_current(metrics),
            membership: *metrics.membership_config.log_id(),
            runs: metrics.running_state.is_ok(),
        };
        let matched = metrics.replication.iter().flatten();
        Sources {
            news,
            counts: counts(metrics, heard),
            matched: matched.map(|(_, matched)| index(*matched).0).sum(),
            acked: leads && is_acked(metrics, options) && !heard.lacks_quorum(),
            follows: leads || follows(options, heard),
            refusing: heard.refusing(leads),
        }
    }
}

/// Publishes the status until openraft stops, and triggers snapshots as the log grows.
pub(super) async fn publish(
    raft: Raft,
    mut metrics: Metrics,
    options: RaftOptions,
    (log_bytes, heard, disk): (LogBytes, Heard, OwnDisk),
    status: watch::Sender<RaftStatus>,
) {
    // A quorum's acknowledgement expires without any change in the metrics.
    let mut age = tokio::time::interval(Duration::from_millis(options.heartbeat_ms));
    age.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let (interval, bytes_max) = (options.snapshot_entries, options.snapshot_log_bytes);
    let mut compaction = Compaction::new(options.node.0, interval, bytes_max);

    let (mut told, mut told_at, mut is_behind): (Option<Sources>, _, _) =
        (None, tokio::time::Instant::now(), false);
    loop {
        let stopped = tokio::select! {
            changed = metrics.changed() => changed.is_err(),
            _ = age.tick() => false,
            () = tokio::time::sleep_until(told_at + COUNTS_LATE), if is_behind => false,
        };

        let goes_on = !stopped && disk.unfit().is_none();
        let sources = Sources::of(&metrics.borrow_and_update(), &options, &heard);
        if let Some(told) = told.as_ref().filter(|_| goes_on) {
            let is_same = *told == sources;
            let is_early = told.news == sources.news && told_at.elapsed() < COUNTS_LATE;
            is_behind = !is_same && is_early;
            if (is_same && !compaction.is_large(log_bytes.get())) || is_behind {
                continue;
            }
        }

        (told, told_at, is_behind) = (Some(sources), tokio::time::Instant::now(), false);
        let current = metrics.borrow_watched().clone();
        let mut next = status_of(&current, &options, &heard);
        if let Some(unfit) = disk.unfit() {
            next.stopped = Some(unfit.clone());
        }
        if stopped && next.stopped.is_none() {
            next.stopped = Some(SHUT_DOWN.to_owned());
        }

        status.send_if_modified(|status| {
            let modified = *status != next;
            if modified {
                tell(status, &next);
                *status = next.clone();
            }
            modified
        });

        if next.stopped.is_some() {
            if disk.unfit().is_some()
                && let Err(error) = raft.shutdown().await
            {
                tracing::warn!(%error, "raft did not end in good order");
            }
            return;
        }
        compaction.keep(&raft, &current, log_bytes.get()).await;
    }
}

/// Logs changes of the leader and the membership, and that this node has stopped.
fn tell(before: &RaftStatus, now: &RaftStatus) {
    let node = now.node.0;
    if (before.leader, before.is_leader) != (now.leader, now.is_leader) {
        let leader = now.leader.map(|leader| leader.0);
        tracing::info!(node, term = now.term, leader, leads = now.is_leader, "the leader changed");
    }
    if (&before.voters, &before.learners) != (&now.voters, &now.learners) {
        tracing::info!(node, voters = ?now.voters, learners = ?now.learners, "the members changed");
    }
    if let Some(reason) = &now.stopped {
        let deliberate = reason == SHUT_DOWN;
        if deliberate {
            tracing::info!(node, reason, "this node takes no part any more");
        } else {
            tracing::error!(node, reason, "this node takes no part any more");
        }
    }
}

/// Returns whether an entry of the current leader has been applied.
pub(super) fn is_current(metrics: &RaftMetrics<TypeConfig>) -> bool {
    let leader = metrics.vote.leader_id();
    metrics.last_applied.is_some_and(|id| id.committed_leader_id() == leader)
}

/// Returns whether a quorum acknowledged the leader within the longest election timeout. A sole
/// voter needs no acknowledgement.
pub(super) fn is_acked(metrics: &RaftMetrics<TypeConfig>, options: &RaftOptions) -> bool {
    let alone = metrics.membership_config.membership().voter_ids().eq([options.node.0]);
    alone || metrics.last_quorum_acked.is_some_and(|at| at.elapsed() <= lease(options))
}

/// Returns whether a leader was heard within two leases. That tolerates a few heartbeats delayed by
/// load.
fn follows(options: &RaftOptions, heard: &Heard) -> bool {
    heard.within(2 * lease(options))
}

fn lease(options: &RaftOptions) -> Duration {
    Duration::from_millis(options.election_ms_max)
}

fn index(id: Option<LogId>) -> LogIndex {
    LogIndex(id.map_or(0, |id| id.index()))
}

/// Returns the last, committed, applied and snapshot indexes.
fn counts(metrics: &RaftMetrics<TypeConfig>, heard: &Heard) -> [LogIndex; 4] {
    let committed = index(metrics.local_committed).max(heard.committed());
    let last = LogIndex(metrics.last_log_index.unwrap_or(0));
    [last, committed, index(metrics.last_applied), index(metrics.snapshot)]
}

/// Returns whether a node is or was a voter. Promotion records its disk id, and demotion keeps it.
fn has_voted(membership: &Membership, node: u64) -> bool {
    let disk = membership.get_node(&node).and_then(|member| disk_identity::disk_of(member));
    disk.is_some() || membership.voter_ids().any(|voter| voter == node)
}

/// Builds the status from openraft's metrics.
pub(super) fn status_of(
    metrics: &RaftMetrics<TypeConfig>,
    options: &RaftOptions,
    heard: &Heard,
) -> RaftStatus {
    let membership = metrics.membership_config.membership();
    let leads = metrics.state == ServerState::Leader;
    let [last_log, committed, applied, snapshot] = counts(metrics, heard);
    let nodes = |ids: &mut dyn Iterator<Item = u64>| ids.map(NodeId).collect();
    let replication = metrics.replication.iter().flatten();

    RaftStatus {
        node: options.node,
        leader: metrics.current_leader.filter(|_| leads || follows(options, heard)).map(NodeId),
        is_leader: leads && is_current(metrics),
        term: metrics.current_term,
        last_log,
        committed,
        applied,
        snapshot,
        voters: nodes(&mut membership.voter_ids()),
        learners: nodes(&mut membership.non_write_voter_ids()),
        has_voted: has_voted(membership, options.node.0),
        addresses: membership
            .nodes()
            .map(|(id, at)| (NodeId(*id), disk_identity::address_of(at).to_owned()))
            .collect(),
        refusing: heard.refusing(leads),
        matched: replication.map(|(id, matched)| (NodeId(*id), index(*matched))).collect(),
        quorum_acked: leads && is_acked(metrics, options) && !heard.lacks_quorum(),
        stopped: metrics.running_state.as_ref().err().map(|fatal| match fatal {
            Fatal::Stopped => SHUT_DOWN.to_owned(),
            fatal => fatal.to_string(),
        }),
    }
}
