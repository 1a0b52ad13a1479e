//! Parses an image's generation parameters, for `png-info` and for requests that reuse them.
//!
//! Pictures of any webui come here, so a text may name what this model has not, or have no parameters at all.

use crate::fields::Fields;
use crate::messages;
use atelier_api::warning;
use atelier_proto::client::v1 as wire;
use serde_json::{Map, Number, Value, json};

/// Pairs of the last line; one with fewer belongs to the prompt.
const PAIRS_MIN: usize = 3;
/// Before the negative prompt.
const NEGATIVE: &str = "\nNegative prompt:";
/// What the text calls the fields of a call, but for the prompts.
const NAMES: [(&str, &str); 12] = [
    ("width", "Size-1"),
    ("height", "Size-2"),
    ("steps", "Steps"),
    ("sampler_name", "Sampler"),
    ("cfg_scale", "CFG scale"),
    ("seed", "Seed"),
    ("batch_size", "Batch size"),
    ("denoising_strength", "Denoising strength"),
    ("hr_scale", "Hires upscale"),
    ("hr_resize_x", "Hires resize-1"),
    ("hr_resize_y", "Hires resize-2"),
    ("hr_second_pass_steps", "Hires steps"),
];

/// What a text says, by the webui's names: the prompts, and the pairs of its last line; a size is there as a whole, and
/// each side of it by itself.
pub(super) fn parameters_of(text: &str) -> Map<String, Value> {
    let text = text.trim();
    let (prompt, line) = text.rsplit_once('\n').unwrap_or(("", text));
    let pairs = pairs_of(line);
    let (prompt, pairs) =
        if pairs.len() < PAIRS_MIN { (text, Vec::new()) } else { (prompt, pairs) };
    let mut told = Map::new();
    if !text.is_empty() {
        let prompts = format!("\n{prompt}");
        let (prompt, negative) = prompts.split_once(NEGATIVE).unwrap_or((&prompts, ""));
        told.insert("Prompt".to_owned(), json!(prompt.trim()));
        told.insert("Negative prompt".to_owned(), json!(negative.trim()));
    }
    for (name, value) in pairs {
        if let Some((width, height)) = value.split_once('x')
            && [width, height].iter().all(|side| side.parse::<u32>().is_ok())
        {
            told.insert(format!("{name}-1"), json!(width));
            told.insert(format!("{name}-2"), json!(height));
        }
        told.insert(name, Value::String(value));
    }
    told
}

/// Reads `Steps: 9, Model: z`; a value that holds what separates pairs is in quotes, as JSON has them.
fn pairs_of(line: &str) -> Vec<(String, String)> {
    let (mut pairs, mut rest) = (Vec::new(), line);
    while let Some((name, behind)) = rest.split_once(':') {
        let behind = behind.trim_start();
        let mut quoted = serde_json::Deserializer::from_str(behind).into_iter::<String>();
        let (value, next) = match quoted.next() {
            Some(Ok(text)) => (text, &behind[quoted.byte_offset()..]),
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

/// Fills what a call leaves open from its `infotext`, as the webui does, and warns if it names another model.
pub(super) fn fill(fields: &mut Fields, own: &str) -> Option<wire::Warning> {
    let text = fields.text("infotext").unwrap_or_default();
    let said = parameters_of(&text);
    let word = |name: &str| said.get(name).and_then(Value::as_str);
    for (field, name) in [("prompt", "Prompt"), ("negative_prompt", "Negative prompt")] {
        if let Some(text) = word(name) {
            fields.fill(field, json!(text));
        }
    }
    for (field, name) in NAMES {
        if let Some(text) = word(name) {
            fields.fill(field, value_of(text));
        }
    }
    if word("Hires upscale").or(word("Hires resize")).is_some() {
        fields.fill("enable_hr", json!(true));
    }
    let is_other = |model: &&str| !own.is_empty() && !model.eq_ignore_ascii_case(own);
    let model = word("Model").filter(is_other)?;
    Some(warning("model", messages::checkpoint_replaced(model, own)))
}

/// A number where the text is one.
fn value_of(text: &str) -> Value {
    serde_json::from_str::<Number>(text).map_or_else(|_| json!(text), Value::Number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_taken_apart() {
        let check = |text: &str, expect: Value| {
            assert_eq!(Value::Object(parameters_of(text)), expect, "{text}");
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

    #[test]
    fn a_call_is_filled_where_it_leaves_something_open() {
        let text = "a cat\nNegative prompt: dogs\nSteps: 9, CFG scale: 4.5, Seed: 18446744073709551615, \
                    Size: 64x48, Model: sdxl";
        let call = json!({ "infotext": text, "steps": 5, "width": null });
        let mut fields = Fields::read(call.to_string().as_bytes()).expect("an object");
        let warning = fill(&mut fields, "z-image-turbo").expect("another model");
        assert!(warning.message.contains("sdxl"), "{warning:?}");
        let expect = json!({
            "infotext": text, "prompt": "a cat", "negative_prompt": "dogs", "steps": 5, "cfg_scale": 4.5,
            "seed": u64::MAX, "width": 64, "height": 48,
        });
        assert_eq!(fields.echo(), expect);
    }
}
