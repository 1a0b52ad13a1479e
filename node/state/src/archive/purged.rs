//! The archived jobs that this process has seen purged, so that a reader can update its listing.
//!
//! This is not replicated: it is in no snapshot or digest, and `apply` never reads it.

use super::Archive;
use crate::job::{Job, JobId};
use crate::state::State;
use imbl::Vector;
use std::sync::Arc;

/// Beyond this, the oldest is dropped.
const JOBS_MAX: usize = 16_384;

#[derive(Clone, Debug, Default)]
pub(crate) struct RecentPurges {
    /// The count of purged jobs from which the list is complete; `None` before the first purge.
    complete_from: Option<u64>,
    /// Each job with the count of those purged before it, and its tenant.
    jobs: Vector<(u64, JobId, Arc<str>)>,
}

impl PartialEq for RecentPurges {
    /// A state equals its restored snapshot, which has none.
    fn eq(&self, _: &RecentPurges) -> bool {
        true
    }
}

impl Eq for RecentPurges {}

impl RecentPurges {
    /// Records the purge of a job after `before` others.
    pub(crate) fn record(&mut self, before: u64, job: &Job) {
        self.complete_from.get_or_insert(before);
        if job.archive != Archive::NotKept {
            self.jobs.push_back((before, job.id(), Arc::clone(&job.submit.tenant)));
        }
        if self.jobs.len() > JOBS_MAX {
            self.complete_from = self.jobs.pop_front().map(|(before, ..)| before + 1);
        }
    }
}

impl State {
    /// Walks the archived jobs, with their tenants, that were purged since
    /// [`State::forgotten_count`] was `count`. `None` if this process does not know them all.
    pub fn archived_purged_since(&self, count: u64) -> Option<impl Iterator<Item = (JobId, &str)>> {
        let RecentPurges { complete_from, jobs } = &self.recent_purges;
        let since = jobs.iter().rev().take_while(move |(before, ..)| *before >= count);
        let is_known = (complete_from.unwrap_or(self.forgotten)..=self.forgotten).contains(&count);
        is_known.then(|| since.map(|(_, job, tenant)| (*job, &**tenant)))
    }
}
