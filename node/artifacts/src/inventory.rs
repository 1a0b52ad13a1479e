//! Which blobs the cluster needs, and which members hold them.
//!
//! ```text
//!   state ──► needs ──┬──► collection, eviction, backups (pins)
//!                     └──► survey of the members ──► repair, hand-over, reports
//! ```
//!
//! Only [`needs`] knows the kinds of blobs. The rest distinguishes no more than the two stores.

mod needs;
mod pins;
mod report;
mod service;
mod survey;

pub use crate::hand_over::HandOver;
pub use needs::{Care, Need, Owner, files_of, needs};
pub use pins::Pin;
pub(crate) use pins::Pins;
pub use report::{Condition, Item, Report, Scope};
pub use service::InventoryService;

/// The most images that a report or a refusal names.
pub(crate) const NAMES_MAX: usize = 100;
