//! Starts a node's Raft member, and gives up leadership.

use super::founding::forms_the_cluster;
use super::{Outside, StartError, bootstrap};
use crate::config::Config;
use atelier_metrics::metered::MeteredStore;
use atelier_metrics::metrics::Metrics;
use atelier_ports::{Clock, Log};
use atelier_raft::{RaftNode, RaftOptions, TransferError};
use atelier_state::NodeId;
use std::sync::Arc;
use std::time::Duration;

/// The timeout of a leadership transfer, which takes some milliseconds. When all nodes stop at once,
/// none takes over.
const TRANSFER_MAX: Duration = Duration::from_secs(1);

/// Starts Raft on a store that is measured.
///
/// # Errors
/// When the store cannot be opened, and as [`bootstrap::check_founders`] where a cluster would be formed.
pub(super) async fn start_raft(
    config: &Config,
    outside: &Outside,
    has_own_threads: bool,
    metrics: Arc<Metrics>,
) -> Result<RaftNode, StartError> {
    let mut options = raft_options(config);
    if !has_own_threads {
        options.threads = 0;
    }

    let store = Arc::new(MeteredStore {
        inner: outside.store.clone(),
        metrics,
        clock: outside.clock.clone(),
    });
    let raft = RaftNode::start(options, store, outside.dial.clone(), &*outside.entropy).await?;

    if let Err(refused) = bootstrap::check_founders(config)
        && forms_the_cluster(config)
        && !raft.is_initialized().await
    {
        raft.shutdown().await;
        return Err(refused.into());
    }
    Ok(raft)
}

pub(super) fn raft_options(config: &Config) -> RaftOptions {
    let (node, cluster) = (NodeId(config.node), config.cluster.clone());
    RaftOptions {
        heartbeat_ms: config.raft.heartbeat_ms,
        election_ms_min: config.raft.election_ms_min,
        election_ms_max: config.raft.election_ms_max,
        snapshot_entries: config.raft.snapshot_entries,
        entries_kept: config.raft.entries_kept,
        ..RaftOptions::new(node, cluster, config.advertised())
    }
}

/// Transfers leadership to the most suitable voter, if there is one, and logs the outcome.
pub(super) async fn transfer_leadership(
    raft: &RaftNode,
    clock: &dyn Clock,
    unresponsive: impl IntoIterator<Item = NodeId>,
) {
    let mut avoided = raft.view_handle().get().unfit_to_lead();
    avoided.extend(unresponsive);

    let begun = clock.now();
    match clock.timeout(TRANSFER_MAX, raft.hand_over(&avoided)).await {
        Some(Ok(leader)) => {
            let elapsed_ms = clock.now().saturating_sub(begun).as_millis();
            tracing::info!(leader = leader.0, elapsed_ms, "transferred leadership");
        }
        Some(Err(TransferError::NoHeir | TransferError::Silent(_))) => {}
        Some(Err(error)) => tracing::warn!(%error, "leadership transfer failed"),
        None => tracing::warn!("leadership transfer timed out"),
    }
}
