//! Reads an image only for a caller that may see it.

use super::Results;
use crate::auth::tenancy::{is_visible_result, sees_everything};
use crate::{RequestContext, beside};
use atelier_artifacts::FetchError;
use atelier_artifacts::inventory::files_of;
use atelier_state::Digest;
use bytes::Bytes;
use tonic::Status;

impl Results {
    /// Fetches an image that the caller may see from a node, or after its job's purge from the archive.
    pub(crate) async fn fetch_visible_or_archived(
        &self,
        context: &RequestContext,
        image: Digest,
    ) -> Result<Result<Bytes, FetchError>, Status> {
        let identity = &context.principal.identity;
        let fetched = self.fetch_visible(context, image).await?;
        if matches!(fetched, Err(FetchError::NotFound(_) | FetchError::Unavailable { .. }))
            && !is_visible_result(&self.replica.state(), identity, image)
            && let Some(png) = self.archive.archived_image(identity, image).await?
        {
            return Ok(Ok(png));
        }
        Ok(fetched)
    }

    /// Whether an erasure is about to delete a file, which no other job of the caller needs.
    pub(super) async fn is_being_erased(
        &self,
        context: &RequestContext,
        digest: Digest,
    ) -> Result<bool, Status> {
        let (state, identity) = (self.replica.state(), &context.principal.identity);
        let mut erasures = state.cluster().erasures.iter();
        let is_listed =
            erasures.any(|(scope, it)| identity.sees(&scope.tenant) && it.files.contains(&digest));
        Ok(is_listed
            && !is_visible_result(&state, identity, digest)
            && !self.is_named_by_visible_job(context, digest).await?)
    }

    /// Fetches an artifact that the caller's tenant has uploaded or that one of its jobs names.
    /// Any other is [`FetchError::NotFound`].
    ///
    /// # Errors
    /// UNAVAILABLE if this node cannot catch up to find out whose it is.
    async fn fetch_visible(
        &self,
        context: &RequestContext,
        digest: Digest,
    ) -> Result<Result<Bytes, FetchError>, Status> {
        let identity = &context.principal.identity;
        let fetched = self.artifacts.fetch(digest).await;
        if sees_everything(identity) || is_visible_result(&self.replica.state(), identity, digest) {
            return Ok(fetched);
        }
        let is_visible = match &fetched {
            // A worker can write any mark into a result.
            Ok(_) if self.replica.state().artifact_holders(&digest).is_some() => false,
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
        self.replica.freshen(context).await?;
        let turn = self.requests.reading.lists.of(&context.principal.client).wait().await;
        let (state, identity) = (self.replica.state(), context.principal.identity.clone());
        beside(move || {
            let _turn = turn;
            let mut visible = state.jobs().filter(|(_, job)| identity.sees(&job.submit.tenant));
            visible.any(|(_, job)| files_of(job).contains(&digest))
        })
        .await
    }
}
