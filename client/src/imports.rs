//! Reads how an image was generated.

use atelier_prompt::options;
use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::imports_client::ImportsClient;
use atelier_proto::line::Line;
use bytes::Bytes;
use futures_util::stream;
use tonic::Request;

use crate::artifact::chunks_of;
use crate::budget::Kind;
use crate::client::Client;
use crate::error::Error;
use crate::service::{Service, TooOld};
use crate::types::{Lora, Warning};

/// The parameters with which an image was generated. Each field has a setter in
/// [`JobRequest`](crate::JobRequest); a number that is 0 was not recorded.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct ImportedParameters {
    /// In the prompt syntax, so it must not be submitted as a raw prompt.
    pub prompt: String,
    /// As `prompt`; empty for none.
    pub negative_prompt: String,
    /// Of the first pass, in pixels.
    pub width: u32,
    /// As `width`.
    pub height: u32,
    /// The denoising steps.
    pub steps: u32,
    /// The image's own seed.
    pub seed: Option<u64>,
    /// The guidance scale; `Some(0.0)` turns guidance off.
    pub guidance: Option<f32>,
    /// How much of the input image was changed.
    pub strength: Option<f64>,
    /// The LoRAs, which the cluster may lack.
    pub loras: Vec<Lora>,
    /// Names and values for [`JobRequest::option`](crate::JobRequest::option).
    pub options: Vec<(&'static str, String)>,
    /// The images that a request must bring: `image`, `mask` and `control_image`.
    pub needs: Vec<String>,
    /// Why the result may differ from the image.
    pub warnings: Vec<Warning>,
}

impl Client {
    /// Reads the parameters in a PNG, JPEG or WebP from Atelier, ComfyUI or another tool. Returns
    /// `None` if it has none that can be read. The file is not stored.
    ///
    /// # Errors
    /// - [`Error::Invalid`]: the file or its metadata is above a limit.
    /// - [`Error::Conflict`]: the node is too old; upgrade it.
    pub async fn import_parameters(
        &self,
        file: impl Into<Bytes>,
    ) -> Result<Option<ImportedParameters>, Error> {
        Ok(self.import_parameters_or_reason(file).await?.ok())
    }

    /// As [`Client::import_parameters`], with its errors. Without parameters, it returns why the
    /// file's metadata was not read, such as an unknown format, or `None` if there is no metadata.
    pub async fn import_parameters_or_reason(
        &self,
        file: impl Into<Bytes>,
    ) -> Result<Result<ImportedParameters, Option<Warning>>, Error> {
        let service =
            Service::new(ImportsClient::new).if_missing(TooOld::HttpOnly("import parameters"));
        let send = async |rpc: &mut ImportsClient<Line>, request: Request<Vec<_>>| {
            rpc.import_parameters(request.map(stream::iter)).await
        };
        let file: Bytes = file.into();
        let file = (chunks_of(&file), file.len());
        Ok(convert(self.send_file(Kind::Local, &service, send, file).await?))
    }
}

fn convert(reply: wire::ImportedParameters) -> Result<ImportedParameters, Option<Warning>> {
    let warning = |wire::Warning { code, field, message }| Warning { code, field, message };
    let mut warnings = reply.warnings.into_iter().map(warning);
    let image = reply.text_to_image.ok_or_else(|| warnings.next())?;

    let options = options::values(&image).into_iter();
    let options = options.map(|(name, value)| (name, options::text_of(&value))).collect();
    let (guidance, negative) = image.guidance.map(|it| (it.scale, it.negative_prompt)).unzip();
    Ok(ImportedParameters {
        prompt: image.prompt,
        negative_prompt: negative.unwrap_or_default(),
        width: image.width,
        height: image.height,
        steps: image.steps,
        seed: reply.has_seed.then_some(image.seed),
        guidance,
        strength: image.source.map(|source| source.strength).filter(|strength| *strength > 0.0),
        loras: image
            .loras
            .into_iter()
            .map(|it| Lora { name: it.name, weight: it.weight })
            .collect(),
        options,
        needs: reply.needs,
        warnings: warnings.collect(),
    })
}
