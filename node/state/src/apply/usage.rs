//! Counts succeeded jobs for their tenants.

use crate::command::Complete;
use crate::features;
use crate::mutants::FeatureBug;
use crate::state::State;
use crate::usage::{Consumption, DAY_MS, Totals};
use std::sync::Arc;

impl State {
    pub(super) fn count_usage(&mut self, complete: &Complete, consumed: Consumption) {
        if self.features.0 < features::FLEET {
            return;
        }
        let job = self.indexed(&complete.job);
        // A later attempt may have resumed from a checkpoint, and would seem fast.
        let is_sample = job.leases == 1 && consumed.pixel_steps > 0;
        let jobs = if FeatureBug::UsageCountsAttempts.is_on() { job.leases.into() } else { 1 };
        let tenant = Arc::clone(&job.submit.tenant);
        let totals = Totals::new(jobs, complete.artifacts.len() as u64, consumed);
        self.usage.record(complete.finished_ms / DAY_MS, &tenant, &totals);
        if is_sample {
            self.usage.speed.record(consumed);
        }
    }
}
