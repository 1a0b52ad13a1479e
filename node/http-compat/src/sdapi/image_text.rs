//! Reads the generation parameters of an image file, whichever tool wrote them.
//!
//! SwarmUI's and ComfyUI's JSON is translated to the webui's text.

use atelier_engine::text_to_image::STEPS_MAX;
use atelier_prompt::embed::{KEYWORD, SIGNATURE};
use atelier_prompt::infotext::quoted;
use atelier_prompt::options::{SAMPLERS, find as find_choice};
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::io::Cursor;

/// Bytes that reading a picture's texts may take; with more it is told to have none.
const READ_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Bytes of a text that was compressed; a longer one counts as none. A thousandth of it may be all that is sent.
const TEXT_BYTES_MAX: usize = 1024 * 1024;
/// The keyword of ComfyUI's graph.
const GRAPH: &str = "prompt";
/// The most nodes that a search for one value visits, since a graph may have cycles.
const VISITS_MAX: usize = 64;
/// The shift that ComfyUI uses for every Z-Image model unless a node sets one.
const COMFYUI_SHIFT: u32 = 3;

/// Returns the parameters as the webui's text, and the texts that they were read from.
pub(super) fn read(file: &[u8]) -> (String, BTreeMap<&'static str, String>) {
    let items: BTreeMap<_, _> = match file.starts_with(SIGNATURE) {
        true => texts_of(file).unwrap_or_default(),
        false => comment_of(file).map(|text| (KEYWORD, text)).into_iter().collect(),
    };
    // Python writes NaN into ComfyUI's graphs, which JSON does not allow.
    let json = |key| {
        let text = items.get(key)?;
        let repaired =
            || serde_json::from_str(&text.replace("[NaN]", "[]").replace(": NaN", ": null"));
        serde_json::from_str::<Value>(text).or_else(|_| repaired()).ok()
    };
    let text = match (json(KEYWORD), items.get(KEYWORD)) {
        (Some(json), _) if json["sui_image_params"].is_object() => {
            Some(of_swarmui(&json["sui_image_params"]))
        }
        (_, Some(text)) => Some(text.clone()),
        (_, None) => json(GRAPH).and_then(|graph| of_comfyui(graph.as_object()?)),
    };
    (text.unwrap_or_default(), items)
}

fn texts_of(png: &[u8]) -> Option<BTreeMap<&'static str, String>> {
    let limits = png::Limits { bytes: READ_BYTES_MAX };
    let reader = png::Decoder::new_with_limits(Cursor::new(png), limits).read_info().ok()?;
    let info = reader.info();
    let text = |keyword: &str| {
        if let Some(latin) = info.uncompressed_latin1_text.iter().find(|it| it.keyword == keyword) {
            return Some(latin.text.clone());
        }
        let mut utf8 = info.utf8_text.iter().find(|chunk| chunk.keyword == keyword)?.clone();
        utf8.decompress_text_with_limit(TEXT_BYTES_MAX).ok()?;
        utf8.get_text().ok()
    };
    Some([KEYWORD, GRAPH].into_iter().filter_map(|key| Some((key, text(key)?))).collect())
}

/// The UserComment of a picture's EXIF.
fn comment_of(picture: &[u8]) -> Option<String> {
    let exif = exif::Reader::new().read_from_container(&mut Cursor::new(picture)).ok()?;
    let field = exif.get_field(exif::Tag::UserComment, exif::In::PRIMARY)?;
    let exif::Value::Undefined(comment, _) = &field.value else { return None };
    if let Some(text) = comment.strip_prefix(b"ASCII\0\0\0") {
        return Some(String::from_utf8_lossy(text).into_owned());
    }
    let units = comment.strip_prefix(b"UNICODE\0")?.chunks_exact(2);
    let unit = if exif.little_endian() { u16::from_le_bytes } else { u16::from_be_bytes };
    let units: Vec<u16> = units.map(|pair| unit([pair[0], pair[1]])).collect();
    Some(String::from_utf16_lossy(&units))
}

fn of_swarmui(parameters: &Value) -> String {
    let list = |name: &str| parameters[name].as_array().cloned().unwrap_or_default();
    let weights = list("loraweights").into_iter().chain(std::iter::repeat(1.into()));
    let loras: Vec<_> = list("loras").into_iter().zip(weights).collect();
    let keys = ["prompt", "negativeprompt", "steps", "sampler", "scheduler", "cfgscale", "seed"];
    let more = ["width", "height", "model", "initimagecreativity", "sigmashift"];
    write(keys.map(|key| Some(&parameters[key])), more.map(|key| Some(&parameters[key])), &loras)
}

/// Follows the inputs of the sampler that starts from an empty latent, or else of the first one.
fn of_comfyui(graph: &Map<String, Value>) -> Option<String> {
    let inputs = || graph.values().map(|node| &node["inputs"]);
    let samplers = || inputs().filter(|it| it["positive"].is_array() || it["guider"].is_array());
    let samplers = || samplers().filter(|it| it["latent_image"].is_array()).chain(samplers());
    let is_first = |it: &&Value| it["denoise"].as_f64().is_none_or(|denoise| denoise == 1.0);
    let sampler = samplers().find(is_first).or_else(|| samplers().next())?;
    let find = |names: &[&str], along: &[&str]| find(graph, sampler, names, along);
    let text = |side| find(&["text", "prompt"], &[side, "guider", "conditioning"]);
    // Turbo's templates zero the positive conditioning instead of encoding a negative prompt.
    let negative = text("negative").filter(|it| Some(*it) != text("positive"));
    let option = |name| find(&[name], &["guider", "sampler", "sigmas"]);
    let seed = find(&["seed", "noise_seed"], &["noise"]);
    let side = |name| find(&[name], &["latent_image"]);
    let of_model = |names| find(names, &["guider", "model"]);
    let loras = upstream(graph, sampler, &["guider", "model"]).into_iter();
    let loras = loras.filter(|it| it["lora_name"].is_string());
    let loras: Vec<_> =
        loras.map(|it| (it["lora_name"].clone(), it["strength_model"].clone())).collect();
    let [steps, name, scheduler, cfg] = ["steps", "sampler_name", "scheduler", "cfg"].map(option);
    let denoise = option("denoise").filter(|it| it.as_f64() != Some(1.0));
    let model = of_model(&["unet_name", "ckpt_name"]);
    let default_shift = Value::from(COMFYUI_SHIFT);
    let shift = of_model(&["shift"]).or(Some(&default_shift));
    let converted = steps.zip(denoise).and_then(|(steps, denoise)| as_img2img(steps, denoise));
    let (steps, denoise) =
        converted.as_ref().map_or((steps, denoise), |it| (Some(&it.0), Some(&it.1)));
    let more = [side("width"), side("height"), model, denoise, shift];
    let text = write([text("positive"), negative, steps, name, scheduler, cfg, seed], more, &loras);
    let control = control_of(graph, sampler).map(|it| format!(", ControlNet: {}", quoted(&it)));
    Some(text + &control.unwrap_or_default())
}

/// ComfyUI runs the last `steps` of `steps / denoise`. Returns the steps and the strength that run
/// the same ones here, unless the schedule would be too long.
fn as_img2img(steps: &Value, denoise: &Value) -> Option<(Value, Value)> {
    let steps = steps.as_f64()?;
    let total = (steps / denoise.as_f64()?).floor();
    // Half a step less, so that rounding cannot add one.
    let strength = ((steps - 0.5) / total * 1000.0).round() / 1000.0;
    (1.0..=f64::from(STEPS_MAX)).contains(&total).then(|| ((total as u32).into(), strength.into()))
}

/// Returns `NAME:SCALE` of the ControlNet that patches a sampler's model.
fn control_of(graph: &Map<String, Value>, sampler: &Value) -> Option<String> {
    let nodes = upstream(graph, sampler, &["guider", "model"]);
    let patched = nodes.into_iter().find(|inputs| inputs["model_patch"].is_array())?;
    let name = linked(graph, &patched["model_patch"])?["name"].as_str()?;
    let scale = find(graph, patched, &["strength"], &[]).and_then(Value::as_f64).unwrap_or(1.0);
    Some(format!("{}:{scale}", name.trim_end_matches(".safetensors")))
}

/// Lists a node's inputs, and those of the nodes that the links named in `along` lead to.
fn upstream<'a>(graph: &'a Map<String, Value>, start: &'a Value, along: &[&str]) -> Vec<&'a Value> {
    let (mut found, mut next) = (vec![start], 0);
    while next < found.len().min(VISITS_MAX) {
        let inputs = found[next];
        found.extend(along.iter().filter_map(|name| linked(graph, &inputs[name])));
        next += 1;
    }
    found
}

fn linked<'a>(graph: &'a Map<String, Value>, link: &Value) -> Option<&'a Value> {
    Some(&graph.get(link[0].as_str()?)?["inputs"])
}

/// Finds the nearest input with one of these names, also if a primitive node supplies its value.
fn find<'a>(
    graph: &'a Map<String, Value>,
    start: &'a Value,
    names: &[&str],
    along: &[&str],
) -> Option<&'a Value> {
    let nodes = upstream(graph, start, along);
    let value = nodes.iter().find_map(|inputs| names.iter().find_map(|name| inputs.get(name)))?;
    let Some(source) = linked(graph, value) else { return Some(value) };
    names.iter().chain(&["value", "string"]).find_map(|name| source.get(name))
}

fn write(
    [prompt, negative, steps, sampler, scheduler, cfg, seed]: [Option<&Value>; 7],
    [width, height, model, strength, shift]: [Option<&Value>; 5],
    loras: &[(Value, Value)],
) -> String {
    let plain = |value: Option<&Value>| match value? {
        Value::String(text) if !text.is_empty() => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        _ => None,
    };
    let mut text = plain(prompt).unwrap_or_default();
    for (name, weight) in loras {
        let (Some(name), Some(weight)) = (plain(Some(name)), plain(Some(weight))) else { continue };
        // SwarmUI also lists the LoRAs that the prompt has tags for.
        if !text.contains(&format!("<lora:{name}")) {
            text += &format!(" <lora:{name}:{weight}>");
        }
    }
    text.extend(plain(negative).map(|negative| format!("\nNegative prompt: {negative}")));
    let sampler = plain(sampler).unwrap_or_else(|| SAMPLERS[0].name.to_owned());
    let sampler = find_choice(&SAMPLERS, &sampler).map_or(sampler, |it| it.label.to_owned());
    let pairs = [
        ("Steps", plain(steps)),
        ("Sampler", Some(sampler)),
        ("Schedule type", plain(scheduler)),
        ("CFG scale", plain(cfg).or_else(|| Some("1".to_owned()))),
        ("Seed", plain(seed).or_else(|| Some("-1".to_owned()))),
        (
            "Size",
            plain(width).zip(plain(height)).map(|(width, height)| format!("{width}x{height}")),
        ),
        ("Model", plain(model)),
        ("Denoising strength", plain(strength)),
        ("Shift", plain(shift)),
        // Both tools take the noise from torch's CPU generator.
        ("RNG", Some("CPU".to_owned())),
    ];
    let pairs = pairs.into_iter().filter_map(|(key, it)| Some(format!("{key}: {}", quoted(&it?))));
    format!("{text}\n{}", pairs.collect::<Vec<_>>().join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use atelier_prompt::embed;
    use serde_json::json;

    fn png_with(keyword: &str, text: &str) -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut writer = png::Encoder::new(&mut bytes, 1, 1).write_header().expect("a header");
        let mut chunk = png::text_metadata::ITXtChunk::new(keyword, text);
        chunk.compressed = true;
        writer.write_text_chunk(&chunk).expect("a text");
        writer.write_image_data(&[7]).expect("pixels");
        writer.finish().expect("an end");
        bytes
    }

    #[test]
    fn a_text_is_read_back_in_any_script_and_format() {
        let image = image::RgbImage::new(32, 16);
        let plain = atelier_imaging::to_png(&image);
        for text in ["a cat", "a café, at night", "蓝色背景上的猫"] {
            let (png, exif) = (embed::in_png(&plain, text), Some(embed::as_exif(text)));
            assert_eq!(atelier_api::input_images::read(&png).expect("an image"), image);
            let jpeg = atelier_imaging::to_jpeg(&image, 90, exif.clone());
            let webp = atelier_imaging::to_webp(&image, exif);
            assert_eq!([png, jpeg, webp].map(|file| read(&file).0), [text; 3]);
        }
        assert_eq!([read(&plain).0, read(b"no image").0], [""; 2]);
    }

    #[test]
    fn a_compressed_text_is_read_up_to_its_limit() {
        let long = "x".repeat(TEXT_BYTES_MAX + 1);
        assert_eq!(read(&png_with(KEYWORD, &long[2..])).0, long[2..]);
        assert_eq!(read(&png_with(KEYWORD, &long)).0, "");
    }

    #[test]
    fn swarmui_and_comfyui_are_translated() {
        let expected = "a cat <lora:ink:0.8>\nSteps: 8, Sampler: Euler, CFG scale: 1, Seed: 7, \
                        Size: 64x128, Model: z, Shift: 3, RNG: CPU";
        let swarm = json!({ "sui_image_params": {
            "prompt": "a cat", "negativeprompt": "", "seed": 7, "steps": 8, "cfgscale": 1, "model": "z",
            "width": 64, "height": 128, "loras": ["ink"], "loraweights": ["0.8"], "sigmashift": 3,
        } });
        assert_eq!(read(&png_with(KEYWORD, &swarm.to_string())).0, expected);
        let graph = json!({
            "1": { "inputs": { "text": ["7", 0] } },
            "2": { "inputs": { "conditioning": ["1", 0] } },
            "3": { "inputs": {
                "seed": 7, "steps": 8, "cfg": 1, "sampler_name": "euler", "denoise": 1,
                "positive": ["1", 0], "negative": ["2", 0], "model": ["4", 0], "latent_image": ["6", 0],
            } },
            "4": { "inputs": { "lora_name": "ink", "strength_model": 0.8, "model": ["5", 0] } },
            "5": { "inputs": { "unet_name": "z" } },
            "6": { "inputs": { "width": 64, "height": 128, "latent_image": ["6", 0] } },
            "7": { "inputs": { "value": "a cat" } },
        });
        assert_eq!(read(&png_with(GRAPH, &graph.to_string())).0, expected);
    }

    #[test]
    fn a_comfyui_graph_gives_its_sampler_shift_controlnet_and_denoise() {
        let graph = json!({
            "1": { "inputs": { "text": "a cat" } },
            "2": { "inputs": {
                "seed": 7, "steps": 5, "cfg": 1, "sampler_name": "dpmpp_2m_sde", "scheduler": "beta",
                "denoise": 0.33, "positive": ["1", 0], "model": ["3", 0],
            } },
            "3": { "inputs": { "shift": 4.5, "model": ["4", 0] } },
            "4": { "inputs": { "strength": 0.8, "model_patch": ["5", 0] } },
            "5": { "inputs": { "name": "Union.safetensors" } },
        });
        let expected = "a cat\nSteps: 15, Sampler: DPM++ 2M SDE, Schedule type: beta, CFG scale: 1, \
            Seed: 7, Denoising strength: 0.3, Shift: 4.5, RNG: CPU, ControlNet: \"Union:0.8\"";
        assert_eq!(read(&png_with(GRAPH, &graph.to_string())).0, expected);
    }
}
