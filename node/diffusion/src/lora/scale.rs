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
        let settings = [&self.rank, &self.alpha].map(|setting| setting.of(&change.module));
        self.config.factor(change, settings).map_err(LoraError::of)
    }

    /// Whether the adapter uses rsLoRA and has this alpha for the change.
    pub(super) fn is_rslora_alpha(&self, change: &Change, alpha: f32) -> bool {
        self.config.use_rslora && self.alpha.of(&change.module) as f32 == alpha
    }
}

impl Compiled {
    fn of(&self, module: &str) -> f64 {
        // Patterns refer to the name within the adapted model.
        let prefixes = ["base_model.model.", "transformer.", "diffusion_model.", "text_encoder."];
        let name = prefixes.iter().find_map(|prefix| module.strip_prefix(prefix)).unwrap_or(module);
        let found = self.patterns.iter().find(|(regex, _)| regex.is_match(name).unwrap_or(false));
        found.map_or(self.default, |(_, value)| *value)
    }
}
