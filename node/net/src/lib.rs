//! Connections between nodes, and the system's implementations of the ports.
//!
//! ```text
//!   channel_pool ──► redial ──► system (plain) or tls ──┬─► tcp ──► dns
//!                               worker_dial ────────────┘
//!   grpc_server: HTTP/2 settings
//! ```
//!
//! It must not know what is sent over a connection.

#![forbid(unsafe_code)]

pub mod channel_pool;
mod dns;
pub mod grpc_server;
pub mod redial;
pub mod system;
pub mod tcp;
pub mod tls;
pub mod worker_dial;
