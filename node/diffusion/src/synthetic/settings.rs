//! The published configurations, and the settings that change them.

use std::str::FromStr;

use serde_json::Value;

use super::SyntheticError;
use crate::config::published;

/// Each configuration: what a setting calls it, its file, its published text.
pub(super) const CONFIGS: [(&str, &str, &str); 5] = [
    ("model_index", "model_index.json", published::MODEL_INDEX),
    ("scheduler", "scheduler/scheduler_config.json", published::SCHEDULER),
    ("text_encoder", "text_encoder/config.json", published::TEXT_ENCODER),
    ("transformer", "transformer/config.json", published::TRANSFORMER),
    ("vae", "vae/config.json", published::VAE),
];

/// One changed number of a configuration, `component.key=value`; the value is JSON.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Setting {
    component: String,
    key: String,
    value: String,
}

impl FromStr for Setting {
    type Err = SyntheticError;

    fn from_str(text: &str) -> Result<Self, SyntheticError> {
        let wrong = || SyntheticError::Setting(text.to_owned());
        let (path, value) = text.split_once('=').ok_or_else(wrong)?;
        let (component, key) = path.split_once('.').ok_or_else(wrong)?;
        serde_json::from_str::<Value>(value).map_err(|_| wrong())?;
        let [component, key, value] = [component, key, value].map(str::to_owned);
        Ok(Self { component, key, value })
    }
}

/// The size of a checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scale {
    /// Z-Image-Turbo's own: 10.3 billion parameters, 32.8 GB.
    Full,
    /// A transformer of width 384 with 8 layers for 256×256, and the rest in proportion: 40 million.
    Medium,
}

impl Scale {
    /// What differs from the published configurations.
    #[must_use]
    pub fn settings(self) -> Vec<Setting> {
        let medium = [
            "transformer.dim=384",
            "transformer.n_heads=6",
            "transformer.n_kv_heads=6",
            "transformer.axes_dims=[16, 24, 24]",
            "transformer.n_layers=8",
            "transformer.n_refiner_layers=1",
            "transformer.cap_feat_dim=384",
            "text_encoder.hidden_size=384",
            "text_encoder.intermediate_size=1024",
            "text_encoder.num_hidden_layers=7",
            "text_encoder.max_window_layers=7",
            "text_encoder.num_attention_heads=6",
            "text_encoder.num_key_value_heads=2",
            "text_encoder.head_dim=64",
            "text_encoder.vocab_size=4096",
            "text_encoder.bos_token_id=4070",
            "text_encoder.eos_token_id=4072",
            "vae.block_out_channels=[32, 64, 128, 128]",
            "vae.sample_size=256",
        ];
        let parse = |text: &&str| text.parse().expect("the settings of a scale are settings");
        match self {
            Self::Full => Vec::new(),
            Self::Medium => medium.iter().map(parse).collect(),
        }
    }
}

impl FromStr for Scale {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "full" => Ok(Self::Full),
            "medium" => Ok(Self::Medium),
            other => Err(format!("scale is {other}, expected full or medium")),
        }
    }
}

/// The configurations with what was set.
pub(super) fn configs(settings: &[Setting]) -> Result<Vec<(&'static str, String)>, SyntheticError> {
    let mut texts = CONFIGS.map(|(_, file, text)| (file, text.to_owned()));
    for setting in settings {
        let at = CONFIGS.iter().position(|(component, ..)| *component == setting.component);
        let changed = at.and_then(|at| with_value(&texts[at].1, &setting.key, &setting.value));
        let (Some(at), Some(changed)) = (at, changed) else {
            let Setting { component, key, value } = setting;
            return Err(SyntheticError::Setting(format!("{component}.{key}={value}")));
        };
        texts[at].1 = changed;
    }
    Ok(texts.to_vec())
}

/// Puts another value behind a key of the outermost object, and leaves the rest as it stands.
fn with_value(text: &str, key: &str, value: &str) -> Option<String> {
    let mark = format!("\"{key}\": ");
    let start = text.find(&mark)? + mark.len();
    let mut depth = 0;
    let end = text[start..].char_indices().find_map(|(i, c)| {
        match c {
            '[' | '{' => depth += 1,
            ']' | '}' if depth > 0 => depth -= 1,
            ',' | '\n' | '}' if depth == 0 => return Some(start + i),
            _ => {}
        }
        None
    })?;
    Some(format!("{}{value}{}", &text[..start], &text[end..]))
}
