//! The loops that run a node's part of the job queue on top of the replicated log.
//!
//! ```text
//!   worker ──► proposer ──► log, here or on the leader ◄── leader: control loops
//!     │                      │                                ▲
//!     │                      └──► applied state ──────────────┤
//!     └── heartbeats ──► peer_service ──► liveness ───────────┘
//! ```
//!
//! A loop only proposes; the state rejects what is invalid. It must not know openraft, sled or the APIs.

#![forbid(unsafe_code)]

pub mod cluster_time;
pub mod leader;
mod legacy;
pub mod liveness;
pub mod models;
pub mod peer_service;
pub mod progress;
pub mod proposer;
pub mod status;
pub mod traces;
pub mod waiters;
pub mod worker;
