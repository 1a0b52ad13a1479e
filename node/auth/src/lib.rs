//! Decides who a request comes from and whether it is allowed.
//!
//! Every decision is made against the node's applied state, without a cache or a session, so a
//! revocation takes effect when its log entry is applied.

#![forbid(unsafe_code)]

mod identity;

pub use identity::{Identity, Permission};
