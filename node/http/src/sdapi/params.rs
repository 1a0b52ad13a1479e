//! Reads the fields that txt2img and img2img share.

use super::{ignored_params, metadata, prompt};
use crate::fields::Fields;
use crate::generate::{Order, guidance};
use crate::{Front, messages};
use atelier_api::warning;
use atelier_engine::text_to_image::{
    IMAGES_MAX, SIDE_MAX, SIDE_MIN, SIDE_MULTIPLE, STEPS_MAX, STRENGTH_MIN, check_images,
};
use atelier_imaging::webui::{Frame, Size};
use atelier_proto::client::v1 as wire;
use atelier_proto::peer::v1::Drawer;
use serde_json::Value;

/// The webui's default for `denoising_strength`.
const DENOISING_DEFAULT: f64 = 0.75;

/// A request.
pub(super) struct Params {
    /// Its first job. The size is set by [`Params::set_size`].
    pub(super) order: Order,
    /// As requested; a side of 0 was left out.
    pub(super) size: Size,
    pub(super) sends_images: bool,
    pub(super) negative_prompt: String,
    /// Images per batch, as the client counts.
    pub(super) batch_size: u32,
    /// The request's fields, for the response.
    pub(super) echo: Value,
}

impl Params {
    /// Reads a request whose images have been taken out of `fields`.
    pub(super) fn read(front: &Front, drawer: &Drawer, fields: &mut Fields) -> Params {
        let mut warnings = ignored_params::warnings(front, fields);
        let batch_size = fields.small("batch_size").unwrap_or(1).max(1);
        let images = batch_size.saturating_mul(fields.small("n_iter").unwrap_or(1).max(1));
        if check_images(images).is_err() {
            let message = format!(
                "batch_size times n_iter is {images}, expected at most {IMAGES_MAX}; send several \
                 requests"
            );
            fields.fault("batch_size", message, "value_error");
        }
        let guidance = guidance_of(drawer, fields, "negative_prompt", &mut warnings);
        let scale = fields.float("cfg_scale");
        if let Some(scale) = scale.filter(|scale| !is_guided(&guidance) && *scale > 1.0) {
            warnings.push(warning("cfg_scale", messages::cfg_scale_ignored(scale)));
        }
        let (prompt, loras) = prompt::with_loras(fields, "prompt", &mut warnings);
        let order = Order {
            prompt,
            steps: steps(fields, "steps", &mut warnings),
            seed: fields.seed("seed"),
            images,
            guidance,
            loras,
            model_version: front.pin_if_version(metadata::checkpoint(fields)),
            keep: flag(fields, "keep", false),
            warnings,
            ..Order::default()
        };
        Params {
            order,
            size: (side(fields, "width"), side(fields, "height")),
            sends_images: flag(fields, "send_images", true),
            negative_prompt: fields.text("negative_prompt").unwrap_or_default(),
            batch_size,
            echo: fields.echo(),
        }
    }

    /// Sets the requested size and that of the job.
    pub(super) fn set_size(&mut self, frame: Frame) {
        self.size = frame.size;
        (self.order.width, self.order.height) = frame.job;
    }
}

/// Pairs a size with the smallest one that the model can generate and that contains it.
pub(super) fn frame(size: Size) -> Frame {
    let side = |side: u32| match side {
        0 => 0,
        side => side.next_multiple_of(SIDE_MULTIPLE).max(SIDE_MIN),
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

/// Reads `cfg_scale` and the negative prompt in the field `name`.
pub(super) fn guidance_of(
    drawer: &Drawer,
    fields: &mut Fields,
    name: &str,
    warnings: &mut Vec<wire::Warning>,
) -> Option<wire::Guidance> {
    let (negative, mut of_syntax) = (fields.text(name).unwrap_or_default(), Vec::new());
    let negative = prompt::plain(&negative, name, &mut of_syntax);
    // The webui's number counts the prompt's own prediction.
    let guidance = guidance(drawer, fields.float("cfg_scale").map(|scale| scale - 1.0), &negative);
    if is_guided(&guidance) {
        warnings.extend(of_syntax);
    } else if !negative.is_empty() {
        warnings.push(warning(name, messages::negative_prompt_ignored()));
    }
    guidance
}

fn is_guided(guidance: &Option<wire::Guidance>) -> bool {
    guidance.as_ref().is_some_and(|guidance| guidance.scale != 0.0)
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
