//! Reads the fields that txt2img and img2img share.

use super::png_info::Reused;
use super::{ignored_params, metadata, sampling};
use crate::error::Problem;
use crate::fields::Fields;
use crate::generate::loras;
use crate::request::SMALL_BYTES;
use crate::schema::{
    Schema, any, at_least, boolean, fraction, map, number, object, parameter, range, string,
};
use crate::{HttpState, messages};
use atelier_api::messages::excerpt;
use atelier_api::{GenerateRequest, warning};
use atelier_engine::text_to_image::{
    IMAGES_MAX, SIDE_MAX, SIDE_MIN, STEPS_MAX, STRENGTH_MIN, check_images,
};
use atelier_http_core::job_fields::seed_schema;
use atelier_imaging::webui::{Frame, Size};
use atelier_proto::client::v1 as wire;
use serde_json::Value;

/// The webui's default for `denoising_strength`.
const DENOISING_DEFAULT: f64 = 0.75;

/// A request.
pub(super) struct Params {
    /// Its first job. The size is set by [`Params::set_size`].
    pub(super) order: GenerateRequest,
    /// The same as it was sent, before it was interpreted.
    pub(super) sent: GenerateRequest,
    /// As requested; a side of 0 was left out.
    pub(super) size: Size,
    /// What the sides of its jobs are multiples of.
    pub(super) side_multiple: u32,
    pub(super) sends_images: bool,
    pub(super) negative_prompt: String,
    /// Images per batch, as the client counts.
    pub(super) batch_size: u32,
    /// The request's fields, for the response.
    pub(super) echo: Value,
}

/// Describes the fields that txt2img and img2img share.
pub(super) fn schema() -> Schema {
    let side = || range(0, SIDE_MAX).about("Pixels, at least 64; 0: the model's default");
    let strength = "Of img2img or the hires fix; 0 leaves the image unchanged";
    let settings = "A model version of this cluster in sd_model_checkpoint must be active";
    object([
        ("prompt", string().about("With LoRAs as <lora:NAME:WEIGHT>")),
        ("negative_prompt", string().about("At most 4,096 bytes of UTF-8")),
        ("width", side()),
        ("height", side()),
        ("steps", at_least(0).about("0: the model's default; more than 50 are reduced to 50")),
        ("seed", seed_schema()),
        ("batch_size", range(1, IMAGES_MAX)),
        ("n_iter", range(1, IMAGES_MAX)),
        ("cfg_scale", number()),
        ("sampler_name", string().about("One of /sdapi/v1/samplers")),
        ("scheduler", string().about("One of /sdapi/v1/schedulers")),
        ("shift", parameter("shift")),
        ("noise", parameter("noise")),
        ("alwayson_scripts", map(any()).about("The ControlNet units, in controlnet.args")),
        ("send_images", boolean().or(true)),
        ("keep", boolean().or(false).about("Stars the job, so that its results do not expire")),
        ("denoising_strength", fraction().or(DENOISING_DEFAULT).about(strength)),
        ("force_task_id", string()),
        ("infotext", string().about("An image's parameters, for the fields that are omitted")),
        ("override_settings", map(any()).about(settings)),
    ])
    .about("Unsupported fields are accepted, and reported in the response's warnings")
}

impl Params {
    /// Reads a request whose images have been taken out of `fields`.
    pub(super) fn read(
        http: &HttpState,
        reused: &Reused,
        fields: &mut Fields,
        side_multiple: u32,
    ) -> Params {
        metadata::refuse_pool(http, fields);
        let mut warnings = ignored_params::warnings(http, fields);
        let batch_size = fields.small("batch_size").unwrap_or(1).max(1);
        let images = batch_size.saturating_mul(fields.small("n_iter").unwrap_or(1).max(1));
        if check_images(images).is_err() {
            let message = format!(
                "batch_size times n_iter is {images}, expected at most {IMAGES_MAX}; send several \
                 requests"
            );
            fields.fault("batch_size", message, "value_error");
        }
        let prompt = fields.text("prompt").unwrap_or_default();
        let mut order = GenerateRequest::new(reused.interface(http), prompt);
        let GenerateRequest { image, job, .. } = &mut order;
        (image.width, image.height) = (side(fields, "width"), side(fields, "height"));
        (image.steps, image.images) = (steps(fields, "steps", &mut warnings), images);
        image.loras = [loras(fields, "loras"), loras(fields, "lora")].concat();
        sampling::read(fields, image, &mut warnings);
        job.model_version = http.gateway.models.pin_if_version(metadata::checkpoint(fields));
        (job.keep, job.warnings) = (flag(fields, "keep", false), warnings);
        order.set_seed(fields.seed("seed"));
        // The webui's number counts the prompt's own prediction.
        order.guidance = fields.float("cfg_scale").map(|scale| (scale - 1.0) as f32);
        order.negative_prompt = fields.text("negative_prompt").unwrap_or_default();
        reused.report(http, &mut order);
        let sent = order.clone();
        http.interpret(fields, &mut order);
        // A block in the prompt may have set the size, and later arithmetic relies on the limit.
        let size = (order.image.width, order.image.height);
        if size.0.max(size.1) > SIDE_MAX {
            let message = format!("prompt: expected sides of at most {SIDE_MAX} pixels");
            fields.fault("prompt", message, "value_error");
        }
        Params {
            order,
            sent,
            size: (size.0.min(SIDE_MAX), size.1.min(SIDE_MAX)),
            side_multiple,
            sends_images: flag(fields, "send_images", true),
            negative_prompt: repeated(fields.text("negative_prompt").unwrap_or_default()),
            batch_size,
            echo: fields.echo(),
        }
    }

    /// Ends the reading, and reports the fields that nothing has read.
    pub(super) fn end(&mut self, fields: Fields) -> Result<(), Problem> {
        self.order.report_unknown(&fields.unread(ignored_params::is_harmless));
        fields.end()
    }

    /// As [`frame`], for this request.
    pub(super) fn frame(&self, size: Size) -> Frame {
        frame(size, self.side_multiple)
    }

    /// Sets the requested size and that of the job.
    pub(super) fn set_size(&mut self, frame: Frame) {
        self.size = frame.size;
        (self.order.image.width, self.order.image.height) = frame.job;
    }
}

/// Shortens a negative prompt that a response repeats for each image. Without guidance it is not
/// used, so nothing else has limited it.
fn repeated(negative_prompt: String) -> String {
    if negative_prompt.len() <= SMALL_BYTES { negative_prompt } else { excerpt(negative_prompt) }
}

/// Pairs a size with the smallest one that a job can have and that contains it.
pub(super) fn frame(size: Size, side_multiple: u32) -> Frame {
    let side = |side: u32| match side {
        0 => 0,
        side => side.next_multiple_of(side_multiple).max(SIDE_MIN),
    };
    Frame { size, job: (side(size.0), side(size.1)) }
}

/// Reads a width or a height; 0 if it is left out.
pub(super) fn side(fields: &mut Fields, name: &str) -> u32 {
    let side = fields.small(name).unwrap_or(0);
    if side == 0 || (SIDE_MIN..=SIDE_MAX).contains(&side) {
        return side;
    }
    let message = format!("{name} {side}: expected {SIDE_MIN} to {SIDE_MAX} pixels");
    fields.fault(name, message, "value_error");
    0
}

/// Reads a number of steps; 0 if it is left out.
pub(super) fn steps(fields: &mut Fields, name: &str, warnings: &mut Vec<wire::Warning>) -> u32 {
    let steps = fields.small(name).unwrap_or(0);
    if steps > STEPS_MAX {
        warnings.push(warning(name, messages::steps_reduced(steps, STEPS_MAX)));
    }
    steps.min(STEPS_MAX)
}

/// Reads `denoising_strength`. Returns 0 for a value too small to change anything.
pub(super) fn strength(fields: &mut Fields) -> f64 {
    let strength = fields.float("denoising_strength").unwrap_or(DENOISING_DEFAULT);
    if !(0.0..=1.0).contains(&strength) {
        let message = format!("denoising_strength {strength}: expected 0 to 1");
        fields.fault("denoising_strength", message, "value_error");
    }
    if strength < STRENGTH_MIN { 0.0 } else { strength }
}

/// Reads a boolean, which clients also send as a number or a string.
pub(super) fn flag(fields: &mut Fields, name: &str, default: bool) -> bool {
    match fields.value(name) {
        None => default,
        Some(Value::String(text)) if text.eq_ignore_ascii_case("true") => true,
        Some(Value::String(text)) if text.eq_ignore_ascii_case("false") => false,
        Some(_) => fields.flag_or_number(name),
    }
}

/// Reads an integer from 0 to `max`.
pub(super) fn up_to(fields: &mut Fields, name: &str, max: u32) -> Option<u32> {
    let number = fields.small(name)?;
    if number > max {
        fields.fault(name, format!("{name} {number}: expected 0 to {max}"), "value_error");
    }
    Some(number)
}
