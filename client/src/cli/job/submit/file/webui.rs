//! Reads the lines of stable-diffusion-webui's "Prompts from file": `--prompt "a cat" --seed 7`.
//!
//! Source: AUTOMATIC1111/stable-diffusion-webui `scripts/prompts_from_file.py`.

use atelier_prompt::options::{SAMPLERS, SCHEDULERS, find};
use serde_json::Value;

use super::record::{Record, is_field};

/// Options whose product is the number of images.
const COUNTS: [&str; 2] = ["batch_size", "n_iter"];
/// Options of the webui that have no equivalent, or none for some of their values.
const UNSUPPORTED: &[&str] = &[
    "do_not_save_grid",
    "do_not_save_samples",
    "outpath_grids",
    "outpath_samples",
    "prompt_for_display",
    "restore_faces",
    "sampler_index",
    "sampler_name",
    "sd_model",
    "seed_resize_from_h",
    "seed_resize_from_w",
    "styles",
    "subseed",
    "subseed_strength",
    "tiling",
];

/// Whether a line starts with a known option, or with any option and has `--prompt`.
pub(super) fn is_options(line: &str) -> bool {
    let mut names = line.split_whitespace().map(option_name);
    let Some(Some(first)) = names.next() else { return false };
    is_known(&first) || names.flatten().any(|name| name == "prompt")
}

/// Returns the first word of a prompt that looks like a known option.
pub(super) fn stray_option(line: &str) -> Option<&str> {
    line.split_whitespace().find(|word| option_name(word).is_some_and(|name| is_known(&name)))
}

pub(super) fn line(line: &str) -> Result<Record, String> {
    let mut record = Record { is_webui: true, ..Record::default() };
    let mut images = None;
    let options = options(words(line)?)?;
    for (at, (name, value)) in options.iter().enumerate() {
        if options[..at].iter().any(|(earlier, _)| earlier == name) {
            return Err(format!("--{name} appears twice"));
        } else if name == "sampler_name" && find(&SAMPLERS, value).is_some() {
            record.fields.insert("sampler".to_owned(), value.as_str().into());
        } else if name == "scheduler" && find(&SCHEDULERS, value).is_none() {
            record.warnings.push(format!("--scheduler {value} is not supported and is ignored"));
        } else if is_field(name) {
            record.fields.insert(name.clone(), value.as_str().into());
        } else if COUNTS.contains(&name.as_str()) {
            let count = value.parse::<u32>().ok().filter(|count| *count > 0);
            let count =
                count.ok_or_else(|| format!("--{name}: expected 1 or more, got {value:?}"))?;
            images = Some(count.saturating_mul(images.unwrap_or(1)));
        } else if UNSUPPORTED.contains(&name.as_str()) {
            record.warnings.push(format!("--{name} is not supported and is ignored"));
        } else {
            return Err(format!(
                "unknown option --{name}; remove it, or quote it as part of the prompt"
            ));
        }
    }
    if let Some(images) = images
        && record.fields.insert("images".to_owned(), Value::from(images)).is_some()
    {
        return Err("--images and --batch_size or --n_iter: use only one".to_owned());
    }
    if !record.fields.contains_key("prompt") {
        return Err("expected --prompt; if the line is a prompt, start it with \\".to_owned());
    }
    Ok(record)
}

fn is_known(name: &str) -> bool {
    is_field(name) || COUNTS.contains(&name) || UNSUPPORTED.contains(&name)
}

/// Returns `cfg_scale` for `--cfg_scale`, `--cfg-scale` and `--cfg_scale=7`.
fn option_name(word: &str) -> Option<String> {
    let name = word.strip_prefix("--")?.split('=').next()?;
    name.starts_with(char::is_alphabetic).then(|| name.replace('-', "_").to_lowercase())
}

/// Pairs options with their values. A prompt takes all words up to the next option.
fn options(words: Vec<String>) -> Result<Vec<(String, String)>, String> {
    let (mut words, mut options) = (words.into_iter().peekable(), Vec::new());
    while let Some(word) = words.next() {
        let name = option_name(&word).ok_or_else(|| format!("expected an option, got {word:?}"))?;
        let is_value = |word: &String| {
            word.contains(' ') || !option_name(word).is_some_and(|name| is_known(&name))
        };
        let inline = word.split_once('=').map(|(_, value)| value.to_owned());
        let value = inline.or_else(|| words.next_if(is_value));
        let mut value = value.ok_or_else(|| format!("--{name}: expected a value"))?;
        if matches!(name.as_str(), "prompt" | "negative_prompt") {
            while let Some(more) = words.next_if(|word| option_name(word).is_none()) {
                value.extend([" ", &more]);
            }
        }
        options.push((name, value));
    }
    Ok(options)
}

/// Splits a line by the quoting rules of a POSIX shell, as the webui does.
fn words(line: &str) -> Result<Vec<String>, String> {
    let (mut words, mut word, mut quote) = (Vec::new(), None::<String>, None);
    let mut letters = line.chars().peekable();
    while let Some(letter) = letters.next() {
        if quote.is_none() && letter.is_ascii_whitespace() {
            words.extend(word.take());
            continue;
        }
        let word = word.get_or_insert_default();
        match (quote, letter) {
            (None, '"' | '\'') => quote = Some(letter),
            (Some(open), _) if letter == open => quote = None,
            (None, '\\') => word.push(letters.next().unwrap_or(letter)),
            (Some('"'), '\\') => {
                word.push(letters.next_if(|next| matches!(next, '"' | '\\')).unwrap_or(letter));
            }
            _ => word.push(letter),
        }
    }
    if let Some(quote) = quote {
        return Err(format!("a {quote} is never closed; put double quotes around the prompt"));
    }
    words.extend(word);
    Ok(words)
}
