//! Limits on the memory and the connections that clients can hold.
//!
//! ```text
//!   guarded_body ──► response_budget ──► slow_client ──► fair_semaphore
//! ```
//!
//! It must not know what a request or a response contains, or how a refusal is worded.

#![forbid(unsafe_code)]

pub mod fair_semaphore;
pub mod guarded_body;
pub mod response_budget;
pub mod slow_client;
