//! Decides what an image's parameters mean for a new request, and reports what is not reproduced.

use super::recipe::{parse_size, shortened};
use crate::messages::{Message, image_parameters as messages};
use crate::services::{Adapters, Models};
use crate::{Gateway, GenerateRequest, or_default, warning};
use atelier_prompt::options::{SAMPLERS, SCHEDULERS, find};
use atelier_prompt::{infotext, label};
use atelier_proto::client::v1 as wire;
use serde_json::{Map, Value};

/// Entries of a list of hashes that are compared; far more than a job can use.
const HASHES_MAX: usize = 32;
/// Pairs that need no field of their own.
const INFORMATIVE: [&str; 8] = [
    "Size",
    "Model",
    "Model hash",
    "Lora hashes",
    "Version",
    "Hires resize",
    "Created Date",
    "Civitai metadata",
];
/// What follows a model's family in the name of a published file.
const FILE_SUFFIXES: [&str; 6] = [".", "bf16", "fp", "int8", "nvfp4", "q"];
/// Pairs that describe a ControlNet unit begin so. A request must bring the unit, with its image.
const OF_UNIT: [&str; 2] = ["ControlNet", "Canny"];

/// The parameters of an earlier image, which may come from any tool.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct ReusedParameters {
    pairs: Map<String, Value>,
    /// What the translation of another tool's text has lost.
    warnings: Vec<Message>,
}

impl ReusedParameters {
    /// Parses parameters that were copied as text.
    ///
    /// # Errors
    /// If the text is above its limits.
    pub fn parse(text: &str) -> Result<Self, Message> {
        let found = super::read_text(text)?;
        Ok(Self { warnings: found.warnings, ..Self::of(&found.text) })
    }

    /// Reads the webui's text, and gives other tools' spellings one form.
    pub(super) fn of(text: &str) -> Self {
        let mut this = Self { pairs: infotext::read(text), warnings: Vec::new() };
        if this.get("RNG").is_some_and(|name| name.eq_ignore_ascii_case("cpu")) {
            this.pairs.insert("RNG".to_owned(), "CPU".into());
        }
        let joined = this.get("Sampler").filter(|_| this.get("Schedule type").is_none());
        if let Some([sampler, scheduler]) = joined.and_then(split_sampler) {
            this.pairs.insert("Sampler".to_owned(), sampler);
            this.pairs.insert("Schedule type".to_owned(), scheduler);
        }
        this
    }

    /// Returns the value of a pair, such as `Seed`.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.pairs.get(name)?.as_str()
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.pairs.keys().map(String::as_str)
    }

    /// Whether the active model generated the image with guidance, which was then set on purpose.
    pub fn is_guided_on_purpose(&self, gateway: &Gateway) -> bool {
        self.is_guided_for(&gateway.models.active_model())
    }

    /// As [`ReusedParameters::is_guided_on_purpose`], for a model's label. Other tools name only
    /// their file, such as `z_image_turbo_bf16.safetensors`.
    pub(super) fn is_guided_for(&self, model: &str) -> bool {
        let is_own = match self.get("Model hash") {
            Some(hash) => hash == label::hash_of(model),
            None => {
                self.get("Model").is_some_and(|it| folded(it).contains(&folded(label::DISTILLED)))
            }
        };
        let scale = self.get("CFG scale").and_then(|scale| scale.parse::<f64>().ok());
        is_own && scale.is_some_and(|scale| scale > 1.0)
    }

    /// Reports what the text has lost, other files, and the pairs that were not `applied`.
    pub fn report(&self, gateway: &Gateway, applied: &[&str], request: &mut GenerateRequest) {
        let lost = self.warnings.iter().map(|message| warning("infotext", message.clone()));
        request.job.warnings.extend(lost.chain(self.replaced_files(
            &gateway.models,
            &gateway.adapters,
            "infotext",
        )));
        let unknown = self.unknown(|name| {
            applied.contains(&name) || OF_UNIT.iter().any(|start| name.starts_with(start))
        });
        let unknown = unknown.map(|name| format!("infotext: {}", shortened(name)));
        request.report_unknown(&unknown.collect::<Vec<_>>());
    }

    /// Lists the pairs that may change an image, except the known ones.
    pub(super) fn unknown(&self, is_known: impl Fn(&str) -> bool) -> impl Iterator<Item = &str> {
        self.names().filter(move |name| match *name {
            "RNG" => self.get(name) != Some("CPU"),
            name => !INFORMATIVE.contains(&name) && !is_known(name),
        })
    }

    /// Reports another model, and another file of a LoRA or a ControlNet.
    pub(super) fn replaced_files(
        &self,
        models: &Models,
        adapters: &Adapters,
        field: &str,
    ) -> Vec<wire::Warning> {
        let active = models.active_model();
        let own = [
            ("Model", label::name_of(&active).to_owned()),
            ("Model hash", label::hash_of(&active)),
        ];
        let other = own.iter().filter(|(_, own)| !own.is_empty()).find_map(|(name, own)| {
            let other = self.get(name).filter(|other| !other.eq_ignore_ascii_case(own))?;
            Some(warning("model", messages::checkpoint_replaced(shortened(other), own)))
        });
        let is_own_file = self.get("Model").is_some_and(|it| is_file_of(it, &own[0].1));
        let other = other.filter(|_| !is_own_file);
        let hashes = |key| {
            let pairs = self.get(key).unwrap_or_default().split(", ").take(HASHES_MAX);
            pairs.filter_map(|pair| pair.split_once(": "))
        };
        let loras = hashes("Lora hashes").filter(|(name, hash)| adapters.is_other_lora(name, hash));
        let loras = loras.map(|(name, _)| messages::lora_replaced(name));
        let registered = adapters.controlnets().controlnets;
        let controlnets = hashes("ControlNet hashes").filter(|(name, hash)| {
            let own = registered.iter().find(|own| own.name.eq_ignore_ascii_case(name));
            own.and_then(|own| own.file.as_ref()).is_some_and(|file| file.digest != *hash)
        });
        let files = loras.chain(controlnets.map(|(name, _)| messages::controlnet_replaced(name)));
        other.into_iter().chain(files.map(|message| warning(field, message))).collect()
    }

    /// Whether the image had a second pass.
    pub fn has_upscale(&self) -> bool {
        self.get("Hires upscale").is_some()
            || self.get("Hires resize").and_then(parse_size).is_some()
    }

    /// Whether the image was generated from an input image.
    pub fn needs_input_image(&self) -> bool {
        let is_hires = self.pairs.keys().any(|name| name.starts_with("Hires"));
        self.pairs.contains_key("Hires denoising strength")
            || self.pairs.contains_key("Denoise")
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

/// Whether a name is another tool's for a family's model, such as `z_image_turbo_bf16.safetensors`.
/// Such a tool's hash cannot be compared with a version's id.
fn is_file_of(name: &str, family: &str) -> bool {
    let file = folded(name.rsplit(['/', '\\']).next().unwrap_or(name));
    let Some(rest) = file.strip_prefix(&folded(family)) else { return false };
    name != family && (rest.is_empty() || FILE_SUFFIXES.iter().any(|it| rest.starts_with(it)))
}

fn folded(name: &str) -> String {
    name.to_ascii_lowercase().replace([' ', '_', '-'], "")
}

/// Splits a name such as `DPM++ 2M Karras` or `euler discrete` into a sampler and a schedule.
fn split_sampler(name: &str) -> Option<[Value; 2]> {
    let name = shortened(name);
    let mut ends = std::iter::once(name.len()).chain(name.rmatch_indices(' ').map(|(at, _)| at));
    let end = ends.find(|end| find(&SAMPLERS, &name[..*end]).is_some())?;
    let scheduler = match name[end..].trim() {
        "" => return None,
        "discrete" => SCHEDULERS[0].name,
        other => other,
    };
    Some([&name[..end], scheduler].map(Value::from))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_published_file_is_the_model_and_a_fine_tune_is_not() {
        let turbo = [
            "z_image_turbo_bf16.safetensors",
            "zit\\z-image-turbo_fp8_scaled.safetensors",
            "z_image_turbo-Q4_K_M.gguf",
            "Z-Image Turbo",
        ];
        for name in turbo {
            assert!(is_file_of(name, label::DISTILLED) && !is_file_of(name, label::BASE), "{name}");
        }
        assert!(is_file_of("z_image_bf16.safetensors", label::BASE));

        // The last is Atelier's own name, whose hash is compared.
        for name in ["z_image_bf16", "zImageTurboAnime_v2", "my_z_image_turbo", label::DISTILLED] {
            assert!(!is_file_of(name, label::DISTILLED), "{name}");
        }
    }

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
