//! Composes a node's model store and the loops that follow the registry.

use super::{Outside, Shared, Stage};
use crate::config::Config;
use atelier_artifacts::models::{ModelParts, Models};
use atelier_cluster::models::ModelLoops;
use atelier_net::channel_pool::Lines;
use atelier_ports::Log;
use atelier_ports::model_store::ModelStore;
use atelier_raft::RaftNode;
use atelier_state::NodeId;
use std::sync::Arc;

/// The folder of the data directory that holds model files and LoRAs.
pub(super) const FOLDER: &str = "models";

/// Creates the store; `None` in a world without files.
pub(super) fn open(
    config: &Config,
    outside: &Outside,
    raft: &RaftNode,
    lines: &Arc<Lines>,
) -> Option<Arc<Models>> {
    let models = Models::new(ModelParts {
        cluster: config.cluster.clone(),
        directory: outside.files.as_ref()?.join(FOLDER),
        configured: config.engine.model.clone(),
        lines: lines.clone(),
        status: raft.status(),
        view: raft.view(),
        clock: outside.clock.clone(),
    });
    if let Some(bucket) = &outside.blobs {
        models.set_bucket(bucket.clone());
    }
    Some(models)
}

impl Shared {
    pub(super) fn model_store(&self) -> Option<Arc<dyn ModelStore>> {
        self.outside.models.clone().or_else(|| Some(self.models.clone()?))
    }

    pub(super) fn start_model_loops(&self) {
        let Shared { config, outside, .. } = self;
        let Some(store) = self.model_store() else { return };

        let loops = ModelLoops {
            node: NodeId(config.node),
            log: self.log.clone(),
            proposer: self.proposer.clone(),
            engine: super::upstream::image_engine(config, outside),
            store,
            artifacts: self.artifacts.clone(),
            clock: outside.clock.clone(),
        };
        self.tasks.spawn(Stage::Loops, "models", |stop| loops.run(stop));
    }
}
