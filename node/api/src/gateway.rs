//! Composes the services of one node.

use crate::erasures::Erasures;
use crate::mute::Mute;
use crate::services::{
    Access, Adapters, Admission, Archive, Backups, Comfy, Diagnostics, Imports, Inputs, Inventory,
    Jobs, Members, Models, Muting, PoolCatalogs, Pools, Regions, Replica, Requests, Resolver,
    Results, Served, Settings, Submissions, Usage, Webhooks,
};
use crate::{Examined, JobNotifier, Leader};
use atelier_artifacts::Artifacts;
use atelier_artifacts::checkpoints::Checkpoints;
use atelier_auth::Authenticator;
use atelier_cluster::progress::ProgressFollower;
use atelier_cluster::proposer::Proposer;
use atelier_cluster::traces::Tracer;
use atelier_cluster::waiters::AwaitedJobs;
use atelier_metrics::metrics::Metrics;
use atelier_ports::archive::ArchiveService;
use atelier_ports::backups::{BackupService, BucketBackupService};
use atelier_ports::maintenance::Upkeep;
use atelier_ports::relay::Relays;
use atelier_ports::view::ViewHandle;
use atelier_ports::{Clock, Entropy, Log};
use atelier_state::erasure::Erasures as Erasing;
use std::sync::Arc;
use tokio::sync::watch as channel;

/// What a [`Gateway`] is built from.
#[derive(Clone)]
pub struct GatewayParts {
    /// The replicated log.
    pub log: Arc<dyn Log>,
    /// Checks credentials and permissions.
    pub authenticator: Authenticator,
    /// Proposes commands.
    pub proposer: Proposer,
    /// Notifies the watchers of jobs.
    pub lookout: Arc<JobNotifier>,
    /// Follows the progress of jobs on their workers.
    pub progress: ProgressFollower,
    /// The artifact store.
    pub artifacts: Arc<Artifacts>,
    /// The checkpoints of running jobs.
    pub checkpoints: Arc<Checkpoints>,
    /// The store of model files and LoRAs; `None` in a simulation, which has no files.
    pub models: Option<Arc<atelier_artifacts::models::Models>>,
    /// The jobs that clients of this node wait for.
    pub awaited: Arc<AwaitedJobs>,
    /// The requests for served models whose clients are connected to this node.
    pub relays: Arc<Relays>,
    /// Reaches the leader.
    pub leader: Leader,
    /// The node's clock.
    pub clock: Arc<dyn Clock>,
    /// Random numbers.
    pub entropy: Arc<dyn Entropy>,
    /// Snapshots and state digests.
    pub upkeep: Arc<dyn Upkeep>,
    /// What the diagnostics inspect.
    pub examined: Examined,
    /// `None` on a node without a backup directory.
    pub backups: Option<Arc<dyn BackupService>>,
    /// `None` on a node that does not back up to object storage.
    pub bucket_backups: Option<Arc<dyn BucketBackupService>>,
    /// The archive of kept results; `None` on a node without object storage.
    pub archive: Option<Arc<dyn ArchiveService>>,
    /// The node's metrics.
    pub metrics: Arc<Metrics>,
    /// Creates spans.
    pub tracer: Tracer,
    /// True once the node begins to shut down: watchers are sent to another one.
    pub leaving: channel::Receiver<bool>,
    /// True once it holds no request open, not even for clients that know no other node.
    pub closing: channel::Receiver<bool>,
    /// From the configuration; it holds until the cluster has settings.
    pub attempts_max: u32,
    /// The host names of the web UI, from the configuration.
    pub hosts: Vec<String>,
    /// Bytes of unfinished jobs above which new ones are refused.
    pub unfinished_bytes_max: u64,
}

/// The client operations of one node, as a set of [services](crate::services).
#[expect(missing_docs, reason = "each field's type describes it")]
pub struct Gateway {
    pub replica: Arc<Replica>,
    pub requests: Arc<Requests>,
    pub access: Arc<Access>,
    pub members: Members,
    pub regions: Regions,
    pub muting: Muting,
    pub backups: Backups,
    pub usage: Arc<Usage>,
    pub inventory: Arc<Inventory>,
    pub diagnostics: Diagnostics,
    pub webhooks: Arc<Webhooks>,
    pub archive: Arc<Archive>,
    pub settings: Settings,
    pub results: Arc<Results>,
    pub models: Arc<Models>,
    pub adapters: Arc<Adapters>,
    pub inputs: Arc<Inputs>,
    pub imports: Imports,
    pub jobs: Arc<Jobs>,
    pub admission: Arc<Admission>,
    pub resolver: Arc<Resolver>,
    pub submissions: Arc<Submissions>,
    pub served: Arc<Served>,
    pub catalogs: Arc<PoolCatalogs>,
    pub pools: Arc<Pools>,
    pub comfy: Arc<Comfy>,
    pub(crate) erasures: Erasures,
    pub(crate) parts: GatewayParts,
}

/// What every service is built from. A service clones the parts that it uses.
pub(crate) struct Common<'a> {
    pub(crate) parts: &'a GatewayParts,
    pub(crate) replica: &'a Arc<Replica>,
    pub(crate) requests: &'a Arc<Requests>,
}

impl Gateway {
    /// Creates the gateway of a node.
    pub fn new(parts: GatewayParts) -> Gateway {
        parts.metrics.observe_artifacts(&parts.artifacts);
        parts.metrics.observe_workers(&parts.leader.liveness, &parts.clock);
        parts.metrics.observe_backups(parts.backups.as_ref(), parts.bucket_backups.as_ref());
        Gateway::compose(parts)
    }

    /// Builds the services. Each uses only those before it.
    pub(crate) fn compose(parts: GatewayParts) -> Gateway {
        let replica = Replica::new(&parts);
        let requests = Requests::new(&parts, &replica);
        let common = Common { parts: &parts, replica: &replica, requests: &requests };

        let access = Access::new(&common);
        let members = Members::new(&common);
        let regions = Regions::new(&common);
        let muting = Muting::new(&common);
        let backups = Backups::new(&common);
        let usage = Usage::new(&common);
        let inventory = Inventory::new(&common);
        let diagnostics = Diagnostics::new(&common, &access, &usage, &inventory);

        let webhooks = Webhooks::new(&common);
        let archive = Archive::new(&common);
        let erasures = Erasures::new(&common, &archive);
        let settings = Settings::new(&common, &webhooks, &archive);
        let results = Results::new(&common, &archive);
        let models = Models::new(&common);
        let adapters = Adapters::new(&common, &models);
        let inputs = Inputs::new(&common, &results, &models);
        let imports = Imports::new(&common, &models, &adapters, &inputs);

        let jobs = Jobs::new(&common, &archive, &models);
        let admission = Admission::new(&common, &webhooks, &archive);
        let resolver = Resolver::new(&common, &archive, &models, &adapters, &inputs);
        let submissions = Submissions::new(&common, &results, &jobs, &admission, &resolver);
        let served = Served::new(&common, &admission);
        let catalogs = PoolCatalogs::new(&common);
        let pools =
            Pools::new(&common, &webhooks, &archive, &inputs, &results, &admission, &catalogs);
        let comfy = Comfy::new(&common, &results, &inputs, &jobs, &admission, &pools);

        Gateway {
            replica,
            requests,
            access,
            members,
            regions,
            muting,
            backups,
            usage,
            inventory,
            diagnostics,
            webhooks,
            archive,
            settings,
            results,
            models,
            adapters,
            inputs,
            imports,
            jobs,
            admission,
            resolver,
            submissions,
            served,
            catalogs,
            pools,
            comfy,
            erasures,
            parts,
        }
    }

    /// Counts finished jobs, drops idle searches, and empties the caches of searches and thumbnails
    /// when an erasure begins or ends. Never returns.
    pub async fn follow_state(&self) {
        let (mut view, mut erasures) = (ViewHandle::from(self.parts.log.view()), Erasing::new());
        while view.changed().await.is_ok() {
            let state = view.get_and_mark_seen().state;
            self.parts.metrics.count_finished(&state);
            self.jobs.searches.expire(self.parts.clock.now());

            let current = &state.cluster().erasures;
            if !current.ptr_eq(&erasures) && !current.keys().eq(erasures.keys()) {
                self.jobs.searches.clear();
                self.results.thumbnails.clear();
            }
            erasures = current.clone();
        }
        std::future::pending().await
    }

    /// Returns the node's clock.
    pub fn clock(&self) -> &Arc<dyn Clock> {
        &self.parts.clock
    }

    /// Returns the node's source of random numbers.
    pub fn entropy(&self) -> &Arc<dyn Entropy> {
        &self.parts.entropy
    }

    /// Returns the node's metrics.
    pub fn metrics(&self) -> &Arc<Metrics> {
        &self.parts.metrics
    }

    /// Returns the node's tracer.
    pub fn tracer(&self) -> &Tracer {
        &self.parts.tracer
    }

    /// Whether the node serves TLS.
    pub fn has_tls(&self) -> bool {
        self.parts.examined.tls.is_some()
    }

    /// Whether `listen.hosts` contains a host name.
    pub fn lists_host(&self, host: &str) -> bool {
        self.parts.hosts.iter().any(|listed| listed == host)
    }

    /// Returns the node's authenticator.
    pub fn authenticator(&self) -> &Authenticator {
        &self.parts.authenticator
    }

    /// Uses the mute that the node's outgoing connections obey.
    #[must_use]
    pub fn with_mute(mut self, mute: Mute) -> Gateway {
        self.muting.mute = mute;
        self
    }

    /// Sets the configuration key `primary_region`, which the diagnostics check for a typing error.
    #[must_use]
    pub fn with_configured_primary(mut self, region: &str) -> Gateway {
        region.clone_into(&mut self.diagnostics.configured_primary);
        self
    }

    /// Sets the configuration key `learners`. The diagnostics check that they are in this cluster.
    #[must_use]
    pub fn with_configured_learners(mut self, addresses: &[String]) -> Gateway {
        addresses.clone_into(&mut self.diagnostics.configured_learners);
        self
    }
}
