//! No result names an ephemeral worker as a holder, and usage counts each succeeded job once.

use atelier_state::fleet::FleetChange;
use atelier_state::usage::DAY_MS;
use atelier_state::{Command, NodeId, Phase, Reply, State, features};
use std::collections::{BTreeMap, BTreeSet};

/// Follows the joins and the results in a log.
#[derive(Debug, Default)]
pub(crate) struct Results {
    /// Every node that has ever been an ephemeral worker.
    ephemeral: BTreeSet<NodeId>,
    /// Succeeded jobs and their images, by day and tenant.
    usage: BTreeMap<(u64, String), (u64, u64)>,
}

impl Results {
    /// Checks an applied command, and returns whether it is the result of an ephemeral worker.
    ///
    /// # Errors
    /// An image counts on an ephemeral worker's copy, or has no copy.
    pub(crate) fn see(
        &mut self,
        (command, reply): (&Command, &Reply),
        (before, after): (&State, &State),
    ) -> Result<bool, String> {
        let complete = match (command.action(), reply) {
            (Command::ChangeFleet(FleetChange::Join { .. }), Reply::NodeAllocated { node }) => {
                self.ephemeral.insert(*node);
                return Ok(false);
            }
            (Command::Complete(complete), _) => complete,
            _ => return Ok(false),
        };
        let lease = before.job(complete.job).and_then(|job| job.lease());
        let succeeded = after.job(complete.job).filter(|job| job.phase == Phase::Succeeded);
        let Some((lease, job)) = lease.zip(succeeded) else { return Ok(false) };
        for holders in job.artifacts.iter().map(|image| &image.holders) {
            if holders.is_empty() || holders.iter().any(|node| self.ephemeral.contains(node)) {
                return Err(format!(
                    "the image of job {} is held by {holders:?}; {:?} are ephemeral",
                    complete.job, self.ephemeral
                ));
            }
        }
        if before.features() >= features::FLEET {
            let key = (complete.finished_ms / DAY_MS, job.submit.tenant.to_string());
            let (jobs, images) = self.usage.entry(key).or_default();
            *jobs += 1;
            *images += job.artifacts.len() as u64;
        }
        Ok(self.ephemeral.contains(&lease.node))
    }

    /// Compares the usage totals of the final state with the results that were seen.
    ///
    /// # Errors
    /// They differ.
    pub(crate) fn check_usage(&self, state: &State) -> Result<(), String> {
        let mut found = BTreeMap::new();
        for (day, tenants) in &state.usage().days {
            for (tenant, totals) in tenants {
                found.insert((*day, tenant.to_string()), (totals.jobs, totals.images));
            }
        }
        super::ensure(found == self.usage, || {
            format!("jobs and images by day and tenant are {found:?}, expected {:?}", self.usage)
        })
    }
}
