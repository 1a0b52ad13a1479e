//! Metrics of Raft: leadership, membership and the log.

use super::{Metrics, Scrape, lock};
use atelier_ports::RaftStatus;
use atelier_state::NodeId;
use prometheus_client::metrics::counter::Counter;
use std::time::Duration;

/// The changes of leader that this node has seen.
#[derive(Default)]
pub(super) struct Leadership {
    leader: Option<NodeId>,
    changes: Counter,
    /// The previous leader and the time without one, while this node leads after a failover.
    last_failover: Option<(NodeId, Duration)>,
}

impl Metrics {
    /// Records the leader; call it at each change of the Raft status.
    pub fn led_by(&self, leader: Option<NodeId>) {
        let mut leadership = lock(&self.leadership);
        if leader.is_some() && leader != leadership.leader {
            leadership.changes.inc();
            leadership.leader = leader;
        }
    }

    /// Records that this node now leads, its predecessor, and the time without a leader.
    pub fn took_over(&self, from: NodeId, without: Duration) {
        lock(&self.leadership).last_failover = Some((from, without));
    }

    pub(super) fn report_raft(&self, scrape: &mut Scrape, raft: &RaftStatus) {
        lock(&self.leadership).report(scrape, raft);

        // A node whose disk has failed stays a voter, but the cluster cannot count on it.
        let takes_part = raft.stopped.is_none() && raft.leader.is_some();
        scrape.gauge(
            "raft_is_voter",
            "1 on a voter that is the leader or has one; 0 on other voters and on learners",
            takes_part && raft.voters.contains(&raft.node),
        );
        scrape.gauge_by(
            "raft_members",
            "Members of the cluster, by role",
            "role",
            [("voter", raft.voters.len()), ("learner", raft.learners.len())],
        );

        scrape.gauge("raft_commit_index", "Raft commit index known to this node", raft.committed.0);
        scrape.gauge(
            "raft_applied_index",
            "Index of the last log entry applied on this node",
            raft.applied.0,
        );
        scrape.gauge(
            "raft_snapshot_index",
            "Last log index in this node's newest snapshot; 0 before the first",
            raft.snapshot.0,
        );
        scrape.gauge_by(
            "raft_follower_lag_entries",
            "Log entries that a follower lags behind; reported only by the leader",
            "peer",
            raft.matched
                .iter()
                .map(|(peer, matched)| (peer.0, raft.last_log.0.saturating_sub(matched.0))),
        );
        scrape.add(
            "raft_fsync_seconds",
            "Time to write log entries durably to this node's disk",
            self.log_writes.clone(),
        );
    }
}

impl Leadership {
    fn report(&mut self, scrape: &mut Scrape, raft: &RaftStatus) {
        // A leader that has lost its quorum keeps its role, but can commit nothing.
        scrape.gauge("raft_is_leader", "1 on the leader", raft.is_leader && raft.quorum_acked);
        scrape.gauge("raft_term", "Current Raft term on this node", raft.term);
        scrape.add("raft_leader_changes", "Leader changes seen by this node", self.changes.clone());

        if !raft.is_leader {
            self.last_failover = None;
        }
        scrape.gauge_by(
            "last_failover_seconds",
            "Time without a leader before this node took over, by previous leader; reported only by the leader",
            "peer",
            self.last_failover.map(|(peer, outage)| (peer.0, outage.as_secs_f64())),
        );
    }
}
