//! What of a machine outlives its processes, and the world that it makes for each of them.

use super::Plant;
use super::clock::HostClock;
use super::engine::{Device, HostEngine};
use super::loaded::Loaded;
use super::model_store::MemoryModels;
use super::plan::Shape;
use super::sites::Site;
use super::versions;
use crate::world::{Failure, Rng, SimulatedDisk, SimulatedEntropy};
use atelier_peer::config::{Config, EngineSettings, Jobs, Listen, Member, RaftTimers};
use atelier_peer::peer::{Instruments, Outside};
use atelier_peer::ports::model_store::ModelStore;
use atelier_peer::ports::shelf::{MemoryShelf, Shelf};
use atelier_peer::ports::{Dial, Tree};
use atelier_peer::tasks::Group;
use atelier_state::Digest;
use atelier_state::limits::FEATURES;
use futures_util::FutureExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

/// The cluster's name.
const CLUSTER: &str = "simulated";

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
    shelf: MemoryShelf,
    /// `None` in a plan without model versions.
    models: Option<MemoryModels>,
}

/// The address that a peer is called by.
pub(crate) fn address(id: u64) -> String {
    format!("http://peer-{id}:7861")
}

impl Hardware {
    pub(crate) fn new(id: u64, shape: &Shape, plant: Option<Plant>, clock: HostClock) -> Hardware {
        let configured = versions::configured(id, shape);
        let rng = Rng::of(shape.seed, &format!("model store {id}"));
        let models = shape.versioned.then(|| MemoryModels::new(rng, configured.as_ref()));
        let model = match shape.versioned {
            true => configured.map_or(Loaded::Nothing, Loaded::Configured),
            false => Loaded::Unversioned,
        };
        Hardware {
            id,
            models,
            disk: timed_disk(shape.seed ^ (id << 32)),
            shelf: MemoryShelf::new(Arc::new(clock.clone())),
            clock,
            device: Device::new(id % shape.classes.max(1), model),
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

    /// What a process is told.
    pub(crate) fn config(&self, life: u64) -> Config {
        let Config { listen, raft, jobs, engine, .. } = Config::default();
        let member = |id| Member { id, address: address(id) };
        let is_spare = self.id > self.shape.peers;
        // It asks another one with each start, so that one that is down or gone keeps it out for a while only.
        let through = 1 + life % self.shape.peers;
        let heartbeat_ms = match self.shape.heartbeat_ms {
            0 => raft.heartbeat_ms,
            drawn => drawn,
        };
        Config {
            node: if is_spare { 0 } else { self.id },
            cluster: CLUSTER.to_owned(),
            join_through: if is_spare { address(through) } else { String::new() },
            witness: self.site() == Some(Site::Witness),
            region: self.site().map_or("", Site::name).to_owned(),
            primary_region: self.site().map_or("", |_| Site::North.name()).to_owned(),
            cluster_token: "a-token-of-the-simulation".to_owned(),
            listen: Listen { advertise: address(self.id), ..listen },
            peers: if is_spare { Vec::new() } else { (1..=self.shape.peers).map(member).collect() },
            // The engine comes from outside.
            engine: EngineSettings { enabled: false, ..engine },
            raft: RaftTimers {
                heartbeat_ms,
                election_ms_min: 10 * heartbeat_ms / 3,
                election_ms_max: 6 * heartbeat_ms,
                snapshot_entries: self.shape.snapshot_entries,
                entries_kept: self.shape.snapshot_entries,
            },
            jobs: Jobs {
                lease_ms: self.shape.lease_ms,
                checkpoint_steps: self.shape.checkpoint_steps,
                ..jobs
            },
            ..Config::default()
        }
    }

    /// Makes the world of a process.
    pub(crate) fn outside(&self, life: u64, dial: Arc<dyn Dial>) -> Outside {
        let is_forgetful = self.plant == Some(Plant::ForgetfulEngine);
        let step = Duration::from_millis(self.shape.step_ms);
        let engine = HostEngine::new(step, self.device.clone(), self.models.clone(), is_forgetful);
        self.disk.lie(self.plant == Some(Plant::LyingDisks));
        if self.plant == Some(Plant::LostVotes) {
            self.disk.forget(b"hvote");
        }
        Outside {
            clock: Arc::new(self.clock.clone()),
            entropy: Arc::new(SimulatedEntropy::new(self.shape.seed ^ (self.id << 16) ^ life)),
            dial,
            tls: None,
            store: Arc::new(self.disk.open()),
            shelf: Arc::new(self.shelf.clone()),
            engine: (self.site() != Some(Site::Witness)).then(|| Arc::new(engine) as _),
            files: None,
            blobs: None,
            models: self.models.clone().map(|models| Arc::new(models) as Arc<dyn ModelStore>),
            features: self.level(),
            instruments: Instruments::default(),
        }
    }
}

fn timed_disk(seed: u64) -> SimulatedDisk {
    let disk = SimulatedDisk::new(seed);
    disk.slow(0);
    disk
}
