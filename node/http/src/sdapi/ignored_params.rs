//! Warns about requested features that this model lacks.

use super::metadata;
use crate::fields::Fields;
use crate::infotext::SAMPLER;
use crate::{Front, messages};
use atelier_api::messages::Message;
use atelier_api::warning;
use atelier_proto::client::v1 as wire;
use serde_json::{Map, Value};

/// A field that has no effect, and the warning for a request that sets it.
type Unused = (&'static str, fn() -> Message);

const UNUSED: [Unused; 12] = [
    ("alwayson_scripts", messages::scripts_ignored),
    ("script_name", messages::scripts_ignored),
    ("styles", messages::styles_ignored),
    ("restore_faces", messages::feature_ignored),
    ("tiling", messages::feature_ignored),
    ("refiner_checkpoint", messages::feature_ignored),
    ("latent_mask", messages::feature_ignored),
    ("scheduler", messages::schedule_ignored),
    ("s_churn", messages::schedule_ignored),
    ("subseed_strength", messages::noise_option_ignored),
    ("seed_resize_from_w", messages::noise_option_ignored),
    ("seed_resize_from_h", messages::noise_option_ignored),
];
/// What clients write for nothing, in any case.
const NOTHING: [&str; 3] = ["", "none", "automatic"];

/// Returns a warning for each shared field that is set and has no effect.
pub(super) fn warnings(front: &Front, fields: &mut Fields) -> Vec<wire::Warning> {
    let set = UNUSED.iter().filter(|(name, _)| fields.value(name).is_some_and(is_set));
    let mut warnings: Vec<_> = set.map(|(name, message)| warning(name, message())).collect();
    if fields.float("initial_noise_multiplier").is_some_and(|factor| factor != 1.0) {
        warnings.push(warning("initial_noise_multiplier", messages::noise_option_ignored()));
    }
    if fields.value("mask_round") == Some(&Value::Bool(false)) {
        warnings.push(warning("mask_round", messages::feature_ignored()));
    }
    let sampler = fields.text("sampler_name").or_else(|| fields.text("sampler_index"));
    if let Some(sampler) = sampler.filter(|sampler| sampler != SAMPLER) {
        warnings.push(warning("sampler", messages::sampler_replaced(sampler, SAMPLER)));
    }
    let Some(Value::Object(overridden)) = fields.value("override_settings") else {
        return warnings;
    };
    let model = metadata::checkpoint(fields);
    // The webui also continues with its own model if it lacks the named one.
    if !metadata::is_ours(front, model) && front.pin_if_version(model).is_empty() {
        let message = messages::checkpoint_replaced(model, front.model_name());
        warnings.push(warning("sd_model_checkpoint", message));
    }
    let ignored: Vec<_> = settings(front, overridden).map(String::as_str).collect();
    if !ignored.is_empty() {
        warnings.push(warning("override_settings", messages::settings_ignored(ignored.join(", "))));
    }
    warnings
}

/// Returns a warning for each field of the hires fix that is set and has no effect.
pub(super) fn of_hires(fields: &mut Fields) -> Vec<wire::Warning> {
    let mut warnings = Vec::new();
    let mut check = |name: &str, used: &str, message: &dyn Fn(String) -> Message| {
        // The webui's dropdowns say "Use same sampler" and so on.
        let is_other = |it: &String| it != used && !it.starts_with("Use same") && !is_nothing(it);
        warnings.extend(fields.text(name).filter(is_other).map(|it| warning(name, message(it))));
    };
    check("hr_upscaler", "Lanczos", &messages::upscaler_replaced);
    check("hr_sampler_name", SAMPLER, &|name| messages::sampler_replaced(name, SAMPLER));
    check("hr_scheduler", "", &|_| messages::schedule_ignored());
    check("hr_checkpoint_name", "", &|_| messages::feature_ignored());
    warnings
}

/// Returns the names of the settings that differ from what this node does.
pub(super) fn settings<'a>(
    front: &Front,
    requested: &'a Map<String, Value>,
) -> impl Iterator<Item = &'a String> + use<'a> {
    let own = metadata::settings(front);
    let is_ignored = move |(name, value): &(&String, &Value)| {
        *name != "sd_model_checkpoint" && is_set(value) && own.get(name) != Some(value)
    };
    requested.iter().filter(is_ignored).map(|(name, _)| name)
}

fn is_nothing(text: &str) -> bool {
    NOTHING.iter().any(|nothing| nothing.eq_ignore_ascii_case(text))
}

/// Whether a value asks for something; clients send all fields, most of them as they are by default.
fn is_set(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(flag) => *flag,
        Value::Number(number) => number.as_f64().is_some_and(|number| number > 0.0),
        Value::String(text) => !is_nothing(text),
        Value::Array(list) => !list.is_empty(),
        Value::Object(fields) => !fields.is_empty(),
    }
}
