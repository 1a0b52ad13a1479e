//! Previews the Canny map that a job's ControlNet would get.

use super::{Inputs, Uploader};
use crate::error::not_fetched;
use crate::messages::describe_option;
use crate::{RequestContext, convert, tenant_for};
use atelier_prompt::options;
use atelier_proto::client::v1 as wire;
use bytes::Bytes;
use tonic::{Code, Status};

/// The fields of a job that decide its Canny map. 0 and empty mean what they mean in a job.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct EdgesRequest {
    /// The digest of the control image.
    pub control_image: String,
    /// The digest of the input image, which decides the sides that are open.
    pub image: String,
    /// Width and height.
    pub size: (u32, u32),
    /// The lower and the upper threshold.
    pub thresholds: (u32, u32),
}

impl Inputs {
    /// Fits a control image as for a job, and returns its edges as a PNG. The fitted images count
    /// as uploads of the caller's tenant.
    ///
    /// # Errors
    /// As a job with these fields.
    pub async fn preview_edges(
        &self,
        context: &RequestContext,
        request: EdgesRequest,
    ) -> Result<Bytes, Status> {
        let operation = async {
            let mut job = job_with(&request, &request.control_image)?;
            let named = context.tenant.as_deref().unwrap_or_default();
            let uploader = Uploader::of(tenant_for(&context.principal.identity, named));
            if !request.image.is_empty() && (job.width == 0 || job.height == 0) {
                // An input image fills in open sides by the same rule as a control image.
                let mut sized = job_with(&request, &request.image)?;
                self.fit_control_image(context, &uploader, &mut sized).await?;
                (job.width, job.height) = (sized.width, sized.height);
            }
            self.fit_control_image(context, &uploader, &mut job).await?;
            let wire::Control { image, canny_low, canny_high, .. } =
                job.control.unwrap_or_default();
            let _turn = self.requests.turn().await?;
            let fitted = self.artifacts.fetch(convert::digest(&image)?).await;
            let fitted = fitted.map_err(not_fetched)?;
            self.requests
                .beside(move || Ok(atelier_imaging::canny(&fitted, canny_low, canny_high)?))
                .await
        };
        self.requests.measured(context, "PreviewEdges", operation).await
    }
}

/// Returns a job that detects the edges of `image`, with checked thresholds.
fn job_with(request: &EdgesRequest, image: &str) -> Result<wire::TextToImage, Status> {
    let ((width, height), (canny_low, canny_high)) = (request.size, request.thresholds);
    let control = wire::Control {
        // The map is the same for every ControlNet.
        name: "any".to_owned(),
        image: image.to_owned(),
        preprocess: "canny".to_owned(),
        canny_low,
        canny_high,
        ..Default::default()
    };
    let mut job = wire::TextToImage { width, height, control: Some(control), ..Default::default() };
    options::normalize(&mut job)
        .map_err(|it| describe_option(&it).status(Code::InvalidArgument))?;
    Ok(job)
}
