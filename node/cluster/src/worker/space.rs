//! Reports a member's space for results while it is scarce, so that jobs wait instead of running in
//! vain.

use super::SupervisorParts;
use atelier_state::cluster::ClusterChange;
use atelier_state::space::Space;
use atelier_state::{Command, NodeId, features};
use std::convert::Infallible;
use std::time::Duration;

/// Between two measurements.
const POLL: Duration = Duration::from_secs(1);
/// A figure is reported again when it is off by one part in so many.
const PRECISION_PARTS: u64 = 8;

/// Reports until it is dropped.
pub(super) async fn keep_reporting(node: NodeId, parts: SupervisorParts) -> Infallible {
    let (view, status) = (parts.log.view_handle(), parts.log.status());
    loop {
        parts.clock.sleep(POLL).await;
        let measured = parts.artifacts.space().await;

        let is_due = {
            let state = view.state();
            state.features() >= features::RESILIENCE
                && state.node(node).is_some()
                && status.borrow().follows_closely()
                && differs(state.space_of(node), measured)
        };
        if !is_due {
            continue;
        }

        let report = Command::ChangeCluster(ClusterChange::ReportSpace(node, measured));
        if let Err(error) = parts.proposer.propose(report).await {
            tracing::debug!(%error, "cannot report the free disk space");
        }
    }
}

fn differs(known: Space, measured: Space) -> bool {
    let disk_differs = match (known.free_bytes, measured.free_bytes) {
        (Some(known), Some(measured)) => {
            known.abs_diff(measured) > known.max(measured) / PRECISION_PARTS
        }
        (known, measured) => known != measured,
    };
    disk_differs
        || (known.full_store_bytes, known.is_bounded)
            != (measured.full_store_bytes, measured.is_bounded)
}
