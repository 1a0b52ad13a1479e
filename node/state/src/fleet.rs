//! Ephemeral workers, and what the cluster remembers while it has no worker.
//!
//! An ephemeral worker may vanish at any time, so it never votes and no stored file counts on it.

use crate::capacity::WorkerMemory;
use crate::job::Digest;
use crate::roster::{Node, NodeId};
use crate::state::State;
use crate::trail::Author;
use imbl::OrdMap;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Precedes the host name in an ephemeral worker's address, which is for display: nothing dials it.
pub const WORKER_SCHEME: &str = "worker://";

/// The replicated facts about ephemeral workers. Empty below feature level 17.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Fleet {
    /// The ephemeral workers, each with the nonce by which it proves its id.
    pub ephemeral: BTreeMap<NodeId, u64>,
    /// Whether one has ever joined.
    pub is_used: bool,
    /// The defaults of each model version that a worker has loaded, by label.
    pub defaults: BTreeMap<String, ModelDefaults>,
    /// The memory of every image worker that knows it, ephemeral or not. Empty below level 18.
    pub memory: BTreeMap<NodeId, WorkerMemory>,
    /// How each ephemeral worker was admitted. From here on feature level 20.
    pub admissions: OrdMap<NodeId, Admission>,
    /// The keys of workers, by id. They are apart from the API keys, so no API accepts one.
    pub keys: OrdMap<u64, Arc<WorkerKey>>,
    /// The last node id that was given; 0 before the first worker has enrolled.
    pub last_id: u64,
}

/// How an ephemeral worker was admitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Admission {
    /// The id of its key; `None` for the cluster token.
    pub key: Option<u64>,
    /// Signs the receipts for its images, so that every node accepts them. The worker never gets it.
    pub receipt_key: [u8; 32],
}

/// An ephemeral worker's request for an id.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Enrollment {
    /// Its credential.
    pub admission: Admission,
    /// Random for each process. A repeat gets the same id.
    pub nonce: u64,
    /// Its host name: letters, digits, dots and hyphens.
    pub host: String,
    /// Its label `region`; empty for none.
    pub region: String,
}

/// What the cluster knows about a key that admits workers.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct WorkerKey {
    /// The public part of the key.
    pub id: u64,
    /// Unique among all keys.
    pub name: String,
    /// Wall clock in milliseconds.
    pub created_ms: u64,
    /// Wall clock in milliseconds; 0: never.
    pub expires_ms: u64,
    /// BLAKE3 of the whole key.
    pub hash: Digest,
    /// The only pool that its workers may serve; `None`: any queue. From feature level 21 on.
    pub pool: Option<String>,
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
    /// Reserves a node id for a worker of 0.2.0, which was a learner. It occurs only in old logs.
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
    /// Gives an ephemeral worker its id. From here on feature level 20.
    Enroll(Enrollment),
    /// Adds a worker key.
    CreateKey(WorkerKey, Author),
    /// Removes the worker key with this id, if it exists, and its workers.
    RevokeKey(u64, Author),
}

/// Returns the address that is shown for an ephemeral worker.
pub fn worker_address(host: &str) -> String {
    format!("{WORKER_SCHEME}{host}")
}

impl Fleet {
    /// Finds a worker key by its name.
    pub fn key_named(&self, name: &str) -> Option<&Arc<WorkerKey>> {
        self.keys.values().find(|key| key.name == name)
    }
}

impl Admission {
    /// Creates an admission.
    pub fn new(key: Option<u64>, receipt_key: [u8; 32]) -> Admission {
        Admission { key, receipt_key }
    }
}

impl Enrollment {
    /// Creates a request.
    pub fn new(admission: Admission, nonce: u64, host: String, region: String) -> Enrollment {
        Enrollment { admission, nonce, host, region }
    }
}

impl WorkerKey {
    /// Creates the record of a key.
    pub fn new(id: u64, name: String, created_ms: u64, expires_ms: u64, hash: Digest) -> WorkerKey {
        WorkerKey { id, name, created_ms, expires_ms, hash, pool: None }
    }

    /// Whether it has expired at a wall clock time.
    pub fn is_expired(&self, now_ms: u64) -> bool {
        self.expires_ms != 0 && now_ms >= self.expires_ms
    }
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
