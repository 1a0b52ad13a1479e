//! Writes and reads generation parameters in the text format of stable-diffusion-webui.
//!
//! The text depends only on the job and the image, so every node and client writes the same bytes.

use crate::options::{self, NOISES, Parameter, SAMPLERS, SCHEDULERS, Values, label_of};
use crate::{embed, escaped, label};
use atelier_proto::client::v1 as wire;
use serde_json::{Map, Value, json};

#[doc(hidden)]
pub use crate::legacy::SAMPLER;

/// The strength of a job that sets none.
pub const STRENGTH_DEFAULT: f64 = 0.6;
/// A last line with fewer pairs belongs to the prompt.
const PAIRS_MIN: usize = 3;
/// A last line with more pairs belongs to the prompt too. The webui's extensions add up to 200.
pub const PAIRS_MAX: usize = 512;
/// The longest text that a node reads.
pub const BYTES_MAX: usize = 256 * 1024;
/// Precedes the negative prompt.
const NEGATIVE: &str = "\nNegative prompt:";

/// Returns the text for image `index` of a job. It is empty for a pool's job, whose server chose
/// the sampler and the defaults.
pub fn of_image(job: &wire::Job, index: u32, png: &[u8]) -> String {
    let parameters = job.parameters.as_ref().filter(|_| job.pool.is_empty());
    let Some(wire::job::Parameters::TextToImage(parameters)) = parameters else {
        return String::new();
    };
    let first = (parameters.width, parameters.height);
    let size = embed::size_of(png).unwrap_or(first);
    let strength = options::editing::strength(parameters);
    let strength = strength.map(|it| if options::skips_first_pass(parameters) { 0.0 } else { it });
    let strength = strength.map(|strength| ("Denoising strength", strength.to_string()));
    write(parameters, index, size, &job.model, strength.into_iter())
}

/// Returns the text for an image of a given size and model label, with `extras` as further pairs.
pub fn write(
    parameters: &wire::TextToImage,
    index: u32,
    size: (u32, u32),
    model: &str,
    extras: impl Iterator<Item = (&'static str, String)>,
) -> String {
    let steps = Some(parameters.steps).filter(|steps| *steps > 0).or(label::default_steps(model));
    let sampling = parameters.sampling.clone().unwrap_or_default();
    let if_set = |choices, name: &str| match name {
        "" => String::new(),
        name => label_of(choices, name).to_owned(),
    };
    let (width, height) = first_pass_size(parameters, size);
    let pairs = [
        // Readers find the line by this key.
        ("Steps", steps.map(|steps| steps.to_string()).unwrap_or_default()),
        ("Sampler", label_of(&SAMPLERS, &sampling.sampler).to_owned()),
        ("Schedule type", if_set(&SCHEDULERS, &sampling.scheduler)),
        ("CFG scale", cfg_scale(parameters).to_string()),
        ("Seed", parameters.seed.saturating_add(u64::from(index)).to_string()),
        ("Size", format!("{width}x{height}")),
        ("Model hash", label::hash_of(model)),
        ("Model", label::name_of(model).to_owned()),
        ("RNG", if_set(&NOISES, &sampling.noise)),
    ];
    let pairs = pairs.into_iter().chain(extras).chain(plain_mask(parameters));
    let pairs = pairs.chain(option_pairs(parameters, size));
    let pairs = pairs.chain([("Lora hashes", lora_hashes(parameters))]);
    let pairs = pairs.filter(|(_, value)| !value.is_empty());
    let pairs: Vec<_> = pairs.map(|(key, value)| format!("{key}: {}", quoted(&value))).collect();
    let negative = parameters.guidance.iter().filter(|it| !it.negative_prompt.is_empty());
    let negative: String =
        negative.map(|it| format!("{NEGATIVE} {}", escaped(&it.negative_prompt))).collect();
    format!("{}{negative}\n{}", prompt_with_tags(parameters), pairs.join(", "))
}

/// Records a mask that has no mode. Without it, an import would regenerate the whole input image.
fn plain_mask(parameters: &wire::TextToImage) -> Option<(&'static str, String)> {
    let has_mode = parameters.editing.as_ref().is_some_and(|it| !it.mask_mode.is_empty());
    (options::editing::has_mask(parameters) && !has_mode).then(|| ("Mask mode", "Hard".to_owned()))
}

/// The webui's `Size` is that of the first pass.
fn first_pass_size(parameters: &wire::TextToImage, size: (u32, u32)) -> (u32, u32) {
    if options::editing::keeps_size(parameters) {
        return (parameters.width, parameters.height);
    }
    let Some(upscale) = &parameters.upscale else { return size };
    // A job that was accepted while no worker ran has no size.
    let side = |own: u32, last: u32| match own {
        0 => (f64::from(last) / upscale.factor.max(1.0) / 16.0).round() as u32 * 16,
        own => own,
    };
    (side(parameters.width, size.0), side(parameters.height, size.1))
}

/// Lists the shift, the ControlNets and the upscale, by the webui's keys where it has any.
fn option_pairs(
    parameters: &wire::TextToImage,
    (width, height): (u32, u32),
) -> Vec<(&'static str, String)> {
    let pair = |(option, value): (&Parameter, Value)| {
        let text = options::text_of(&value);
        Some(match (option.name, &option.values) {
            ("sampler" | "scheduler" | "noise" | "upscale_height", _) => return None,
            // The size and not the factor, which the webui rounds differently.
            ("upscale" | "upscale_width", _) => ("Hires resize", format!("{width}x{height}")),
            ("upscale_strength", _) if parameters.source.is_none() => ("Denoising strength", text),
            (_, Values::Choice(choices)) => (option.infotext_key, label_of(choices, &text).into()),
            _ => (option.infotext_key, text),
        })
    };
    let hashes = options::controls(parameters).filter_map(|control| {
        Some(format!("{}: {}", control.name.replace([':', ','], ""), control.file.as_ref()?.digest))
    });
    let hashes = ("ControlNet hashes", hashes.collect::<Vec<_>>().join(", "));
    options::stored(parameters).into_iter().filter_map(pair).chain([hashes]).collect()
}

/// Returns a job's prompt followed by the tags of its LoRAs.
pub fn prompt_with_tags(parameters: &wire::TextToImage) -> String {
    let tags = parameters.loras.iter().map(|lora| format!(" <lora:{}:{}>", lora.name, lora.weight));
    std::iter::once(escaped(&parameters.prompt)).chain(tags).collect()
}

/// Lists the BLAKE3 digest of each LoRA's file. Civitai indexes files by this hash too, and unlike
/// the webui's own it is known without reading the file, which may have been removed.
fn lora_hashes(parameters: &wire::TextToImage) -> String {
    let hashes = parameters.loras.iter().filter_map(|lora| {
        let digest = &lora.files.as_ref()?.weights.as_ref()?.digest;
        Some(format!("{}: {digest}", lora.name.replace([':', ','], "")))
    });
    hashes.collect::<Vec<_>>().join(", ")
}

/// Returns guidance as the webui counts it, where 1 is none.
pub fn cfg_scale(parameters: &wire::TextToImage) -> f64 {
    parameters.guidance.as_ref().map_or(1.0, |guidance| as_written(guidance.scale + 1.0))
}

/// Returns how much of an input image a job changes.
pub fn strength_of(source: &wire::Source) -> f64 {
    if source.strength == 0.0 { STRENGTH_DEFAULT } else { source.strength }
}

/// Returns the shortest decimal that a number stands for: 3.3, not 3.299999952316284.
pub fn as_written(number: f32) -> f64 {
    number.to_string().parse().unwrap_or_default()
}

/// Writes a value as a JSON string if it contains a separator.
pub fn quoted(value: &str) -> String {
    match value.contains([',', ':', '\n', '"']) {
        true => serde_json::Value::from(value).to_string(),
        false => value.to_owned(),
    }
}

/// Returns whether a text has at most [`BYTES_MAX`] bytes and [`PAIRS_MAX`] pairs.
pub fn is_within_limits(text: &str) -> bool {
    let line = text.trim().rsplit('\n').next().unwrap_or_default();
    text.len() <= BYTES_MAX && pairs_of(line).len() <= PAIRS_MAX
}

/// Returns whether a text ends in a line of parameters, such as `Steps: 8, Seed: 7, Size: 64x64`.
/// A field for one line may have joined it to the prompt.
pub fn ends_in_parameters(text: &str) -> bool {
    let line = text.trim_end().rsplit('\n').next().unwrap_or_default();
    let Some(at) = line.find("Steps: ") else { return false };
    let pairs = pairs_of(&line[at..]);
    let is_known = |key: &str| ["Sampler", "Seed", "CFG scale"].contains(&key);
    pairs.len() >= PAIRS_MIN
        && pairs[0].1.parse::<u32>().is_ok()
        && pairs.iter().any(|(key, _)| is_known(key))
}

/// Parses a text into its prompts and pairs. A size `NAME` is also split into `NAME-1` and `NAME-2`.
pub fn read(text: &str) -> Map<String, Value> {
    let text = text.trim();
    let (prompt, line) = text.rsplit_once('\n').unwrap_or(("", text));
    let pairs = pairs_of(line);
    let (prompt, pairs) = if (PAIRS_MIN..=PAIRS_MAX).contains(&pairs.len()) {
        (prompt, pairs)
    } else {
        (text, Vec::new())
    };
    let mut found = Map::new();
    if !text.is_empty() {
        let prompts = format!("\n{prompt}");
        let (prompt, negative) = prompts.split_once(NEGATIVE).unwrap_or((&prompts, ""));
        found.insert("Prompt".to_owned(), json!(prompt.trim()));
        found.insert("Negative prompt".to_owned(), json!(negative.trim()));
    }
    for (name, value) in pairs {
        if let Some((width, height)) = value.split_once('x')
            && [width, height].iter().all(|side| side.parse::<u32>().is_ok())
        {
            found.insert(format!("{name}-1"), json!(width));
            found.insert(format!("{name}-2"), json!(height));
        }
        found.insert(name, Value::String(value));
    }
    found
}

/// Reads `Steps: 9, Model: z`; a value with a separator is JSON. Stops at the first pair
/// above the limit.
fn pairs_of(line: &str) -> Vec<(String, String)> {
    let (mut pairs, mut rest) = (Vec::new(), line);
    while pairs.len() <= PAIRS_MAX
        && let Some((name, behind)) = rest.split_once(':')
    {
        let behind = behind.trim_start();
        let mut quoted = serde_json::Deserializer::from_str(behind).into_iter::<Value>();
        let parsed = quoted.next();
        let (json, next) = behind.split_at(quoted.byte_offset());

        // A plain value such as `[2024] ink` only begins as JSON.
        let is_whole_value = next.trim_start().chars().next().is_none_or(|it| it == ',');
        let (value, next) = match parsed {
            Some(Ok(Value::String(text))) => (text, next),
            Some(Ok(Value::Array(_) | Value::Object(_))) if is_whole_value => {
                (json.to_owned(), next)
            }
            _ => {
                let (value, next) = behind.split_once(',').unwrap_or((behind, ""));
                (value.trim().to_owned(), next)
            }
        };
        pairs.push((name.trim().to_owned(), value));
        rest = next.trim_start_matches([',', ' ']);
    }
    pairs
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_is_as_the_webui_writes_it() {
        let text = |parameters: &wire::TextToImage, model| {
            write(parameters, 1, (32, 16), model, std::iter::empty())
        };
        let mut job = wire::TextToImage { prompt: "a cat".into(), seed: 42, ..Default::default() };
        let expected = "a cat\nSteps: 8, Sampler: Euler, CFG scale: 1, Seed: 43, Size: 32x16, \
                        Model hash: 0123456789, Model: z-image-turbo";
        assert_eq!(text(&job, "z-image-turbo@0123456789ab"), expected);

        job.steps = 9;
        job.guidance = Some(wire::Guidance { scale: 3.3, negative_prompt: "[a|b]".to_owned() });
        let weights = Some(wire::Blob { digest: "ab12".to_owned(), bytes: 1 });
        let files = Some(wire::LoraFiles { weights, config: None });
        job.loras = vec![wire::Lora { name: "ink".to_owned(), weight: 0.8, files }];
        let expected = "a cat <lora:ink:0.8>\nNegative prompt: \\[a|b\\]\nSteps: 9, Sampler: Euler, \
                        CFG scale: 4.3, Seed: 43, Size: 32x16, Model: z-image, \
                        Lora hashes: \"ink: ab12\"";
        assert_eq!(text(&job, "z-image"), expected);
    }

    #[test]
    fn pairs_above_the_limit_are_not_built() {
        let text = |pairs| (0..pairs).map(|at| format!("k{at}: 1, ")).collect::<String>();
        assert!(is_within_limits(&text(PAIRS_MAX)));
        assert_eq!(read(&text(PAIRS_MAX)).len(), PAIRS_MAX + 2);
        assert!(!is_within_limits(&text(PAIRS_MAX + 1)));
        assert_eq!(read(&text(PAIRS_MAX + 1))["Prompt"], text(PAIRS_MAX + 1).trim());
        assert!(!is_within_limits(&"x".repeat(BYTES_MAX + 1)));
    }

    #[test]
    fn a_line_of_parameters_is_told_from_prose() {
        let line = "Steps: 2, Sampler: Euler, Seed: 7";
        for text in [line.to_owned(), format!("a fox\n{line}\n"), format!("a fox {line}")] {
            assert!(ends_in_parameters(&text), "{text}");
        }
        let recipe = "a poster. Steps: mix, Seed: sesame, Time: 5";
        for text in [&format!("{line}\na fox"), recipe, "Steps: 2, Seed: 7", ""] {
            assert!(!ends_in_parameters(text), "{text}");
        }
    }

    #[test]
    fn a_value_that_only_begins_as_json_is_read_whole() {
        for model in ["[2024] ink", "[]x c", "{}b", "[1, 2]", r#"{"a": 1, "b": 2}"#] {
            for end in [", Seed: 42", " , Seed: 42"] {
                let read = read(&format!("Steps: 9, Model: {model}{end}, Last: {model}"));
                let values = ["Model", "Seed", "Last"].map(|key| read.get(key)?.as_str());
                assert_eq!(values, [model, "42", model].map(Some));
            }
        }
    }

    #[test]
    fn a_text_is_taken_apart() {
        let check = |text: &str, expect: Value| {
            assert_eq!(Value::Object(read(text)), expect, "{text}");
        };
        check(
            "a cat,\non a mat\nSteps: 9, Seed: 42, Size: 64x48",
            json!({
                "Prompt": "a cat,\non a mat", "Negative prompt": "", "Steps": "9", "Seed": "42", "Size": "64x48",
                "Size-1": "64", "Size-2": "48",
            }),
        );
        check(
            "Steps: 9, Hashes: \"a: b, Seed: 1\", Seed: 42",
            json!({
                "Prompt": "", "Negative prompt": "", "Steps": "9", "Hashes": "a: b, Seed: 1", "Seed": "42",
            }),
        );
        check(
            "a cat\nwith a hat: red\nNegative prompt: dogs",
            json!({ "Prompt": "a cat\nwith a hat: red", "Negative prompt": "dogs" }),
        );
        check("", json!({}));
    }
}
