//! The replicated log. This is the only crate that uses openraft.
//!
//! ```text
//!   ports::Log, ports::Members ──► RaftNode ─┬─ proposal_batcher: concurrent proposals, one entry
//!                                            ├─ members: membership changes
//!                                            ├─ heartbeats, fast_failover: failure detection
//!        peers ──► service ──► openraft ◄────┴─ status: metrics as a RaftStatus
//!                              │  │  │
//!        network ◄─────────────┘  │  └──────► apply ──► State::apply ──► view
//!           │                log_storage        │
//!        ports::Dial              │          snapshots
//!                                 └──► storage ◄┘
//!        codec: the protobuf encoding for disk and wire
//! ```
//!
//! It owns one node's Raft runtime, log, state machine and connections. It must not know who
//! proposes a command, or why; only `eager_assign` adds commands of its own. Invariants:
//! - Disk and wire use the formats of `codec`, never openraft's own. Golden files pin them.
//! - An entry is acknowledged only when it is durable, and is applied once, in log order.
//! - After a disk failure, the node stops participating until it is restarted.
//! - A node whose disk was emptied or replaced neither votes nor appends under its old id.
//! - A term is never a fencing token: with openraft's default leader ids, it may have several
//!   leaders.

#![forbid(unsafe_code)]

pub mod codec;

mod addresses;
mod apply;
mod compaction;
mod disk_identity;
mod eager_assign;
mod fast_failover;
mod force_new_cluster;
mod heartbeats;
mod initialize;
mod invariants;
mod leader_transfer;
mod legacy;
#[cfg(test)]
mod log_model;
mod log_storage;
mod members;
mod members_port;
mod network;
mod node;
mod options;
mod probe;
mod proposal_batcher;
mod recover;
mod restore;
mod runtime;
mod scrub;
mod service;
mod snapshots;
mod stall;
mod status;
#[cfg(test)]
mod suite;
mod types;

pub use initialize::InitializeClusterError;
pub use invariants::BROKEN as INVARIANT_BROKEN;
pub use leader_transfer::{SnapshotError, TransferError};
#[doc(hidden)]
pub use legacy::{base_of, generation_of, put_log};
pub use members::ChangeMembersError;
pub use node::{RaftNode, StartError};
pub use options::RaftOptions;
pub use recover::next_lineage;
pub use recover::{RecoverError, Recovered, Recovery, recover};
pub use restore::{begin_log, decode_state, encode_state, put_state};
pub use service::RaftService;
