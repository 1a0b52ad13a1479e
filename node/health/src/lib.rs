//! The health rules of a cluster and its nodes. Does no IO and reads no clock.
//!
//! ```text
//! a node's measurements ── node, copies ──▶ its findings ─┐
//!                      members, models, regions, queue ───┴─▶ Facts ── judge ──▶ all findings
//! ```
//!
//! `atelier doctor` gathers the [`Facts`] over gRPC, and `/api/v1/findings` on a node. A finding's
//! texts are in [`text`], each with a stable code. The rules' limits are in [`thresholds`].

#![forbid(unsafe_code)]

mod access;
mod clocks;
pub mod cluster_ids;
pub mod copies;
pub mod cpu_fallback;
mod facts;
mod finding;
#[cfg(test)]
mod fixtures;
mod fleet;
mod layout;
mod models;
pub mod node;
mod pools;
mod queue;
mod quorum;
mod region_names;
mod regions;
mod report;
pub mod self_test;
pub mod text;
pub mod thresholds;
pub mod variant;
mod visits;
mod workers;

pub use facts::{Facts, Visit};
pub use finding::{Message, failure, passed, rfc3339, warning};
pub use layout::zone_majority;
pub use quorum::{Unformed, Voters};
pub use report::judge;
