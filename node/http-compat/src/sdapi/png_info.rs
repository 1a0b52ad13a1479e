//! Fills a request from an image's generation parameters, as the webui does for `infotext`.

use super::sampling;
use crate::HttpState;
use crate::error::Problem;
use crate::fields::Fields;
use crate::job::warnings_json;
use atelier_api::image_parameters::{ImageParameters, ReusedParameters};
use atelier_api::{GenerateRequest, Interface, warning};
use atelier_prompt::{infotext, options};
use atelier_proto::client::v1 as wire;
use serde_json::{Number, Value, json};

/// A longer text is parsed outside the async runtime.
const INLINE_BYTES_MAX: usize = 4096;
/// The name of the option `denoise` in the text. The webui has no field for it.
const DENOISE: &str = "Denoise";
const MASK_MODE: &str = "Mask mode";
/// Records the inpainting options that a job does not have, so that an import reports their loss.
pub(super) const INPAINTING: &str = "Webui inpainting";
/// The fields of a request, and their names in the text.
const NAMES: [(&str, &str); 23] = [
    ("shift", "Shift"),
    ("hr_sampler_name", "Hires sampler"),
    ("hr_scheduler", "Hires schedule type"),
    ("upscale_control", "Hires ControlNet"),
    ("prompt", "Prompt"),
    ("negative_prompt", "Negative prompt"),
    ("scheduler", "Schedule type"),
    ("hr_prompt", "Hires prompt"),
    ("hr_negative_prompt", "Hires negative prompt"),
    ("hr_upscaler", "Hires upscaler"),
    ("clip_skip", "Clip skip"),
    ("width", "Size-1"),
    ("height", "Size-2"),
    ("steps", "Steps"),
    ("sampler_name", "Sampler"),
    ("cfg_scale", "CFG scale"),
    ("seed", "Seed"),
    ("batch_size", "Batch size"),
    ("denoising_strength", "Denoising strength"),
    ("hr_scale", "Hires upscale"),
    ("hr_resize_x", "Hires resize-1"),
    ("hr_resize_y", "Hires resize-2"),
    ("hr_second_pass_steps", "Hires steps"),
];

/// The parameters that a request reuses.
pub(super) struct Reused {
    pub(super) parameters: ReusedParameters,
    /// Whether the text, and not the request, sets the guidance.
    sets_guidance: bool,
    /// Whether the request leaves the strength to the text.
    sets_strength: bool,
    /// Whether the request applies a mask.
    pub(super) has_mask: bool,
    /// The request's own value of [`INPAINTING`].
    pub(super) inpainting: String,
}

impl Reused {
    /// As [`Reused::fill`], without blocking the runtime.
    pub(super) async fn read(
        http: &HttpState,
        mut fields: Fields,
    ) -> Result<(Reused, Fields), Problem> {
        let bytes = fields.value("infotext").and_then(Value::as_str).map_or(0, str::len);
        let fill = move || (Reused::fill(&mut fields), fields);
        match bytes {
            ..=INLINE_BYTES_MAX => Ok(fill()),
            _ => Ok(http.gateway.requests.beside(move || Ok(fill())).await?),
        }
    }

    /// Fills what the request leaves open. A text above the limits is a fault of the request.
    pub(super) fn fill(fields: &mut Fields) -> Reused {
        let text = fields.text("infotext").unwrap_or_default();
        let parameters = ReusedParameters::parse(&text).unwrap_or_else(|reason| {
            fields.fault("infotext", format!("infotext: {reason}"), "too_long");
            ReusedParameters::default()
        });
        let sets_guidance = fields.value("cfg_scale").is_none();
        let sets_strength = fields.value("denoising_strength").is_none();
        for (field, name) in NAMES {
            let Some(text) = parameters.get(name) else { continue };
            fields
                .fill(field, if field.ends_with("prompt") { json!(text) } else { value_of(text) });
        }
        // The cluster's default must not change an image that was generated without it.
        if parameters.get("Seed").is_some() {
            let is_torch =
                sampling::sets_torch_noise(fields) || parameters.get("RNG") == Some("CPU");
            fields.fill("noise", json!(if is_torch { "torch" } else { "philox" }));
        }
        if parameters.has_upscale() {
            fields.fill("enable_hr", json!(true));
        }
        Reused {
            parameters,
            sets_guidance,
            sets_strength,
            has_mask: false,
            inpainting: String::new(),
        }
    }

    /// The guidance of an image of the active version was set on purpose, as in the native API.
    pub(super) fn interface(&self, http: &HttpState) -> Interface {
        match self.sets_guidance && self.parameters.is_guided_on_purpose(&http.gateway) {
            true => Interface::Native,
            false => Interface::Webui,
        }
    }

    /// Applies the text's `Denoise`, which replaces a strength. Returns whether it has.
    pub(super) fn set_denoise(&self, image: &mut wire::TextToImage) -> bool {
        let text = self.parameters.get(DENOISE).filter(|_| self.sets_strength);
        text.is_some_and(|text| options::set(image, "denoise", text).is_ok())
    }

    /// Reports what the request cannot reproduce.
    pub(super) fn report(&self, http: &HttpState, request: &mut GenerateRequest) {
        let mut applied = NAMES.map(|(_, name)| name).to_vec();
        applied.extend(self.set_denoise(&mut wire::TextToImage::default()).then_some(DENOISE));
        let repeats_mask = self.has_mask && self.parameters.get(MASK_MODE).is_some();
        applied.extend(repeats_mask.then_some(MASK_MODE));
        let repeats_options = self.parameters.get(INPAINTING) == Some(&self.inpainting);
        applied.extend(repeats_options.then_some(INPAINTING));
        self.parameters.report(&http.gateway, &applied, request);
    }
}

/// Returns the response of `/sdapi/v1/png-info`.
pub(super) fn response(found: ImageParameters) -> Value {
    let parameters = infotext::read(&found.text);
    let mut body = json!({ "info": found.text, "items": found.items, "parameters": parameters });
    if !found.warnings.is_empty() {
        let warnings = found.warnings.into_iter().map(|message| warning("image", message));
        body["warnings"] = warnings_json(&warnings.collect::<Vec<_>>());
    }
    body
}

/// A number where the text is one.
fn value_of(text: &str) -> Value {
    atelier_api::json::parse::<Number>(text).map_or_else(|_| json!(text), Value::Number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_reader_has_lost_is_a_warning() {
        let mut found = atelier_api::image_parameters::read(b"").expect("no parameters");
        found.warnings.push(atelier_api::messages::invalid_request("too long"));
        assert_eq!(response(found)["warnings"][0]["field"], "image");
    }

    #[test]
    fn a_text_above_the_limits_is_refused() {
        for text in ["k: 1, ".repeat(infotext::PAIRS_MAX + 1), "x".repeat(infotext::BYTES_MAX + 1)]
        {
            let body = json!({ "infotext": text }).to_string();
            let mut fields = Fields::read(body.as_bytes()).expect("an object");
            assert_eq!(Reused::fill(&mut fields).parameters.get("Prompt"), None);
            assert!(fields.end().expect_err("refused").message.contains("512 pairs"));
        }
    }

    #[test]
    fn a_call_is_filled_where_it_leaves_something_open() {
        let text = "a cat\nNegative prompt: dogs\nSteps: 9, CFG scale: 4.5, Seed: 18446744073709551615, \
                    Size: 64x48, Model: sdxl";
        let call = json!({ "infotext": text, "steps": 5, "width": null });
        let mut fields = Fields::read(call.to_string().as_bytes()).expect("an object");
        Reused::fill(&mut fields);
        let expect = json!({
            "infotext": text, "prompt": "a cat", "negative_prompt": "dogs", "steps": 5, "cfg_scale": 4.5,
            "seed": u64::MAX, "width": 64, "height": 48, "noise": "philox",
        });
        assert_eq!(fields.echo(), expect);
    }
}
