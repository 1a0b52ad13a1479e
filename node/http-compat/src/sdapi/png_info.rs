//! Fills a request from an image's generation parameters, as the webui does for `infotext`.
//!
//! The text may come from any tool, so whatever cannot be reproduced is reported.

use super::sampling;
use crate::error::Problem;
use crate::fields::Fields;
use crate::{HttpState, messages};
use atelier_api::{GenerateRequest, Interface, or_default, warning};
use atelier_prompt::{infotext, label};
use atelier_proto::client::v1 as wire;
use serde_json::{Map, Number, Value, json};

/// A longer text is parsed outside the async runtime.
const INLINE_BYTES_MAX: usize = 4096;
/// Entries of a list of hashes that are compared; far more than a job can use.
const HASHES_MAX: usize = 32;
/// Bytes of a name or a value that a warning quotes.
const QUOTED_BYTES_MAX: usize = 128;
/// Pairs that need no field of their own.
const INFORMATIVE: [&str; 6] =
    ["Size", "Model", "Model hash", "Lora hashes", "Version", "Hires resize"];
/// Pairs that describe a ControlNet unit begin so. A request must bring the unit, with its image.
const OF_UNIT: [&str; 2] = ["ControlNet", "Canny"];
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
    pairs: Map<String, Value>,
    /// Whether the text, and not the request, sets the guidance.
    sets_guidance: bool,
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
            _ => Ok(http.gateway.beside(move || Ok(fill())).await?),
        }
    }

    /// Fills what the request leaves open. A text above the limits is a fault of the request.
    pub(super) fn fill(fields: &mut Fields) -> Reused {
        let mut text = fields.text("infotext").unwrap_or_default();
        if !infotext::is_within_limits(&text) {
            let reason = messages::infotext_too_large(infotext::BYTES_MAX, infotext::PAIRS_MAX);
            fields.fault("infotext", format!("infotext: {reason}"), "too_long");
            text.clear();
        }
        let pairs = infotext::read(&text);
        let sets_guidance = fields.value("cfg_scale").is_none();
        for (field, name) in NAMES {
            let Some(text) = pairs.get(name).and_then(Value::as_str) else { continue };
            fields
                .fill(field, if field.ends_with("prompt") { json!(text) } else { value_of(text) });
        }
        // The cluster's default must not change an image that was generated without it.
        if pairs.contains_key("Seed") {
            let is_torch = sampling::sets_torch_noise(fields)
                || pairs.get("RNG").is_some_and(|it| it == "CPU");
            fields.fill("noise", json!(if is_torch { "torch" } else { "philox" }));
        }
        if pairs.contains_key("Hires upscale") || pairs.contains_key("Hires resize") {
            fields.fill("enable_hr", json!(true));
        }
        Reused { pairs, sets_guidance }
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.pairs.get(name)?.as_str()
    }

    /// The guidance of an image of the active version was set on purpose, as in the native API.
    pub(super) fn interface(&self, http: &HttpState) -> Interface {
        let is_own = self.get("Model hash") == Some(&label::hash_of(&http.gateway.active_model()));
        let scale = self.get("CFG scale").and_then(|scale| scale.parse::<f64>().ok());
        match is_own && self.sets_guidance && scale.is_some_and(|scale| scale > 1.0) {
            true => Interface::Native,
            false => Interface::Webui,
        }
    }

    /// Reports another model, another file of a LoRA, and the pairs that have no field.
    pub(super) fn report(&self, http: &HttpState, request: &mut GenerateRequest) {
        let active = http.gateway.active_model();
        let own = [
            ("Model", label::name_of(&active).to_owned()),
            ("Model hash", label::hash_of(&active)),
        ];
        let other = own.iter().filter(|(_, own)| !own.is_empty()).find_map(|(name, own)| {
            let other = self.get(name).filter(|other| !other.eq_ignore_ascii_case(own))?;
            Some(warning("model", messages::checkpoint_replaced(shortened(other), own)))
        });
        let hashes = self.get("Lora hashes").unwrap_or_default().split(", ").take(HASHES_MAX);
        let replaced = hashes.filter_map(|pair| pair.split_once(": "));
        let replaced = replaced.filter(|(name, hash)| http.gateway.is_other_lora(name, hash));
        let replaced = replaced.map(|(name, _)| warning("infotext", messages::lora_replaced(name)));
        let hashes = self.get("ControlNet hashes").unwrap_or_default().split(", ").take(HASHES_MAX);
        let registered = http.gateway.controlnets().controlnets;
        let controlnets = hashes.filter_map(|pair| pair.split_once(": ")).filter(|(name, hash)| {
            let own = registered.iter().find(|own| own.name.eq_ignore_ascii_case(name));
            own.and_then(|own| own.file.as_ref()).is_some_and(|file| file.digest != *hash)
        });
        let controlnets =
            controlnets.map(|(name, _)| warning("infotext", messages::controlnet_replaced(name)));
        request.job.warnings.extend(other.into_iter().chain(replaced).chain(controlnets));
        let is_known = |name: &str| {
            INFORMATIVE.contains(&name)
                || NAMES.iter().any(|it| it.1 == name)
                || OF_UNIT.iter().any(|start| name.starts_with(start))
                || name == "RNG" && self.get(name) == Some("CPU")
        };
        let unknown = self.pairs.keys().filter(|name| !is_known(name));
        let unknown = unknown.map(|name| format!("infotext: {}", shortened(name)));
        request.report_unknown(&unknown.collect::<Vec<_>>());
    }

    /// Whether the image was generated from an input image.
    pub(super) fn needs_input_image(&self) -> bool {
        let is_hires = self.pairs.keys().any(|name| name.starts_with("Hires"));
        self.pairs.contains_key("Hires denoising strength")
            || self.pairs.contains_key("Denoising strength") && !is_hires
    }

    /// Returns a warning if the image had a ControlNet in its first pass, and the request has none
    /// or another.
    pub(super) fn compare_unit(&self, unit: Option<&wire::Control>) -> Option<wire::Warning> {
        let Some(unit) = unit else {
            let had_unit = ["ControlNet", "ControlNet 0"].iter().any(|it| self.get(it).is_some());
            return had_unit.then(|| warning("infotext", messages::control_image_missing()));
        };
        let (name, scale) = self.get("ControlNet")?.rsplit_once(':')?;
        let number = |key| self.get(key).and_then(|text| text.parse::<f64>().ok());
        let thresholds = [("Canny low", unit.canny_low), ("Canny high", unit.canny_high)];
        let is_same = name.eq_ignore_ascii_case(&unit.name)
            && scale.parse() == Ok(unit.scale)
            && number("ControlNet start").unwrap_or(0.0) == unit.start
            && number("ControlNet end").unwrap_or(1.0) == or_default(unit.end, 1.0)
            && self.get("ControlNet preprocessor").unwrap_or_default() == unit.preprocess
            && thresholds
                .iter()
                .all(|&(key, own)| number(key).is_none_or(|it| it == f64::from(own)));
        (!is_same).then(|| warning("infotext", messages::control_unit_differs()))
    }

    /// Whether the text is that of a job's own upscale, which may change the aspect ratio.
    pub(super) fn is_of_upscale(&self) -> bool {
        self.pairs.contains_key("Hires sampler") && !self.pairs.contains_key("Hires upscaler")
    }

    /// Whether the image's hires fix was an img2img job, whose steps count differently.
    pub(super) fn is_of_two_jobs(&self) -> bool {
        self.get("Hires upscaler") == Some("Lanczos")
            && self.pairs.contains_key("Hires resize")
            && !self.pairs.contains_key("Hires sampler")
    }
}

fn shortened(text: &str) -> &str {
    &text[..text.floor_char_boundary(QUOTED_BYTES_MAX)]
}

/// A number where the text is one.
fn value_of(text: &str) -> Value {
    serde_json::from_str::<Number>(text).map_or_else(|_| json!(text), Value::Number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unit_is_compared_with_that_of_the_text() {
        let text = "a\nSteps: 9, Seed: 1, ControlNet: \"union:0.5\", ControlNet end: 0.5";
        let body = json!({ "infotext": text }).to_string();
        let reused = Reused::fill(&mut Fields::read(body.as_bytes()).expect("an object"));
        let code = |unit| reused.compare_unit(unit).map(|warning| warning.code);
        let same =
            wire::Control { name: "union".into(), scale: 0.5, end: 0.5, ..Default::default() };
        let other = wire::Control { end: 0.0, ..same.clone() };
        assert_eq!(code(Some(&same)), None);
        assert_eq!(code(Some(&other)).as_deref(), Some("control_unit_differs"));
        assert_eq!(code(None).as_deref(), Some("control_image_missing"));
    }

    #[test]
    fn a_text_above_the_limits_is_refused() {
        for text in ["k: 1, ".repeat(infotext::PAIRS_MAX + 1), "x".repeat(infotext::BYTES_MAX + 1)]
        {
            let body = json!({ "infotext": text }).to_string();
            let mut fields = Fields::read(body.as_bytes()).expect("an object");
            assert!(Reused::fill(&mut fields).pairs.is_empty());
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
