//! Jobs run only on the stable version or a tested candidate, and a candidate makes no job fail.
//!
//! The checker is told which versions are stable and candidate. It tracks what each node has loaded
//! by itself, and does not use the product's eligibility rules.

use super::ensure;
use std::collections::{BTreeMap, BTreeSet};

/// The versions in service at one place in the log, by label.
#[derive(Clone, Copy, Debug, Default)]
pub struct InService<'a> {
    /// The active version; `None` before a node has reported one.
    pub stable: Option<&'a str>,
    /// The candidate of the rollout in progress.
    pub candidate: Option<&'a str>,
}

/// Follows registrations, probes and leases.
#[derive(Debug, Default)]
pub struct Versions {
    loaded: BTreeMap<u64, String>,
    probed: BTreeSet<String>,
    /// The version of each job whose latest lease went to a candidate.
    on_candidate: BTreeMap<u32, String>,
}

impl Versions {
    /// Records the version that a node has registered with.
    pub fn registered(&mut self, node: u64, model: &str) {
        self.loaded.insert(node, model.to_owned());
    }

    /// Records that a version has generated the probe images, or has been active.
    pub fn tested(&mut self, model: &str) {
        self.probed.insert(model.to_owned());
    }

    /// Checks a lease, and returns whether it went to a candidate.
    ///
    /// # Errors
    /// The node has another version than the stable one or a tested candidate.
    pub fn leased(&mut self, job: u32, node: u64, now: InService<'_>) -> Result<bool, String> {
        self.on_candidate.remove(&job);
        let model = self.loaded.get(&node).map_or("", String::as_str);
        if now.stable.is_none_or(|stable| stable == model) {
            return Ok(false);
        }
        ensure(now.candidate == Some(model), || {
            format!("job {job} was leased to node {node}, which has {model}; expected {now:?}")
        })?;
        ensure(self.probed.contains(model), || {
            format!("job {job} was leased to the candidate {model} before its probes")
        })?;
        self.on_candidate.insert(job, model.to_owned());
        Ok(true)
    }

    /// Checks the failure of a job's lease, and returns whether it was a candidate's. A candidate
    /// that was rolled back during the lease still is one; one that became active is not.
    ///
    /// # Errors
    /// A candidate's failure ended the job or counted as an attempt.
    pub fn failed(&mut self, job: u32, counted: bool, now: InService<'_>) -> Result<bool, String> {
        let model = self.on_candidate.remove(&job);
        let Some(model) = model.filter(|model| now.stable != Some(model)) else { return Ok(false) };
        ensure(!counted, || format!("job {job} lost an attempt to the candidate {model}"))?;
        Ok(true)
    }
}

/// The leases of a rollout's canary phase, over all its canaries.
#[derive(Debug, Default)]
pub(crate) struct Share {
    leases: u64,
    on_candidate: u64,
}

impl Share {
    /// Checks a lease. The candidate may be ahead by the one lease that rounding gives it.
    pub(crate) fn leased(&mut self, is_candidate: bool, percent: u64) -> Result<(), String> {
        self.leases += 1;
        self.on_candidate += u64::from(is_candidate);
        let Share { leases, on_candidate } = *self;
        ensure(!is_candidate || on_candidate <= (percent * leases).div_ceil(100), || {
            format!("the candidate got {on_candidate} of {leases} leases; its share is {percent} %")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STABLE: InService<'_> = InService { stable: Some("old"), candidate: None };
    const ROLLOUT: InService<'_> = InService { stable: Some("old"), candidate: Some("new") };
    const FINISHED: InService<'_> = InService { stable: Some("new"), candidate: None };

    fn cluster() -> Versions {
        let mut versions = Versions::default();
        (1..).zip(["old", "new", "odd"]).for_each(|(node, it)| versions.registered(node, it));
        versions
    }

    #[test]
    fn only_the_stable_version_and_a_tested_candidate_get_leases() {
        let mut versions = cluster();
        assert_eq!(versions.leased(1, 3, InService::default()), Ok(false));
        assert_eq!(versions.leased(1, 1, ROLLOUT), Ok(false));
        assert!(versions.leased(1, 2, ROLLOUT).is_err(), "not yet probed");
        versions.tested("new");
        assert_eq!(versions.leased(1, 2, ROLLOUT), Ok(true));
        assert!(versions.leased(1, 2, STABLE).is_err(), "rolled back");
        assert!(versions.leased(1, 3, ROLLOUT).is_err(), "neither version");
    }

    #[test]
    fn a_candidate_gets_no_more_than_its_share() {
        let mut share = Share::default();
        let verdicts = [true, false, true, true].map(|it| share.leased(it, 50).is_ok());
        assert_eq!(verdicts, [true, true, true, false]);
        assert!(Share::default().leased(true, 0).is_err());
    }

    #[test]
    fn a_failure_on_a_candidate_must_not_count() {
        let failed = |node, counted, now| {
            let mut versions = cluster();
            versions.tested("new");
            versions.leased(1, node, ROLLOUT).expect("both versions get leases");
            versions.failed(1, counted, now).ok()
        };
        assert_eq!(failed(2, false, ROLLOUT), Some(true));
        assert_eq!(failed(2, true, ROLLOUT), None);
        assert_eq!(failed(2, true, STABLE), None);
        assert_eq!(failed(2, true, FINISHED), Some(false));
        assert_eq!(failed(1, true, ROLLOUT), Some(false));
    }
}
