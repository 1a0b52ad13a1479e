//! Durable storage of the log, the vote and the snapshots. This is the only crate that uses sled.
//!
//! ```text
//!   raft/ ──► LogWriter ── one thread, group commit ──┐
//!        └──► snapshots: chunks, then one switch ─────┤──► ports::Store ──► SledStore: <dir>/log, <dir>/state
//!             identity: whose directory this is ──────┘        │
//!             frame: format byte + checksum round each value   └──► (the simulation's disk)
//! ```
//!
//! It owns the layout of keys, the checksums and the order of writes. It must not know what an entry means: entries,
//! votes and states are bytes here. What it promises upwards: acknowledged means durable, and bytes that come back
//! are the bytes that went in; otherwise there is an error that says where.

#![forbid(unsafe_code)]

mod blob_files;
mod compaction;
mod current;
pub mod frame;
mod generation;
mod high_water_mark;
pub mod identity;
mod journal;
pub mod log;
pub mod memory;
mod preopen_copy;
mod retired;
mod segment_files;
pub mod sled_store;
pub mod snapshots;
mod stats;

pub use identity::{DiskId, Identity, IdentityError};
pub use log::{LogImage, LogWriter};
pub use memory::MemoryStore;
pub use sled_store::{OpenError, RewriteBounds, SledStore};

use atelier_ports::StoreError;
use atelier_ports::store::COME_BACK;

/// Why what is stored cannot be used. Nothing is deleted or repaired.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LoadError {
    /// The store itself failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A value is damaged or missing.
    #[error("{place} is corrupted at {at}: {reason}; {}", COME_BACK)]
    Corrupt {
        /// Which tree.
        place: String,
        /// Which index or chunk.
        at: String,
        /// What was found.
        reason: String,
    },
}
