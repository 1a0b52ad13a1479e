//! Ephemeral workers, and what the cluster remembers while it has no worker.
//!
//! An ephemeral worker may vanish at any time, so it never votes and no stored file counts on it.

use crate::capacity::WorkerMemory;
use crate::roster::{Node, NodeId};
use crate::state::State;
use std::collections::BTreeMap;

/// The replicated facts about ephemeral workers. Empty below feature level 17.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Fleet {
    /// The ephemeral workers, each with the nonce of its join request.
    pub ephemeral: BTreeMap<NodeId, u64>,
    /// Whether one has ever joined.
    pub is_used: bool,
    /// The defaults of each model version that a worker has loaded, by label.
    pub defaults: BTreeMap<String, ModelDefaults>,
    /// The memory of every image worker that knows it, ephemeral or not. Empty below level 18.
    pub memory: BTreeMap<NodeId, WorkerMemory>,
}

/// What a model version uses for the parameters that a job omits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ModelDefaults {
    /// In pixels.
    pub width: u32,
    /// In pixels.
    pub height: u32,
    /// Denoising steps.
    pub steps: u32,
    /// Whether the model uses guidance.
    pub guided: bool,
}

/// One change of [`Fleet`]. Each is safe to repeat.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FleetChange {
    /// Reserves a node id for an ephemeral worker. A repeat gets the same id.
    Join {
        /// Its gRPC URL.
        address: String,
        /// Its label `region`; empty for none.
        region: String,
        /// Random for each process.
        nonce: u64,
    },
    /// Records the defaults of the version with this label.
    SetDefaults(String, ModelDefaults),
    /// Records a worker's memory. Needs feature level 18.
    ReportMemory(NodeId, WorkerMemory),
}

impl ModelDefaults {
    /// Creates the defaults of a version.
    pub fn new(width: u32, height: u32, steps: u32, guided: bool) -> ModelDefaults {
        ModelDefaults { width, height, steps, guided }
    }
}

impl State {
    /// Returns the facts about ephemeral workers.
    pub fn fleet(&self) -> &Fleet {
        &self.fleet
    }

    /// Whether a node is an ephemeral worker.
    pub fn is_ephemeral(&self, node: NodeId) -> bool {
        self.fleet.ephemeral.contains_key(&node)
    }

    /// Returns the active version's defaults, once a worker has reported them.
    pub fn active_defaults(&self) -> Option<ModelDefaults> {
        self.fleet.defaults.get(&**self.registry.active_version()?.manifest.label()).copied()
    }

    /// Whether nodes without an engine must store the models, because no permanent worker may exist.
    pub fn has_transient_workers(&self) -> bool {
        self.fleet.is_used || self.registry.nodes.is_empty()
    }

    /// Walks the workers of a queue that can be given jobs, as far as the state shows.
    pub fn ready_workers<'a>(
        &'a self,
        queue: Option<&'a str>,
    ) -> impl Iterator<Item = (NodeId, &'a Node)> {
        self.nodes_of(queue).filter(|(id, node)| {
            node.is_open()
                && node.slots > 0
                && self.has_eligible_version(*id)
                && !self.regions.unresponsive.contains(id)
        })
    }
}
