//! Turns an image's parameters into a request of the native API, as far as a job can have them.

use super::comfyui::PLACEHOLDER;
use super::recipe::{Size, fitted, listed, parse_size, shortened};
use super::{ImageParameters, ReusedParameters};
use crate::messages::{Message, image_parameters as messages, warning};
use atelier_prompt::options::{self, GUIDANCE_MAX, Group, SAMPLERS, SCHEDULERS};
use atelier_prompt::options::{STEPS_MAX, STRENGTH_MIN};
use atelier_prompt::{escaped, parse, without_loras};
use atelier_proto::client::v1 as wire;

/// The pairs that are read here, besides those of the named options.
const KEYS: &str = "Prompt,Negative prompt,Steps,CFG scale,Seed,Size-1,Size-2,Batch size,\
    Denoising strength,Hires upscale,Hires resize-1,Hires resize-2,Hires upscaler";

/// A request that is being filled.
struct Builder<'a> {
    pairs: &'a ReusedParameters,
    image: wire::TextToImage,
    warnings: Vec<Message>,
}

/// Returns the request, which is absent if the pairs are not generation parameters.
///
/// `takes_guidance`: whether the model in service can use the image's guidance.
pub(super) fn of(
    found: ImageParameters,
    pairs: &ReusedParameters,
    takes_guidance: bool,
) -> wire::ImportedParameters {
    let nothing = |reason: Option<Message>| wire::ImportedParameters {
        warnings: Vec::from_iter(reason.map(|reason| warning("", reason))),
        ..Default::default()
    };
    if ["Steps", "Seed", "Sampler"].iter().all(|key| pairs.get(key).is_none()) {
        return nothing(found.has_metadata.then(messages::import_format_unknown));
    }
    if pairs.get("Prompt") == Some(PLACEHOLDER) && pairs.get("Version") == Some("ComfyUI") {
        return nothing(Some(messages::import_only_placeholders()));
    }

    let (prompt, loras) = without_loras(pairs.get("Prompt").unwrap_or_default());
    let prompt = as_typed(&prompt);
    let image = wire::TextToImage { prompt, loras, images: 1, ..Default::default() };
    let mut builder = Builder { pairs, image, warnings: found.warnings };
    let has_seed = builder.read_basics(found.size);
    builder.read_guidance(takes_guidance);
    builder.read_first_pass();
    builder.read_upscale();
    builder.report_others();
    let Builder { image, warnings, .. } = builder;
    let has_key = |start: &str| pairs.names().any(|key| key.starts_with(start));
    // Outpainting takes some of a mask's options without a mask.
    let has_mask = found.has_mask
        || has_key("Mask mode")
        || (has_key("Mask") || has_key("Inpaint area")) && !has_key("Outpaint");
    let needs = [
        ("image", image.source.is_some()),
        ("mask", image.source.is_some() && has_mask),
        ("control_image", image.control.is_some()),
    ];
    wire::ImportedParameters {
        text_to_image: Some(image),
        has_seed,
        needs: needs.iter().filter(|need| need.1).map(|need| need.0.to_owned()).collect(),
        warnings: warnings.into_iter().map(|message| warning("", message)).collect(),
    }
}

/// Removes the group that keeps the white space at a prompt's ends, if a request does not need it.
fn as_typed(source: &str) -> String {
    let text_of = |source: &str| parse(source).ok().map(|prompt| prompt.text);
    let is_needless =
        |text: &String| escaped(text) == source && text_of(text).as_ref() == Some(text);
    text_of(source).filter(is_needless).unwrap_or_else(|| source.to_owned())
}

impl Builder<'_> {
    /// Reads the size, the steps and the seed, and returns whether there is a seed.
    fn read_basics(&mut self, own_size: Option<Size>) -> bool {
        let follows_input = self.pairs.get("Mask channel").is_some();
        let own_size = own_size.filter(|_| !self.pairs.has_upscale() && !follows_input);
        if let Some(size) = self.pairs.get("Size").and_then(parse_size).or(own_size) {
            // An inpainted image gets a size that no job can name by leaving it open.
            let has_own_size = self.pairs.get("Mask mode").is_some() && fitted(size).0 != size;
            if !has_own_size {
                (self.image.width, self.image.height) = self.fitted(size);
            }
        }
        self.image.steps = self.steps("Steps");
        let seed = self.pairs.get("Seed").filter(|seed| *seed != "-1");
        let seed = seed.and_then(|_| self.number::<u64>("Seed", |_| true));
        self.image.seed = seed.unwrap_or(0);
        seed.is_some()
    }

    /// A CFG scale that was meant for another model would spoil the images of a distilled one.
    fn read_guidance(&mut self, takes_guidance: bool) {
        let range = 1.0..=f64::from(GUIDANCE_MAX) + 1.0;
        let negative = self.pairs.get("Negative prompt").unwrap_or_default();
        if self.pairs.get("CFG scale").is_none() && !negative.is_empty() {
            self.warnings.push(messages::import_settings_unread("CFG scale, Negative prompt"));
        }
        let Some(cfg_scale) = self.number::<f64>("CFG scale", |it| range.contains(it)) else {
            return;
        };
        let mut guidance = wire::Guidance::default();
        if cfg_scale > 1.0 && takes_guidance {
            guidance.scale = (cfg_scale - 1.0) as f32;
            guidance.negative_prompt = as_typed(negative);
        } else if cfg_scale > 1.0 {
            self.warnings.push(messages::import_guidance_ignored(cfg_scale));
        }
        self.image.guidance = Some(guidance);
    }

    fn read_first_pass(&mut self) {
        let needs_image = self.pairs.needs_input_image();
        if needs_image {
            // A strength of 0 marks an input image that was only upscaled.
            let least = if self.pairs.has_upscale() { 0.0 } else { STRENGTH_MIN };
            let strength =
                self.number::<f64>("Denoising strength", |it| (least..=1.0).contains(it));
            let strength = strength.filter(|_| self.pairs.get("Denoise").is_none());
            self.image.source.get_or_insert_default().strength = strength.unwrap_or(0.0);
        }
        let applies = |group| match group {
            Group::InputImage => needs_image,
            group => group != Group::Upscaling,
        };
        for option in options::named().filter(|it| applies(it.group) && it.name != "noise") {
            self.option(option.name, option.infotext_key, None);
        }
        // The cluster's default must not change an image that was generated without it.
        let noise = if self.pairs.get("RNG") == Some("CPU") { "torch" } else { "philox" };
        noise.clone_into(&mut self.image.sampling.get_or_insert_default().noise);
    }

    fn read_upscale(&mut self) {
        if !self.pairs.has_upscale() {
            return;
        }
        let (width, height) = (f64::from(self.image.width), f64::from(self.image.height));
        let factor = self.number::<f64>("Hires upscale", |factor| *factor >= 1.0);
        // The webui rounds down to whole latents.
        let side = |side: f64, factor: f64| (side * factor) as u32 / 8 * 8;
        let size = self.pairs.get("Hires resize").and_then(parse_size);
        let by_factor =
            factor.filter(|_| width > 0.0).map(|it| (side(width, it), side(height, it)));
        match size.or(by_factor).map(|size| self.fitted(size)) {
            Some(size) => {
                let upscale = self.image.upscale.get_or_insert_default();
                (upscale.width, upscale.height) = size;
            }
            None => self.option("upscale", "Hires upscale", Some("2")),
        }
        let has_own = self.pairs.get("Hires denoising strength").is_some();
        let key = if has_own { "Hires denoising strength" } else { "Denoising strength" };
        self.option("upscale_strength", key, None);
        // What the second pass leaves open is as in the first.
        let first = self.image.sampling.clone().unwrap_or_default();
        let or = |name: String, default: &str| crate::or_default(name, default.to_owned());
        self.option("upscale_sampler", "Hires sampler", Some(&or(first.sampler, SAMPLERS[0].name)));
        let scheduler = or(first.scheduler, SCHEDULERS[0].name);
        self.option("upscale_scheduler", "Hires schedule type", Some(&scheduler));
        self.option("upscale_control", "Hires ControlNet", None);
        let steps = crate::or_default(self.steps("Hires steps"), self.image.steps);
        self.image.upscale.get_or_insert_default().steps = steps;
        let upscaler = self.pairs.get("Hires upscaler").filter(|name| *name != "Lanczos");
        self.warnings.extend(upscaler.map(shortened).map(messages::import_upscaler_replaced));
        self.warnings.extend(self.pairs.is_of_two_jobs().then(messages::import_two_jobs));
        if options::skips_first_pass(&self.image) {
            let sampling = self.image.sampling.get_or_insert_default();
            (sampling.sampler, sampling.scheduler, self.image.steps) = Default::default();
        }
    }

    /// Names the pairs that a job has no field for.
    fn report_others(&mut self) {
        let keys = options::named().map(|option| option.infotext_key);
        let known: Vec<&str> = KEYS.split(',').chain(keys).chain(["ControlNet hashes"]).collect();
        let others = self.pairs.unknown(|key| known.contains(&key));
        let others = others.filter(|key| *key != "Clip skip" || self.pairs.get(key) != Some("1"));
        self.warnings.extend(listed(others).map(messages::import_settings_lost));
    }

    /// Sets a named option from a pair. Without a valid one, it gets `fallback`.
    fn option(&mut self, name: &str, key: &str, fallback: Option<&str>) {
        // The webui's dropdowns say "Use same sampler" and so on.
        let text = self.pairs.get(key).filter(|it| !it.is_empty() && !it.starts_with("Use same"));
        for text in text.into_iter().chain(fallback) {
            match options::set(&mut self.image, name, text) {
                Ok(()) => return,
                Err(_) => self.unsupported(key, text),
            }
        }
    }

    /// Returns a number of steps within the limit; 0 if there is none.
    fn steps(&mut self, key: &str) -> u32 {
        let steps = self.number::<u32>(key, |_| true).unwrap_or(0);
        self.warnings
            .extend((steps > STEPS_MAX).then(|| messages::import_steps_reduced(steps, STEPS_MAX)));
        steps.min(STEPS_MAX)
    }

    fn number<T: std::str::FromStr>(
        &mut self,
        key: &str,
        is_valid: impl Fn(&T) -> bool,
    ) -> Option<T> {
        let text = self.pairs.get(key)?;
        let number = text.parse().ok().filter(is_valid);
        if number.is_none() {
            self.unsupported(key, text);
        }
        number
    }

    fn fitted(&mut self, size: Size) -> Size {
        let (size, warning) = fitted(size);
        self.warnings.extend(warning);
        size
    }

    fn unsupported(&mut self, key: &str, text: &str) {
        self.warnings.push(messages::import_value_unsupported(key, shortened(text)));
    }
}
