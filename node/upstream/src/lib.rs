//! An engine that forwards requests to an OpenAI-compatible server, the upstream.
//!
//! ```text
//!   origin node                     worker node
//!   Relays ◄── RelayService ◄─gRPC── Origins ◄── UpstreamEngine ──► Upstream ══ HTTP ══► server
//!                                                                      └─► command: starts it
//! ```
//!
//! The origin is the node that holds the client's connection. This crate parses only its own
//! probes: the origin decides how an attempt ended. The upstream's address comes from the
//! configuration alone.

#![forbid(unsafe_code)]

mod command;
mod engine;
mod health;
mod probe;
mod relay;
mod settings;
mod transport;
mod upstream;

pub use engine::UpstreamEngine;
pub use relay::{Origins, RelayService};
pub use settings::{Continuation, UpstreamSettings, base_url};
pub use upstream::{OpenError, Upstream};

#[cfg(test)]
mod tests;
