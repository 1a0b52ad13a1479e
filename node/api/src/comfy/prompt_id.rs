//! Maps prompt ids to jobs, and jobs to the callers that submitted them.
//!
//! A prompt's id is its job's id as a UUID. An id that a client chooses is instead the job's
//! idempotency key: keys belong to a tenant, whereas a job id could collide with another tenant's.

use crate::RequestContext;
use atelier_state::limits::NAME_BYTES_MAX;
use atelier_state::{Job, JobId, State};

/// Precedes a chosen id in the idempotency key.
const KEY_PREFIX: &str = "prompt_id:";
/// Bytes of a chosen id.
pub(super) const CHOSEN_BYTES_MAX: usize = NAME_BYTES_MAX - KEY_PREFIX.len();
/// Random bits of a job id below its owner.
const OWNER_SHIFT: u32 = 48;

/// A hash of a caller's key or address. It replaces 32 of the 80 random bits of its jobs' ids, so
/// that every node knows whose they are, while the idempotency key is the same for any caller.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Owner(u32);

impl Owner {
    pub(super) fn of(context: &RequestContext) -> Owner {
        let [a, b, c, d, ..] = *blake3::hash(context.principal.client.as_bytes()).as_bytes();
        Owner(u32::from_be_bytes([a, b, c, d]))
    }

    pub(super) fn mark(self, job: JobId) -> JobId {
        let cleared = job.0 & !(u128::from(u32::MAX) << OWNER_SHIFT);
        JobId(cleared | (u128::from(self.0) << OWNER_SHIFT))
    }

    pub(super) fn owns(self, job: &Job) -> bool {
        self.mark(job.id()) == job.id()
    }
}

/// Returns the idempotency key for an id that a client has chosen.
pub(super) fn key_for(chosen: &str) -> String {
    format!("{KEY_PREFIX}{chosen}")
}

/// Returns the id of a job's prompt.
pub(super) fn of(job: &Job) -> String {
    let chosen = job.submit.idempotency_key.as_deref().and_then(|key| key.strip_prefix(KEY_PREFIX));
    chosen.map_or_else(|| uuid(job.id()), str::to_owned)
}

pub(super) fn uuid(job: JobId) -> String {
    let hex = format!("{:032x}", job.0);
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
}

/// Finds a tenant's prompt, in any pool.
pub(super) fn find<'a>(state: &'a State, tenant: &str, id: &str) -> Option<&'a Job> {
    let by_uuid = || u128::from_str_radix(&id.replace('-', ""), 16).ok().map(JobId);
    let job = state.job(state.key_owner(tenant, &key_for(id)).or_else(by_uuid)?)?;
    (*job.submit.tenant == *tenant && job.submit.is_workflow() && of(job) == id).then_some(job)
}
