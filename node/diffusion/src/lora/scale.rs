//! The factor that a PEFT configuration gives a change, with its patterns compiled.
//!
//! Source: peft `utils/other.py` (`get_pattern_key`).

use atelier_adapters::lora::{Change, Config, Setting};
use fancy_regex::Regex;

use super::LoraError;

/// One component's configuration.
pub(super) struct Scale<'a> {
    config: &'a Config,
    rank: Compiled,
    alpha: Compiled,
}

/// A [`Setting`] that can be matched.
struct Compiled {
    default: f64,
    patterns: Vec<(Regex, f64)>,
}

impl<'a> Scale<'a> {
    pub(super) fn new(config: &'a Config) -> Result<Self, LoraError> {
        let compile = |name: &str, setting: &Setting| {
            let compile = |(pattern, value): &(String, f64)| {
                let regex = Regex::new(&format!(r"^(?:.*\.)?(?:{pattern})$"));
                regex.map(|regex| (regex, *value)).map_err(|error| LoraError::Config {
                    origin: config.origin,
                    reason: format!(
                        "sets {name} with the invalid pattern {pattern}: {error}; correct it"
                    ),
                })
            };
            let patterns = setting.patterns.iter().map(compile).collect::<Result<_, _>>();
            patterns.map(|patterns| Compiled { default: setting.default, patterns })
        };
        let rank = compile("rank_pattern", &config.rank)?;
        Ok(Self { config, rank, alpha: compile("alpha_pattern", &config.alpha)? })
    }

    /// Returns the factor of a change without an alpha tensor.
    pub(super) fn factor(&self, change: &Change) -> Result<f32, LoraError> {
        let settings = [self.value(&self.rank, change)?, self.value(&self.alpha, change)?];
        self.config.factor(change, settings).map_err(LoraError::of)
    }

    /// Whether the adapter uses rsLoRA and has this alpha for the change.
    pub(super) fn is_rslora_alpha(&self, change: &Change, alpha: f32) -> Result<bool, LoraError> {
        Ok(self.config.use_rslora && self.value(&self.alpha, change)? as f32 == alpha)
    }

    /// Returns the value of the first pattern that matches the change's module, or else the default.
    fn value(&self, setting: &Compiled, change: &Change) -> Result<f64, LoraError> {
        let module = &change.module;
        // Patterns refer to the name within the adapted model.
        let prefixes = ["base_model.model.", "transformer.", "diffusion_model.", "text_encoder."];
        let name = prefixes.iter().find_map(|prefix| module.strip_prefix(prefix)).unwrap_or(module);
        for (regex, value) in &setting.patterns {
            let is_match = regex.is_match(name).map_err(|error| LoraError::Config {
                origin: self.config.origin,
                reason: format!(
                    "has a pattern that is too complex for {name}: {error}; simplify it"
                ),
            })?;
            if is_match {
                return Ok(*value);
            }
        }
        Ok(setting.default)
    }
}
