//! Deletes finished jobs that exceed the retention limits of age, count and size.
//!
//! `atelier_state::purge` chooses whose jobs go where there are too many.
//! Starred jobs and those that await archiving or a webhook's delivery are skipped, and do not count
//! towards `retention.jobs`.
//! Requests to served models have no results, and have limits of their own.
//!
//! A slice at a time, with a pause after each: whoever writes meanwhile waits for one slice at
//! most. Keys of forgotten jobs are kept until a day after their job's end, so that a client that
//! repeats itself late still gets the first answer.

use super::Moment;
use atelier_ports::view::View;
use atelier_state::LogIndex;
use atelier_state::command::{Command, Forget, ForgetKeys};
use atelier_state::job::{Job, JobId};
use atelier_state::limits::{
    ENDED_BYTES_MAX, FORGET_JOBS_MAX, FORGET_KEYS_MAX, JOBS_KEPT_MAX, NAME_BYTES_MAX,
    SERVED_ENDED_MAX, SERVED_KEPT_MAX,
};
use atelier_state::mutants::FeatureBug;
use atelier_state::purge::{self, Excess};
use std::collections::VecDeque;
use std::time::Duration;

/// Between two slices. A slice has at most 256 jobs, so 50,000 are forgotten a second: more than
/// end.
const SLICE_PAUSE: Duration = Duration::from_millis(5);
/// Keys of one slice: so few that they fit beside the other commands of a round.
const SLICE_KEYS_MAX: usize = 64;
/// A bound of what a slice takes in an entry.
pub(super) const SLICE_BYTES: usize = SLICE_KEYS_MAX * (2 * NAME_BYTES_MAX + 16);
/// For how long after its job's end an idempotency key is known, at least.
const KEY_AGE_MS: u64 = 24 * 60 * 60 * 1_000;
/// How long the age limit is suspended after a restore, because all jobs of an old backup exceed it.
const RESTORE_GRACE_MS: u64 = 24 * 60 * 60 * 1_000;
/// How long a finished request to a served model is kept, unless `retention.age_s` is shorter.
const SERVED_AGE_S: u64 = 10 * 60;
/// For how long an ended job is remembered at least, while there are no more than a peer can hold: a client that lost the
/// answer asks again for half a minute, and a job that nobody knows any more would be drawn a second time.
const YOUNG: Duration = Duration::from_secs(60);
/// Between two notes of how far the log was.
const NOTE_EVERY: Duration = Duration::from_secs(5);
/// Between two searches that find nothing while jobs are kept: each search walks past them.
const BACKLOG_PAUSE: Duration = Duration::from_secs(1);

const _: () = assert!(SLICE_KEYS_MAX <= FORGET_KEYS_MAX);
const _: () = assert!(32 * FORGET_JOBS_MAX <= SLICE_BYTES);

/// The janitor of one leadership.
#[derive(Debug)]
pub struct Janitor {
    // Instead of the setting.
    jobs_kept: Option<usize>,
    bytes_kept: u64,
    young: Duration,
    sliced: Option<Duration>,
    // When a search last walked past kept jobs, and found nothing.
    skipped: Option<Duration>,
    // How far the log was at which time, by this leader's own clock; a dozen notes.
    notes: VecDeque<(Duration, LogIndex)>,
}

impl Default for Janitor {
    fn default() -> Janitor {
        Janitor {
            jobs_kept: None,
            bytes_kept: ENDED_BYTES_MAX,
            young: YOUNG,
            sliced: None,
            skipped: None,
            notes: VecDeque::new(),
        }
    }
}

impl Janitor {
    /// Makes a janitor with another number than the setting `retention.jobs`, to which it comes at once.
    pub fn keeping(jobs_kept: usize) -> Janitor {
        Janitor { jobs_kept: Some(jobs_kept), young: Duration::ZERO, ..Janitor::default() }
    }

    /// Makes a janitor that keeps fewer bytes of ended jobs.
    pub fn keeping_bytes(bytes_kept: u64) -> Janitor {
        Janitor { bytes_kept, ..Janitor::default() }
    }

    /// Returns one slice, of jobs or else of keys, where there is anything to forget.
    pub fn decide(&mut self, at: Moment, view: &View) -> Option<Command> {
        let old = self.note(at.now, view.state.applied());
        let is_resting = self.skipped.is_some_and(|skipped| at.now < skipped + BACKLOG_PAUSE);
        if is_resting || self.next(at.now) > Some(Duration::ZERO) {
            return None;
        }
        // Before any age, so that what is too much goes all the same.
        let wall_ms = if at.is_agreed { at.wall_ms } else { 0 };
        let mut jobs = self.too_many(old, view);
        if jobs.is_empty() {
            jobs = too_old(wall_ms, old, view);
        }
        // Requests share the slice, so that a steady flow of image jobs cannot delay their purge.
        jobs.extend(served(wall_ms, old, view));
        jobs.truncate(FORGET_JOBS_MAX);
        let slice = forget(jobs).or_else(|| keys(wall_ms, view));
        self.sliced = slice.is_some().then_some(at.now);
        self.skipped = (slice.is_none() && view.state.protected_count() > 0).then_some(at.now);
        slice
    }

    /// How long until the next slice may go; none when the last look found nothing.
    pub fn next(&self, now: Duration) -> Option<Duration> {
        self.sliced.map(|sliced| (sliced + SLICE_PAUSE).saturating_sub(now))
    }

    /// Returns the end of the log as it was when today's young jobs had not ended; 0 where this leader has not been there
    /// for so long.
    fn note(&mut self, now: Duration, applied: LogIndex) -> LogIndex {
        if self.young.is_zero() {
            return applied;
        }
        if self.notes.back().is_none_or(|(noted, _)| now.saturating_sub(*noted) >= NOTE_EVERY) {
            self.notes.push_back((now, applied));
        }
        let is_old = |note: &(Duration, LogIndex)| now.saturating_sub(note.0) >= self.young;
        while self.notes.get(1).is_some_and(is_old) {
            self.notes.pop_front();
        }
        self.notes.front().filter(|note| is_old(note)).map_or(LogIndex(0), |(_, applied)| *applied)
    }

    /// Picks image jobs above a limit. Only `retention.jobs` waits for jobs that ended after `old`:
    /// the other two limits protect the nodes' memory.
    fn too_many(&self, old: LogIndex, view: &View) -> Vec<JobId> {
        let state = &view.state;
        let kept = self.jobs_kept.unwrap_or_else(|| state.settings().retention_jobs());
        let images = state.terminal_count() - state.served_ended_count();
        let count = images - state.protected_count();
        let bytes = state.ended_bytes() + state.webhook_bytes();
        let limits = [
            (Excess::Bytes(bytes.saturating_sub(self.bytes_kept)), state.applied()),
            (Excess::Jobs(images.saturating_sub(JOBS_KEPT_MAX)), state.applied()),
            (Excess::Jobs(count.saturating_sub(kept)), old),
        ];
        let mut slices = limits.into_iter().map(|(excess, by)| purge::slice(state, excess, by));
        slices.find(|jobs| !jobs.is_empty()).unwrap_or_default()
    }
}

fn forget(jobs: Vec<JobId>) -> Option<Command> {
    (!jobs.is_empty()).then_some(Command::Forget(Forget { jobs }))
}

fn too_old(wall_ms: u64, announced_by: LogIndex, view: &View) -> Vec<JobId> {
    let restored_ms = view.state.cluster().restored_ms;
    let is_just_restored = restored_ms > 0 && wall_ms.abs_diff(restored_ms) < RESTORE_GRACE_MS;
    if is_just_restored && !FeatureBug::RestoredJobsExpire.is_on() {
        return Vec::new();
    }

    let age_ms = view.state.settings().retention_age_s().saturating_mul(1_000);
    let ended_by = wall_ms.saturating_sub(age_ms);
    // In the order of their ends, so behind the first young one all are young.
    let old = view.state.purgeable_oldest().take_while(|(_, job)| job.finished_ms < ended_by);
    let old = old.filter(|(job, _)| !view.state.was_announced_after(**job, announced_by));
    old.take(FORGET_JOBS_MAX).map(|(job, _)| *job).collect()
}

/// Picks the requests to served models that are too many or too old.
///
/// Above the limit a whole slice goes, so that heavy traffic does not add an entry for each request.
/// Young requests wait, because the metrics count a request at the first scrape after its end.
fn served(wall_ms: u64, old: LogIndex, view: &View) -> Vec<JobId> {
    let state = &view.state;
    for (limit, by) in [(SERVED_ENDED_MAX, state.applied()), (SERVED_KEPT_MAX, old)] {
        let excess = state.served_ended_count().saturating_sub(limit);
        let excess = if excess == 0 { 0 } else { excess.max(FORGET_JOBS_MAX) };
        let jobs = purge::slice(state, Excess::Requests(excess), by);
        if !jobs.is_empty() {
            return jobs;
        }
    }
    let age_ms = state.settings().retention_age_s().min(SERVED_AGE_S) * 1_000;
    let is_due = |(_, job): &(&JobId, &Job)| job.finished_ms < wall_ms.saturating_sub(age_ms);
    state.served_ended().take_while(is_due).take(FORGET_JOBS_MAX).map(|(job, _)| *job).collect()
}

fn keys(wall_ms: u64, view: &View) -> Option<Command> {
    let ended_by = wall_ms.saturating_sub(KEY_AGE_MS);
    let old = view.state.forgotten_keys().take_while(|record| record.finished_ms < ended_by);
    let keys: Vec<_> = old.take(SLICE_KEYS_MAX).map(|record| record.key.clone()).collect();
    (!keys.is_empty()).then_some(Command::ForgetKeys(ForgetKeys { keys }))
}
