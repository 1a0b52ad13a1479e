//! Counts succeeded jobs for their tenants, and enforces the limits of API keys.

use crate::command::{Complete, Submit};
use crate::features;
use crate::mutants::FeatureBug;
use crate::reply::{LogIndex, Refusal, Reply};
use crate::settings::{self, SettingChange, SettingValue};
use crate::state::State;
use crate::usage::{Consumption, DAY_MS, KeyLimit, KeyUsage, Totals, Window};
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

    /// Accepts a job within the limits of its caller's key. A repeat is neither counted nor refused.
    pub(super) fn submit_with_key(
        &mut self,
        index: LogIndex,
        key: u64,
        submit: &Submit,
    ) -> Result<Reply, Refusal> {
        let before = self.usage.keys.get(&key).copied().unwrap_or_default();
        let images = if submit.queue.is_none() { submit.cost.into() } else { 0 };
        let after = KeyUsage {
            jobs: self.within_limit(key, KeyLimit::JobsPerMinute, before.jobs, 1, submit)?,
            images: self.within_limit(
                key,
                KeyLimit::ImagesPerDay,
                before.images,
                images,
                submit,
            )?,
        };
        let reply = self.submit(index, submit)?;
        if after != before {
            self.usage.keys.insert(key, after);
        }
        Ok(reply)
    }

    fn within_limit(
        &self,
        key: u64,
        kind: KeyLimit,
        before: Window,
        more: u64,
        submit: &Submit,
    ) -> Result<Window, Refusal> {
        let limit = self.auth.keys.get(&key).map_or(0, |key| self.settings.limit(kind, &key.name));
        if limit == 0 || more == 0 || self.is_repeat(submit) {
            return Ok(before);
        }
        let after = before.after(submit.submitted_ms / kind.period_ms(), more);
        if after.count <= limit {
            return Ok(after);
        }
        let ends_ms = (after.period + 1).saturating_mul(kind.period_ms());
        let retry_after_s = (ends_ms - submit.submitted_ms).div_ceil(1_000);
        Err(Refusal::KeyLimitReached { kind, limit, retry_after_s })
    }

    /// Refuses a limit for a key that does not exist: a mistyped name would limit nobody.
    pub(super) fn check_limited_keys(&self, changes: &[SettingChange]) -> Result<(), Refusal> {
        let sets =
            changes.iter().filter(|it| !matches!(it.value, None | Some(SettingValue::Number(0))));
        let mut names = sets.filter_map(|change| settings::limited_key(&change.key));
        match names.find(|name| self.auth.key_named(name).is_none()) {
            Some(name) => Err(Refusal::Invalid(format!(
                "expected the name of an API key, got {name:?}; `atelier key list` shows the keys"
            ))),
            None => Ok(()),
        }
    }
}
