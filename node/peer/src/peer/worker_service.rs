//! Composes the service that ephemeral workers attach to.

use super::Shared;
use atelier_api::{Gateway, Leader};
use atelier_auth::Authenticator;
use atelier_cluster::worker::Assignment;
use atelier_fleet::service::{Host, ServiceParts, WorkerService};
use atelier_metrics::metrics::Metrics;
use atelier_proto::peer::v1::AttemptTimes;
use atelier_state::LogIndex;
use futures_util::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tonic::Status;

/// For the leader to name its read index.
const READ_INDEX_WAIT: Duration = Duration::from_secs(2);

struct ThisNode {
    authenticator: Authenticator,
    leader: Leader,
    metrics: Arc<Metrics>,
    leaving: watch::Receiver<bool>,
}

impl Shared {
    pub(super) fn worker_service(&self, gateway: &Gateway) -> WorkerService {
        let Shared { config, outside, .. } = self;
        let host = ThisNode {
            authenticator: gateway.authenticator().clone(),
            leader: self.way_to_leader(),
            metrics: self.metrics.clone(),
            leaving: self.phases.leaving.subscribe(),
        };
        let mut parts = ServiceParts::new(
            Arc::new(host),
            self.log.clone(),
            self.proposer.clone(),
            self.liveness.clone(),
            (self.artifacts.clone(), self.checkpoints.clone()),
            outside.clock.clone(),
            outside.entropy.clone(),
        );
        (parts.board, parts.models) = (self.board.clone(), self.models.clone());
        (parts.cluster, parts.is_witness) = (config.cluster.clone(), config.witness);
        parts.checkpoint_steps = config.jobs.checkpoint_steps;
        WorkerService::new(parts)
    }
}

impl Host for ThisNode {
    fn is_node_credential(&self, text: &str) -> bool {
        self.authenticator.is_node_credential(text)
    }

    fn is_leaving(&self) -> bool {
        *self.leaving.borrow()
    }

    fn read_index(&self) -> BoxFuture<'_, Result<LogIndex, Status>> {
        Box::pin(self.leader.last_index(READ_INDEX_WAIT))
    }

    fn record_lease(&self, assignment: &Assignment) {
        self.metrics.began(assignment, self.leader.clock.wall_ms());
    }

    fn record_workers(&self, finished: &[AttemptTimes], restarts: u64) {
        self.metrics.record_workers(finished, restarts);
    }
}
