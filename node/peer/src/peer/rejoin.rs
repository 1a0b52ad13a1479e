//! Lets a node that has joined with an empty disk take the place of the member that it succeeds.

use super::{Shared, Stage};
use crate::config::Config;
use atelier_api::Gateway;
use atelier_ports::{Log, RaftStatus};
use atelier_state::NodeId;
use std::sync::Arc;
use std::time::Duration;

/// Between two tries. The first ones fail while the node catches up, or data is being copied.
const RETRY: Duration = Duration::from_secs(1);
/// The tries between two warnings.
const WARN_EVERY: u32 = 10;

impl Shared {
    pub(super) fn start_rejoin(&self, gateway: Arc<Gateway>) {
        if !self.config.rejoin {
            return;
        }

        let (config, mut status) = (self.config.clone(), self.raft.status());
        self.tasks.spawn_loop(Stage::Loops, "rejoin", async move {
            let is_here =
                |it: &RaftStatus| it.addresses.get(&it.node) == Some(&config.advertised());
            drop(status.wait_for(is_here).await);

            for round in 1.. {
                let Some(member) = predecessor(&config, &status.borrow()) else { break };
                if let Err(refusal) = gateway.members.take_place_of(member).await
                    && round % WARN_EVERY == 0
                {
                    let reason = refusal.message();
                    tracing::warn!(%member, reason, "this node has not replaced the member yet");
                }
                gateway.clock().sleep(RETRY).await;
            }
            std::future::pending().await
        });
    }
}

/// Returns the earlier member whose place this node has yet to take.
pub(super) fn predecessor(config: &Config, status: &RaftStatus) -> Option<NodeId> {
    let own = config.advertised();
    let mut earlier = status.addresses.range(..status.node).filter(|_| config.rejoin);
    let found = earlier.find(|(node, address)| node.0 == config.replaces || **address == own);
    found.map(|(node, _)| *node)
}
