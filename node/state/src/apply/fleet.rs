//! Applies changes of the fleet, and the joins of learners that old logs hold.

use crate::capacity::AWAITED_WORKER;
use crate::command::AllocateNode;
use crate::fleet::{FleetChange, ModelDefaults};
use crate::regions::REGION_LABEL;
use crate::registry::RegistryRefusal;
use crate::reply::{LogIndex, Refusal, Reply};
use crate::state::State;
use std::sync::Arc;

impl State {
    pub(super) fn change_fleet(
        &mut self,
        index: LogIndex,
        change: &FleetChange,
    ) -> Result<Reply, Refusal> {
        match change {
            FleetChange::Join { address, region, nonce } => {
                self.join(index, address, region, *nonce)
            }
            FleetChange::Enroll(enrollment) => self.enroll(index, enrollment),
            FleetChange::CreateKey(key, author) => self.create_worker_key(index, key, author),
            FleetChange::RevokeKey(id, author) => Ok(self.revoke_worker_key(index, *id, author)),
            FleetChange::SetDefaults(label, defaults) => self.set_defaults(label, *defaults),
            FleetChange::ReportMemory(node, memory) => {
                if *node != AWAITED_WORKER && self.node(*node).is_none() {
                    return Err(Refusal::UnknownNode);
                }
                self.record_memory(*node, memory);
                Ok(Reply::Done)
            }
        }
    }

    fn join(
        &mut self,
        index: LogIndex,
        address: &str,
        region: &str,
        nonce: u64,
    ) -> Result<Reply, Refusal> {
        let earlier = self.nodes().find(|(id, node)| {
            node.address == address && self.fleet.ephemeral.get(id) == Some(&nonce)
        });
        if let Some((node, _)) = earlier {
            return Ok(Reply::NodeAllocated { node });
        }
        let reply = self.allocate_node(index, &AllocateNode { address: address.to_owned() })?;
        let Reply::NodeAllocated { node } = reply else { unreachable!("an id was allocated") };
        if !region.is_empty() {
            let labels = &mut self.nodes.get_mut(&node).expect("it was allocated").labels;
            labels.insert(REGION_LABEL.to_owned(), region.to_owned());
        }
        let fleet = Arc::make_mut(&mut self.fleet);
        fleet.ephemeral.insert(node, nonce);
        fleet.is_used = true;
        Ok(reply)
    }

    fn set_defaults(&mut self, label: &str, defaults: ModelDefaults) -> Result<Reply, Refusal> {
        let versions = &self.registry.versions;
        let is_known = |label: &str| versions.iter().any(|it| **it.manifest.label() == *label);
        if !is_known(label) {
            return Err(RegistryRefusal::UnknownVersion.into());
        }
        let fleet = Arc::make_mut(&mut self.fleet);
        fleet.defaults.retain(|label, _| is_known(label));
        fleet.defaults.insert(label.to_owned(), defaults);
        Ok(Reply::Done)
    }
}
