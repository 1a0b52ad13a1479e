//! The outside world as traits: everything that a node may touch beyond its own memory.
//!
//! ```text
//!   loops ──► Clock · Entropy · Dial · Log · Shelf        raft ──► Store · Dial
//!               │                                           │
//!     atelier-net, -storage, -raft, -artifacts       or the simulation's world
//! ```
//!
//! It must not know what implements a trait. [`contract`] has tests that the real and the simulated
//! clock, entropy, dialer and store both pass.

#![forbid(unsafe_code)]

pub mod archive;
pub mod backups;
pub mod blob_store;
pub mod blobs;
pub mod clock;
pub mod contract;
pub mod dial;
pub mod entropy;
pub mod lineage;
pub mod log;
pub mod maintenance;
pub mod members;
pub mod model_store;
pub mod mount;
pub mod relay;
pub mod store;
pub mod tasks;
#[cfg(any(test, feature = "testing"))]
#[allow(missing_docs)]
pub mod testing;
pub mod traces;
pub mod view;

pub use clock::Clock;
pub use dial::{Dial, DialError, Line, LineError, Purpose};
pub use entropy::Entropy;
pub use log::{Log, ProposeError, Proposed, RaftStatus};
pub use store::{Batch, Store, StoreError, Tree};
