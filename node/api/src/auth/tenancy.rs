//! Confines callers to the jobs and images of their tenant.
//!
//! What belongs to another tenant gets the same error as what does not exist.

use crate::convert::TENANT_DEFAULT;
use atelier_auth::{Identity, Permission};
use atelier_state::{Digest, Job, JobId, State};

/// Returns the tenant of a caller's new job. `named` is the one that the request names, or empty.
pub fn tenant_for<'a>(identity: &'a Identity, named: &'a str) -> &'a str {
    let of_key = identity.key().map_or("", |key| &key.tenant);
    let chosen = || [named, of_key].into_iter().find(|tenant| !tenant.is_empty());
    identity.confined_to().or_else(chosen).unwrap_or(TENANT_DEFAULT)
}

/// Returns a job if it exists and the caller may see it.
pub fn visible_job<'a>(state: &'a State, identity: &Identity, job: JobId) -> Option<&'a Job> {
    state.job(job).filter(|job| identity.sees(&job.submit.tenant))
}

/// Whether a caller may see every prompt and image, including those that belong to no tenant.
pub(crate) fn sees_everything(identity: &Identity) -> bool {
    identity.may(Permission::Generate) && identity.confined_to().is_none()
}

/// Whether a digest is the result of a job that the caller may see.
pub(crate) fn is_visible_result(state: &State, identity: &Identity, digest: Digest) -> bool {
    match sees_everything(identity) {
        true => state.artifact_holders(&digest).is_some(),
        false => state.artifact_jobs(digest).any(|job| identity.sees(&job.submit.tenant)),
    }
}
