//! What of a machine outlives its processes, and the world that it makes for each of them.

use super::Plant;
use super::backlogs::FillingShelf;
use super::bucket::Bucket;
use super::chat;
use super::clock::HostClock;
use super::engine::{Device, HostEngine};
use super::features::{Feature, Key};
use super::files::{Files, Scratch};
use super::fleet::keys::{self, Keyring};
use super::loaded::Loaded;
use super::plan::Shape;
use super::pools::server::PoolEngine;
use super::sites::{LEARNER, Site};
use super::webhooks::Receiver;
use super::{sizes, versions};
use crate::world::{Failure, SimulatedDisk, SimulatedEntropy};
use atelier_engine::port::Engine;
use atelier_fleet::client::{Credential, ModelFiles, WorkerOptions, WorkerParts};
use atelier_peer::config::{Config, Member, RaftTimers};
use atelier_peer::peer::{Instruments, Outside, Overrides};
use atelier_ports::blob_store::{MemoryShelf, Shelf};
use atelier_ports::tasks::Group;
use atelier_ports::{Dial, Entropy, Line, Tree};
use atelier_state::Digest;
use atelier_state::features::POOLS;
use atelier_state::limits::FEATURES;
use futures_util::FutureExt;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

/// The cluster's name.
const CLUSTER: &str = "simulated";
const CLUSTER_TOKEN: &str = "a-token-of-the-simulation";

/// What the machines of one cluster share besides its shape.
#[derive(Clone, Default)]
pub(crate) struct Setup {
    pub(super) features: Vec<Feature>,
    pub(super) bucket: Option<Bucket>,
    /// `None` in a plan without model versions.
    pub(super) scratch: Option<Arc<Scratch>>,
    /// The cluster's number, where several use the bucket and the scratch directory.
    pub(super) cluster: u64,
    pub(super) keyring: Arc<Keyring>,
    pub(super) receiver: Receiver,
}

impl Setup {
    pub(super) fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }
}

/// Returns the `backup.keep_full` of a plan.
pub(super) fn keep_full(shape: &Shape) -> usize {
    1 + (shape.seed / 2 % 2) as usize
}

/// Returns the nodes that have an upstream in a plan with a language model or a pool.
fn upstream_nodes(&Shape { peers, sites, .. }: &Shape) -> RangeInclusive<u64> {
    if sites.is_some() { LEARNER..=LEARNER } else { peers / 2 + 2..=peers }
}

fn serves_pool(id: u64, shape: &Shape, setup: &Setup) -> bool {
    let is_node = upstream_nodes(shape).contains(&id) && !setup.has(Feature::Chat);
    setup.has(Feature::Pool) && (is_node || shape.pool_workers().contains(&id))
}

/// Disk, clock and shelf of a machine, and what its peers are told.
pub(crate) struct Hardware {
    pub(crate) id: u64,
    pub(crate) disk: SimulatedDisk,
    pub(crate) clock: HostClock,
    pub(crate) device: Device,
    /// The feature level that the installed version understands; 0: the newest.
    level: AtomicU32,
    plant: Option<Plant>,
    shape: Shape,
    setup: Setup,
    pub(super) shelf: MemoryShelf,
    pub(super) is_store_full: Arc<AtomicBool>,
    pub(super) is_disk_small: Arc<AtomicBool>,
    /// `None` in a plan without model versions.
    pub(super) files: Option<Files>,
}

/// The address that a peer is called by.
pub(crate) fn address(id: u64) -> String {
    format!("http://peer-{id}:7861")
}

/// The address of a peer's HTTP server.
pub(super) fn http_address(id: u64) -> String {
    format!("http://peer-{id}:7860")
}

/// The host name of an ephemeral worker.
pub(super) fn worker_host(id: u64) -> String {
    format!("worker-{id}")
}

impl Hardware {
    pub(crate) fn new(
        id: u64,
        shape: &Shape,
        setup: &Setup,
        plant: Option<Plant>,
        clock: HostClock,
    ) -> Hardware {
        let files =
            setup.scratch.as_ref().map(|it| Files::new(it, &format!("{}-{id}", setup.cluster)));
        let model = match (&files, versions::configured(id, shape)) {
            _ if serves_pool(id, shape, setup) => Loaded::Pool,
            (Some(files), Some(version)) => Loaded::Configured(Arc::new(files.install(version))),
            (Some(_), None) => Loaded::Nothing,
            (None, _) => Loaded::Unversioned,
        };
        let mut device = Device::new(id % shape.classes.max(1), model);
        device.spare_bytes = setup.has(Feature::MixedSizes).then(|| sizes::spare_bytes(id, shape));
        Hardware {
            id,
            files,
            setup: setup.clone(),
            disk: timed_disk(shape.seed ^ (id << 32)),
            shelf: MemoryShelf::new(Arc::new(clock.clone())),
            is_store_full: Arc::default(),
            is_disk_small: Arc::new(setup.has(Feature::SmallDisks).into()),
            clock,
            device,
            // Whoever joins later is new.
            level: AtomicU32::new(if id <= shape.peers { shape.level } else { 0 }),
            plant,
            shape: shape.clone(),
        }
    }

    /// Makes the group of a process' tasks.
    pub(crate) fn group(&self, life: u64) -> Group {
        Group::new(self.shape.seed ^ (self.id << 40) ^ life)
    }

    /// Makes the disk fail in some way, until it is mended.
    pub(crate) fn fail_disk(&self, how: Failure) {
        Tree::ALL.into_iter().for_each(|tree| self.disk.fail(tree, how));
    }

    /// Installs the newest version, for the next process.
    pub(crate) fn upgrade(&self) {
        self.level.store(0, Ordering::SeqCst);
    }

    /// The feature level that the installed version understands.
    pub(crate) fn level(&self) -> u32 {
        match self.level.load(Ordering::SeqCst) {
            0 => FEATURES,
            older => older,
        }
    }

    /// Says whether the machine holds an artifact.
    pub(crate) fn holds(&self, digest: Digest) -> bool {
        let held = self.shelf.length(digest).now_or_never();
        matches!(held, Some(Ok(Some(_))))
    }

    fn site(&self) -> Option<Site> {
        self.shape.sites.map(|_| Site::of(self.id))
    }

    fn serves_chat(&self) -> bool {
        self.setup.has(Feature::Chat) && upstream_nodes(&self.shape).contains(&self.id)
    }

    pub(super) fn serves_pool(&self) -> bool {
        serves_pool(self.id, &self.shape, &self.setup)
    }

    /// Whether it generates images.
    pub(super) fn generates(&self) -> bool {
        let has_engine = self.is_ephemeral() || !self.shape.fleet.is_some_and(|it| it.only_engines);
        has_engine
            && self.site() != Some(Site::Witness)
            && !self.serves_chat()
            && !self.serves_pool()
    }

    /// Lists the machines that it may join through once the peers are gone, newest first.
    pub(super) fn successors(&self) -> impl Iterator<Item = u64> {
        (self.shape.peers + 1..=self.shape.endpoints()).rev().filter(|_| self.id > self.shape.peers)
    }

    /// Whether its processes are ephemeral workers.
    pub(super) fn is_ephemeral(&self) -> bool {
        self.shape.workers().contains(&self.id)
    }

    /// Whether its configuration lacks the storage, the limits and, on a spare, the region.
    pub(super) fn is_minimal(&self) -> bool {
        let joins_later = self.id > self.shape.sites.map_or(self.shape.peers, |_| LEARNER);
        joins_later && self.setup.has(Feature::MinimalSpare)
    }

    pub(super) fn serves_http(&self) -> bool {
        self.setup.has(Feature::Pool)
            || self.setup.has(Feature::Http)
            || self.setup.has(Feature::Chat)
    }

    /// Returns what a process has in place of the defaults.
    pub(super) fn overrides(&self, life: u64) -> Overrides {
        let (mut overrides, busy) = (Overrides::default(), self.shape.busy);
        overrides.upstream = self.upstream(life);
        overrides.webhooks = Some(self.setup.receiver.line());
        overrides.unnamed_kept = busy.map(|it| Duration::from_millis(it.unnamed_kept_ms));
        overrides.collect_every = busy.map(|it| Duration::from_millis(it.collect_ms));
        overrides
    }

    /// Starts the language model's server for a process, if the machine has one.
    fn upstream(&self, life: u64) -> Option<Line> {
        let seed = self.shape.seed ^ (self.id << 24) ^ life;
        let ignores_continuation = self.shape.seed.wrapping_add(self.id).is_multiple_of(4);
        let quirks = chat::Quirks { machine: self.id, ignores_continuation };
        self.serves_chat().then(|| chat::server(self.device.clone(), seed, quirks))
    }

    /// What a process is told.
    pub(crate) fn config(&self, life: u64) -> Config {
        let mut config = self.basic_config(life);
        let files = self.files.as_ref().filter(|_| !self.serves_pool());
        config.engine.model = files.map(Files::model).unwrap_or_default();
        if self.is_minimal() {
            return config;
        }
        if let Some(site) = self.site() {
            (config.region, config.primary_region) =
                (site.name().into(), Site::North.name().into());
        }
        if self.serves_chat() {
            config.engine.upstream.url = "http://upstream".to_owned();
            config.engine.upstream.serves = chat::MODEL.to_owned();
        }
        if self.setup.has(Feature::Secure) {
            config.auth.admin_key = Key::Root.secret().fingerprint().parse().ok();
        }
        config.jobs.image_store_mb_max = self.setup.has(Feature::SmallStore).into();
        config.backup.every_s = self.shape.busy.map_or(30 + self.shape.seed % 30, |it| it.backup_s);
        config.backup.full_every_s = 2 * config.backup.every_s;
        config.backup.keep_full = keep_full(&self.shape);
        config.storage = self.bucket().map(|_| Default::default());
        config
    }

    pub(super) fn bucket(&self) -> Option<Bucket> {
        let bucket = self.setup.bucket.as_ref().filter(|_| !self.is_minimal())?;
        Some(bucket.for_writer(self.setup.cluster))
    }

    fn basic_config(&self, life: u64) -> Config {
        let mut config = Config::default();
        let member = |id| Member { id, address: address(id) };
        let is_spare = self.id > self.shape.peers;
        // It asks another one with each start, so that one that is down or gone keeps it out for a while only.
        let through = 1 + life % self.shape.peers;
        let heartbeat_ms = match self.shape.heartbeat_ms {
            0 => config.raft.heartbeat_ms,
            drawn => drawn,
        };
        config.node = if is_spare { 0 } else { self.id };
        config.cluster = CLUSTER.to_owned();
        config.join_through = if is_spare { address(through) } else { String::new() };
        config.witness = self.site() == Some(Site::Witness);
        config.cluster_token = CLUSTER_TOKEN.to_owned();
        config.listen.advertise = address(self.id);
        config.peers = (1..=self.shape.peers).filter(|_| !is_spare).map(member).collect();
        // The engine comes from outside.
        config.engine.enabled = false;
        config.raft = RaftTimers {
            heartbeat_ms,
            election_ms_min: 10 * heartbeat_ms / 3,
            election_ms_max: 6 * heartbeat_ms,
            snapshot_entries: self.shape.snapshot_entries,
            entries_kept: self.shape.snapshot_entries,
        };
        config.jobs.lease_ms = self.shape.lease_ms;
        config.jobs.checkpoint_steps = self.shape.checkpoint_steps;
        config
    }

    /// Makes the world of a process.
    pub(crate) fn outside(&self, life: u64, dial: Arc<dyn Dial>) -> Outside {
        self.disk.lie(self.plant == Some(Plant::LyingDisks));
        if self.plant == Some(Plant::LostVotes) {
            self.disk.forget(b"hvote");
        }
        Outside {
            clock: Arc::new(self.clock.clone()),
            entropy: self.entropy(life),
            dial,
            tls: None,
            store: Arc::new(self.disk.open()),
            shelf: self.image_store(),
            engine: self.engine(),
            files: self.files.as_ref().map(Files::data),
            blobs: self.bucket().map(|bucket| Arc::new(bucket) as _),
            models: None,
            features: self.level(),
            instruments: Instruments::default(),
        }
    }

    /// Makes the world and the options of an ephemeral worker's process.
    pub(super) fn worker(&self, life: u64, dial: Arc<dyn Dial>) -> (WorkerParts, WorkerOptions) {
        let clock = Arc::new(self.clock.clone());
        let mut parts = WorkerParts::new(dial, clock, self.entropy(life), self.engine());
        if let Some(files) = self.files.as_ref().filter(|_| !self.serves_pool()) {
            let (store, configured) = (files.data().join("models"), files.model());
            parts.models = ModelFiles::Directory { store, configured };
        }
        let has_key =
            self.setup.has(Feature::WorkerKeys) && self.id > *self.shape.workers().start();
        let credential = match has_key {
            _ if self.serves_pool() && self.id == self.shape.machines() => {
                Credential::Key(keys::secret(keys::POOL_KEY))
            }
            true => Credential::Key(self.setup.keyring.secret()),
            false => Credential::ClusterToken(CLUSTER_TOKEN.to_owned()),
        };
        let addresses = (1..=self.shape.endpoints()).map(address).collect();
        let mut options = WorkerOptions::new(addresses, credential);
        (options.host, options.slots) = (worker_host(self.id), Config::default().engine.slots);
        options.region = self.site().map(|site| site.name().into()).unwrap_or_default();
        (parts, options)
    }

    fn image_store(&self) -> Arc<dyn Shelf> {
        let images = self.shelf.clone();
        if !self.setup.has(Feature::Backlogs) && !self.setup.has(Feature::SmallDisks) {
            return Arc::new(images);
        }
        let has_quota = self.shape.seed.is_multiple_of(4);
        Arc::new(FillingShelf {
            images,
            is_full: self.is_store_full.clone(),
            is_small: self.is_disk_small.clone(),
            has_quota,
        })
    }

    fn entropy(&self, life: u64) -> Arc<dyn Entropy> {
        Arc::new(SimulatedEntropy::new(self.shape.seed ^ (self.id << 16) ^ life))
    }

    fn engine(&self) -> Option<Arc<dyn Engine>> {
        let is_forgetful = self.plant == Some(Plant::ForgetfulEngine);
        let step = Duration::from_millis(self.shape.step_ms);
        // A version from before pools has no engine for one.
        if self.serves_pool() && self.level() >= POOLS {
            let models = self.shape.pool_models(self.id);
            let has_random_default = self.setup.has(Feature::Backlogs);
            let engine = PoolEngine::new(step, self.device.clone(), models, has_random_default);
            return Some(Arc::new(engine));
        }
        let engine = HostEngine::new(step, self.device.clone(), is_forgetful);
        self.generates().then(|| Arc::new(engine) as _)
    }
}

fn timed_disk(seed: u64) -> SimulatedDisk {
    let disk = SimulatedDisk::new(seed);
    disk.slow(0);
    disk
}
