//! Warnings for fields that would change the image and have no effect here.

use crate::fields::Fields;
use crate::messages;
use atelier_api::warning;
use atelier_proto::client::v1 as wire;

/// Options of OpenAI's own models, each with the values that ask for nothing.
const OPTIONS: [(&str, &[&str]); 3] =
    [("quality", &["", "auto", "standard"]), ("style", &[""]), ("input_fidelity", &["", "low"])];

/// Reports the options that only OpenAI's models have.
pub(super) fn options(fields: &Fields) -> impl Iterator<Item = wire::Warning> {
    let is_set = |(name, neutral): &(&str, &[&str])| {
        fields.value(name).is_some_and(|value| neutral.iter().all(|neutral| value != neutral))
    };
    let set = OPTIONS.into_iter().filter(is_set);
    set.map(|(name, _)| warning(name, messages::openai_option_ignored(name)))
}

/// Reports the fields of an edit in a request for a generation.
pub(super) fn edit_fields(fields: &Fields) -> impl Iterator<Item = wire::Warning> {
    let names = ["image", "images", "mask", "strength"].into_iter();
    let set = names.filter(|name| fields.value(name).is_some());
    set.map(|name| warning(name, messages::edit_field_ignored(name)))
}

/// Reports a guidance scale and a negative prompt that are not part of `applied`.
pub(super) fn guidance(
    scale: Option<f64>,
    negative_prompt: &str,
    applied: Option<&wire::Guidance>,
) -> Vec<wire::Warning> {
    let mut warnings = Vec::new();
    if applied.is_some_and(|applied| applied.scale > 0.0) {
        return warnings;
    }
    if scale.is_some_and(|scale| scale != 0.0) {
        warnings.push(warning("guidance_scale", messages::guidance_scale_ignored()));
    }
    if !negative_prompt.is_empty() {
        warnings.push(warning("negative_prompt", messages::negative_prompt_unguided()));
    }
    warnings
}
