//! A node's metrics and its readiness.
//!
//! ```text
//!   metered engine, store and blobs ──► Metrics ◄── applied state, Raft status ──► Health
//!                                          └──► exposition
//! ```
//!
//! It only observes, and knows nothing of requests beyond their labels.

#![forbid(unsafe_code)]

pub mod exposition;
pub mod health;
pub mod metered;
pub mod metrics;
