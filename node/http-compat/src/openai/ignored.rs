//! Warnings for fields that would change the image and have no effect here.

use crate::fields::Fields;
use crate::messages;
use atelier_api::{GenerateRequest, warning};
use atelier_proto::client::v1 as wire;

/// Options of OpenAI's own models, each with the values that ask for nothing.
const OPTIONS: [(&str, &[&str]); 4] = [
    ("moderation", &[""]),
    ("quality", &["", "auto", "standard"]),
    ("style", &[""]),
    ("input_fidelity", &["", "low"]),
];

/// Fields that do not affect the image.
const HARMLESS: [&str; 3] = ["user", "vae_use_slicing", "metadata"];
/// Other servers' spellings, and ours.
const ALIASES: [(&str, &str); 4] = [
    ("steps", "num_inference_steps"),
    ("sample_steps", "num_inference_steps"),
    ("num_outputs_per_prompt", "n"),
    ("guidance", "guidance_scale"),
];

/// Accepts other servers' spellings.
pub(super) fn accept_aliases(fields: &mut Fields) {
    ALIASES.iter().for_each(|(other, name)| fields.alias(other, name));
}

/// Reports the fields that nothing has read.
pub(super) fn report_unknown(fields: &Fields, request: &mut GenerateRequest) {
    request.report_unknown(&fields.unread(|name, _| HARMLESS.contains(&name)));
}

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
