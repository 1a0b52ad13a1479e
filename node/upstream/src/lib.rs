//! Engines that forward work to another server, the upstream.
//!
//! ```text
//!   origin node                     worker node
//!   Relays ◄── RelayService ◄─gRPC── Origins ◄── UpstreamEngine ──► Upstream ──┐
//!                                               PoolEngine ─┬─► Comfy ─────┼─► Server ══ HTTP ══►
//!                                                           └─► Images ────┘     └─► command
//! ```
//!
//! The origin is the node that holds a relayed request's connection, and decides how an attempt
//! ended. A pool's job is durable and has no origin, so its engine reads the upstream's responses.
//! The upstream's address comes from the configuration alone.

#![forbid(unsafe_code)]

mod comfy;
mod command;
mod engine;
mod health;
mod images;
mod pool;
mod probe;
mod relay;
mod server;
mod settings;
mod transport;
mod upstream;

pub use engine::UpstreamEngine;
pub use pool::{PoolEngine, PoolSettings};
pub use relay::{Origins, RelayService};
pub use server::OpenError;
pub use settings::{Continuation, UpstreamSettings, base_url};
pub use upstream::Upstream;

#[cfg(test)]
mod tests;
