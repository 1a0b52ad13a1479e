//! Finds a client's jobs by idempotency key prefix, for APIs whose requests have no job id.

use super::Front;
use super::request::Call;
use atelier_auth::Identity;
use atelier_state::{Job, JobId, State};

/// A job that ended longer ago is not what a call speaks of.
const ENDED_MS: u64 = 120_000;

/// So many unfinished jobs are looked through one by one; of more a caller's are looked up among all that he has had.
const FEW: usize = 2_048;

/// Between the key of a call and the number of its jobs that were called off.
pub(super) const ANEW: char = '~';
/// Between the key of a call and the place of a job that draws a part of its pictures.
pub(super) const PART: char = '+';

/// Selects the jobs whose idempotency keys have a prefix, among those that a caller may see. The
/// prefix alone is not enough, since a client of another tenant can choose any key.
#[derive(Clone)]
pub(super) struct Keys {
    prefix: String,
    identity: Identity,
}

impl Keys {
    pub(super) fn new(call: &Call, prefix: String) -> Keys {
        Keys { prefix, identity: call.identity.clone() }
    }

    pub(super) fn prefix(&self) -> &str {
        &self.prefix
    }

    pub(super) fn selects(&self, job: &Job) -> bool {
        let key = job.submit.idempotency_key.as_deref();
        key.is_some_and(|key| key.starts_with(&self.prefix))
            && self.identity.sees(&job.submit.tenant)
    }
}

impl Front {
    /// The state with whatever other peers have accepted by now, as far as a leader tells.
    pub(super) async fn newest_state(&self) -> State {
        self.gateway.catch_up_with_leader().await;
        self.gateway.view().state
    }
}

/// The jobs that have not ended: those that are drawn, those that wait, in the order in which they are served, and those in
/// back-off.
pub(super) fn unfinished<'a>(state: &'a State, keys: &'a Keys) -> Vec<&'a Job> {
    if state.queued_count() + state.leased_count() <= FEW {
        let queued = state.queued().map(|(id, _)| *id).chain(state.delayed().map(|(id, _)| id));
        let jobs = state.leases().map(|(id, _)| id).chain(queued);
        return jobs.filter_map(|id| state.job(id)).filter(|job| keys.selects(job)).collect();
    }
    let mut jobs: Vec<&Job> =
        state.unfinished_keyed(&keys.prefix).filter(|job| keys.selects(job)).collect();
    jobs.sort_by_cached_key(|job| match job.lease() {
        Some(_) => (0, 0, job.sequence),
        None => (1, state.position(job.id()).unwrap_or(usize::MAX), job.sequence),
    });
    jobs
}

/// Of jobs in the order in which they ended, those of a short time ago, the newest first.
pub(super) fn lately<'a>(
    ended: impl DoubleEndedIterator<Item = (&'a JobId, &'a Job)>,
    keys: &'a Keys,
    now_ms: u64,
) -> impl Iterator<Item = &'a Job> {
    let is_recent = move |job: &&Job| now_ms.saturating_sub(job.finished_ms) <= ENDED_MS;
    let recent = ended.rev().map(|(_, job)| job).take_while(is_recent);
    recent.filter(|job| keys.selects(job))
}

/// The key of the call that a job of these dialects was accepted for, without its place, and without the number of those that
/// were called off before it.
pub(super) fn key_of(job: &Job) -> Option<&str> {
    job.submit.idempotency_key.as_deref()?.split([ANEW, PART]).next()
}

/// Which picture of its call is the first of a job, from 0.
pub(super) fn begins_at(job: &Job) -> u32 {
    let place = job.submit.idempotency_key.as_deref().and_then(|key| key.split_once(PART));
    let start = place.and_then(|(_, place)| place.split('-').next()?.parse().ok());
    start.unwrap_or(0)
}
