//! The health rules of a cluster and its nodes. Does no IO and reads no clock.
//!
//! A node applies [`node`] and [`copies`] to its own measurements. A finding's texts are in
//! [`text`], each with a stable code. The rules' limits are in [`thresholds`].

#![forbid(unsafe_code)]

pub mod copies;
mod finding;
pub mod node;
pub mod text;
pub mod thresholds;

pub use finding::{Message, failure, passed, warning};
