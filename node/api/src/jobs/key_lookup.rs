//! Finds a client's jobs by idempotency key prefix, for APIs whose requests have no job id.
//!
//! A key is `REQUEST[+START-END[/TOTAL]][~N]`: the request, the images of it that the job generates,
//! and how many earlier jobs for them were cancelled by a disconnect.

use super::Jobs;
use crate::beside;
use atelier_auth::Identity;
use atelier_proto::client::v1 as wire;
use atelier_state::{CancelCause, Job, JobId, State, Submit, features};
use bytes::Bytes;
use std::cmp::Reverse;
use tonic::Status;

/// A job that ended longer ago is not what a call speaks of.
const ENDED_MS: u64 = 120_000;

/// So many unfinished jobs are looked through one by one; of more a caller's are looked up among all that he has had.
const FEW: usize = 2_048;

/// Between the key of a call and the number of its jobs that were called off.
pub(crate) const ANEW: char = '~';
/// Between the key of a call and the place of a job that draws a part of its pictures.
pub(super) const PART: char = '+';

/// The most jobs that one lookup returns.
const JOBS_MAX: usize = 256;
/// How long a request takes at most to submit the images after a skipped one, in milliseconds.
const REST_MS: u64 = 1_000;
/// The longest that a request is expected to take from one pass's job to the next, in milliseconds.
pub const BETWEEN_JOBS_MS: u64 = 10_000;

/// Selects the jobs whose idempotency keys have a prefix, among those that a caller may see. The
/// prefix alone is not enough, since a client of another tenant can choose any key.
#[derive(Clone)]
pub struct Keys {
    prefix: String,
    identity: Identity,
}

/// An unfinished job that was found by its key.
#[non_exhaustive]
pub struct KeyedJob {
    /// The job.
    pub id: JobId,
    /// The key of its request.
    pub request: String,
    /// Whether a worker has it, and not just in advance.
    pub is_running: bool,
}

/// Where a job stands in its request. Each pass of a hires fix counts as an image, as in the webui.
#[derive(Clone, Copy, Default)]
#[non_exhaustive]
pub struct Part {
    /// Images before the job's first.
    pub begun: u32,
    /// All images, if the request has several passes.
    pub total: Option<u32>,
}

impl Part {
    /// Creates a part.
    pub fn new(begun: u32, total: Option<u32>) -> Part {
        Part { begun, total }
    }

    /// Returns the key of the job that generates this many images of a request.
    pub fn key(self, request: &str, images: u32) -> String {
        let total = self.total.map(|total| format!("/{total}")).unwrap_or_default();
        format!("{request}{PART}{}-{}{total}", self.begun, self.begun + images)
    }
}

impl Keys {
    /// Selects by a prefix, for a caller.
    pub fn new(identity: &Identity, prefix: String) -> Keys {
        Keys { prefix, identity: identity.clone() }
    }

    /// Returns the prefix.
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    fn selects(&self, job: &Job) -> bool {
        let key = job.submit.idempotency_key.as_deref();
        key.is_some_and(|key| key.starts_with(&self.prefix))
            && self.identity.sees(&job.submit.tenant)
    }
}

impl Jobs {
    /// Runs a lookup in the local view on a blocking thread; it also gets the wall clock.
    async fn look_up<T: Send + 'static>(
        &self,
        lookup: impl FnOnce(&State, u64) -> T + Send + 'static,
    ) -> Result<T, Status> {
        let (state, now_ms) = (self.replica.state(), self.clock.wall_ms());
        beside(move || lookup(&state, now_ms)).await
    }

    /// Lists the unfinished jobs, the running ones first.
    pub async fn unfinished_jobs(&self, keys: Keys) -> Result<Vec<KeyedJob>, Status> {
        let describe = |state: &State, job: &Job| KeyedJob {
            id: job.id(),
            request: key_of(job).unwrap_or_default().to_owned(),
            is_running: job.lease().is_some() && !state.is_leased_in_advance(job),
        };
        self.look_up(move |state, _| {
            unfinished(state, &keys)
                .into_iter()
                .take(JOBS_MAX)
                .map(|job| describe(state, job))
                .collect()
        })
        .await
    }

    /// Returns the newest unfinished job, or else the newest that ended recently.
    pub async fn newest_job(&self, keys: Keys) -> Result<Option<JobId>, Status> {
        self.look_up(move |state, now_ms| {
            let newest = unfinished(state, &keys).into_iter().max_by_key(|job| job.sequence);
            let ended = || ended(state, &keys, now_ms).max_by_key(|job| job.sequence);
            newest.or_else(ended).map(Job::id)
        })
        .await
    }

    /// Lists the requests that may be about to submit a job: after a skip, or for their next pass.
    pub async fn continuing_requests(&self, keys: Keys) -> Result<Vec<String>, Status> {
        self.look_up(move |state, now_ms| {
            let skipped = lately(state.cancelled(), &keys, now_ms).filter(|job| {
                job.finished_ms + REST_MS > now_ms
                    && matches!(job.cancel_cause(), Some(CancelCause::Skipped { .. }))
            });
            let jobs = skipped.chain(between_jobs(state, &keys, now_ms));
            jobs.filter_map(key_of).take(JOBS_MAX).map(str::to_owned).collect()
        })
        .await
    }

    /// Returns a request that is still in progress, on any node.
    pub async fn request_in_progress(&self, keys: Keys) -> Result<Option<String>, Status> {
        self.replica.catch_up_with_leader().await;
        self.look_up(move |state, now_ms| {
            let paused = between_jobs(state, &keys, now_ms);
            unfinished(state, &keys).into_iter().chain(paused).find_map(key_of).map(str::to_owned)
        })
        .await
    }

    /// Returns a tenant's recent request whose key ends with `suffix`, unless its client left.
    pub async fn recent_request(
        &self,
        keys: Keys,
        tenant: String,
        suffix: String,
    ) -> Result<Option<String>, Status> {
        self.replica.catch_up_with_leader().await;
        self.look_up(move |state, now_ms| {
            let jobs = unfinished(state, &keys).into_iter().chain(ended(state, &keys, now_ms));
            jobs.filter(|job| job.cancel_cause() != Some(CancelCause::Disconnected))
                .filter(|job| *job.submit.tenant == *tenant)
                .filter_map(key_of)
                .find(|key| key.ends_with(&suffix))
                .map(str::to_owned)
        })
        .await
    }

    /// Lists the jobs that a retried request may adopt: the unfinished ones, newest first.
    pub async fn equal_jobs(&self, keys: Keys) -> Result<Vec<wire::SubmitReply>, Status> {
        self.replica.catch_up_with_leader().await;
        let accepted = |job: &Job| wire::SubmitReply {
            job_id: job.id().to_string(),
            duplicate: true,
            log_index: job.accepted.0,
        };
        self.look_up(move |state, _| {
            let mut jobs = unfinished(state, &keys);
            jobs.sort_by_key(|job| Reverse(job.sequence));
            jobs.into_iter().map(accepted).collect()
        })
        .await
    }

    /// Returns the request that a selected job belongs to.
    pub fn request_of(&self, keys: &Keys, job: &str) -> Option<String> {
        let state = self.replica.state();
        key_of(state.job(job.parse().ok()?).filter(|job| keys.selects(job))?).map(str::to_owned)
    }

    /// Whether a job has this idempotency key, as far as this node knows.
    pub fn is_key_taken(&self, tenant: &str, key: &str) -> bool {
        self.replica.state().key_owner(tenant, key).is_some()
    }

    /// Returns a tenant's request whose key begins with a prefix, also if its jobs were purged.
    pub fn request_with_prefix(&self, tenant: &str, prefix: &str) -> Option<String> {
        let state = self.replica.state();
        state.first_key_with(tenant, prefix)?.split([ANEW, PART]).next().map(str::to_owned)
    }

    /// Whether every node finds a request by a key that ends with the digest of its body.
    pub fn keys_may_name_bodies(&self) -> bool {
        self.replica.state().features() >= features::RECORDED_FACTS
    }

    /// Whether a request must use the key that releases up to 0.3 derive from its API key: it was
    /// used before, or a node of such a release may get the retry.
    pub fn needs_earlier_key(&self, tenant: &str, key: &str) -> bool {
        let state = self.replica.state();
        let (tenant, idempotency_key) = (tenant.into(), Some(key.into()));
        let probe = Submit { tenant, idempotency_key, ..Submit::new(JobId(0), "", Bytes::new()) };
        state.features() < features::RESILIENCE || state.is_repeat(&probe)
    }

    /// Returns where a job stands in its request.
    pub fn part_of(&self, job: &wire::Job) -> Part {
        let state = self.replica.state();
        job.job_id.parse().ok().and_then(|id| state.job(id)).map_or_else(Part::default, |job| {
            Part::new(begins_at(job), end_and_total(job).map(|(_, total)| total.max(1)))
        })
    }
}

fn ended<'a>(state: &'a State, keys: &'a Keys, now_ms: u64) -> impl Iterator<Item = &'a Job> {
    let failed = lately(state.failed(), keys, now_ms);
    lately(state.succeeded(), keys, now_ms).chain(failed).chain(lately(
        state.cancelled(),
        keys,
        now_ms,
    ))
}

/// The jobs that have not ended: those that are drawn, those that wait, in the order in which they are served, and those in
/// back-off.
fn unfinished<'a>(state: &'a State, keys: &'a Keys) -> Vec<&'a Job> {
    if state.queued_count() + state.leased_count() <= FEW {
        let queued = state.queued().map(|(id, _)| *id).chain(state.delayed().map(|(id, _)| id));
        let jobs = state.leases().map(|(id, _)| id).chain(queued);
        let mut jobs =
            Vec::from_iter(jobs.filter_map(|id| state.job(id)).filter(|job| keys.selects(job)));
        jobs.sort_by_cached_key(|job| (job.lease().is_none(), state.is_leased_in_advance(job)));
        return jobs;
    }
    let mut jobs: Vec<&Job> =
        state.unfinished_keyed(&keys.prefix).filter(|job| keys.selects(job)).collect();
    jobs.sort_by_cached_key(|job| match job.lease() {
        Some(_) => (0, usize::from(state.is_leased_in_advance(job)), job.sequence),
        None => (1, state.position(job.id()).unwrap_or(usize::MAX), job.sequence),
    });
    jobs
}

/// Of jobs in the order in which they ended, those of a short time ago, the newest first.
fn lately<'a>(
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
fn begins_at(job: &Job) -> u32 {
    let place = job.submit.idempotency_key.as_deref().and_then(|key| key.split_once(PART));
    let start = place.and_then(|(_, place)| place.split('-').next()?.parse().ok());
    start.unwrap_or(0)
}

/// Reads the end of a job's part and [`Part::total`] from its key, `KEY+START-END/TOTAL`.
fn end_and_total(job: &Job) -> Option<(u32, u32)> {
    let (_, part) = job.submit.idempotency_key.as_deref()?.split_once(PART)?;
    let (end, total) = part.split_once('-')?.1.split_once('/')?;
    Some((end.parse().ok()?, total.split(ANEW).next()?.parse().ok()?))
}

/// Returns the last job of each request with such keys that is about to submit its next pass.
fn between_jobs<'a>(state: &'a State, keys: &'a Keys, now_ms: u64) -> Vec<&'a Job> {
    let succeeded = || lately(state.succeeded(), keys, now_ms);
    let is_last = |job: &&Job| {
        let ended =
            lately(state.failed(), keys, now_ms).chain(lately(state.cancelled(), keys, now_ms));
        let mut others = unfinished(state, keys).into_iter().chain(succeeded()).chain(ended);
        !others.any(|other| other.sequence > job.sequence && key_of(other) == key_of(job))
    };
    succeeded()
        .take_while(|job| job.finished_ms + BETWEEN_JOBS_MS > now_ms)
        .filter(|job| end_and_total(job).is_some_and(|(end, total)| end < total))
        .filter(is_last)
        .collect()
}
