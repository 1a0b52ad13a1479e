//! What a worker's recent jobs say about it, beyond what its probes say.
//!
//! After a failure, the first row that matches says whether the worker counts as healthy.
//!
//! | Evidence | Healthy |
//! |---|---|
//! | Another job has succeeded since this one was last deferred | yes |
//! | The probe fails, or has misled before | no |
//! | A shortage, and another unfinished job has failed here | no |
//! | A shortage, and the job has had fewer than [`LONE_DEFERRALS_MAX`] deferrals | no |
//! | Any other | yes |
//!
//! An ambiguous error counts as a shortage once more than [`BAD_JOBS_MAX`] jobs have failed in a row.
//! While enough jobs wait to show that, it does not cost a job its last attempt.

use atelier_engine::port::Symptom;
use atelier_state::JobId;
use std::collections::BTreeSet;

/// The jobs that each set remembers.
const JOBS_MAX: usize = 1_024;
/// How often a job is deferred for a shortage that no other job has met.
const LONE_DEFERRALS_MAX: u32 = 6;
/// So many broken jobs in a row are plausible. With more, a broken GPU is likelier.
const BAD_JOBS_MAX: usize = 5;

/// The failures of one worker since its last success.
#[derive(Debug, Default)]
pub(super) struct Evidence {
    failed: BTreeSet<JobId>,
    /// Those of them that have not ended.
    pub(super) unfinished: BTreeSet<JobId>,
    /// The jobs that were deferred since the last success.
    deferred: BTreeSet<JobId>,
    /// Those that were deferred before it.
    overtaken: BTreeSet<JobId>,
    /// Jobs have failed here although the probe passed, and have then succeeded elsewhere.
    probe_misleads: bool,
}

/// The failures in a row, the newest included.
#[derive(Clone, Copy, Debug)]
pub(super) struct Streak {
    pub(super) is_first_failure: bool,
    /// The different jobs among them.
    pub(super) jobs: u64,
}

/// A failure, and the probe that has followed it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Failure {
    pub(super) job: JobId,
    /// How often the job was deferred before, on any worker.
    pub(super) deferrals: u32,
    /// If this attempt is its last: the jobs that wait in its queue. Otherwise 0.
    pub(super) waiting: usize,
    pub(super) symptom: Symptom,
    pub(super) has_passed_probe: bool,
}

/// What a failure shows about its worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Finding {
    Healthy,
    /// Only this job speaks against it, which must not open its breaker.
    Doubtful,
    /// A probe or other jobs speak against it too.
    Sick,
}

impl Evidence {
    pub(super) fn job_failed(&mut self, job: JobId) -> Streak {
        let is_first_failure = self.failed.is_empty();
        remember(&mut self.failed, job);
        remember(&mut self.unfinished, job);
        Streak { is_first_failure, jobs: self.failed.len() as u64 }
    }

    pub(super) fn job_succeeded(&mut self) {
        self.failed.clear();
        self.unfinished.clear();
        self.probe_misleads = false;
        for job in std::mem::take(&mut self.deferred) {
            remember(&mut self.overtaken, job);
        }
    }

    /// From now on, only a job that succeeds shows that the worker is healthy.
    pub(super) fn distrust_probe(&mut self) {
        self.probe_misleads = true;
    }

    /// Weighs a failure that [`Evidence::job_failed`] has recorded.
    pub(super) fn weigh(&mut self, failure: Failure) -> Finding {
        // Some servers run their jobs and fail the probe, such as one that can only edit images.
        if self.overtaken.remove(&failure.job) {
            return Finding::Healthy;
        }

        let is_shortage = match failure.symptom {
            Symptom::Ambiguous => self.failed.len() > BAD_JOBS_MAX,
            symptom => symptom == Symptom::Shortage,
        };
        let is_shared = is_shortage && self.unfinished.len() > 1;
        let untried = (failure.waiting + 1).saturating_sub(self.unfinished.len().max(1));
        let awaits_evidence =
            failure.symptom == Symptom::Ambiguous && self.failed.len() + untried > BAD_JOBS_MAX;
        let may_pass = (is_shortage || awaits_evidence) && failure.deferrals < LONE_DEFERRALS_MAX;

        let finding = if is_shared || !failure.has_passed_probe {
            Finding::Sick
        } else if may_pass || self.probe_misleads {
            Finding::Doubtful
        } else {
            return Finding::Healthy;
        };
        remember(&mut self.deferred, failure.job);
        finding
    }
}

fn remember(jobs: &mut BTreeSet<JobId>, job: JobId) {
    if jobs.len() == JOBS_MAX {
        jobs.pop_first();
    }
    jobs.insert(job);
}
