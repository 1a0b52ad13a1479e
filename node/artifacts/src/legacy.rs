//! What only programs written against a release use.

use crate::{ArchivedImage, Artifacts, FetchError};
use atelier_state::Digest;

impl Artifacts {
    /// Superseded by [`Artifacts::fetch_archived_of`].
    #[doc(hidden)]
    pub async fn fetch_archived(&self, digest: Digest) -> Result<ArchivedImage, FetchError> {
        self.fetch_archived_of(digest, None).await
    }
}
