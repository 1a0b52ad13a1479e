//! Admits ephemeral workers.

use crate::error::unavailable;
use crate::messages::errors;
use crate::{Gateway, convert};
use atelier_ports::members::Change;
use atelier_proto::peer::v1::JoinFleet;
use atelier_state::fleet::FleetChange;
use atelier_state::{Command, NodeId, State, features};
use std::time::Duration;
use tonic::{Code, Status};

impl Gateway {
    /// Adds an ephemeral worker as a learner. A repeat finishes what an interrupted call began.
    pub(crate) async fn add_ephemeral(
        &self,
        worker: JoinFleet,
        deadline: Duration,
    ) -> Result<NodeId, Status> {
        let address = convert::address(&worker.address)?;
        self.know_the_newest(deadline).await?;
        let state = self.view().state;
        if state.features() < features::FLEET {
            // A new cluster raises its level within seconds, so the worker retries.
            let level = errors::ephemeral_needs_level(features::FLEET, state.features());
            return Err(unavailable(vec![level, errors::feature_level_rises()], None));
        }
        // Copies that are meant for that member would reach the worker.
        let taken =
            state.nodes().find(|(id, it)| it.address == address && !state.is_ephemeral(*id));
        if let Some((node, _)) = taken {
            return Err(errors::address_in_use(node, address).status(Code::FailedPrecondition));
        }
        let region = convert::or_default(worker.region, self.default_region(&state));
        drop(state);
        let join = FleetChange::Join { address: address.clone(), region, nonce: worker.nonce };
        let node = self.allocate(Command::ChangeFleet(join), &address, deadline).await?;
        let change = Change::AddLearner(node, address);
        self.parts.leader.change(&change, false, deadline).await.map_err(|status| {
            // The refusals of a new learner pass: another change is under way.
            let is_busy = status.code() == Code::FailedPrecondition;
            if is_busy {
                unavailable(errors::leader_unavailable(status.message()), None)
            } else {
                status
            }
        })?;
        tracing::info!(%node, address = worker.address, "an ephemeral worker has joined");
        Ok(node)
    }

    /// A worker is most likely near the node that it joins through, unless that is a witness.
    fn default_region(&self, state: &State) -> String {
        let own = state.node(self.raft_status().node).filter(|node| !node.witness);
        own.and_then(|node| node.region()).unwrap_or(&state.regions().active).to_owned()
    }
}
