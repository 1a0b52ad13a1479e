//! What only programs written against a release use.

use crate::erase::ERASED_AGE_MIN;
use crate::inventory::Care;
use crate::{ArchivedImage, Artifacts, FetchError, KeepError, Kept, UploadError, name_of};
use atelier_ports::blob_store::ShelfError;
use atelier_state::{Digest, FencingToken, JobId};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::time::Duration;

impl Artifacts {
    /// Superseded by [`Artifacts::fetch_archived_of`].
    #[doc(hidden)]
    pub async fn fetch_archived(&self, digest: Digest) -> Result<ArchivedImage, FetchError> {
        self.fetch_archived_of(digest, None).await
    }

    /// Superseded by [`Artifacts::put_copy`].
    #[doc(hidden)]
    pub async fn put_as(&self, expected: Digest, bytes: Bytes) -> Result<(), KeepError> {
        match name_of(&bytes).await? {
            got if got == expected => self.put(bytes).await.map(drop),
            got => Err(KeepError::Digest { expected, got }),
        }
    }

    /// Superseded by [`Artifacts::put_copy`].
    #[doc(hidden)]
    pub async fn put_upload_as(
        &self,
        tenant: &str,
        expected: Digest,
        bytes: Bytes,
    ) -> Result<(), UploadError> {
        self.put_copy(expected, bytes, &[], Some(tenant)).await
    }

    /// Superseded by [`Artifacts::keep_output`].
    #[doc(hidden)]
    pub async fn keep_result(&self, job: Option<JobId>, bytes: Bytes) -> Result<Kept, KeepError> {
        let lease = job
            .and_then(|id| Some((id, self.state().job(id)?.last_token.unwrap_or(FencingToken(0)))));
        self.keep_output(lease, bytes).await
    }

    /// Superseded by [`Artifacts::sweep`].
    #[doc(hidden)]
    pub async fn erase(&self, files: BTreeSet<Digest>) -> Result<BTreeSet<Digest>, ShelfError> {
        if files.is_empty() || !self.parts.status.borrow().follows_closely() {
            return Ok(files);
        }
        self.delete_unneeded(files.clone(), ERASED_AGE_MIN, |_, _, _| true).await?;
        let left = &files & &self.old_images(Duration::ZERO).await?;
        Ok(self.without_needed(left, Care::Retained).await)
    }

    /// Superseded by [`Artifacts::sweep`].
    #[doc(hidden)]
    pub async fn uploads_of(
        &self,
        tenant: &str,
        age_min: Duration,
    ) -> Result<BTreeSet<Digest>, ShelfError> {
        let mut uploads = BTreeSet::new();
        for file in self.old_images(age_min).await? {
            let owners = self.owners_here(file).await?;
            let is_own = owners.iter().any(|it| it.is_upload() && *it.tenant == *tenant);
            uploads.extend(is_own.then_some(file));
        }
        Ok(uploads)
    }
}
