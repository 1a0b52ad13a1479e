//! Reads the images of kept results from object storage.

mod old;

pub use old::OldIndex;

use super::{Artifacts, FetchError, digest_of};
use atelier_ports::blobs::{BlobError, BlobStore};
use atelier_state::{Digest, State};
use bytes::Bytes;
use serde_json::Value;
use std::sync::Arc;

/// File systems and some services limit a segment of a name to 255 bytes.
const SEGMENT_BYTES_MAX: usize = 200;

/// The most index objects of one archived image that a lookup considers.
pub const IMAGE_COPIES_MAX: usize = 100;

/// An image from the bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArchivedImage {
    /// The file, verified against its digest.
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

    /// Returns the node's object storage.
    pub fn bucket(&self) -> Option<&dyn BlobStore> {
        self.bucket.as_deref()
    }

    /// Reads an image from the bucket, whether or not the cluster still has its job.
    ///
    /// It begins with a tenant's own copy. Any tenant's copy with this digest will do, so the caller
    /// checks the permission.
    ///
    /// # Errors
    /// [`FetchError::NotFound`] if this node has no bucket, or the bucket's index lacks the image.
    /// [`FetchError::Archive`] if the bucket fails, or an object is missing or damaged.
    /// Only the log names objects and the storage.
    pub async fn fetch_archived_of(
        &self,
        digest: Digest,
        tenant: Option<&str>,
    ) -> Result<ArchivedImage, FetchError> {
        let bucket = self.bucket.as_deref().ok_or(FetchError::NotFound(digest))?;
        let state = self.state();
        let detail = match find(bucket, &state, digest, tenant).await {
            Ok(Found::Intact(image)) => return Ok(image),
            Ok(Found::Absent) => return Err(FetchError::NotFound(digest)),
            Ok(Found::Damaged) => {
                "it is missing or damaged; restore it from a copy of the bucket".to_owned()
            }
            Err(error) => {
                tracing::debug!(%error, "cannot read the archive");
                error.cause.to_string()
            }
        };
        Err(FetchError::Archive { digest, detail })
    }
}

enum Found {
    Intact(ArchivedImage),
    Damaged,
    Absent,
}

/// Tries the tenant's copies, then anybody's, and then those of the old index.
async fn find(
    bucket: &dyn BlobStore,
    state: &State,
    digest: Digest,
    tenant: Option<&str>,
) -> Result<Found, BlobError> {
    let mut found = Found::Absent;
    for scope in [tenant.map(Some), Some(None)].into_iter().flatten() {
        let directory = image_index(state, digest, scope);
        let entries = bucket.list_page(&directory, "", IMAGE_COPIES_MAX).await?;
        found = follow(bucket, entries, digest, found).await?;
        if matches!(found, Found::Intact(_)) {
            return Ok(found);
        }
    }
    match follow(bucket, old::image_entries(digest, tenant), digest, found).await? {
        Found::Damaged => {
            let entries = old::all_image_entries(bucket, digest).await?;
            follow(bucket, entries, digest, Found::Damaged).await
        }
        found => Ok(found),
    }
}

/// Reads the first intact image that these index objects name. Returns `found` if none exists.
async fn follow(
    bucket: &dyn BlobStore,
    entries: Vec<String>,
    digest: Digest,
    mut found: Found,
) -> Result<Found, BlobError> {
    for name in entries {
        let Some(entry) = bucket.get(&name).await? else { continue };
        let entry: Value = serde_json::from_slice(&entry).unwrap_or_default();
        let fields = ["object", "job", "tenant"].map(|key| entry[key].as_str());
        if let [Some(object), Some(job), Some(tenant)] = fields
            && let Some(bytes) = bucket.get(object).await?
            && digest_of(&bytes).await == digest
        {
            let (job, tenant) = (job.to_owned(), tenant.to_owned());
            return Ok(Found::Intact(ArchivedImage { bytes, job, tenant }));
        }
        let object = url(bucket, fields[0].unwrap_or(&name));
        tracing::warn!(object, "an archived image is missing or damaged");
        found = Found::Damaged;
    }
    Ok(found)
}

/// Whether a bucket's index has an image, which shows that a job with it was archived there.
///
/// # Errors
/// If the bucket fails.
pub async fn is_indexed(
    bucket: &dyn BlobStore,
    state: &State,
    digest: Digest,
) -> Result<bool, BlobError> {
    let is_listed = !bucket.list_page(&image_index(state, digest, None), "", 1).await?.is_empty();
    Ok(is_listed || bucket.get(&old::image_entries(digest, None)[0]).await?.is_some())
}

/// Returns the directory that indexes a cluster's archived copies of an image, or a tenant's.
pub fn image_index(state: &State, digest: Digest, tenant: Option<&str>) -> String {
    let tenant = tenant.map(|it| format!("/{}", tenant_segment(it))).unwrap_or_default();
    format!("index/cluster-{:016x}/images/{digest}{tenant}", state.cluster().id)
}

/// Percent-encodes a tenant for the archive. An empty or long result ends in `~` and a hash.
pub fn tenant_segment(tenant: &str) -> String {
    let with_hash =
        |start: &str| format!("{start}~{:.32}", blake3::hash(tenant.as_bytes()).to_hex().as_str());
    let mut encoded = String::new();
    for byte in tenant.bytes() {
        let is_inner_dot = byte == b'.' && !encoded.is_empty();
        let next = match byte.is_ascii_alphanumeric() || b"-_".contains(&byte) || is_inner_dot {
            true => char::from(byte).to_string(),
            false => format!("%{byte:02X}"),
        };
        if encoded.len() + next.len() > SEGMENT_BYTES_MAX {
            return with_hash(&encoded);
        }
        encoded.push_str(&next);
    }
    if encoded.is_empty() { with_hash(&encoded) } else { encoded }
}

/// Returns an object's URL, for messages.
pub(crate) fn url(bucket: &dyn BlobStore, name: &str) -> String {
    format!("{}/{name}", bucket.location().trim_end_matches('/'))
}
