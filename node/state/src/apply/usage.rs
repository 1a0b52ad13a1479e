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
        let is_sample = job.leases == 1 && consumed.pixel_steps > 0 && job.submit.queue.is_none();
        let jobs = if FeatureBug::UsageCountsAttempts.is_on() { job.leases.into() } else { 1 };
        let tenant = Arc::clone(&job.submit.tenant);
        let files = match consumed.packed_files {
            0 => (complete.artifacts.len() - usize::from(job.submit.is_workflow())) as u64,
            files => files.into(),
        };
        let totals = Totals::new(jobs, files, consumed);
        self.count_pool_time(complete.job, consumed.engine_us);
        self.usage.record(complete.finished_ms / DAY_MS, &tenant, &totals);
        if is_sample {
            self.usage.speed.record(consumed);
        }
    }
}
