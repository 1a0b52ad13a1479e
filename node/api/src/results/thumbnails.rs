//! Keeps recent thumbnails in memory, so that a repeat does not read and decode the original.

use super::Results;
use crate::RequestContext;
use crate::auth::tenancy::is_visible_result;
use crate::comfy::cache::Cache;
use atelier_proto::client::v1 as wire;
use atelier_state::Digest;
use bytes::Bytes;
use tonic::Status;

/// About 1,200 thumbnails of the gallery. At the limit, the least recently used are evicted.
const CACHE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// JPEGs by the digest of their original and the limit of their sides.
pub(crate) type Thumbnails = Cache<(Digest, u32), Bytes, CACHE_BYTES_MAX>;

/// A file that the caller may see.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct VisibleFile(Digest);

impl Results {
    /// Finds out without reading a file that the caller may see it. With `None`, only
    /// [`Results::read_artifact`] can tell. `job` is a job that the caller has just read.
    ///
    /// # Errors
    /// NOT_FOUND if the file is being erased.
    pub async fn visible_file(
        &self,
        context: &RequestContext,
        digest: &str,
        job: Option<&wire::Job>,
    ) -> Result<Option<VisibleFile>, Status> {
        let is_of_job = job.is_some_and(|job| job.artifacts.iter().any(|it| it.digest == digest));
        let Ok(digest) = digest.parse() else { return Ok(None) };
        let check = async {
            self.check_not_erased(context, digest).await?;
            let identity = &context.principal.identity;
            let is_result = is_visible_result(&self.replica.state(), identity, digest);
            Ok((is_of_job || is_result).then_some(VisibleFile(digest)))
        };
        context.run(check).await
    }

    /// Returns a file's thumbnail from memory, or else runs `make`, and remembers its result.
    ///
    /// # Errors
    /// Those of `make`.
    pub async fn cached_thumbnail<E>(
        &self,
        file: VisibleFile,
        side_max: u32,
        make: impl Future<Output = Result<Bytes, E>>,
    ) -> Result<Bytes, E> {
        let key = (file.0, side_max);
        if let Some(jpeg) = self.thumbnails.get(&key) {
            return Ok(jpeg);
        }

        // The copy has no spare capacity.
        let jpeg = Bytes::copy_from_slice(&make.await?);
        self.thumbnails.insert(key, jpeg.clone(), jpeg.len());
        Ok(jpeg)
    }
}
