//! The keys of `[raft]`.

use super::Field;

pub(super) const FIELDS: &[Field] = &[
    number!(
        "raft.heartbeat_ms",
        10..=5_000,
        " ms",
        raft.heartbeat_ms,
        "The interval between the leader's heartbeats."
    ),
    number!(
        "raft.election_ms_min",
        30..=60_000,
        " ms",
        raft.election_ms_min,
        "The minimum election timeout; at least three heartbeats. A shorter one detects a failed\n\
         leader sooner, but a slow disk can then cause elections. Heartbeats time out after two\n\
         thirds of it, so keep it at 2.5 times the round trip between nodes, or more."
    ),
    number!(
        "raft.election_ms_max",
        40..=120_000,
        " ms",
        raft.election_ms_max,
        "The maximum election timeout. A wide range avoids split votes."
    ),
    number!(
        "raft.snapshot_entries",
        10..=10_000_000,
        " entries",
        raft.snapshot_entries,
        "Log entries between snapshots. Fewer entries mean faster restarts and more disk writes."
    ),
    number!(
        "raft.entries_kept",
        0..=10_000_000,
        " entries",
        raft.entries_kept,
        "Log entries kept after a snapshot, so that a node that was briefly down can catch up\n\
         without one."
    ),
];
