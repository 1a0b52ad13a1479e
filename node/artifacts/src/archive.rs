//! Reads the images of kept results from object storage.

use super::{Artifacts, FetchError, digest_of};
use atelier_ports::blobs::BlobStore;
use atelier_state::job::Digest;
use bytes::Bytes;
use serde_json::Value;
use std::sync::Arc;

/// An image from the bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArchivedImage {
    /// The PNG, verified against its digest.
    pub bytes: Bytes,
    /// The id of the job that it was archived for.
    pub job: String,
    /// That job's tenant.
    pub tenant: String,
}

impl Artifacts {
    /// Sets the bucket from which archived images are read.
    #[must_use]
    pub fn with_bucket(self, bucket: Option<Arc<dyn BlobStore>>) -> Artifacts {
        Artifacts { bucket, ..self }
    }

    /// Reads an image from the bucket, whether or not the cluster still has its job.
    ///
    /// # Errors
    /// [`FetchError::NotFound`] if this node has no bucket, or the bucket's index lacks the image.
    /// [`FetchError::Archive`] if the bucket fails, or an object is missing or damaged.
    pub async fn fetch_archived(&self, digest: Digest) -> Result<ArchivedImage, FetchError> {
        let bucket = self.bucket.as_deref().ok_or(FetchError::NotFound(digest))?;
        let failed = |detail: String| FetchError::Archive { digest, detail };
        let unusable = |name: &str, how: &str| {
            failed(format!("{} is {how}; restore it from a copy of the bucket", url(bucket, name)))
        };
        let name = format!("index/images/{digest}");
        let entry = bucket.get(&name).await.map_err(|error| failed(error.to_string()))?;
        let entry = entry.ok_or(FetchError::NotFound(digest))?;
        let entry: Value = serde_json::from_slice(&entry).unwrap_or_default();
        let [Some(object), Some(job), Some(tenant)] =
            ["object", "job", "tenant"].map(|key| entry[key].as_str())
        else {
            return Err(unusable(&name, "damaged"));
        };
        let bytes = bucket.get(object).await.map_err(|error| failed(error.to_string()))?;
        let bytes = bytes.ok_or_else(|| unusable(object, "missing"))?;
        if digest_of(&bytes).await != digest {
            return Err(unusable(object, "damaged"));
        }
        Ok(ArchivedImage { bytes, job: job.to_owned(), tenant: tenant.to_owned() })
    }

    /// Whether the bucket has an image, which then needs no copy on a node.
    pub(crate) fn is_archived(&self, digest: Digest) -> bool {
        self.parts.view.borrow().state.is_archived(&digest)
    }
}

/// Returns an object's URL, for messages.
pub(crate) fn url(bucket: &dyn BlobStore, name: &str) -> String {
    format!("{}/{name}", bucket.location().trim_end_matches('/'))
}
