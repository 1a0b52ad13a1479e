//! A request for images, as every interface hands it over.
//!
//! Transports only fill in its fields. `Resolver::interpret` gives them their meaning, and
//! `Resolver::resolve` turns the result into a job.

use crate::messages::{warning, warnings};
use crate::or_default;
use atelier_engine::text_to_image::GUIDANCE_DEFAULT;
use atelier_prompt::options::{controls, editing};
use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::submit_request::Parameters;

/// Unknown fields that get a warning each; one more names the rest. A job stores 16 warnings.
const UNKNOWN_FIELDS_MAX: usize = 8;

/// The interface that received a request. `docs/reference/parameters.md` lists where they differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Interface {
    /// gRPC, and so the CLI and the client library.
    Grpc,
    /// `/api/v1` and KServe.
    Native,
    /// `/v1/images`.
    OpenAi,
    /// `/sdapi/v1`.
    Webui,
    /// `/mcp`.
    Mcp,
}

/// A request for images.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct GenerateRequest {
    /// The parameters of the images. Their guidance is set from the two fields below.
    pub image: wire::TextToImage,
    /// 0 is none; `None` is the model's default.
    pub guidance: Option<f32>,
    /// Is forwarded to a pool. For the built-in model, an interface converts it to `guidance`.
    pub true_cfg_scale: Option<f32>,
    /// What the images should not contain.
    pub negative_prompt: String,
    /// The options of the job, without parameters.
    pub job: wire::SubmitRequest,
    /// Decides what guidance on a distilled model means.
    pub interface: Interface,
    /// The prompt and the negative prompt as they were sent, once they have been interpreted. That
    /// must happen only once, since it removes their escapes.
    pub(crate) sent: Option<(String, String)>,
}

impl GenerateRequest {
    /// Creates a request for one image with a random seed and the model's defaults.
    pub fn new(interface: Interface, prompt: String) -> GenerateRequest {
        GenerateRequest {
            image: wire::TextToImage { prompt, images: 1, ..Default::default() },
            guidance: None,
            true_cfg_scale: None,
            negative_prompt: String::new(),
            job: wire::SubmitRequest { random_seed: true, ..Default::default() },
            interface,
            sent: None,
        }
    }

    /// Returns the gRPC message itself if it has no parameters.
    pub(crate) fn from_wire(
        mut job: wire::SubmitRequest,
    ) -> Result<Self, Box<wire::SubmitRequest>> {
        let Some(Parameters::TextToImage(mut image)) = job.parameters.take() else {
            return Err(Box::new(job));
        };
        let (guidance, negative_prompt) =
            image.guidance.take().map(|it| (it.scale, it.negative_prompt)).unzip();
        let is_default = std::mem::take(&mut job.default_guidance);
        let guidance = guidance.filter(|_| !is_default);
        let (negative_prompt, interface) = (negative_prompt.unwrap_or_default(), Interface::Grpc);
        Ok(Self {
            image,
            guidance,
            true_cfg_scale: None,
            negative_prompt,
            job,
            interface,
            sent: None,
        })
    }

    /// Sets the first image's seed; `None` lets the node choose.
    pub fn set_seed(&mut self, seed: Option<u64>) {
        (self.image.seed, self.job.random_seed) = (seed.unwrap_or(0), seed.is_none());
    }

    /// Sets a priority from 0 to 9; `None` is the default.
    pub fn set_priority(&mut self, priority: Option<u32>) {
        self.job.priority = priority.map_or(0, |priority| priority + 1);
    }

    /// Reports fields that the interface received and has no use for.
    pub fn report_unknown(&mut self, fields: &[String]) {
        self.job.warnings.extend(unknown_field_warnings(fields));
    }

    /// Whether it names a model version, a LoRA or a ControlNet, or may do so in a prompt's tag.
    pub(crate) fn may_use_registry(&self) -> bool {
        let has_tags =
            self.sent.is_none() && !self.job.raw_prompt && self.image.prompt.contains('<');
        let has_files = !self.image.loras.is_empty() || controls(&self.image).next().is_some();
        has_tags || has_files || !self.job.model_version.is_empty()
    }

    /// Gives its guidance the form of a job's. In a request, absent guidance is the model's default
    /// and a scale of 0 is none. In a job, absent guidance is none.
    pub(crate) fn fill_guidance(&mut self, is_guided: bool) {
        let default = wire::Guidance { scale: GUIDANCE_DEFAULT, ..Default::default() };
        let guidance = self.image.guidance.take().or(is_guided.then_some(default));
        self.image.guidance = guidance.filter(|guidance| *guidance != wire::Guidance::default());
    }

    /// Fills in the steps and the size that it leaves open.
    pub(crate) fn fill_size(&mut self, width: u32, height: u32, steps: u32) {
        let image = &mut self.image;
        image.steps = or_default(image.steps, steps);
        if !has_input(image) {
            (image.width, image.height) =
                (or_default(image.width, width), or_default(image.height, height));
        }
    }

    /// Whether it leaves steps or size to the model. An input image has a size of its own.
    pub(crate) fn needs_defaults(&self) -> bool {
        let wire::TextToImage { width, height, steps, .. } = &self.image;
        // A released node stores 0 for a gRPC request, and would refuse its retry as a different one.
        (self.interface != Interface::Grpc
            || self.image.upscale.is_some()
            || self.image.editing.is_some()
            || self.image.control.is_some())
            && (*steps == 0 || !has_input(&self.image) && (*width == 0 || *height == 0))
    }
}

/// Warns of the first fields one by one, and of the others together.
pub(crate) fn unknown_field_warnings(fields: &[String]) -> impl Iterator<Item = wire::Warning> {
    let (first, rest) = fields.split_at(fields.len().min(UNKNOWN_FIELDS_MAX));
    let each = first.iter().map(|field| warning(field, warnings::field_unknown(field)));
    each.chain((!rest.is_empty()).then(|| warning("", warnings::field_unknown(rest.join(", ")))))
}

/// Whether a request has an input image or a control image that decides its size.
fn has_input(image: &wire::TextToImage) -> bool {
    let has_control_image = image.control.as_ref().is_some_and(|it| !it.image.is_empty());
    (image.source.is_some() || has_control_image) && editing::only_masked(image).is_none()
}
