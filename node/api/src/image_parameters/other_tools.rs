//! Translates the metadata of SwarmUI, InvokeAI, Civitai and stable-diffusion.cpp.

use super::recipe::{Recipe, Size, is_true, number_of, parse_size, size_of, text_of, whole_of};
use crate::messages::image_parameters as messages;
use atelier_prompt::{escaped, infotext, parse, without_loras};
use serde_json::{Map, Value};
use std::collections::BTreeSet;

/// The keys of each tool that are applied, or that do not change the image.
const SWARMUI_KEYS: &str = "prompt negativeprompt steps sampler scheduler cfgscale seed width \
    height model initimagecreativity sigmashift loras loraweights images aspectratio sidelength \
    automaticvae vae swarm_version date generation_time prep_time original_prompt initimage \
    initimage_filename initimage_resolution imageformat";
const INVOKEAI_KEYS: &str = "positive_prompt negative_prompt steps scheduler cfg_scale seed width \
    height model strength loras generation_mode init_image app_version rand_device vae \
    qwen3_encoder qwen3_source z_image_seed_variance_strength \
    z_image_seed_variance_randomize_percent";
const CIVITAI_KEYS: &str = "prompt negativePrompt steps sampler cfgScale seed width height \
    aspectRatio quantity workflow disablePoi";
const SDCPP_KEYS: &str = "Prompt,Negative prompt,Steps,CFG scale,Guidance,Eta,Seed,Size,Size-1,\
    Size-2,Model,RNG,Sampler RNG,Sampler,TE,Unet,VAE,Version,Hires upscale,Hires scale,\
    Hires resize,Hires resize-1,Hires resize-2,Hires steps,Denoising strength";
/// Ends the pairs of stable-diffusion.cpp. Newer versions append JSON.
const SDCPP_VERSION: &str = "Version: stable-diffusion.cpp";

/// Reads `sui_image_params`.
pub(super) fn swarmui(found: &Value, own_size: Option<Size>) -> Recipe {
    let mut recipe = Recipe::default();
    // Its backend is ComfyUI, but its own tags are for the prompt syntax to remove.
    let source = |text: &str| match text.contains('<') {
        true => text.to_owned(),
        false => super::comfyui::as_source(text),
    };
    let (prompt, tagged) = without_loras(found["prompt"].as_str().unwrap_or_default());
    recipe.prompt = source(&prompt);
    recipe.negative = source(found["negativeprompt"].as_str().unwrap_or_default());
    let list = |name: &str| found[name].as_array().into_iter().flatten();
    let weights = list("loraweights").map(number_of).chain(std::iter::repeat(None));
    let listed = list("loras").zip(weights);
    let listed = listed.filter_map(|(name, weight)| Some((text_of(name)?, weight.unwrap_or(1.0))));
    // The list repeats the LoRAs that the prompt has tags for.
    let mut seen = BTreeSet::new();
    for (name, weight) in tagged.into_iter().map(|it| (it.name, it.weight)).chain(listed) {
        if seen.insert(name.trim_end_matches(".safetensors").to_owned()) {
            recipe.add_lora(&name, weight);
        }
    }
    recipe.set("Steps", whole_of(&found["steps"]));
    let names = (text_of(&found["sampler"]), text_of(&found["scheduler"]));
    recipe.set_sampling(names, number_of(&found["cfgscale"]), whole_of(&found["seed"]));
    recipe.set_size("Size", size_of(&found["width"], &found["height"]).or(own_size));
    recipe.set("Model", text_of(&found["model"]));
    recipe.set("Denoising strength", number_of(&found["initimagecreativity"]));
    recipe.set("Shift", number_of(&found["sigmashift"]));
    recipe.set("RNG", Some("CPU"));
    recipe.warn_of(other_keys(found, SWARMUI_KEYS), messages::import_settings_lost);
    recipe
}

/// Reads `invokeai_metadata`.
///
/// Source: InvokeAI, `buildZImageGraph.ts` and `invocations/metadata.py`.
pub(super) fn invokeai(found: &Value, own_size: Option<Size>) -> Recipe {
    let mut recipe = Recipe::default();
    let name_of = |model: &Value| text_of(&model["name"]).or(text_of(&model["model_name"]));
    recipe.prompt = escaped(found["positive_prompt"].as_str().unwrap_or_default());
    recipe.negative = escaped(found["negative_prompt"].as_str().unwrap_or_default());
    for lora in found["loras"].as_array().into_iter().flatten() {
        match name_of(&lora["model"]).or_else(|| name_of(&lora["lora"])) {
            Some(name) => recipe.add_lora(&name, number_of(&lora["weight"]).unwrap_or(1.0)),
            None => recipe.warn(messages::import_settings_unread("loras")),
        }
    }
    recipe.set("Steps", whole_of(&found["steps"]));
    // What it calls a scheduler is a sampler.
    let names = (text_of(&found["scheduler"]), None);
    recipe.set_sampling(names, number_of(&found["cfg_scale"]), whole_of(&found["seed"]));
    recipe.set_size("Size", size_of(&found["width"], &found["height"]).or(own_size));
    recipe.set("Model", name_of(&found["model"]));
    let mode = found["generation_mode"].as_str().unwrap_or_default();
    recipe.has_mask = mode.ends_with("paint");
    if recipe.has_mask || mode.ends_with("img2img") {
        recipe.set("Denoising strength", number_of(&found["strength"]).or(Some(1.0)));
    }
    recipe.set("RNG", Some("CPU"));
    recipe.warn(messages::import_tool_differs("InvokeAI"));
    recipe.warn_of(other_keys(found, INVOKEAI_KEYS), messages::import_settings_lost);
    recipe
}

/// Reads the `extraMetadata` of an image that Civitai has upscaled, which describes the original.
pub(super) fn civitai(found: &Value, own_size: Option<Size>) -> Recipe {
    let mut recipe = Recipe::default();
    recipe.prompt = text_of(&found["prompt"]).unwrap_or_default();
    recipe.negative = text_of(&found["negativePrompt"]).unwrap_or_default();
    recipe.set("Steps", whole_of(&found["steps"]));
    let names = (text_of(&found["sampler"]), None);
    recipe.set_sampling(names, number_of(&found["cfgScale"]), whole_of(&found["seed"]));
    recipe.set_size("Size", size_of(&found["width"], &found["height"]).or(own_size));
    recipe.warn_of(other_keys(found, CIVITAI_KEYS), messages::import_settings_lost);
    recipe
}

fn other_keys<'a>(found: &'a Value, known: &'a str) -> impl Iterator<Item = &'a String> {
    let fields = found.as_object().into_iter().flatten().filter(|(_, value)| is_true(value));
    fields.map(|(key, _)| key).filter(move |key| !known.split(' ').any(|known| known == *key))
}

/// Splits a text of stable-diffusion.cpp into its prompts, its pairs and its JSON.
pub(super) fn split_sdcpp(text: &str) -> Option<(&str, &str, &str)> {
    let (prompts, line) = text.trim_end().rsplit_once('\n')?;
    let (pairs, rest) = line.split_once(SDCPP_VERSION)?;
    Some((prompts, pairs, rest.strip_prefix(", SDCPP: ").unwrap_or_default()))
}

/// Reads the parts of [`split_sdcpp`]. `json` is null for an older version.
///
/// Source: stable-diffusion.cpp, `get_image_params` in `examples/common/common.cpp`.
pub(super) fn sdcpp(prompts: &str, line: &str, json: &Value) -> Recipe {
    let (mut recipe, pairs) = (Recipe::default(), infotext::read(line));
    let pair = |key: &str| pairs.get(key).unwrap_or(&Value::Null);
    let (prompt, negative) = prompts.split_once("\nNegative prompt: ").unwrap_or((prompts, ""));
    let (prompt, loras) = without_loras(prompt);
    // It reads the webui's syntax, but keeps the white space at the ends.
    let source = |side: &str, text: &str| {
        let text = json["prompt"][side].as_str().unwrap_or(text);
        let is_plain = parse(text).is_ok_and(|parsed| parsed.text == text);
        if is_plain { escaped(text) } else { text.to_owned() }
    };
    (recipe.prompt, recipe.negative) = (source("positive", &prompt), source("negative", negative));
    if loras.is_empty() {
        for lora in json["loras"].as_array().into_iter().flatten() {
            let name = lora["name"].as_str().unwrap_or_default();
            recipe.add_lora(name, number_of(&lora["multiplier"]).map_or(1.0, single));
        }
    }
    loras.iter().for_each(|lora| recipe.add_lora(&lora.name, lora.weight));
    recipe.set("Steps", whole_of(pair("Steps")));
    let mut names = pair("Sampler").as_str().unwrap_or_default().split_whitespace();
    let sampler = names.next().filter(|name| *name != "NONE").map(str::to_owned);
    let scheduler = names.next().filter(|name| *name != "discrete").map(str::to_owned);
    recipe.set_sampling((sampler, scheduler), number_of(pair("CFG scale")), whole_of(pair("Seed")));
    recipe.set_size("Size", pair("Size").as_str().and_then(parse_size));
    recipe.set("Model", text_of(pair("Unet")).or(text_of(pair("Model"))));
    recipe.set("Shift", number_of(&json["sampling"]["flow_shift"]).map(single));
    recipe.set("RNG", (pair("RNG") == "cpu").then_some("CPU"));
    sdcpp_hires(&pairs, &mut recipe);
    recipe.warn(messages::import_tool_differs("stable-diffusion.cpp"));
    let keys = pairs.keys().map(String::as_str);
    let keys = keys.filter(|key| !SDCPP_KEYS.split(',').any(|known| known == *key));
    let features = [&json["models"]["control_net"], &json["cache"], &json["vae_tiling"]];
    let features = ["control_net", "cache", "vae_tiling"].into_iter().zip(features);
    let features = features.filter(|(_, value)| is_true(value)).map(|(name, _)| name);
    recipe.warn_of(keys.chain(features), messages::import_settings_lost);
    recipe
}

/// Its `Hires upscale` is the upscaler, where the webui's is the factor.
fn sdcpp_hires(pairs: &Map<String, Value>, recipe: &mut Recipe) {
    let Some(upscaler) = pairs.get("Hires upscale").and_then(text_of) else { return };
    let number = |key: &str| pairs.get(key).and_then(number_of).filter(|number| *number > 0.0);
    recipe.set("Denoising strength", number("Denoising strength"));
    match pairs.get("Hires resize").and_then(Value::as_str).and_then(parse_size) {
        None => recipe.set("Hires upscale", number("Hires scale")),
        size => recipe.set_size("Hires resize", size),
    }
    recipe.set("Hires steps", number("Hires steps"));
    recipe.set("Hires upscaler", Some(upscaler).filter(|name| name != "Lanczos"));
}

/// Returns the decimal that a single-precision number stands for.
fn single(number: f64) -> f64 {
    infotext::as_written(number as f32)
}
