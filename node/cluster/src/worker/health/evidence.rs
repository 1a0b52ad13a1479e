//! What a worker's recent jobs say about it, beyond what its probes say.

use atelier_state::JobId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The jobs that each set remembers.
const JOBS_MAX: usize = 1_024;
/// After so many kills during one job, it is presumed to exhaust the machine's memory by itself.
const KILLS_EXCUSED_MAX: u32 = 5;
/// Kills that are further apart have nothing to do with each other.
const KILLS_GAP_MAX: Duration = Duration::from_secs(10 * 60);

/// The failures of one worker since its last success.
#[derive(Debug, Default)]
pub(super) struct Evidence {
    failed: BTreeSet<JobId>,
    /// The jobs that were deferred since the last success.
    deferred: BTreeSet<JobId>,
    /// Those that were deferred before it.
    overtaken: BTreeSet<JobId>,
    /// Jobs have failed here although the probe passed, and have then succeeded elsewhere.
    probe_misleads: bool,
    /// How often the engine was killed from outside during each job. A success does not reset it.
    kills: BTreeMap<JobId, u32>,
    killed_at: Duration,
}

/// The failures in a row, the newest included.
#[derive(Clone, Copy, Debug)]
pub(super) struct Streak {
    pub(super) is_first_failure: bool,
    /// The different jobs among them.
    pub(super) jobs: u64,
}

impl Evidence {
    pub(super) fn job_failed(&mut self, job: JobId) -> Streak {
        let is_first_failure = self.failed.is_empty();
        remember(&mut self.failed, job);
        Streak { is_first_failure, jobs: self.failed.len() as u64 }
    }

    pub(super) fn job_succeeded(&mut self) {
        self.failed.clear();
        self.probe_misleads = false;
        for job in std::mem::take(&mut self.deferred) {
            remember(&mut self.overtaken, job);
        }
    }

    /// From now on, only a job that succeeds shows that the worker is healthy.
    pub(super) fn distrust_probe(&mut self) {
        self.probe_misleads = true;
    }

    /// Counts a kill from outside during `job`. It is excused if other jobs have met one too, since
    /// neither a probe nor a success shows that the killer has gone.
    pub(super) fn excuses_kill(&mut self, job: JobId, now: Duration) -> bool {
        if now.saturating_sub(self.killed_at) > KILLS_GAP_MAX {
            self.kills.clear();
        }
        if self.kills.len() == JOBS_MAX && !self.kills.contains_key(&job) {
            self.kills.pop_first();
        }
        self.killed_at = now;

        let kills = self.kills.entry(job).or_default();
        *kills = kills.saturating_add(1);
        *kills <= KILLS_EXCUSED_MAX && self.kills.len() > 1
    }

    /// Whether the worker is shown to be healthy, after `job` has failed on it and it was probed.
    pub(super) fn shows_health(&mut self, job: JobId, has_passed_probe: bool) -> bool {
        // Some servers run their jobs and fail the probe, such as one that can only edit images.
        let is_healthy = self.overtaken.remove(&job) || (has_passed_probe && !self.probe_misleads);
        if !is_healthy {
            remember(&mut self.deferred, job);
        }
        is_healthy
    }
}

fn remember(jobs: &mut BTreeSet<JobId>, job: JobId) {
    if jobs.len() == JOBS_MAX {
        jobs.pop_first();
    }
    jobs.insert(job);
}
