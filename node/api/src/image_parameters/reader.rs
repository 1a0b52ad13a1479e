//! Reads the generation parameters of an image file, whichever tool wrote them.
//!
//! SwarmUI's and ComfyUI's JSON is translated to the webui's text.

use crate::messages::{Message, image_parameters as messages};
use atelier_engine::text_to_image::STEPS_MAX;
use atelier_imaging::metadata::{png_text, user_comment};
use atelier_prompt::embed::{KEYWORD, SIGNATURE};
use atelier_prompt::infotext::{self, quoted};
use atelier_prompt::json::{DEPTH_MAX, measure};
use atelier_prompt::options::{SAMPLERS, find as find_choice};
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};

/// JSON values of a text. A node of a ComfyUI graph has about 20.
const VALUES_MAX: usize = 50_000;
/// The keyword of ComfyUI's graph.
const GRAPH: &str = "prompt";
/// The shift that ComfyUI uses for every Z-Image model unless a node sets one.
const COMFYUI_SHIFT: u32 = 3;

/// The generation parameters of an image.
#[derive(Debug)]
#[non_exhaustive]
pub struct ImageParameters {
    /// As the webui's text.
    pub text: String,
    /// The texts that they were read from, by keyword.
    pub items: BTreeMap<&'static str, String>,
    /// Why `items` lacks a graph, which was not needed.
    pub omitted: Option<Message>,
}

/// Reads the parameters, which are empty if the file has none.
///
/// # Errors
/// If the text that holds them is above a limit.
pub fn read(file: &[u8]) -> Result<ImageParameters, Message> {
    let own =
        if file.starts_with(SIGNATURE) { png_text(file, KEYWORD) } else { user_comment(file) };
    let own = own.map_err(|it| messages::image_text_too_long(KEYWORD, it.bytes_max))?;
    let (graph, omitted) = match png_text(file, GRAPH) {
        Ok(graph) => (graph, None),
        Err(it) if own.is_some() => {
            (None, Some(messages::image_text_too_long(GRAPH, it.bytes_max)))
        }
        Err(it) => return Err(messages::image_text_too_long(GRAPH, it.bytes_max)),
    };
    let text = match (&own, &graph) {
        (Some(own), _) => match &parse(KEYWORD, own)?["sui_image_params"] {
            parameters @ Value::Object(_) => of_swarmui(parameters)?,
            _ => own.clone(),
        },
        (None, Some(graph)) => match &parse(GRAPH, graph)? {
            Value::Object(graph) => of_comfyui(graph)?,
            _ => String::new(),
        },
        (None, None) => String::new(),
    };
    if !infotext::is_within_limits(&text) {
        return Err(too_large());
    }
    let items = [(KEYWORD, own), (GRAPH, graph)].into_iter();
    let items = items.filter_map(|(key, text)| Some((key, text?))).collect();
    Ok(ImageParameters { text, items, omitted })
}

pub(super) fn too_large() -> Message {
    messages::infotext_too_large(infotext::BYTES_MAX, infotext::PAIRS_MAX)
}

/// Returns null for a text that is not a JSON object.
fn parse(keyword: &str, text: &str) -> Result<Value, Message> {
    if !text.trim_start().starts_with('{') {
        return Ok(Value::Null);
    }
    let size = measure(text.as_bytes());
    if size.values > VALUES_MAX || size.depth > DEPTH_MAX {
        return Err(messages::image_json_too_large(keyword, VALUES_MAX, DEPTH_MAX));
    }
    // Python writes NaN into ComfyUI's graphs, which JSON does not allow.
    let repaired = || serde_json::from_str(&text.replace("[NaN]", "[]").replace(": NaN", ": null"));
    Ok(serde_json::from_str::<Value>(text).or_else(|_| repaired()).unwrap_or_default())
}

fn of_swarmui(parameters: &Value) -> Result<String, Message> {
    let list = |name: &str| parameters[name].as_array().into_iter().flatten();
    let one = Value::from(1);
    let weights = list("loraweights").chain(std::iter::repeat(&one));
    let loras: Vec<_> = list("loras").zip(weights).collect();
    let keys = ["prompt", "negativeprompt", "steps", "sampler", "scheduler", "cfgscale", "seed"];
    let more = ["width", "height", "model", "initimagecreativity", "sigmashift"];
    write(keys.map(|key| Some(&parameters[key])), more.map(|key| Some(&parameters[key])), &loras)
}

/// Follows the inputs of the sampler that starts from an empty latent, or else of the first one.
fn of_comfyui(graph: &Map<String, Value>) -> Result<String, Message> {
    let inputs = || graph.values().map(|node| &node["inputs"]);
    let samplers = || inputs().filter(|it| it["positive"].is_array() || it["guider"].is_array());
    let samplers = || samplers().filter(|it| it["latent_image"].is_array()).chain(samplers());
    let is_first = |it: &&Value| it["denoise"].as_f64().is_none_or(|denoise| denoise == 1.0);
    let Some(sampler) = samplers().find(is_first).or_else(|| samplers().next()) else {
        return Ok(String::new());
    };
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
    let loras: Vec<_> = loras.map(|it| (&it["lora_name"], &it["strength_model"])).collect();
    let [steps, name, scheduler, cfg] = ["steps", "sampler_name", "scheduler", "cfg"].map(option);
    let denoise = option("denoise").filter(|it| it.as_f64() != Some(1.0));
    let model = of_model(&["unet_name", "ckpt_name"]);
    let default_shift = Value::from(COMFYUI_SHIFT);
    let shift = of_model(&["shift"]).or(Some(&default_shift));
    let converted = steps.zip(denoise).and_then(|(steps, denoise)| as_img2img(steps, denoise));
    let (steps, denoise) =
        converted.as_ref().map_or((steps, denoise), |it| (Some(&it.0), Some(&it.1)));
    let more = [side("width"), side("height"), model, denoise, shift];
    let text =
        write([text("positive"), negative, steps, name, scheduler, cfg, seed], more, &loras)?;
    let control = control_of(graph, sampler).map(|it| format!(", ControlNet: {}", quoted(&it)));
    Ok(text + &control.unwrap_or_default())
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

/// Lists a node's inputs, and those of the nodes that the links named in `along` lead to. Each
/// node is listed once, since links may join or form a cycle.
fn upstream<'a>(graph: &'a Map<String, Value>, start: &'a Value, along: &[&str]) -> Vec<&'a Value> {
    let (mut found, mut next) = (vec![start], 0);
    let mut seen = BTreeSet::from([std::ptr::from_ref(start)]);
    while let Some(&inputs) = found.get(next) {
        let sources = along.iter().filter_map(|name| linked(graph, &inputs[name]));
        found.extend(sources.filter(|source| seen.insert(std::ptr::from_ref::<Value>(source))));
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
    main: [Option<&Value>; 7],
    more: [Option<&Value>; 5],
    loras: &[(&Value, &Value)],
) -> Result<String, Message> {
    // All of them may link to one long string.
    let strings = main.iter().chain(&more).flatten().filter_map(|value| value.as_str());
    if strings.map(str::len).sum::<usize>() > infotext::BYTES_MAX {
        return Err(too_large());
    }
    let [prompt, negative, steps, sampler, scheduler, cfg, seed] = main;
    let [width, height, model, strength, shift] = more;
    let plain = |value: Option<&Value>| match value? {
        Value::String(text) if !text.is_empty() => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        _ => None,
    };
    let mut text = plain(prompt).unwrap_or_default();
    // SwarmUI also lists the LoRAs that the prompt has tags for.
    let stem = |name: &str| name.trim_end_matches(".safetensors").to_owned();
    let tags = text.split("<lora:").skip(1).filter_map(|tag| tag.split([':', '>']).next());
    let mut tagged: BTreeSet<String> = tags.map(stem).collect();
    for &(name, weight) in loras {
        let (Some(name), Some(weight)) = (plain(Some(name)), plain(Some(weight))) else { continue };
        if tagged.insert(stem(&name)) {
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
    Ok(format!("{text}\n{}", pairs.collect::<Vec<_>>().join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use atelier_prompt::embed;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use serde_json::json;

    fn text_of(file: &[u8]) -> String {
        read(file).expect("within the limits").text
    }

    fn refusal(keyword: &str, text: &str) -> Message {
        read(&png_with(keyword, text)).expect_err("above a limit")
    }

    /// A sampler, and LoRA nodes that take their model from the listed nodes.
    fn graph_of(sources: &[usize]) -> String {
        let lora = |(at, source): (usize, &usize)| {
            let link = json!([source.to_string(), 0]);
            let inputs = json!({
                "lora_name": format!("l{at}"), "strength_model": 1, "model": link, "guider": link,
            });
            (at.to_string(), json!({ "inputs": inputs }))
        };
        let mut graph: Map<String, Value> = sources.iter().enumerate().map(lora).collect();
        let sampler = json!({ "positive": ["0", 0], "latent_image": ["0", 0], "model": ["0", 0] });
        graph.insert("sampler".to_owned(), json!({ "inputs": sampler }));
        Value::Object(graph).to_string()
    }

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
            assert_eq!(crate::input_images::read(&png).expect("an image"), image);
            let jpeg = atelier_imaging::to_jpeg(&image, 90, exif.clone());
            let webp = atelier_imaging::to_webp(&image, exif);
            assert_eq!([png, jpeg, webp].map(|file| text_of(&file)), [text; 3]);
        }
        assert_eq!([text_of(&plain), text_of(b"no image")], [""; 2]);
    }

    #[test]
    fn a_text_above_a_limit_is_reported() {
        let long = "x".repeat(infotext::BYTES_MAX + 1);
        assert_eq!(text_of(&png_with(KEYWORD, &long[1..])), long[1..]);
        assert_eq!(refusal(KEYWORD, &long), too_large());
        assert_eq!(refusal(KEYWORD, &"k: 1, ".repeat(infotext::PAIRS_MAX + 1)), too_large());
        let swarm = json!({ "sui_image_params": { "prompt": long } });
        assert_eq!(refusal(KEYWORD, &swarm.to_string()), too_large());
        assert_eq!(refusal(GRAPH, &long.repeat(4)), messages::image_text_too_long(GRAPH, 1 << 20));
        for value in ["0,".repeat(VALUES_MAX), "[".repeat(DEPTH_MAX)] {
            let expected = messages::image_json_too_large(GRAPH, VALUES_MAX, DEPTH_MAX);
            assert_eq!(refusal(GRAPH, &format!("{{\"1\":[{value}0]}}")), expected);
        }
    }

    #[test]
    fn a_long_graph_beside_the_parameters_is_only_a_warning() {
        let file = embed::in_png(&png_with(GRAPH, &"x".repeat(2 << 20)).into(), "a cat");
        let found = read(&file).expect("parameters");
        assert_eq!(found.text, "a cat");
        assert_eq!(found.omitted, Some(messages::image_text_too_long(GRAPH, 1 << 20)));
    }

    #[test]
    fn a_graph_of_a_thousand_nodes_is_read_to_its_end() {
        let chain: Vec<usize> = (1..=1000).collect();
        assert_eq!(text_of(&png_with(GRAPH, &graph_of(&chain))).matches("<lora:").count(), 1000);
    }

    #[test]
    fn a_listed_lora_gets_a_tag_unless_the_prompt_has_one() {
        let swarm = json!({ "sui_image_params": {
            "prompt": "<lora:ink2.safetensors:2>", "loras": ["ink2", "ink", "ink"],
        } });
        let text = text_of(&png_with(KEYWORD, &swarm.to_string()));
        assert_eq!(text.lines().next(), Some("<lora:ink2.safetensors:2> <lora:ink:1>"));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn a_walk_lists_each_node_once(sources in prop::collection::vec(0..12_usize, 12)) {
            let graph: Map<String, Value> = serde_json::from_str(&graph_of(&sources)).expect("JSON");
            let found = upstream(&graph, &graph["0"]["inputs"], &["guider", "model"]);
            let path = std::iter::successors(Some(0_usize), |at| Some(sources[*at])).take(12);
            prop_assert_eq!(found.len(), path.collect::<BTreeSet<_>>().len());
        }
    }

    #[test]
    fn swarmui_and_comfyui_are_translated() {
        let expected = "a cat <lora:ink:0.8>\nSteps: 8, Sampler: Euler, CFG scale: 1, Seed: 7, \
                        Size: 64x128, Model: z, Shift: 3, RNG: CPU";
        let swarm = json!({ "sui_image_params": {
            "prompt": "a cat", "negativeprompt": "", "seed": 7, "steps": 8, "cfgscale": 1, "model": "z",
            "width": 64, "height": 128, "loras": ["ink"], "loraweights": ["0.8"], "sigmashift": 3,
        } });
        assert_eq!(text_of(&png_with(KEYWORD, &swarm.to_string())), expected);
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
        assert_eq!(text_of(&png_with(GRAPH, &graph.to_string())), expected);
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
        assert_eq!(text_of(&png_with(GRAPH, &graph.to_string())), expected);
    }
}
