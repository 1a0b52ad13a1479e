//! PEFT's adapter configuration, which holds the alpha of a LoRA without alpha tensors.
//!
//! PEFT stores it in `adapter_config.json`. diffusers stores it in the safetensors header as
//! `lora_adapter_metadata`, with the component before each field: `transformer.lora_alpha`.
//!
//! Source: peft `tuners/lora/{config,model,layer}.py`, `utils/other.py` (`get_pattern_key`);
//! diffusers `loaders/peft.py`.

use std::collections::BTreeMap;

use safetensors::SafeTensors;
use serde::Deserialize;
use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::Value;
use tokenizers::utils::SysRegex;

use super::LoraError;
use super::keys::Component;

/// The configuration in a PEFT folder.
pub(super) const FILE: &str = "adapter_config.json";
const HEADER_FIELD: &str = "lora_adapter_metadata";

/// PEFT's default for both rank and alpha.
const DEFAULT: f64 = 8.0;
/// Entries in `rank_pattern` or `alpha_pattern`; the full model has about 500 linear layers.
const PATTERNS_MAX: usize = 1024;

/// Fields that select a variant which computes something else, and the variant's name.
const VARIANTS: [(&str, &str); 7] = [
    ("use_dora", "DoRA"),
    ("use_qalora", "QA-LoRA"),
    ("use_bdlora", "BD-LoRA"),
    ("alora_invocation_tokens", "activated LoRA"),
    ("arrow_config", "Arrow routing"),
    ("kasa_config", "KaSA"),
    ("layer_replication", "layer replication"),
];

/// Values of `init_lora_weights` that also modify the base weights.
const BASE_CHANGING: [&str; 6] = ["pissa", "olora", "corda", "astra", "loftq", "lora_ga"];

/// The configurations of both components.
#[derive(Default)]
pub(super) struct Configs {
    transformer: Option<Config>,
    text_encoder: Option<Config>,
}

/// One component's configuration.
pub(super) struct Config {
    origin: &'static str,
    rank: Setting,
    alpha: Setting,
    use_rslora: bool,
}

/// A number with overrides for the modules that match a pattern; the first match wins.
struct Setting {
    default: f64,
    patterns: Vec<(SysRegex, f64)>,
}

impl Configs {
    /// Parses `adapter_config` if given, else the header of the safetensors file.
    pub(super) fn parse(file: &[u8], adapter_config: Option<&[u8]>) -> Result<Self, LoraError> {
        let (_, header) = SafeTensors::read_metadata(file)?;
        let in_header = header.metadata().as_ref().and_then(|fields| fields.get(HEADER_FIELD));
        let (origin, json) = match (adapter_config, in_header) {
            (Some(json), _) => (FILE, json),
            (None, Some(json)) => (HEADER_FIELD, json.as_bytes()),
            (None, None) => return Ok(Self::default()),
        };
        crate::weights::json::check(json).map_err(|size| {
            let reason = format!("has {size}; remove the unused fields");
            LoraError::Config { origin, reason }
        })?;
        let all: BTreeMap<String, Field> = serde_json::from_slice(json).map_err(|error| {
            let reason = format!("is not a valid JSON object: {error}; download it again");
            LoraError::Config { origin, reason }
        })?;
        let component = |prefixes: &[&'static str]| {
            let mut candidates = prefixes.iter().map(|prefix| Fields { origin, all: &all, prefix });
            candidates.find(Fields::exist).map(|fields| fields.config()).transpose()
        };
        Ok(Self {
            transformer: component(&["transformer.", "unet.", "diffusion_model.", ""])?,
            text_encoder: component(&["text_encoder.", ""])?,
        })
    }

    pub(super) fn of(&self, component: Component) -> Option<&Config> {
        match component {
            Component::Transformer => self.transformer.as_ref(),
            Component::TextEncoder => self.text_encoder.as_ref(),
        }
    }
}

impl Config {
    /// Returns the factor of a module, whose matrices have `stored_rank` if they have a rank.
    pub(super) fn factor(
        &self,
        module: &str,
        stored_rank: Option<usize>,
    ) -> Result<f32, LoraError> {
        let refusal = |reason| Err(LoraError::Config { origin: self.origin, reason });
        let has_patterns = !(self.rank.patterns.is_empty() && self.alpha.patterns.is_empty());
        if has_patterns && !module.contains('.') {
            return refusal(format!(
                "has rank or alpha patterns, which cannot match the converted key {module}; use the original file"
            ));
        }
        let rank = self.rank.of(module);
        let factor = self.alpha.of(module) / if self.use_rslora { rank.sqrt() } else { rank };
        match stored_rank {
            // With a factor of 1, the result is the same whether or not the configuration is stale.
            Some(stored) if stored as f64 != rank && factor != 1.0 => refusal(format!(
                "gives {module} rank {rank}, but its matrices have rank {stored}; use the configuration that was saved with them"
            )),
            _ if !(factor as f32).is_finite() => {
                refusal(format!("gives {module} a scale of {factor}; correct its rank and alpha"))
            }
            _ => Ok(factor as f32),
        }
    }

    /// Whether the adapter uses rsLoRA and has this alpha for the module.
    pub(super) fn is_rslora_alpha(&self, module: &str, alpha: f32) -> bool {
        self.use_rslora && self.alpha.of(module) as f32 == alpha
    }
}

impl Setting {
    fn of(&self, module: &str) -> f64 {
        // Patterns refer to the name within the adapted model.
        let prefixes = ["base_model.model.", "transformer.", "diffusion_model.", "text_encoder."];
        let name = prefixes.iter().find_map(|prefix| module.strip_prefix(prefix)).unwrap_or(module);
        let found = self.patterns.iter().find(|(regex, _)| regex.find_iter(name).next().is_some());
        found.map_or(self.default, |(_, value)| *value)
    }
}

/// The fields that have one component's prefix.
struct Fields<'a> {
    origin: &'static str,
    all: &'a BTreeMap<String, Field>,
    prefix: &'static str,
}

impl Fields<'_> {
    fn exist(&self) -> bool {
        let is_own = |name: &str| name.strip_prefix(self.prefix).is_some_and(|n| !n.contains('.'));
        self.all.keys().any(|name| is_own(name))
    }

    fn config(&self) -> Result<Config, LoraError> {
        self.check_variant()?;
        let alpha = if self.get("lora_alpha").is_some() { "lora_alpha" } else { "alpha" };
        Ok(Config {
            origin: self.origin,
            rank: self.setting("r", "rank_pattern")?,
            alpha: self.setting(alpha, "alpha_pattern")?,
            use_rslora: self.is_set("use_rslora"),
        })
    }

    fn check_variant(&self) -> Result<(), LoraError> {
        let remedy = "which is not supported; use a plain LoRA, or merge it into the checkpoint";
        if let Some((name, variant)) = VARIANTS.iter().find(|(name, _)| self.is_set(name)) {
            return Err(self.refusal(name, &format!("for {variant}, {remedy}")));
        }
        if let Some(kind) = self.text("peft_type").filter(|kind| kind != "lora" && kind != "lokr") {
            return Err(self.refusal("peft_type", &format!("to {kind}, {remedy}")));
        }
        match self.text("init_lora_weights") {
            Some(init) if BASE_CHANGING.iter().any(|name| init.starts_with(name)) => {
                let reason = format!(
                    "to {init}, which needs modified base weights; convert it to a plain LoRA with PEFT"
                );
                Err(self.refusal("init_lora_weights", &reason))
            }
            _ => Ok(()),
        }
    }

    fn setting(&self, name: &str, pattern_name: &str) -> Result<Setting, LoraError> {
        let default = match self.get(name) {
            None => Some(DEFAULT),
            Some(Field::Other(value)) => value.as_f64(),
            Some(Field::Numbers(_)) => None,
        };
        let default = default.ok_or_else(|| self.refusal(name, "to a non-number; correct it"))?;
        let patterns = match self.get(pattern_name) {
            None => &[][..],
            Some(Field::Numbers(patterns)) if patterns.len() <= PATTERNS_MAX => &patterns[..],
            Some(_) => {
                let reason =
                    format!("wrongly, expected at most {PATTERNS_MAX} patterns with numbers");
                return Err(self.refusal(pattern_name, &reason));
            }
        };
        let compile = |(pattern, value): &(String, f64)| {
            let invalid =
                |error| format!("with the invalid pattern {pattern}: {error}; correct it");
            let regex = SysRegex::new(&format!(r"^(?:.*\.)?(?:{pattern})$"));
            Ok((regex.map_err(|error| self.refusal(pattern_name, &invalid(error)))?, *value))
        };
        let patterns = patterns.iter().map(compile).collect::<Result<_, LoraError>>()?;
        Ok(Setting { default, patterns })
    }

    /// Returns a field unless it is absent or null.
    fn get(&self, name: &str) -> Option<&Field> {
        let field = self.all.get(&format!("{}{name}", self.prefix));
        field.filter(|field| !matches!(field, Field::Other(Value::Null)))
    }

    fn is_set(&self, name: &str) -> bool {
        !matches!(self.get(name), None | Some(Field::Other(Value::Bool(false))))
    }

    /// Returns a string field in lowercase.
    fn text(&self, name: &str) -> Option<String> {
        let Field::Other(value) = self.get(name)? else { return None };
        value.as_str().map(str::to_ascii_lowercase)
    }

    fn refusal(&self, name: &str, reason: &str) -> LoraError {
        let reason = format!("sets {}{name} {reason}", self.prefix);
        LoraError::Config { origin: self.origin, reason }
    }
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Field {
    /// An object of numbers in the file's order, which [`Value`] would lose.
    Numbers(#[serde(deserialize_with = "in_order")] Vec<(String, f64)>),
    Other(Value),
}

fn in_order<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<(String, f64)>, D::Error> {
    struct Entries;

    impl<'de> Visitor<'de> for Entries {
        type Value = Vec<(String, f64)>;

        fn expecting(&self, formatter: &mut std::fmt::Formatter) -> std::fmt::Result {
            formatter.write_str("an object of numbers")
        }

        fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
            std::iter::from_fn(|| map.next_entry().transpose()).collect()
        }
    }

    deserializer.deserialize_map(Entries)
}
