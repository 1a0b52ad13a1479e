//! Counts the output of jobs that did not succeed.

use crate::command::Cancel;
use crate::job::Phase;
use crate::reply::{LogIndex, Refusal, Reply};
use crate::state::State;
use crate::usage::{CHARGED_MAX, Charge, Consumption, DAY_MS, Totals};
use std::sync::Arc;

impl State {
    /// Cancels a job, and counts the finished images that its cause names.
    pub(super) fn cancel_metered(
        &mut self,
        index: LogIndex,
        cancel: &Cancel,
        consumed: Consumption,
    ) -> Result<Reply, Refusal> {
        let reply = self.cancel(index, cancel)?;
        let job = self.indexed(&cancel.job);
        let images = job.cancel_cause().map_or(0, |cause| cause.finished_images().len());
        let tenant = Arc::clone(&job.submit.tenant);
        if images > 0 {
            let totals = Totals::new(1, images as u64, consumed);
            self.usage.record(cancel.finished_ms / DAY_MS, &tenant, &totals);
        }
        Ok(reply)
    }

    pub(super) fn charge(&mut self, charge: &Charge) -> Result<Reply, Refusal> {
        // An image job with this id was submitted after the request was deleted.
        let request = self.job(charge.job).filter(|job| job.submit.is_transient());
        match request.map(|job| &job.phase) {
            None | Some(Phase::Failed | Phase::Cancelled) => {}
            Some(Phase::Succeeded) => return Err(Refusal::Terminal),
            Some(Phase::Queued | Phase::Leased(_)) => {
                let text = "job: expected one that has ended, got one that may still succeed";
                return Err(Refusal::Invalid(text.to_owned()));
            }
        }
        if self.usage.charged.contains(&charge.job) {
            return Ok(Reply::Done);
        }
        self.usage.charged.push_back(charge.job);
        if self.usage.charged.len() > CHARGED_MAX {
            self.usage.charged.pop_front();
        }
        let totals = Totals::new(1, 0, charge.consumed);
        self.usage.record(charge.finished_ms / DAY_MS, &charge.tenant, &totals);
        Ok(Reply::Done)
    }
}
