//! One node: its configuration, and the composition of the crates below it.
//!
//! ```text
//!   clients ── HTTP, gRPC ──► http, api ──┐                    ┌── gRPC ──► other nodes
//!                                         ▼                    │
//!   engine ◄── cluster::worker ──► cluster::proposer ──► raft ─┴──► storage ──► disk
//!                    ▲                    ▲               │
//!                    │             cluster::leader        ▼
//!                    └────────────────────┴───────── applied state
//! ```
//!
//! Everything that a node touches beyond its memory is behind a trait of [`atelier_ports`], so the
//! simulation runs the same composition. [`peer`] starts and stops it.

#![forbid(unsafe_code)]

pub mod config;
mod legacy;
pub mod peer;

#[doc(hidden)]
pub use legacy::*;

/// Whether bugs are planted in this build; the daemon refuses to be built with them.
pub const MUTANTS: bool = atelier_state::mutants::ARE_IN;
