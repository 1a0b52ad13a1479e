//! Limits on the memory and the connections that clients can hold.

pub mod fair_semaphore;
pub mod guarded_body;
pub mod response_budget;
pub mod slow_client;
