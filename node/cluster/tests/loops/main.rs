//! The loops of a peer with a perfect log: workers, leader, proposer, artifacts, progress, engine
//! link, fleet.
#![allow(missing_docs, clippy::unwrap_used, unreachable_pub)]

mod artifacts;
mod blame;
mod capacity;
mod defaults;
mod engine_link;
mod engine_overlap;
mod erasure;
mod fake_engine;
mod fleet;
mod health;
mod overlap;
mod pools;
mod progress;
mod proposer;
mod relay;
mod resume;
mod service;
mod support;
mod transfers;
mod worker;
