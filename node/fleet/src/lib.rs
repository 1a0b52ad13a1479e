//! Both ends of the protocol between ephemeral workers and permanent nodes.
//!
//! ```text
//!   worker loop ─► client ══ the worker dials ══► service ─┬─► Proposer, on the worker's behalf
//!                                                          ├─► images, checkpoints, model files
//!                  its part of the state ◄─────────────────┴─► heartbeats, relayed to the leader
//! ```
//!
//! The service trusts nothing that a worker sends. Neither end knows Raft or the public APIs.

#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod client;
pub mod service;
