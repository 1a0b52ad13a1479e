//! How commands reach the cluster, and what they report when they cannot.

pub(crate) mod args;
pub(crate) mod context;
pub(crate) mod credential;
pub(crate) mod explain;
pub(crate) mod mistake;
pub(crate) mod reader;
mod retry_notice;
mod slow_dns;
pub(crate) mod tls;
pub(crate) mod wire_status;
