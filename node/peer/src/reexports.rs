//! Keeps the paths that this crate exported before its modules became crates.

pub use atelier_artifacts as artifacts;
pub use atelier_artifacts::checkpoints;
pub use atelier_blobs as blobs;
pub use atelier_cluster::{
    cluster_time, leader, liveness, peer_service, progress, proposer, traces, waiters as awaited,
    worker as supervisor,
};
pub use atelier_engine::{model_files, text_to_image as parameters};
pub use atelier_net::{channel_pool as lines, system as real, tls};
pub use atelier_ports::{tasks, view};
pub use atelier_raft as raft;
pub use atelier_storage as storage;

/// The traits for the outside world.
pub mod ports {
    pub use atelier_engine::{gpu as cards, port as engine};
    pub use atelier_ports::{
        Batch, Clock, Dial, DialError, Entropy, Line, LineError, Log, ProposeError, Proposed,
        Purpose, RaftStatus, Store, StoreError, Tree,
    };
    pub use atelier_ports::{blob_store as shelf, maintenance as upkeep};
    pub use atelier_ports::{
        blobs, clock, contract, dial, entropy, log, members, model_store, store, traces,
    };
}

/// The pipe between a node and its engine process.
pub mod engine_link {
    pub use atelier_engine::process::pool as fleet;
    pub use atelier_engine::process::*;
    pub use atelier_state::Warning;
}

/// Backup and restore.
pub mod backup {
    pub use crate::peer::{replace_keys, restore, restore_all};
    pub use atelier_backup::*;
}
