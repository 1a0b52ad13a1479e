//! Decides what an image's parameters mean for a new request, and reports what is not reproduced.

use crate::messages::{Message, image_parameters as messages};
use crate::{Gateway, GenerateRequest, or_default, warning};
use atelier_prompt::{infotext, label};
use atelier_proto::client::v1 as wire;
use serde_json::{Map, Value};

/// Entries of a list of hashes that are compared; far more than a job can use.
const HASHES_MAX: usize = 32;
/// Bytes of a name or a value that a warning quotes.
const QUOTED_BYTES_MAX: usize = 128;
/// Pairs that need no field of their own.
const INFORMATIVE: [&str; 6] =
    ["Size", "Model", "Model hash", "Lora hashes", "Version", "Hires resize"];
/// Pairs that describe a ControlNet unit begin so. A request must bring the unit, with its image.
const OF_UNIT: [&str; 2] = ["ControlNet", "Canny"];

/// The parameters of an earlier image, which may come from any tool.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct ReusedParameters {
    pairs: Map<String, Value>,
}

impl ReusedParameters {
    /// Parses parameters in the webui's text format.
    ///
    /// # Errors
    /// If the text is above its limits.
    pub fn parse(text: &str) -> Result<Self, Message> {
        if !infotext::is_within_limits(text) {
            return Err(super::reader::too_large());
        }
        Ok(Self { pairs: infotext::read(text) })
    }

    /// Returns the value of a pair, such as `Seed`.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.pairs.get(name)?.as_str()
    }

    /// Whether the active version generated the image with guidance, which was then set on purpose.
    pub fn is_guided_on_purpose(&self, gateway: &Gateway) -> bool {
        let is_own = self.get("Model hash") == Some(&label::hash_of(&gateway.active_model()));
        let scale = self.get("CFG scale").and_then(|scale| scale.parse::<f64>().ok());
        is_own && scale.is_some_and(|scale| scale > 1.0)
    }

    /// Reports another model, another file of a LoRA, and the pairs that were not `applied`.
    pub fn report(&self, gateway: &Gateway, applied: &[&str], request: &mut GenerateRequest) {
        let active = gateway.active_model();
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
        let replaced = replaced.filter(|(name, hash)| gateway.is_other_lora(name, hash));
        let replaced = replaced.map(|(name, _)| warning("infotext", messages::lora_replaced(name)));
        let hashes = self.get("ControlNet hashes").unwrap_or_default().split(", ").take(HASHES_MAX);
        let registered = gateway.controlnets().controlnets;
        let controlnets = hashes.filter_map(|pair| pair.split_once(": ")).filter(|(name, hash)| {
            let own = registered.iter().find(|own| own.name.eq_ignore_ascii_case(name));
            own.and_then(|own| own.file.as_ref()).is_some_and(|file| file.digest != *hash)
        });
        let controlnets =
            controlnets.map(|(name, _)| warning("infotext", messages::controlnet_replaced(name)));
        request.job.warnings.extend(other.into_iter().chain(replaced).chain(controlnets));
        let is_known = |name: &str| {
            INFORMATIVE.contains(&name)
                || applied.contains(&name)
                || OF_UNIT.iter().any(|start| name.starts_with(start))
                || name == "RNG" && self.get(name) == Some("CPU")
        };
        let unknown = self.pairs.keys().filter(|name| !is_known(name));
        let unknown = unknown.map(|name| format!("infotext: {}", shortened(name)));
        request.report_unknown(&unknown.collect::<Vec<_>>());
    }

    /// Whether the image was generated from an input image.
    pub fn needs_input_image(&self) -> bool {
        let is_hires = self.pairs.keys().any(|name| name.starts_with("Hires"));
        self.pairs.contains_key("Hires denoising strength")
            || self.pairs.contains_key("Denoising strength") && !is_hires
    }

    /// Returns a warning if the image had a ControlNet in its first pass, and the request has none
    /// or another.
    pub fn compare_unit(&self, unit: Option<&wire::Control>) -> Option<wire::Warning> {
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
    pub fn is_of_upscale(&self) -> bool {
        self.pairs.contains_key("Hires sampler") && !self.pairs.contains_key("Hires upscaler")
    }

    /// Whether the image's hires fix was an img2img job, whose steps count differently.
    pub fn is_of_two_jobs(&self) -> bool {
        self.get("Hires upscaler") == Some("Lanczos")
            && self.pairs.contains_key("Hires resize")
            && !self.pairs.contains_key("Hires sampler")
    }
}

fn shortened(text: &str) -> &str {
    &text[..text.floor_char_boundary(QUOTED_BYTES_MAX)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unit_is_compared_with_that_of_the_text() {
        let text = "a\nSteps: 9, Seed: 1, ControlNet: \"union:0.5\", ControlNet end: 0.5";
        let reused = ReusedParameters::parse(text).expect("within the limits");
        let code = |unit| reused.compare_unit(unit).map(|warning| warning.code);
        let same =
            wire::Control { name: "union".into(), scale: 0.5, end: 0.5, ..Default::default() };
        let other = wire::Control { end: 0.0, ..same.clone() };
        assert_eq!(code(Some(&same)), None);
        assert_eq!(code(Some(&other)).as_deref(), Some("control_unit_differs"));
        assert_eq!(code(None).as_deref(), Some("control_image_missing"));
    }
}
