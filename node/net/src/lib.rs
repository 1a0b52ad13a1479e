//! Connections between nodes, and the system's implementations of the ports.
//!
//! ```text
//!   channel_pool ──► Dial ──► system (plain) or tls        grpc_server: HTTP/2 settings
//! ```
//!
//! It must not know what is sent over a connection.

#![forbid(unsafe_code)]

pub mod channel_pool;
pub mod grpc_server;
pub mod system;
pub mod tls;
