//! No result names an ephemeral worker as a holder, and usage counts each job with output once.

use atelier_state::fleet::FleetChange;
use atelier_state::usage::DAY_MS;
use atelier_state::{Command, JobId, NodeId, Phase, Reply, State, features};
use std::collections::{BTreeMap, BTreeSet};

/// Follows the enrollments and the results in a log.
#[derive(Debug, Default)]
pub(crate) struct Results {
    /// Every node that has ever been an ephemeral worker.
    ephemeral: BTreeSet<NodeId>,
    /// The jobs that delivered output, and their images, by day and tenant.
    usage: BTreeMap<(u64, String), (u64, u64)>,
    /// The requests to served models that have succeeded or were charged.
    requests: BTreeSet<JobId>,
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
            (Command::ChangeFleet(FleetChange::Enroll(_)), Reply::NodeAllocated { node }) => {
                self.ephemeral.insert(*node);
                return Ok(false);
            }
            (Command::Cancel(cancel), Reply::Done) if is_metered(command) => {
                let Some(job) = after.job(cancel.job) else { return Ok(false) };
                let images = job.cancel_cause().map_or(0, |cause| cause.finished_images().len());
                if images > 0 {
                    self.count(cancel.finished_ms, &job.submit.tenant, images);
                }
                return Ok(false);
            }
            (Command::Charge(charge), Reply::Done) => {
                if self.requests.insert(charge.job) {
                    self.count(charge.finished_ms, &charge.tenant, 0);
                }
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
            let is_charged = job.submit.is_transient() && !self.requests.insert(complete.job);
            if !is_charged {
                // A workflow's manifest is no image.
                let images = job.artifacts.len() - usize::from(job.submit.is_workflow());
                self.count(complete.finished_ms, &job.submit.tenant, images);
            }
        }
        Ok(self.ephemeral.contains(&lease.node))
    }

    fn count(&mut self, finished_ms: u64, tenant: &str, images: usize) {
        let totals = self.usage.entry((finished_ms / DAY_MS, tenant.to_owned())).or_default();
        *totals = (totals.0 + 1, totals.1 + images as u64);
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

fn is_metered(command: &Command) -> bool {
    match command {
        Command::OnBehalfOf(_, command) => is_metered(command),
        command => matches!(command, Command::Metered(..)),
    }
}
