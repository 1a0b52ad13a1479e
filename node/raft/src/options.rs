//! The options of a Raft node.

use atelier_state::NodeId;
use atelier_state::mutants::FeatureBug;
use std::num::NonZero;

/// The options of a Raft node. All nodes of a cluster should use the same timing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftOptions {
    /// This node's id, from 1. Never reuse an id, even for the same machine with an empty disk: a
    /// node that lost its vote may vote twice.
    pub node: NodeId,
    /// The cluster's name. Requests and data directories of another cluster are rejected.
    pub cluster: String,
    /// The address at which peers reach this node, `http://host:port`.
    pub address: String,
    /// The heartbeat interval; default 75. Lower detects an unresponsive leader sooner, at more
    /// cost.
    pub heartbeat_ms: u64,
    /// The shortest election timeout; default 250. Should exceed two heartbeat intervals.
    pub election_ms_min: u64,
    /// The longest election timeout; default 450, above the shortest. An unresponsive leader is
    /// replaced after about this plus one election timeout; one whose process exited, at once.
    pub election_ms_max: u64,
    /// Entries between two snapshots; default 5,000. Fewer mean faster starts and more writes.
    pub snapshot_entries: u64,
    /// The log size that triggers an early snapshot and a purge up to it; default 64 MiB.
    pub snapshot_log_bytes: u64,
    /// Entries kept behind a snapshot for lagging followers, size permitting; default 10,000. That
    /// is two snapshot intervals, so a follower that was sent a snapshot still finds the next
    /// entries.
    pub entries_kept: u64,
    /// Threads of Raft's own runtime; default 1 on up to four cores, else 2. With 0, Raft and its
    /// log writes run on the caller's runtime, for single-threaded simulation.
    pub threads: usize,
}

impl RaftOptions {
    /// Returns the default options.
    pub fn new(
        node: NodeId,
        cluster: impl Into<String>,
        address: impl Into<String>,
    ) -> RaftOptions {
        RaftOptions {
            node,
            cluster: cluster.into(),
            address: address.into(),
            heartbeat_ms: 75,
            election_ms_min: 250,
            election_ms_max: 450,
            snapshot_entries: 5_000,
            snapshot_log_bytes: 64 * 1024 * 1024,
            entries_kept: 10_000,
            threads: threads_for(std::thread::available_parallelism()),
        }
    }

    /// Returns the heartbeat timeout, which is also the longest usable round trip.
    pub fn heartbeat_timeout_ms(&self) -> u64 {
        self.heartbeat_ms.max(self.election_ms_min * 2 / 3)
    }

    /// Returns openraft's configuration, with every relevant option set explicitly.
    ///
    /// # Errors
    /// Names the options that are invalid or inconsistent.
    pub(super) fn config(&self) -> Result<openraft::Config, String> {
        if self.node.0 == 0 {
            return Err("node id 0 is reserved; number nodes from 1".to_owned());
        }
        if self.snapshot_entries == 0 || self.heartbeat_ms == 0 {
            return Err("snapshot_entries and heartbeat_ms must be above 0".to_owned());
        }
        if self.election_ms_min >= self.election_ms_max {
            return Err("election_ms_max must be above election_ms_min".to_owned());
        }

        openraft::Config {
            cluster_name: self.cluster.clone(),
            heartbeat_interval: self.heartbeat_timeout_ms(),
            enable_heartbeat: false,
            heartbeat_min_interval: Some(0),
            election_timeout_min: self.election_ms_min,
            election_timeout_max: self.election_ms_max,
            enable_pre_vote: Some(true),
            // A leader without a quorum stops sending for one lease plus one election timeout, so
            // that the others can elect a new one.
            quorum_loss_probe_interval: (!FeatureBug::LeaderWithoutQuorumStays.is_on())
                .then_some(2 * self.election_ms_max),
            // Replicate an entry while the leader still writes it. Only durable copies count.
            broadcast_submitted_on_append: Some(true),
            // A restarted leader's state machine could be behind what it had acknowledged.
            enable_leader_restore: Some(false),
            // A node that lost its disk must not be mistaken for one that lags.
            allow_log_reversion: Some(false),
            install_snapshot_timeout: 120_000,
            max_payload_entries: 256,
            max_append_entries: Some(1024),
            // `compaction` triggers the snapshots.
            snapshot_policy: openraft::SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: self.entries_kept,
            // A follower that lags by less than the retained log never needs a snapshot.
            replication_lag_threshold: self.snapshot_entries * 2 + self.entries_kept,
            purge_batch_size: (self.entries_kept / 4).clamp(1, 256),
            api_channel_size: Some(4096),
            api_batch_capacity: Some(1024),
            notification_channel_size: Some(65536),
            state_machine_channel_size: Some(1024),
            backoff: Some("200ms".to_owned()),
            ..openraft::Config::default()
        }
        .validate()
        .map_err(|error| error.to_string())
    }
}

/// On few cores, a second thread's wake-ups cost more than it gains: three nodes on two cores
/// served 64 clients an eighth slower.
fn threads_for(cores: std::io::Result<NonZero<usize>>) -> usize {
    let cores = cores.map_or(1, NonZero::get);
    if cores > 4 { 2 } else { 1 }
}
