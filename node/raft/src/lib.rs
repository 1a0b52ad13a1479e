//! The replicated log. This is the only crate that uses openraft.
//!
//! ```text
//!                    loops ──► ports::Log ──► RaftNode ── members: who belongs to it
//!                                               │ confluence: proposals that meet share an entry
//!                                               │ succession: a leader that died is succeeded at once
//!      the others ──► service ──► openraft ◄────┤──── status: metrics as a RaftStatus
//!                                  │  │  │
//!            network ◄─────────────┘  │  └──────► apply ──► State::apply ──► view
//!               │                log_storage        │
//!            ports::Dial              │          snapshots
//!                                     └──► storage ◄┘
//!            codec: protobuf ◄─► the types of all of them
//! ```
//!
//! It owns one node's part in Raft: its runtime, its log, its state machine, its connections. It must not know what a
//! command means, who proposes and why. Invariants:
//! - openraft's own encodings reach neither disk nor wire; `codec` says what does, and golden files guard it;
//! - an entry is acknowledged when it is durable, and applied in the order of the log, once;
//! - after a failure of the disk the node takes no part any more until it is restarted;
//! - a node whose disk was emptied or exchanged neither votes nor appends under its old id;
//! - nothing is fenced by a term: leader ids are openraft's default, and a term may have several leaders.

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
mod status;
#[cfg(test)]
mod suite;
mod types;

pub use initialize::InitializeClusterError;
pub use invariants::BROKEN as INVARIANT_BROKEN;
pub use leader_transfer::{SnapshotError, TransferError};
#[doc(hidden)]
pub use legacy::{base_of, generation_of};
pub use members::ChangeMembersError;
pub use node::{RaftNode, StartError};
pub use options::RaftOptions;
pub use recover::next_lineage;
pub use recover::{RecoverError, Recovered, Recovery, recover};
pub use restore::{decode_state, encode_state, put_log, put_state};
pub use service::RaftService;
