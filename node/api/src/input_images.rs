//! Stores uploaded images.
//!
//! An upload is stored as an upright sRGB PNG that keeps its transparency, since it may serve as an
//! input image or as a mask. The log holds only digests. `atelier_imaging` handles the pixels.

mod canvas;
pub(crate) mod edges;
mod fit;
mod masks;
mod notices;
mod renew;
mod store;
mod workflow_inputs;

use crate::gateway::Common;
use crate::messages::{Message, errors};
use crate::models::Models;
use crate::replica::Replica;
use crate::requests::Requests;
pub use crate::requests::turns::Turn;
use crate::results::Results;
use crate::{RequestContext, tenant_for};
use atelier_artifacts::{ARTIFACT_BYTES_MAX, Artifacts};
use atelier_imaging::{self as imaging, INPUT_PIXELS_MAX, INPUT_SIDE_MAX, INPUT_SIDE_MIN, label};
use atelier_ports::Clock;
use atelier_proto::client::v1 as wire;
use atelier_proto::rpc;
use atelier_proto::transfer::patience;
use atelier_state::{Digest, JobId};
use bytes::{Bytes, BytesMut};
use futures_util::{Stream, StreamExt};
use image::RgbImage;
pub(crate) use masks::MaskRules;
pub use masks::{mask_warning, transparency_warning};
use renew::SentUploads;
use std::sync::Arc;
pub(crate) use store::Uploader;
use tonic::{Code, Status};

/// Bytes of an uploaded file; a longer one is refused.
const PICTURE_BYTES_MAX: usize = ARTIFACT_BYTES_MAX;
/// Bytes of an upload that is stored whole. It reaches an engine in one frame with two more images.
const WHOLE_BYTES_MAX: usize = 48_000_000;

/// Why bytes are no picture to begin from; the text is for whoever sent them.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[error("{0}")]
pub struct Unreadable(pub(crate) Message);

impl From<imaging::Error> for Unreadable {
    fn from(error: imaging::Error) -> Unreadable {
        use imaging::Error;
        Unreadable(match error {
            Error::Empty => errors::image_empty(),
            Error::UnknownFormat(bytes) => errors::image_format_unknown(bytes),
            Error::UnsupportedFormat(name) => errors::image_format_unsupported(name),
            Error::Corrupt(reason) => errors::image_corrupt(reason),
            Error::SideOutOfRange(width, height) => {
                errors::image_size_out_of_range(width, height, INPUT_SIDE_MIN, INPUT_SIDE_MAX)
            }
            Error::TooManyPixels(width, height) => {
                errors::image_too_many_pixels(width, height, INPUT_PIXELS_MAX / 1_000_000)
            }
            Error::NoTransparency => errors::mask_not_transparent(),
        })
    }
}

/// Stores and converts the images and files that jobs start from.
#[non_exhaustive]
pub struct Inputs {
    replica: Arc<Replica>,
    requests: Arc<Requests>,
    results: Arc<Results>,
    models: Arc<Models>,
    artifacts: Arc<Artifacts>,
    clock: Arc<dyn Clock>,
    sent_uploads: SentUploads,
}

impl Inputs {
    pub(crate) fn new(
        common: &Common,
        results: &Arc<Results>,
        models: &Arc<Models>,
    ) -> Arc<Inputs> {
        Arc::new(Inputs {
            replica: common.replica.clone(),
            requests: common.requests.clone(),
            results: results.clone(),
            models: models.clone(),
            artifacts: common.parts.artifacts.clone(),
            clock: common.parts.clock.clone(),
            sent_uploads: Default::default(),
        })
    }

    /// Stores an input image at up to 4,096 pixels a side, and returns it with its width and
    /// height. The transport records the metrics.
    pub async fn store_image(
        &self,
        context: &RequestContext,
        bytes: Bytes,
    ) -> Result<(wire::Artifact, (u32, u32)), Status> {
        context.run(Box::pin(self.put_picture(context, bytes, false))).await
    }

    /// As [`Inputs::store_image`], for an image that a job may need at its own size.
    pub async fn store_whole_image(
        &self,
        context: &RequestContext,
        bytes: Bytes,
    ) -> Result<(wire::Artifact, (u32, u32)), Status> {
        context.run(Box::pin(self.put_picture(context, bytes, true))).await
    }

    /// Returns an image as a JPEG in which no side exceeds `side_max`.
    ///
    /// # Errors
    /// As [`Requests::rewritten`](crate::services::Requests::rewritten).
    pub async fn thumbnail(&self, image: Bytes, side_max: u32) -> Result<Bytes, Status> {
        const QUALITY: u8 = 85;
        self.requests
            .rewritten(move || {
                let small = imaging::thumbnail(read(&image)?, side_max);
                Ok(label::carry(&image, imaging::to_jpeg(&small, QUALITY, None)))
            })
            .await
    }

    /// Converts a JPEG or a WebP to a PNG.
    ///
    /// # Errors
    /// As [`Requests::rewritten`](crate::services::Requests::rewritten).
    pub async fn as_png(&self, image: Bytes) -> Result<Bytes, Status> {
        let work = move || Ok(label::carry(&image, imaging::normalize(&image, usize::MAX, None)?));
        self.requests.rewritten(work).await
    }

    /// Returns what an image selects as a mask, as a PNG in which white is regenerated.
    ///
    /// # Errors
    /// As [`Requests::rewritten`](crate::services::Requests::rewritten).
    pub async fn as_mask(&self, image: Bytes) -> Result<Bytes, Status> {
        self.requests.rewritten(move || masks::preview(&image)).await
    }

    /// Stores an input image that arrives in chunks.
    pub(crate) async fn put_artifact(
        &self,
        context: &RequestContext,
        chunks: impl Stream<Item = Result<wire::ArtifactChunk, Status>> + Unpin,
    ) -> Result<wire::Artifact, Status> {
        let operation = async {
            let data = chunks.map(|chunk| chunk.map(|chunk| chunk.data));
            let bytes = self.gather(data, errors::image_too_large).await?;
            // Only now: who sends slowly must not hold up others who begin from a picture.
            let _turn = self.requests.turn().await?;
            Ok(self.put_picture(context, bytes, true).await?.0)
        };
        self.requests.measured(context, rpc::PUT_ARTIFACT, operation).await
    }

    /// Joins the chunks of an upload, and drops their stream so that nobody gives way for it.
    pub(crate) async fn gather(
        &self,
        mut chunks: impl Stream<Item = Result<Bytes, Status>> + Unpin,
        too_large: fn(usize) -> Message,
    ) -> Result<Bytes, Status> {
        let (mut bytes, begun) = (BytesMut::new(), self.clock.now());
        loop {
            let wait = patience(bytes.len() as u64, self.clock.now().saturating_sub(begun));
            let Some(chunk) = self.clock.timeout(wait, chunks.next()).await else {
                let text = errors::image_upload_timeout(wait.as_secs(), bytes.len());
                return Err(text.status(Code::DeadlineExceeded));
            };
            let Some(chunk) = chunk else { return Ok(bytes.freeze()) };
            bytes.extend_from_slice(&chunk?);
            if bytes.len() > PICTURE_BYTES_MAX {
                return Err(too_large(PICTURE_BYTES_MAX).status(Code::InvalidArgument));
            }
        }
    }

    /// Keeps a picture, as a PNG, here and on as many other peers as a result is kept; its width and height besides.
    ///
    /// # Errors
    /// INVALID_ARGUMENT for what is no picture; UNAVAILABLE where this machine cannot keep it.
    async fn put_picture(
        &self,
        context: &RequestContext,
        bytes: Bytes,
        is_whole: bool,
    ) -> Result<(wire::Artifact, (u32, u32)), Status> {
        let tenant = context.principal.identity.confined_to().map(str::to_owned);
        let normalized = move || {
            let png = match is_whole {
                true => imaging::normalize_whole(&bytes, WHOLE_BYTES_MAX, tenant.as_deref())?,
                false => imaging::normalize(&bytes, ARTIFACT_BYTES_MAX, tenant.as_deref())?,
            };
            Ok((imaging::header(&png)?.size, png))
        };
        let (size, png) = self.requests.beside(normalized).await?;
        let named = context.tenant.as_deref().unwrap_or_default();
        let tenant = tenant_for(&context.principal.identity, named);
        let stored = self.keep(&Uploader::of(tenant), png).await?;
        self.note_sent(&stored);
        Ok((stored, size))
    }

    /// Keeps a preview as large as its picture would be, at this peer alone: it is asked for at once, or never.
    ///
    /// None where there is no preview, or one that is too small to be enlarged.
    pub async fn put_preview_of(
        &self,
        job: JobId,
        preview: Bytes,
        size: (u32, u32),
    ) -> Option<Digest> {
        let settings = self.replica.state().settings().clone();
        let enlarged = move || {
            let opaque = |[it]: [image::RgbaImage; 1]| image::DynamicImage::from(it).into_rgb8();
            let preview = imaging::with_stored_pixels([&preview], opaque)?;
            // A size that was left to the model is not known here.
            let size = if size.0 == 0 || size.1 == 0 { preview.dimensions() } else { size };
            let png = imaging::to_png(&imaging::cover(&preview, size));
            // The client gets it in place of a result.
            Ok(match settings.labels_generated() {
                true => label::add(&png, settings.labels_producer()).unwrap_or(png),
                false => png,
            })
        };
        let png = self.requests.beside(enlarged).await.ok()?;
        self.artifacts.put_for_job(job, png).await.ok()
    }
}

/// Decodes a file to opaque sRGB.
///
/// # Errors
/// As [`imaging::decode`].
pub fn read(bytes: &[u8]) -> Result<RgbImage, Unreadable> {
    Ok(imaging::flatten(&imaging::decode(bytes)?))
}
