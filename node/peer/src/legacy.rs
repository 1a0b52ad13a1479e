//! What only programs written against a release use: mostly the paths that this crate exported
//! before its modules became crates.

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

/// The items of [`crate::peer`].
pub(crate) mod in_peer {
    use crate::config::Config;
    use crate::peer::{
        Instruments, NodeEnd, Place, RunError, Signals, WorkerSetup, restore_all, run_node,
        run_worker,
    };
    use atelier_backup::{Backup, Restoration, RestoreError, Restored};

    pub use atelier_net::grpc_server::grpc_server;

    /// Calls [`run_worker`] for an ephemeral configuration, and otherwise [`run_node`].
    ///
    /// # Errors
    /// As those, and [`RunError::GivenUp`] for [`NodeEnd::Expelled`].
    pub async fn run(
        config: Config,
        signals: Signals,
        places: Vec<Place>,
        instruments: Instruments,
    ) -> Result<(), RunError> {
        if config.ephemeral {
            return run_worker(config, WorkerSetup::default(), signals, places, instruments).await;
        }

        match run_node(config, signals, places, instruments).await? {
            NodeEnd::Stopped => Ok(()),
            NodeEnd::Expelled(why) => Err(RunError::GivenUp(why)),
        }
    }

    /// Superseded by [`restore_all`].
    #[doc(hidden)]
    pub async fn restore(
        backup: &Backup,
        config: &Config,
        now_ms: u64,
        chance: [u8; 4],
    ) -> Result<Restored, RestoreError> {
        let Restoration { cluster, contents } = restore_all(backup, config, now_ms, chance).await?;
        Ok(Restored { cluster, pictures: contents.pictures })
    }
}

#[test]
fn the_released_paths_name_the_current_items() {
    use std::any::TypeId;

    assert_eq!(TypeId::of::<crate::raft::RaftNode>(), TypeId::of::<atelier_raft::RaftNode>());
    assert_eq!(TypeId::of::<crate::view::View>(), TypeId::of::<atelier_ports::view::View>());
    assert_eq!(
        TypeId::of::<crate::real::SystemClock>(),
        TypeId::of::<atelier_net::system::SystemClock>()
    );
}
