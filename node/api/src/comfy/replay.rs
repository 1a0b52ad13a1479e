//! Decides which earlier ends a new socket is sent.
//!
//! A node that has died cannot say which ends it delivered. A missing end makes a client wait for
//! ever, and a repeated one misleads only a client that ignores `prompt_id`. So a recent end is
//! sent unless there is evidence that the client has it:
//!
//! - a client has acknowledged it to this node; or
//! - the client has submitted another prompt since. If its prompts overlap, it may have done that
//!   while it was disconnected, so this counts only for older ends, and not for one that may have
//!   waited for its turn behind another prompt.

use super::Comfy;
use super::cache::Cache;
use atelier_state::{Job, JobId, LogIndex};
use std::sync::Arc;
use std::time::Duration;

/// How long a new socket waits for its client's next prompt, before it is sent earlier ends.
pub(super) const HOLD: Duration = Duration::from_secs(1);
/// The oldest end that is sent. A client may need minutes to notice that its node has lost power.
pub(super) const AGE_MS_MAX: u64 = 300_000;
/// The same for an end that another prompt has followed.
const OVERLAPPING_AGE_MS_MAX: u64 = 30_000;

/// The jobs whose ends clients have acknowledged; about 16,000.
pub(super) type Delivered = Cache<JobId, (), { 4 * 1024 * 1024 }>;

impl Comfy {
    /// Notes that a socket's client has received the ends of some jobs.
    pub fn note_ends_delivered(&self, jobs: impl IntoIterator<Item = JobId>) {
        jobs.into_iter().for_each(|job| self.delivered.insert(job, (), 0));
    }
}

/// Of a client's recent and unfinished jobs, returns those that ended up to `opened` and that it
/// may have missed, in the order of their ends.
pub(super) fn missed(mut jobs: Vec<Arc<Job>>, opened: LogIndex, now_ms: u64) -> Vec<Arc<Job>> {
    jobs.sort_by_key(|job| job.sequence);
    jobs.dedup_by_key(|job| job.sequence);
    let precedes =
        |job: &Job, later: &Job| job.phase.is_terminal() && job.finished < later.accepted;
    let overlap = jobs.windows(2).any(|pair| !precedes(&pair[0], &pair[1]));
    let Some(newest) = jobs.last().cloned() else { return jobs };
    let is_fresh = |job: &Job| now_ms.saturating_sub(job.finished_ms) < OVERLAPPING_AGE_MS_MAX;
    let may_have_turn =
        |job: &&Arc<Job>| job.leases > 0 && (!job.phase.is_terminal() || is_fresh(job));
    let held_since = jobs.iter().filter(may_have_turn).map(|job| job.accepted).min();
    jobs.retain(|job| {
        let is_held = held_since.is_some_and(|since| since < job.finished);
        let is_earlier = job.phase.is_terminal() && job.finished <= opened;
        is_earlier && (!precedes(job, &newest) || (overlap && (is_fresh(job) || is_held)))
    });
    jobs.sort_by_key(|job| job.finished);
    jobs
}
