//! Confines callers to the jobs and images of their tenant.
//!
//! What belongs to another tenant gets the same error as what does not exist.

use crate::convert::TENANT_DEFAULT;
use crate::error::unavailable;
use crate::messages::errors;
use crate::{CATCH_UP_MAX, Gateway, RequestContext, beside, not_found};
use atelier_artifacts::FetchError;
use atelier_auth::{Identity, Permission};
use atelier_engine::text_to_image::pictures_of;
use atelier_ports::view::View;
use atelier_state::{CancelCause, Digest, Job, JobId, PartialResult, State};
use bytes::Bytes;
use tonic::Status;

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

impl Gateway {
    /// Returns a view that has the job.
    ///
    /// # Errors
    /// As [`Gateway::find`] for a missing job, also if the caller may not see it.
    pub(crate) async fn find_visible(
        &self,
        context: &RequestContext,
        job: JobId,
    ) -> Result<View, Status> {
        let view = self.find(job).await?;
        if visible_job(&view.state, &context.principal.identity, job).is_some() {
            return Ok(view);
        }
        Err(match self.parts.leader.last_index(CATCH_UP_MAX).await {
            Ok(_) => not_found(job),
            Err(_) => unavailable(
                errors::job_lookup_without_leader(job),
                self.parts.leader.address().as_deref(),
            ),
        })
    }

    /// Fetches an artifact that the caller's tenant has uploaded or that one of its jobs names.
    /// Any other is [`FetchError::NotFound`].
    ///
    /// # Errors
    /// UNAVAILABLE if this node cannot catch up to find out whose it is.
    pub(crate) async fn fetch_visible(
        &self,
        context: &RequestContext,
        digest: Digest,
    ) -> Result<Result<Bytes, FetchError>, Status> {
        let identity = &context.principal.identity;
        let fetched = self.parts.artifacts.fetch(digest).await;
        if sees_everything(identity) || is_visible_result(&self.view().state, identity, digest) {
            return Ok(fetched);
        }
        let is_visible = match &fetched {
            // A worker can write any mark into a result.
            Ok(_) if self.view().state.artifact_holders(&digest).is_some() => false,
            Ok(png) => atelier_imaging::tenant_of(png).is_some_and(|tenant| identity.sees(&tenant)),
            // It may be the caller's upload, so the caller must be told to retry.
            Err(FetchError::Unavailable { .. }) => true,
            Err(FetchError::NotFound(_) | FetchError::Archive { .. }) => false,
        };
        if is_visible || self.is_named_by_visible_job(context, digest).await? {
            return Ok(fetched);
        }
        Ok(Err(FetchError::NotFound(digest)))
    }

    /// Inputs and partial results have no index, so this walks the jobs, under the limit for lists.
    async fn is_named_by_visible_job(
        &self,
        context: &RequestContext,
        digest: Digest,
    ) -> Result<bool, Status> {
        // The client may have learned the digest from a node that is ahead of this one.
        self.freshen(context).await?;
        let turn = self.reading.lists.of(&context.principal.client).wait().await;
        let (state, identity) = (self.view().state, context.principal.identity.clone());
        beside(move || {
            let _turn = turn;
            state.jobs().any(|(_, job)| identity.sees(&job.submit.tenant) && names(job, digest))
        })
        .await
    }
}

/// Whether a job has a digest as a result, a partial result, an input image or a mask.
fn names(job: &Job, digest: Digest) -> bool {
    let is_partial = match job.cancel_cause() {
        Some(CancelCause::Interrupted(partial) | CancelCause::Skipped { partial, .. }) => {
            match partial {
                PartialResult::Images(images) => images.contains(&digest),
                PartialResult::Preview(preview) => preview == digest,
            }
        }
        _ => false,
    };
    is_partial
        || job.artifacts.iter().any(|artifact| artifact.digest == digest)
        || pictures_of(&job.submit.kind, &job.submit.parameters).contains(&digest)
}
