//! Warns about requested features that this model lacks.

use super::{metadata, sampling};
use crate::fields::Fields;
use crate::{HttpState, messages};
use atelier_api::messages::Message;
use atelier_api::warning;
use atelier_proto::client::v1 as wire;
use serde_json::{Map, Value};

/// A field that has no effect, and the warning for a request that sets it.
type Unused = (&'static str, fn() -> Message);

const UNUSED: [Unused; 11] = [
    ("alwayson_scripts", messages::scripts_ignored),
    ("script_name", messages::scripts_ignored),
    ("styles", messages::styles_ignored),
    ("restore_faces", messages::feature_ignored),
    ("tiling", messages::feature_ignored),
    ("refiner_checkpoint", messages::feature_ignored),
    ("latent_mask", messages::feature_ignored),
    ("s_churn", messages::feature_ignored),
    ("subseed_strength", messages::noise_option_ignored),
    ("seed_resize_from_w", messages::noise_option_ignored),
    ("seed_resize_from_h", messages::noise_option_ignored),
];
/// What clients write for nothing, in any case.
const NOTHING: [&str; 3] = ["", "none", "automatic"];

/// The spellings of Draw Things, stable-diffusion.cpp and vLLM-Omni, and the webui's.
const ALIASES: [(&str, &str); 7] = [
    ("strength", "denoising_strength"),
    ("guidance_scale", "cfg_scale"),
    ("batch_count", "n_iter"),
    ("sampler", "sampler_name"),
    ("sample_steps", "steps"),
    ("num_inference_steps", "steps"),
    ("hr_steps", "hr_second_pass_steps"),
];
/// Fields that never change the image, or only through a feature that has a warning of its own or
/// is switched off when they stay unread.
const HARMLESS: &str = "save_images do_not_save_samples do_not_save_grid include_init_images \
    override_settings_restore_afterwards comments sampler_index subseed script_args s_tmin s_tmax \
    s_noise s_min_uncond eta refiner_switch_at disable_preview denoising_strength firstphase_width \
    firstphase_height mask_blur mask_blur_x mask_blur_y inpainting_fill inpaint_full_res \
    inpaint_full_res_padding inpainting_mask_invert image_cfg_scale hr_scale hr_upscaler \
    hr_second_pass_steps hr_resize_x hr_resize_y hr_prompt hr_negative_prompt hr_sampler_name \
    hr_scheduler hr_checkpoint_name";

/// Accepts other servers' spellings.
pub(super) fn accept_aliases(fields: &mut Fields) {
    ALIASES.iter().for_each(|(other, name)| fields.alias(other, name));
}

/// Whether a field that nothing has read needs no warning.
pub(super) fn is_harmless(name: &str, value: &Value) -> bool {
    match name {
        "clip_skip" => value.as_f64().is_some_and(|layers| layers <= 1.0),
        "enable_hr" | "disable_extra_networks" | "resize_mode" => !is_set(value),
        _ => HARMLESS.split(' ').any(|harmless| harmless == name),
    }
}

/// Returns a warning for each shared field that is set and has no effect.
pub(super) fn warnings(http: &HttpState, fields: &mut Fields) -> Vec<wire::Warning> {
    let set = UNUSED.iter().filter(|(name, _)| fields.value(name).is_some_and(is_set));
    let mut warnings: Vec<_> = set.map(|(name, message)| warning(name, message())).collect();
    if fields.float("initial_noise_multiplier").is_some_and(|factor| factor != 1.0) {
        warnings.push(warning("initial_noise_multiplier", messages::noise_option_ignored()));
    }
    if fields.value("mask_round") == Some(&Value::Bool(false)) {
        warnings.push(warning("mask_round", messages::feature_ignored()));
    }
    let Some(Value::Object(overridden)) = fields.value("override_settings") else {
        return warnings;
    };
    let model = metadata::checkpoint(fields);
    // The webui also continues with its own model if it lacks the named one.
    if !metadata::is_ours(http, model) && http.gateway.models.pin_if_version(model).is_empty() {
        let message = messages::checkpoint_replaced(model, http.gateway.models.model_name());
        warnings.push(warning("sd_model_checkpoint", message));
    }
    if http.gateway.models.active_model().is_empty() {
        warnings.extend(http.gateway.models.other_model_warning("sd_model_checkpoint", model));
    }
    let is_applied = |name: &&str| *name == "randn_source" && sampling::sets_torch_noise(fields);
    let ignored = settings(http, overridden).map(String::as_str);
    let ignored: Vec<_> = ignored.filter(|name| !is_applied(name)).collect();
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
    check("hr_checkpoint_name", "", &|_| messages::feature_ignored());
    warnings
}

/// Returns the names of the settings that differ from what this node does.
pub(super) fn settings<'a>(
    http: &HttpState,
    requested: &'a Map<String, Value>,
) -> impl Iterator<Item = &'a String> + use<'a> {
    let own = metadata::settings(http);
    let is_ignored = move |(name, value): &(&String, &Value)| {
        *name != "sd_model_checkpoint" && is_set(value) && own.get(name) != Some(value)
    };
    requested.iter().filter(is_ignored).map(|(name, _)| name)
}

pub(super) fn is_nothing(text: &str) -> bool {
    NOTHING.iter().any(|nothing| nothing.eq_ignore_ascii_case(text))
}

/// Whether a value asks for something; clients send all fields, most of them as they are by default.
pub(super) fn is_set(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(flag) => *flag,
        Value::Number(number) => number.as_f64().is_some_and(|number| number > 0.0),
        Value::String(text) => !is_nothing(text),
        Value::Array(list) => !list.is_empty(),
        Value::Object(fields) => !fields.is_empty(),
    }
}
