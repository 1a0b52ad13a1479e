//! Pools: named queues whose jobs run on other image servers, from feature level 21 on.
//!
//! A pool's job is as durable as an image job, and shares its retention, lists and archive. It has a
//! `Submit::queue`, as a request to a served model has; its kind tells the two apart. A pool stays
//! when its last worker leaves, so that jobs can wait for the next one.

use crate::command::{RegisterNode, Submit};
use crate::features;
use crate::file_names::NameFile;
use crate::job::{ArtifactRef, Digest, Job};
use crate::limits::{ARTIFACTS_MAX, POOL_NAME_BYTES_MAX, POOLS_MAX, WORKFLOW_FILES_MAX};
use crate::mutants::FeatureBug;
use crate::roster::{Node, NodeId};
use crate::settings::POOL_TENANTS_PREFIX;
use crate::state::State;
use crate::trail::Author;
use imbl::OrdMap;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;

/// The API of a pool's servers. The numbers are stored in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Protocol {
    /// ComfyUI, which runs workflows.
    ComfyUi = 1,
    /// `/v1/images/generations` and `/v1/images/edits`.
    OpenAiImages = 2,
}

/// What the cluster knows about a pool, apart from its jobs and workers.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Pool {
    /// It never changes.
    pub protocol: Protocol,
    /// The artifact that lists each worker's node classes and models. Those of awaited workers stay,
    /// and the last one outlives its worker.
    pub catalogs: OrdMap<NodeId, Digest>,
    /// A moving average of the engine time for each unit of a job's cost; 0 until a job has succeeded.
    pub engine_us_mean: u64,
    /// A digest of the node classes and models of each worker. From here on feature level 26.
    pub contents: OrdMap<NodeId, Digest>,
    /// The workers that have left and that jobs wait for, with their contents. No worker of the pool
    /// has the same.
    pub awaited: OrdMap<NodeId, Digest>,
    /// Whether it was the only ComfyUI pool when another was created. It keeps the requests that name none.
    pub is_first: bool,
}

/// One change of the pools. Each is safe to repeat.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PoolChange {
    /// Creates a pool that has no worker yet.
    Add(String, Protocol, Author),
    /// Removes a pool that has neither workers nor unfinished jobs.
    Remove(String, Author),
    /// Registers a worker of the pool that `RegisterNode::serves` names, and creates that pool.
    Register(RegisterNode, Protocol),
    /// Records a worker's catalog. If it has changed, the worker is tried again for the jobs that it declined.
    ReportCatalog(NodeId, ArtifactRef),
    /// Records the digest of a worker's node classes and models. From here on feature level 26.
    ReportContents(NodeId, Digest),
    /// Ends the wait for a worker that has left.
    StopAwaiting(NodeId),
    /// Names an uploaded file for the workflows of all pools.
    NameFile(NameFile),
    /// Renews a name that a job has used, if it still has this input. Needs feature level 27.
    UseName(NameFile),
}

/// Why a pool refuses a command. The numbers are sent between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PoolRefusal {
    /// It does not exist.
    #[error("no such pool; `atelier pool list` shows the pools")]
    Unknown = 1,
    /// It has another protocol.
    #[error("a pool of this name has another protocol; choose another name, or remove that pool")]
    Protocol = 2,
    /// A served model has the name.
    #[error("a served model has this name; choose another name for the pool")]
    NameTaken = 3,
    /// Its setting does not list the tenant.
    #[error("the tenant may not use this pool; add it to the setting pools.tenants.<pool>")]
    Tenant = 4,
    /// It has workers or unfinished jobs.
    #[error(
        "the pool has workers or unfinished jobs; remove the workers and cancel the jobs first"
    )]
    InUse = 5,
    /// There are too many.
    #[error("the cluster has {POOLS_MAX} pools, its limit; remove one with `atelier pool remove`")]
    Full = 6,
    /// The worker's key is for another pool.
    #[error("the worker token is for one pool only; name that pool with --serves")]
    KeyScope = 7,
    /// It would receive the requests for the built-in model.
    #[error(
        "the built-in model has this name; choose another, or have an administrator create the pool \
         with `atelier pool add`"
    )]
    BuiltInName = 8,
}

/// Whether a text can name a pool: letters, digits and `.-_`, beginning with a letter or a digit.
pub fn is_pool_name(name: &str) -> bool {
    name.len() <= POOL_NAME_BYTES_MAX
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || ".-_".contains(c))
}

impl Protocol {
    /// Every protocol.
    pub const ALL: [Protocol; 2] = [Protocol::ComfyUi, Protocol::OpenAiImages];

    /// Returns the word that the configuration and the APIs use.
    pub const fn name(self) -> &'static str {
        match self {
            Protocol::ComfyUi => "comfyui",
            Protocol::OpenAiImages => "openai-images",
        }
    }

    /// Returns the kind of its jobs.
    pub const fn kind(self) -> &'static str {
        match self {
            Protocol::ComfyUi => "comfyui/v1",
            Protocol::OpenAiImages => "openai_images/v1",
        }
    }

    /// Parses what [`Protocol::name`] returns.
    pub fn parse(name: &str) -> Option<Protocol> {
        Protocol::ALL.into_iter().find(|it| it.name() == name)
    }

    /// Returns the protocol that runs a kind of job; `None` if no pool does.
    pub fn of_kind(kind: &str) -> Option<Protocol> {
        Protocol::ALL.into_iter().find(|it| it.kind() == kind)
    }

    /// Returns the protocol that is stored as a number.
    pub fn from_number(number: u32) -> Option<Protocol> {
        Protocol::ALL.into_iter().find(|it| *it as u32 == number)
    }

    /// Returns whom a pool admits until its setting lists tenants. A workflow can read the files of
    /// others and run code, so a ComfyUI pool is not open to all.
    const fn default_tenant(self) -> &'static str {
        match self {
            Protocol::ComfyUi => DEFAULT_TENANT,
            Protocol::OpenAiImages => EVERY_TENANT,
        }
    }
}

impl fmt::Display for Protocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl PoolChange {
    pub(crate) fn features(&self) -> u32 {
        match self {
            PoolChange::ReportContents(..)
            | PoolChange::StopAwaiting(_)
            | PoolChange::NameFile(_) => features::RESILIENCE,
            PoolChange::UseName(_) => features::RECORDED_FACTS,
            _ => features::POOLS,
        }
    }
}

impl PoolRefusal {
    /// Returns the refusal that is sent as a number.
    pub fn from_number(number: u64) -> Option<PoolRefusal> {
        use PoolRefusal::{
            BuiltInName, Full, InUse, KeyScope, NameTaken, Protocol, Tenant, Unknown,
        };
        let all = [Unknown, Protocol, NameTaken, Tenant, InUse, Full, KeyScope, BuiltInName];
        all.into_iter().find(|it| *it as u64 == number)
    }
}

impl Pool {
    /// Creates a pool that has run no job.
    pub fn new(protocol: Protocol) -> Pool {
        let (catalogs, contents, awaited) = Default::default();
        Pool { protocol, catalogs, engine_us_mean: 0, contents, awaited, is_first: false }
    }

    /// Lists the different catalogs, first those that most workers have.
    pub fn distinct_catalogs(&self) -> Vec<Digest> {
        let mut counts: BTreeMap<Digest, usize> = BTreeMap::new();
        self.catalogs.values().for_each(|digest| *counts.entry(*digest).or_default() += 1);
        let mut digests = Vec::from_iter(counts.keys().copied());
        digests.sort_by_key(|digest| Reverse(counts[digest]));
        digests
    }
}

impl Submit {
    /// Returns the protocol of the job's pool; `None` if it runs on none.
    pub fn protocol(&self) -> Option<Protocol> {
        self.queue.as_ref().and_then(|_| Protocol::of_kind(&self.kind))
    }

    /// Returns the pool that runs the job.
    pub fn pool(&self) -> Option<&str> {
        self.protocol().and(self.queue.as_deref())
    }

    /// Whether it is a request to a served model, which ends with its client's connection and has
    /// no stored result.
    pub fn is_transient(&self) -> bool {
        self.queue.is_some() && self.protocol().is_none()
    }

    /// Whether it is a workflow, whose last artifact is its manifest.
    pub fn is_workflow(&self) -> bool {
        self.protocol() == Some(Protocol::ComfyUi)
    }

    /// Returns how many artifacts its result may have.
    pub fn artifacts_max(&self) -> usize {
        if self.is_workflow() { WORKFLOW_FILES_MAX + 1 } else { ARTIFACTS_MAX }
    }
}

impl Job {
    /// Returns the files of its result: all artifacts but a workflow's manifest.
    pub fn files(&self) -> &[ArtifactRef] {
        &self.artifacts[..self.artifacts.len() - usize::from(self.manifest().is_some())]
    }

    /// Returns the manifest of a workflow that has succeeded.
    pub fn manifest(&self) -> Option<&ArtifactRef> {
        self.artifacts.last().filter(|_| self.submit.is_workflow())
    }
}

impl State {
    /// Returns a pool.
    pub fn pool(&self, name: &str) -> Option<&Pool> {
        self.pools.get(name)
    }

    /// Walks the pools by name.
    pub fn pools(&self) -> impl Iterator<Item = (&str, &Pool)> {
        self.pools.iter().map(|(name, pool)| (&**name, pool))
    }

    /// Returns the name of the pool that a node works for.
    pub fn pool_of<'a>(&self, node: &'a Node) -> Option<&'a str> {
        node.serves.as_deref().filter(|name| self.pools.contains_key(*name))
    }

    /// Checks that a pool exists with this protocol, and admits a tenant. `apply` decides with this.
    ///
    /// # Errors
    /// The first of these that does not hold.
    pub fn check_pool(
        &self,
        name: &str,
        protocol: Protocol,
        tenant: &str,
    ) -> Result<(), PoolRefusal> {
        if self.pool(name).ok_or(PoolRefusal::Unknown)?.protocol != protocol {
            return Err(PoolRefusal::Protocol);
        }
        self.pool_admits(name, tenant).then_some(()).ok_or(PoolRefusal::Tenant)
    }

    /// Whether a tenant may submit jobs to a pool.
    pub fn pool_admits(&self, name: &str, tenant: &str) -> bool {
        let Some(pool) = self.pool(name) else { return false };
        let by_default = [tenant, EVERY_TENANT].contains(&pool.protocol.default_tenant());
        self.settings.admits(POOL_TENANTS_PREFIX, name, tenant).unwrap_or(by_default)
            || FeatureBug::PoolTenantsIgnored.is_on()
    }

    /// Returns the tenants of a pool, or [`EVERY_TENANT`].
    pub fn pool_tenants(&self, name: &str) -> Vec<&str> {
        let listed = self.settings.pool_tenants(name);
        let default = self.pool(name).map_or(DEFAULT_TENANT, |pool| pool.protocol.default_tenant());
        if listed.is_empty() { vec![default] } else { listed }
    }

    /// Walks the workers of a pool on which a job can be tried, now or when they are back. One whose
    /// server has never been ready may never be.
    pub(crate) fn triable_in_pool<'a>(&'a self, name: &'a str) -> impl Iterator<Item = NodeId> {
        let was_ready = |node: &Node| node.slots > 0 || !node.class.is_empty();
        let pool = self.pool(name);
        let has_reported = move |id| {
            pool.is_some_and(|it| it.catalogs.contains_key(&id) || it.contents.contains_key(&id))
        };
        let triable = move |(id, node): &(NodeId, &Node)| was_ready(node) || has_reported(*id);

        let present = self.nodes_of(Some(name)).filter(triable).map(|(id, _)| id);
        let awaited = pool.into_iter().flat_map(|it| it.awaited.keys().copied());
        present.chain(awaited).filter(|_| !FeatureBug::FirstDeclineFinal.is_on())
    }
}

/// Stands for all tenants in the setting `pools.tenants.<pool>`.
pub const EVERY_TENANT: &str = "*";
/// The departed workers that one pool waits for. Beyond them, it gives up the one with the lowest id.
pub(crate) const AWAITED_MAX: usize = 64;
/// The tenant of a job whose request and key name none.
const DEFAULT_TENANT: &str = "default";
