//! Composes a node's backups to a directory and to object storage.

use super::Outside;
use crate::config::Config;
use atelier_artifacts::Artifacts;
use atelier_artifacts::models::Models;
use atelier_backup::{BackupParts, Backups, BucketBackups, BucketParts};
use atelier_cluster::liveness::LivenessTable;
use atelier_cluster::models::is_first_model_pending;
use atelier_cluster::proposer::Proposer;
use atelier_metrics::metrics::Metrics;
use atelier_ports::Log;
use atelier_raft::RaftNode;
use atelier_state::{Node, NodeId, State};
use std::path::PathBuf;
use std::sync::Arc;

/// The destinations that the configuration enables.
pub(super) struct Destinations {
    pub(super) directory: Option<Arc<Backups>>,
    pub(super) bucket: Option<Arc<BucketBackups>>,
}

impl Destinations {
    pub(super) fn new(
        config: &Config,
        outside: &Outside,
        (raft, proposer): (&RaftNode, &Proposer),
        (artifacts, models): (&Arc<Artifacts>, &Option<Arc<Models>>),
        metrics: &Arc<Metrics>,
        liveness: &Arc<LivenessTable>,
    ) -> Destinations {
        let (settings, cluster) = (&config.backup, &config.cluster);
        let parts = |place: PathBuf| {
            let metrics = metrics.clone();
            BackupParts {
                artifacts: artifacts.clone(),
                status: raft.status(),
                view: raft.view(),
                clock: outside.clock.clone(),
                told: Arc::new(move |newest_ms| metrics.backed_up(&place, newest_ms)),
            }
        };
        let directory = settings.has_directory().then(|| {
            let data = outside.files.clone().filter(|it| *it == config.data);
            Backups::new(parts(settings.directory.clone()), settings.clone(), cluster.clone())
                .with_models(models.clone())
                .with_records(data, super::archive::propose_with(proposer.clone()))
        });
        let store = outside.blobs.clone().filter(|_| config.backs_up_to_storage());
        let bucket = store.map(|store| {
            let (parts, metrics) = (parts(store.location().into()), metrics.clone());
            let report = Box::new(move |standing: &_| metrics.backed_up_to_storage(standing));
            let bucket = BucketParts { store, models: models.clone(), report };
            let engine = super::upstream::image_engine(config, outside);
            let (liveness, clock) = (liveness.clone(), outside.clock.clone());
            let status = raft.status();
            let is_pending = move |state: &State| {
                // Only the leader receives heartbeats.
                let liveness = liveness.get();
                let runs_engine = |node| liveness.vitals(clock.now(), node).memory > 0;
                // The state shows nothing of a member's engine until that member has registered.
                let is_starting = |node: &NodeId| {
                    !state.node(*node).is_some_and(Node::is_registered)
                        && liveness.is_alive(clock.now(), *node)
                };
                let may_bring_model = state.registry().active.is_none()
                    && status.borrow().addresses.keys().any(is_starting);
                may_bring_model || is_first_model_pending(state, engine.as_deref(), runs_engine)
            };
            BucketBackups::new(parts, bucket, settings.clone(), cluster.clone())
                .with_pending_model(is_pending)
        });
        Destinations { directory: directory.map(Arc::new), bucket: bucket.map(Arc::new) }
    }
}
