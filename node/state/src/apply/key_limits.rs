//! Enforces the limits of API keys.

use crate::command::Submit;
use crate::reply::{LogIndex, Refusal, Reply};
use crate::settings::{self, SettingChange, SettingValue};
use crate::state::State;
use crate::usage::{KeyLimit, KeyUsage, Window};

impl State {
    /// Returns a limit of the key with this id; 0: none.
    pub fn key_limit(&self, key: u64, kind: KeyLimit) -> u64 {
        self.auth.keys.get(&key).map_or(0, |key| self.settings.limit(kind, &key.name))
    }

    /// Returns what a key has used once it has submitted further jobs and images at `now_ms`.
    ///
    /// `apply` decides with this, and a node calls it on its view before it works on a request.
    ///
    /// # Errors
    /// [`Refusal::KeyLimitReached`] if that exceeds one of the key's limits.
    pub fn key_usage_after(
        &self,
        key: u64,
        jobs: u64,
        images: u64,
        now_ms: u64,
    ) -> Result<KeyUsage, Refusal> {
        let before = self.usage.keys.get(&key).copied().unwrap_or_default();
        let count = |kind, before, more| {
            within_limit(kind, self.key_limit(key, kind), before, more, now_ms)
        };
        Ok(KeyUsage {
            jobs: count(KeyLimit::JobsPerMinute, before.jobs, jobs)?,
            images: count(KeyLimit::ImagesPerDay, before.images, images)?,
        })
    }

    /// Accepts a job within the limits of its caller's key. A repeat is neither counted nor refused.
    pub(super) fn submit_with_key(
        &mut self,
        index: LogIndex,
        key: u64,
        submit: &Submit,
    ) -> Result<Reply, Refusal> {
        if self.is_repeat(submit) {
            return self.submit(index, submit);
        }
        let images = if submit.is_transient() { 0 } else { submit.cost.into() };
        let after = self.key_usage_after(key, 1, images, submit.submitted_ms)?;
        let reply = self.submit(index, submit)?;
        if after != self.usage.keys.get(&key).copied().unwrap_or_default() {
            self.usage.keys.insert(key, after);
        }
        if submit.idempotency_key.is_some() && self.records_facts() {
            self.keys.api_keys.insert(submit.job, key);
        }
        Ok(reply)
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

fn within_limit(
    kind: KeyLimit,
    limit: u64,
    before: Window,
    more: u64,
    now_ms: u64,
) -> Result<Window, Refusal> {
    if limit == 0 || more == 0 {
        return Ok(before);
    }
    let after = before.after(now_ms / kind.period_ms(), more);
    if after.count <= limit {
        return Ok(after);
    }
    let ends_ms = (after.period + 1).saturating_mul(kind.period_ms());
    let retry_after_s = (ends_ms - now_ms).div_ceil(1_000);
    Err(Refusal::KeyLimitReached { kind, limit, retry_after_s })
}
