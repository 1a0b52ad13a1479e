//! Stores an input image within the upload limit of its tenant.

use super::Inputs;
use crate::convert::{self, Invalid};
use crate::error::{status, unavailable};
use crate::messages::{Message, errors, tenants};
use atelier_artifacts::{ARTIFACT_BYTES_MAX, KeepError, UploadError, digest_of};
use atelier_proto::client::v1 as wire;
use atelier_proto::metadata::BOUND;
use atelier_state::Digest;
use bytes::Bytes;
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

/// Seconds to wait at the limit. Longer than for a full queue, since a retry sends the image again.
const RETRY_S: u64 = 15;

/// Whose input images are being stored.
pub(crate) struct Uploader {
    pub(crate) tenant: String,
    /// The inputs of the accepted job that the request repeats. No limit refuses these.
    pub(crate) accepted: Vec<Digest>,
}

impl Uploader {
    /// Returns the uploader of a request that repeats no job.
    pub(crate) fn of(tenant: &str) -> Uploader {
        Uploader { tenant: tenant.to_owned(), accepted: Vec::new() }
    }
}

impl Inputs {
    pub(crate) async fn keep(
        &self,
        uploader: &Uploader,
        png: Bytes,
    ) -> Result<wire::Artifact, Status> {
        self.keep_fitted(uploader, "", png).await
    }

    /// Stores an image that was fitted from the one with the digest `original`, unless that is empty.
    pub(crate) async fn keep_fitted(
        &self,
        uploader: &Uploader,
        original: &str,
        png: Bytes,
    ) -> Result<wire::Artifact, Status> {
        let Uploader { tenant, accepted } = uploader;
        let mut faults = Vec::new();
        convert::check_name("tenant", tenant, &mut faults);
        if !faults.is_empty() {
            return Err(Invalid::of(faults).into());
        }
        let bytes = png.len() as u64;
        let kept = match !accepted.is_empty() && accepted.contains(&digest_of(&png).await) {
            true => self.artifacts.keep(png).await.map_err(UploadError::Keep),
            false => self.artifacts.keep_fitted(tenant, original.parse().ok(), png).await,
        };
        let digest = kept.map_err(|error| not_stored(error, bytes))?.digest.to_string();
        Ok(wire::Artifact { digest, bytes, media_type: "image/png".to_owned() })
    }
}

fn not_stored(error: UploadError, bytes: u64) -> Status {
    match error {
        UploadError::TooLarge { limit, .. } => {
            tenants::upload_exceeds_limit(mb(bytes), mb(limit)).status(Code::InvalidArgument)
        }
        UploadError::TenantFull { used, limit } => {
            exhausted(tenants::upload_limit_reached(mb(bytes), mb(used), mb(limit)), "tenant")
        }
        UploadError::NoSpace => exhausted(tenants::upload_no_space(mb(bytes)), "queue"),
        UploadError::Keep(KeepError::TooLarge(_)) => {
            errors::image_too_large(ARTIFACT_BYTES_MAX).status(Code::InvalidArgument)
        }
        UploadError::Keep(error @ KeepError::Digest { .. }) => {
            errors::image_corrupt(error).status(Code::InvalidArgument)
        }
        error => unavailable(errors::image_not_stored(error), None),
    }
}

fn exhausted(text: Message, bound: &'static str) -> Status {
    let mut status = status(Code::ResourceExhausted, text, None, Some(RETRY_S));
    status.metadata_mut().insert(BOUND, MetadataValue::from_static(bound));
    status
}

fn mb(bytes: u64) -> String {
    format!("{:.2}", bytes as f64 / 1e6)
}
