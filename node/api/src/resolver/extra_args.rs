//! Reads other servers' JSON: lists of LoRAs, and the arguments in a stable-diffusion.cpp prompt.
//!
//! An argument only fills what the request leaves open. A service that passes on its users' prompts
//! thus keeps control of the size and the steps.

use super::request::GenerateRequest;
use crate::messages::{warning, warnings};
use atelier_prompt::options;
use atelier_proto::client::v1 as wire;
use serde_json::{Map, Value};

/// The keys that name a LoRA; a file identifies it better than a label does.
const LORA_NAMES: [&str; 4] = ["path", "local_path", "file", "name"];
const LORA_WEIGHTS: [&str; 3] = ["weight", "multiplier", "scale"];

/// Reads one LoRA or a list, as Atelier, stable-diffusion.cpp, Draw Things or vLLM-Omni write it.
///
/// Returns `None` if it has another form, or an option that would be lost.
pub fn loras_from_json(value: &Value) -> Option<Vec<wire::Lora>> {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice).iter().map(lora).collect()
}

fn lora(value: &Value) -> Option<wire::Lora> {
    let mut entry = value.as_object()?.clone();
    entry.retain(|key, value| match key.as_str() {
        "int_id" => false,
        "mode" => value != "all",
        "is_high_noise" => value != false,
        _ => !value.is_null(),
    });
    let names: Vec<_> = LORA_NAMES.iter().filter_map(|key| entry.remove(*key)).collect();
    let weight = LORA_WEIGHTS.iter().find_map(|key| entry.remove(*key));
    let (name, weight) = (names.first()?.as_str()?, weight.map_or(Some(1.0), |it| it.as_f64())?);
    entry.is_empty().then(|| wire::Lora { name: name.to_owned(), weight, files: None })
}

/// Applies the arguments that it can, and reports the others.
pub(super) fn apply(arguments: Map<String, Value>, request: &mut GenerateRequest, is_guided: bool) {
    let (mut open, mut ignored) = (Vec::from_iter(arguments), Vec::new());
    while let Some((name, value)) = open.pop() {
        match value {
            Value::Null => {}
            Value::Object(inner) if ["sample_params", "guidance"].contains(&name.as_str()) => {
                open.extend(inner);
            }
            value if apply_one(&name, &value, request, is_guided) == Some(true) => {}
            _ => ignored.insert(0, name),
        }
    }
    if !ignored.is_empty() {
        let message = warnings::prompt_extra_args_ignored(ignored.join(", "));
        request.job.warnings.push(warning("prompt", message));
    }
}

/// Returns whether the request now has this value; `None` for a value of the wrong type.
fn apply_one(name: &str, value: &Value, to: &mut GenerateRequest, is_guided: bool) -> Option<bool> {
    let fill = |field: &mut u32| {
        let number = u32::try_from(value.as_u64()?).ok()?;
        *field = crate::or_default(*field, number);
        Some(*field == number)
    };
    match name {
        "width" => fill(&mut to.image.width),
        "height" => fill(&mut to.image.height),
        "steps" | "sample_steps" => fill(&mut to.image.steps),
        "batch_count" => Some(value.as_u64()? == u64::from(to.image.images.max(1))),
        "sample_method" => {
            let name = options::find(&options::SAMPLERS, value.as_str()?)?.name;
            let sampler = &mut to.image.sampling.get_or_insert_default().sampler;
            if sampler.is_empty() {
                name.clone_into(sampler);
            }
            Some(sampler == name)
        }
        "seed" => {
            if to.job.random_seed && value.as_i64() != Some(-1) {
                to.set_seed(Some(value.as_u64()?));
            }
            Some(to.job.random_seed || value.as_u64()? == to.image.seed)
        }
        "txt_cfg" | "cfg_scale" => {
            // It counts as the webui does.
            let scale = (value.as_f64()? as f32 - 1.0).max(0.0);
            Some((is_guided || scale == 0.0) && *to.guidance.get_or_insert(scale) == scale)
        }
        "negative_prompt" => {
            if is_guided && to.negative_prompt.is_empty() {
                value.as_str()?.clone_into(&mut to.negative_prompt);
            }
            Some(*value == *to.negative_prompt)
        }
        "lora" => {
            to.image.loras.extend(loras_from_json(value)?);
            Some(true)
        }
        _ => Some(false),
    }
}
