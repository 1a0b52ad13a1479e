//! The configuration files of Tongyi-MAI/Z-Image-Turbo, byte for byte.

/// `model_index.json`.
pub(crate) const MODEL_INDEX: &str = include_str!("published/model_index.json");
/// `scheduler/scheduler_config.json`.
pub(crate) const SCHEDULER: &str = include_str!("published/scheduler_config.json");
/// `text_encoder/config.json`.
pub(crate) const TEXT_ENCODER: &str = include_str!("published/text_encoder.json");
/// `transformer/config.json`.
pub(crate) const TRANSFORMER: &str = include_str!("published/transformer.json");
/// `vae/config.json`.
pub(crate) const VAE: &str = include_str!("published/vae.json");

/// Parses one of this module's constants.
pub(crate) fn json(text: &'static str) -> serde_json::Value {
    serde_json::from_str(text).expect("the published configurations are JSON")
}
