//! The request builder. It wraps the wire message, so a new parameter needs only a setter.

use atelier_prompt::options;
use atelier_proto::client::v1 as wire;

use crate::error::Error;
use crate::types::{Artifact, JobId};
use crate::uploaded_image::UploadedImage;

/// One job to submit. The same value may be submitted any number of times: it stays one job.
///
/// The node checks the values, and supplies those that are not set.
///
/// ```
/// let request = atelier_client::JobRequest::new("a cat").width(512).lora("ink", 0.8).seed(7);
/// ```
#[derive(Clone, Debug, PartialEq)]
#[must_use]
#[non_exhaustive]
pub struct JobRequest {
    id: JobId,
    seed: Option<u64>,
    image: wire::TextToImage,
    /// The rest of the message; its id and parameters are set when it is sent.
    job: wire::SubmitRequest,
    uploads: Uploads,
}

/// The images that can be uploaded again. Their digests are set when the request is sent.
#[derive(Clone, Debug, Default, PartialEq)]
struct Uploads {
    input: Option<Box<UploadedImage>>,
    mask: Option<Box<UploadedImage>>,
    control: Option<Box<UploadedImage>>,
}

impl JobRequest {
    /// Starts a request for one image, with a new job id and a random seed.
    pub fn new(prompt: impl Into<String>) -> Self {
        Self::with_id(JobId::generate(), prompt.into())
    }

    pub(crate) fn with_id(id: JobId, prompt: String) -> Self {
        let image = wire::TextToImage { prompt, images: 1, ..Default::default() };
        Self {
            id,
            seed: None,
            image,
            job: wire::SubmitRequest::default(),
            uploads: Uploads::default(),
        }
    }

    /// Replaces the prompt.
    pub fn prompt(mut self, text: impl Into<String>) -> Self {
        self.image.prompt = text.into();
        self
    }

    /// Sets whether the prompts reach the model as they are, with LoRA tags and weights as words.
    pub fn raw_prompt(mut self, is_raw: bool) -> Self {
        self.job.raw_prompt = is_raw;
        self
    }

    /// Sets the width in pixels, from 64 to 2,048; 0 selects the default.
    pub fn width(mut self, pixels: u32) -> Self {
        self.image.width = pixels;
        self
    }

    /// Sets the height in pixels, from 64 to 2,048; 0 selects the default.
    pub fn height(mut self, pixels: u32) -> Self {
        self.image.height = pixels;
        self
    }

    /// Sets the number of denoising steps; 0 selects the default.
    pub fn steps(mut self, steps: u32) -> Self {
        self.image.steps = steps;
        self
    }

    /// Sets the seed; image `i` uses `seed + i`. For the default, see [`Self::get_seed`].
    pub fn seed(mut self, seed: impl Into<Option<u64>>) -> Self {
        self.seed = seed.into();
        self
    }

    /// Sets the number of images.
    pub fn images(mut self, count: u32) -> Self {
        self.image.images = count;
        self
    }

    /// Sets the guidance scale, for a model that is not distilled; 0 disables guidance.
    pub fn guidance(mut self, scale: f32) -> Self {
        self.image.guidance.get_or_insert_default().scale = scale;
        self.job.default_guidance = false;
        self
    }

    /// Sets what the image should not contain. It needs guidance: that of [`Self::guidance`], or else
    /// the base model's default.
    pub fn negative_prompt(mut self, text: impl Into<String>) -> Self {
        let text = text.into();
        // An empty text must not turn the default guidance off.
        if !text.is_empty() || self.image.guidance.is_some() {
            self.job.default_guidance |= self.image.guidance.is_none();
            self.image.guidance.get_or_insert_default().negative_prompt = text;
        }
        self
    }

    /// Sets the input image, as [`Client::put_artifact`](crate::Client::put_artifact) returned it.
    pub fn input_image(mut self, image: &Artifact) -> Self {
        self.image.source.get_or_insert_default().image.clone_from(&image.digest);
        self.uploads.input = None;
        self
    }

    /// As [`Self::input_image`], for an image that is uploaded again if it has expired.
    pub fn input_upload(self, image: &UploadedImage) -> Self {
        let mut request = self.input_image(&image.artifact());
        request.uploads.input = Some(Box::new(image.clone()));
        request
    }

    /// Sets the inpainting mask of the input image: its light areas are regenerated.
    pub fn mask(mut self, mask: &Artifact) -> Self {
        self.image.source.get_or_insert_default().mask.clone_from(&mask.digest);
        self.uploads.mask = None;
        self
    }

    /// As [`Self::mask`], for a mask that is uploaded again if it has expired.
    pub fn mask_upload(self, image: &UploadedImage) -> Self {
        let mut request = self.mask(&image.artifact());
        request.uploads.mask = Some(Box::new(image.clone()));
        request
    }

    /// Sets how much the input image changes, 0.001 to 1.
    pub fn strength(mut self, strength: f64) -> Self {
        // 0 means the default on the wire, so an explicit 0 is sent as a value that nodes refuse.
        let strength = if strength == 0.0 { 1e-6 } else { strength };
        self.image.source.get_or_insert_default().strength = strength;
        self
    }

    /// Adds a LoRA; a weight of 1 applies it as it was trained.
    pub fn lora(mut self, name: impl Into<String>, weight: f64) -> Self {
        self.image.loras.push(wire::Lora { name: name.into(), weight, files: None });
        self
    }

    /// Sets the sampler: `euler`, `res_multistep`, `dpmpp_2m`, `dpmpp_2m_sde`, `euler_ancestral` or
    /// `lcm`.
    pub fn sampler(mut self, name: impl Into<String>) -> Self {
        self.image.sampling.get_or_insert_default().sampler = name.into();
        self
    }

    /// Sets the noise schedule: `linear`, `simple`, `beta`, `beta57` or `sgm_uniform`.
    pub fn scheduler(mut self, name: impl Into<String>) -> Self {
        self.image.sampling.get_or_insert_default().scheduler = name.into();
        self
    }

    /// Sets the shift of the schedule, 0.1 to 20; 0 selects the model's.
    pub fn shift(mut self, shift: f64) -> Self {
        self.image.sampling.get_or_insert_default().shift = shift;
        self
    }

    /// Sets the initial noise: `philox`, or `torch` for that of ComfyUI and diffusers.
    pub fn noise(mut self, name: impl Into<String>) -> Self {
        self.image.sampling.get_or_insert_default().noise = name.into();
        self
    }

    /// Applies a ControlNet with a scale of 0.01 to 4. It needs [`Self::control_image`], or a mask.
    pub fn control(mut self, name: impl Into<String>, scale: f64) -> Self {
        let control = self.image.control.get_or_insert_default();
        // 0 means the default on the wire, so an explicit 0 is sent as a value that nodes refuse.
        (control.name, control.scale) = (name.into(), if scale == 0.0 { 1e-6 } else { scale });
        self
    }

    /// Sets the ControlNet's image, as [`Client::put_artifact`](crate::Client::put_artifact)
    /// returned it.
    pub fn control_image(mut self, image: &Artifact) -> Self {
        self.image.control.get_or_insert_default().image.clone_from(&image.digest);
        self.uploads.control = None;
        self
    }

    /// As [`Self::control_image`], for an image that is uploaded again if it has expired.
    pub fn control_upload(self, image: &UploadedImage) -> Self {
        let mut request = self.control_image(&image.artifact());
        request.uploads.control = Some(Box::new(image.clone()));
        request
    }

    /// Enlarges each image by a factor of 1 to 4, and refines it in a second pass.
    ///
    /// An input image without a strength, a mask and a ControlNet is upscaled itself.
    pub fn upscale(mut self, factor: f64) -> Self {
        self.image.upscale.get_or_insert_default().factor = factor;
        self
    }

    /// Sets any sampling, ControlNet or upscale option by its name in the HTTP API.
    ///
    /// ```
    /// let request = atelier_client::JobRequest::new("a cat").upscale(2.0);
    /// let request = request.option("upscale_steps", 8)?.option("upscale_control", "tile:0.85")?;
    /// # Ok::<(), atelier_client::Error>(())
    /// ```
    ///
    /// # Errors
    /// [`Error::Invalid`] names the valid options, or the values that this one may have.
    pub fn option(mut self, name: &str, value: impl std::fmt::Display) -> Result<Self, Error> {
        let set = options::set(&mut self.image, name, &value.to_string());
        set.map(|()| self).map_err(|error| Error::Invalid { message: error.to_string() })
    }

    /// Replaces the job id, to retry a submission of an earlier process.
    pub fn job_id(mut self, id: JobId) -> Self {
        self.id = id;
        self
    }

    /// Sets the deduplication key: a later request of the tenant with it returns the first job.
    pub fn idempotency_key(mut self, key: impl Into<String>) -> Self {
        self.job.idempotency_key = key.into();
        self
    }

    /// Sets the tenant that owns the job.
    pub fn tenant(mut self, tenant: impl Into<String>) -> Self {
        self.job.tenant = tenant.into();
        self
    }

    /// Sets the priority, 0 to 9; higher runs first.
    pub fn priority(mut self, priority: impl Into<Option<u8>>) -> Self {
        self.job.priority = priority.into().map_or(0, |priority| u32::from(priority) + 1);
        self
    }

    /// Fails the job if it has not finished this many seconds after acceptance.
    pub fn deadline_s(mut self, seconds: impl Into<Option<u32>>) -> Self {
        self.job.deadline_s = seconds.into().unwrap_or(0);
        self
    }

    /// Fails an attempt that runs longer than this many seconds.
    pub fn max_runtime_s(mut self, seconds: impl Into<Option<u32>>) -> Self {
        self.job.max_runtime_s = seconds.into().unwrap_or(0);
        self
    }

    /// Runs the job only on this model version, given by name or id.
    pub fn model_version(mut self, version: impl Into<String>) -> Self {
        self.job.model_version = version.into();
        self
    }

    /// Sets whether the results are archived in object storage.
    pub fn keep(mut self, keep: bool) -> Self {
        self.job.keep = keep;
        self
    }

    /// Sets the URL that gets a signed POST when the job ends; empty for none.
    ///
    /// It must be under an entry of the setting `webhooks.allow`.
    pub fn webhook(mut self, url: impl Into<String>) -> Self {
        self.job.webhook = url.into();
        self
    }

    /// Sets the W3C trace context that the job continues; `tracestate` may be empty.
    pub fn trace(mut self, traceparent: impl Into<String>, tracestate: impl Into<String>) -> Self {
        (self.job.traceparent, self.job.tracestate) = (traceparent.into(), tracestate.into());
        self
    }

    /// Adds a warning to the job, about input that the caller could not apply.
    pub fn warning(mut self, code: impl Into<String>, message: impl Into<String>) -> Self {
        let (code, message) = (code.into(), message.into());
        self.job.warnings.push(wire::Warning { code, field: String::new(), message });
        self
    }

    /// Returns the job id.
    pub const fn get_job_id(&self) -> JobId {
        self.id
    }

    /// Returns the prompt as it is sent.
    pub fn get_prompt(&self) -> &str {
        &self.image.prompt
    }

    /// Returns the deduplication key; empty for none.
    pub fn get_idempotency_key(&self) -> &str {
        &self.job.idempotency_key
    }

    /// Returns the seed that is sent.
    ///
    /// Unless one is set, it is a 32-bit hash of the idempotency key, or else of the random job id.
    /// A retry thus has the same seed even in another process, and is not refused as a conflict.
    pub fn get_seed(&self) -> u64 {
        self.seed.unwrap_or_else(|| {
            let name = match self.job.idempotency_key.as_str() {
                "" => self.id.to_string(),
                key => format!("{} {key}", self.job.tenant),
            };
            let hash = blake3::hash(name.as_bytes());
            let head = hash.as_bytes().first_chunk().expect("a hash has 32 bytes");
            u64::from(u32::from_be_bytes(*head))
        })
    }

    /// Returns the feature level of the options that differ from what a node without them does.
    pub(crate) fn options_level(&self) -> Option<u32> {
        let mut image = options::are_set(&self.image).then(|| self.image.clone())?;
        let has_options = options::normalize(&mut image).is_err() || options::are_set(&image);
        has_options.then(|| options::level(&image))
    }

    pub(crate) fn uploads(&self) -> impl Iterator<Item = &UploadedImage> {
        let Uploads { input, mask, control } = &self.uploads;
        [input, mask, control].into_iter().filter_map(Option::as_deref)
    }

    pub(crate) fn to_wire(&self) -> wire::SubmitRequest {
        let mut image = wire::TextToImage { seed: self.get_seed(), ..self.image.clone() };
        if let Some(input) = &self.uploads.input {
            image.source.get_or_insert_default().image = input.artifact().digest;
        }
        if let Some(mask) = &self.uploads.mask {
            image.source.get_or_insert_default().mask = mask.artifact().digest;
        }
        if let Some(control) = &self.uploads.control {
            image.control.get_or_insert_default().image = control.artifact().digest;
        }
        let parameters = Some(wire::submit_request::Parameters::TextToImage(image));
        wire::SubmitRequest { job_id: self.id.to_string(), parameters, ..self.job.clone() }
    }
}
