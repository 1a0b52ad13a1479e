//! Reads a file only for a caller that may see it, and never while its erasure waits.

use super::Results;
use crate::auth::tenancy::{is_visible_result, sees_everything};
use crate::error::not_fetched;
use crate::{RequestContext, beside};
use atelier_artifacts::inventory::files_of;
use atelier_artifacts::{FetchError, Ownership};
use atelier_auth::Identity;
use atelier_state::{Digest, Job, features};
use bytes::Bytes;
use tonic::Status;

/// A digest that no file has.
const NO_FILE: Digest = Digest([0; 32]);

/// Whose files a read may return.
#[derive(Clone)]
enum Viewer {
    Caller(Identity),
    Tenant(String),
}

/// Whose jobs or names refer to a file.
#[derive(Clone, Copy, PartialEq)]
enum Use {
    None,
    Foreign,
    /// A job that the viewer sees, and that no erasure covers.
    Visible,
}

impl Viewer {
    fn of(context: &RequestContext) -> Viewer {
        Viewer::Caller(context.principal.identity.clone())
    }

    fn sees(&self, tenant: &str) -> bool {
        match self {
            Viewer::Caller(identity) => identity.sees(tenant),
            Viewer::Tenant(own) => own == tenant,
        }
    }
}

impl Results {
    /// Fetches an image that the caller may see from a node, or after its job's purge from the archive.
    pub(crate) async fn fetch_visible_or_archived(
        &self,
        context: &RequestContext,
        image: Digest,
    ) -> Result<Result<Bytes, FetchError>, Status> {
        let identity = &context.principal.identity;
        if self.is_being_erased(context, &Viewer::of(context), image).await? {
            return Ok(Err(FetchError::NotFound(image)));
        }

        let fetched = self.fetch_visible(context, image).await?;
        if matches!(fetched, Err(FetchError::NotFound(_) | FetchError::Unavailable { .. }))
            && !is_visible_result(&self.replica.state(), identity, image)
            && let Some(png) = self.archive.archived_image(identity, image).await?
        {
            return Ok(Ok(png));
        }
        Ok(fetched)
    }

    /// Fetches a file that a tenant has uploaded. Any other is [`FetchError::NotFound`], whether or
    /// not another tenant has it.
    ///
    /// # Errors
    /// UNAVAILABLE if this node cannot catch up to find out whose it is.
    pub(crate) async fn fetch_upload(
        &self,
        context: &RequestContext,
        tenant: &str,
        digest: Digest,
    ) -> Result<Result<Bytes, FetchError>, Status> {
        let viewer = Viewer::Tenant(tenant.to_owned());
        if self.is_being_erased(context, &viewer, digest).await? {
            return Ok(Err(FetchError::NotFound(digest)));
        }

        // An older node records no owner of an upload.
        let is_known = {
            let state = self.replica.state();
            let mut named = state.file_names(tenant).into_iter().flatten();
            state.features() < features::RECORDED_FACTS
                || named.any(|(_, it)| it.digest() == Some(digest))
        };
        let ownership = match is_known {
            true => Ownership::Uploaded,
            false => self.artifacts.ownership(digest, |owner| owner == tenant).await,
        };

        let is_own = ownership == Ownership::Uploaded
            || match self.use_of(context, viewer, digest).await? {
                Use::Visible => true,
                Use::Foreign => false,
                // It was uploaded just before the upgrade.
                Use::None => ownership == Ownership::Unrecorded,
            };
        Ok(match ownership {
            _ if is_own => self.artifacts.fetch(digest).await,
            Ownership::Unknown => Err(FetchError::Unavailable { digest, silent: 1 }),
            _ => Err(FetchError::NotFound(digest)),
        })
    }

    /// Fails if an erasure is about to delete a file. Reads that bypass the other functions of this
    /// module, such as those of a cache, call it.
    pub(super) async fn check_not_erased(
        &self,
        context: &RequestContext,
        digest: Digest,
    ) -> Result<(), Status> {
        match self.is_being_erased(context, &Viewer::of(context), digest).await? {
            true => Err(not_fetched(FetchError::NotFound(digest))),
            false => Ok(()),
        }
    }

    /// Whether an erasure covers a file, and the viewer has no other job or later upload with it.
    async fn is_being_erased(
        &self,
        context: &RequestContext,
        viewer: &Viewer,
        digest: Digest,
    ) -> Result<bool, Status> {
        let is_listed = {
            let state = self.replica.state();
            let erasures = state.cluster().erasures.iter();
            let mut erasures = erasures.filter(|(scope, _)| viewer.sees(&scope.tenant)).peekable();
            let is_served = |job: &Job| viewer.sees(&job.submit.tenant) && !state.is_erased(job);
            if erasures.peek().is_none() || state.artifact_jobs(digest).any(is_served) {
                return Ok(false);
            }
            erasures.any(|(_, erasure)| erasure.files.contains(&digest))
        };

        let is_covered = match self.artifacts.ownership(digest, |it| viewer.sees(it)).await {
            Ownership::Uploaded => false,
            Ownership::Erased => true,
            _ => is_listed,
        };
        Ok(is_covered && self.use_of(context, viewer.clone(), digest).await? != Use::Visible)
    }

    /// Fetches an artifact that the caller's tenant has uploaded or that one of its jobs names.
    /// Any other fails like one that does not exist.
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
        if is_visible || self.use_of(context, Viewer::of(context), digest).await? == Use::Visible {
            return Ok(fetched);
        }

        // While a node is down, an unknown file is unavailable, so another tenant's must be too.
        if !matches!(fetched, Err(FetchError::NotFound(_)))
            && let Err(FetchError::Unavailable { silent, .. }) = self.artifacts.fetch(NO_FILE).await
        {
            return Ok(Err(FetchError::Unavailable { digest, silent }));
        }
        Ok(Err(FetchError::NotFound(digest)))
    }

    /// Inputs and partial results have no index, so this walks the jobs, under the limit for lists.
    async fn use_of(
        &self,
        context: &RequestContext,
        viewer: Viewer,
        digest: Digest,
    ) -> Result<Use, Status> {
        // The client may have learned the digest from a node that is ahead of this one.
        self.replica.freshen(context).await?;
        let turn = self.requests.reading.lists.of(&context.principal.client).wait().await;
        let state = self.replica.state();
        beside(move || {
            let _turn = turn;
            let is_named = state.named_digests().any(|named| named == digest);
            let mut found = if is_named { Use::Foreign } else { Use::None };
            for (_, job) in state.jobs().filter(|(_, job)| files_of(job).contains(&digest)) {
                if viewer.sees(&job.submit.tenant) && !state.is_erased(job) {
                    return Use::Visible;
                }
                found = Use::Foreign;
            }
            found
        })
        .await
    }
}
