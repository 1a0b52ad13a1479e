//! Lists requested features that this model lacks in `extra_generation_params`.

use super::metadata;
use crate::Front;
use crate::fields::Fields;
use crate::infotext::SAMPLER;
use serde_json::{Map, Value};

/// Fields that nothing here answers to, with what is said where a call sets one.
const UNUSED: [(&str, &str); 11] = [
    ("enable_hr", "not used: there is no second pass; set a larger width and height"),
    ("alwayson_scripts", "not used: there are no scripts, such as ControlNet"),
    ("script_name", "not used: there are no scripts"),
    ("styles", "not used: no styles are stored; put them in the prompt"),
    ("restore_faces", "not used: images are not post-processed"),
    ("tiling", "not used: the model cannot generate tileable images"),
    ("refiner_checkpoint", "not used: there is no refiner"),
    ("scheduler", "not used: the model has a noise schedule of its own"),
    ("subseed_strength", "not used: the seed alone makes the noise"),
    ("seed_resize_from_w", "not used: the noise depends on the output size"),
    ("seed_resize_from_h", "not used: the noise depends on the output size"),
];
/// What clients write for nothing, in any case.
const NOTHING: [&str; 3] = ["", "none", "automatic"];

/// Notes what of a call is left out.
pub(super) fn notes(front: &Front, fields: &mut Fields) -> Map<String, Value> {
    let mut notes = Map::new();
    let mut note = |name: &str, text: String| {
        notes.insert(name.to_owned(), Value::String(text));
    };
    for (name, text) in UNUSED {
        if fields.value(name).is_some_and(is_set) {
            note(name, text.to_owned());
        }
    }
    let sampler = fields.text("sampler_name").or_else(|| fields.text("sampler_index"));
    if let Some(sampler) = sampler.filter(|sampler| sampler != SAMPLER) {
        note("sampler", format!("{sampler} requested, {SAMPLER} used, the model's own"));
    }
    let Some(Value::Object(overridden)) = fields.value("override_settings") else { return notes };
    let model = metadata::checkpoint(fields);
    // The webui, too, goes on with its own where it has not the one that is named.
    if !metadata::is_ours(front, model) && front.pin_if_version(model).is_empty() {
        note(
            "sd_model_checkpoint",
            format!("{model} requested, {} used, which the cluster serves", front.model_name()),
        );
    }
    let own = metadata::settings(front);
    let mut others = overridden.iter().filter(|(name, _)| *name != "sd_model_checkpoint");
    if others.any(|(name, value)| is_set(value) && own.get(name) != Some(value)) {
        note("override_settings", "not used, except for sd_model_checkpoint".to_owned());
    }
    notes
}

/// Whether a value asks for something; clients send all fields, most of them as they are by default.
fn is_set(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(flag) => *flag,
        Value::Number(number) => number.as_f64().is_some_and(|number| number > 0.0),
        Value::String(text) => !NOTHING.iter().any(|nothing| nothing.eq_ignore_ascii_case(text)),
        Value::Array(list) => !list.is_empty(),
        Value::Object(fields) => !fields.is_empty(),
    }
}
