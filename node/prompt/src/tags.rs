//! Takes LoRA tags and other tools' blocks out of a prompt.

use crate::{Lost, Prompt, SyntaxError, json};
use atelier_proto::client::v1 as wire;

const EXTRA_ARGS: &str = "sd_cpp_extra_args";
const EXTRA_ARGS_END: &str = "</sd_cpp_extra_args>";
/// Tags of the webui and SwarmUI that describe nothing in the image, and so are removed.
const REMOVED: [&str; 8] =
    ["hypernet", "embed", "embedding", "comment", "preset", "param", "break", "trigger"];
/// Characters of a tag that a report quotes.
const QUOTED_MAX: usize = 40;
/// Bytes of a LoRA's name that a report quotes.
const NAME_BYTES_MAX: usize = 256;
/// Reports about the tags of one prompt. [`Lost::More`] stands for the others.
const REPORTS_MAX: usize = 16;
/// JSON values in all `<sd_cpp_extra_args>` blocks of a prompt.
const VALUES_MAX: usize = 1000;

pub(crate) fn parse(source: &str) -> Result<Prompt, SyntaxError> {
    let (mut prompt, mut rest) = (Prompt::default(), source);
    let (mut close, mut values) = (source.find('>'), 0);
    while let Some((before, after)) = rest.split_once('<') {
        // Many `<` may share the next `>`, which is searched for once.
        let at = source.len() - after.len();
        if close.is_some_and(|close| close < at) {
            close = after.find('>').map(|found| at + found);
        }
        let tag = close.map_or((after, None), |end| (&source[at..end], Some(&source[end + 1..])));
        prompt.text.push_str(before);
        let backslashes = before.len() - before.trim_end_matches('\\').len();
        let taken =
            if backslashes % 2 == 0 { take_tag(tag, &mut prompt, &mut values)? } else { None };
        rest = taken.unwrap_or_else(|| {
            prompt.text.push('<');
            after
        });
    }
    prompt.text.push_str(rest);
    if prompt.text.len() < source.len() {
        prompt.text = prompt.text.trim().to_owned();
    }
    Ok(prompt)
}

/// Reads what follows a `<`, split at the next `>`. Returns the text after the tag, or `None` if it
/// stays in the prompt.
fn take_tag<'a>(
    (inner, after): (&str, Option<&'a str>),
    prompt: &mut Prompt,
    values: &mut usize,
) -> Result<Option<&'a str>, SyntaxError> {
    // Enough for `quoted`, whatever the width of the characters.
    let start = &inner[..inner.floor_char_boundary(4 * (QUOTED_MAX + 1))];
    let trimmed = inner.trim_start();
    let end = trimmed.find(|c: char| !c.is_ascii_alphabetic() && c != '_').unwrap_or(trimmed.len());
    let (name, rest) = (trimmed[..end].to_ascii_lowercase(), trimmed[end..].trim_start());
    let arguments = rest.strip_prefix([':', '：']);
    let has_arguments = arguments.is_some() || rest.starts_with('[');
    match (name.as_str(), arguments, after) {
        (EXTRA_ARGS, ..) => return extra_args(after, prompt, values).map(Some),
        ("lora" | "lyco", Some(arguments), Some(_)) => lora(arguments, inner, prompt)?,
        ("lora" | "lyco", Some(_), None) => {
            report(prompt, Lost::ReadAsWords(quoted(&format!("<{start}"))));
        }
        ("hypernet", Some(_), Some(_)) => drop(prompt.lost.insert(Lost::Hypernetwork)),
        (name, _, Some(_)) if REMOVED.contains(&name) && (has_arguments || rest.is_empty()) => {
            report(prompt, Lost::Removed(quoted(&format!("<{start}>"))));
        }
        _ => {
            // Prose has a space after its `<`, and a URL has slashes after its colon.
            let is_tag = has_arguments
                && end > 0
                && trimmed.len() == inner.len()
                && !rest.starts_with("://");
            if is_tag && after.is_some() {
                report(prompt, Lost::ReadAsWords(quoted(&format!("<{start}>"))));
            }
            return Ok(None);
        }
    }
    Ok(after)
}

fn report(prompt: &mut Prompt, lost: Lost) {
    let is_listed = prompt.lost.len() < REPORTS_MAX || prompt.lost.contains(&lost);
    prompt.lost.insert(if is_listed { lost } else { Lost::More });
}

fn extra_args<'a>(
    text: Option<&'a str>,
    prompt: &mut Prompt,
    values: &mut usize,
) -> Result<&'a str, SyntaxError> {
    let unclosed = || SyntaxError::ExtraArgs(format!("{EXTRA_ARGS_END} is missing"));
    let (block, after) = text.and_then(|it| it.split_once(EXTRA_ARGS_END)).ok_or_else(unclosed)?;
    *values += json::measure(block.as_bytes()).values;
    if *values > VALUES_MAX {
        return Err(SyntaxError::ExtraArgs(format!("more than {VALUES_MAX} values")));
    }
    let arguments: serde_json::Map<String, serde_json::Value> =
        serde_json::from_str(block).map_err(|it| SyntaxError::ExtraArgs(it.to_string()))?;
    prompt.extra_args.extend(arguments);
    Ok(after)
}

/// Reads `NAME[:TEXT_ENCODER[:TRANSFORMER]]`, with `te=` and `unet=` as the weights' names.
///
/// A LoRA has one weight here, the transformer's. Source: stable-diffusion-webui
/// `extensions-builtin/Lora/extra_networks_lora.py`.
fn lora(arguments: &str, tag: &str, prompt: &mut Prompt) -> Result<(), SyntaxError> {
    let number = |text: &str| text.trim().parse().ok().filter(|it: &f64| it.is_finite());
    let weight = |text: &str| number(text).ok_or_else(|| SyntaxError::LoraWeight(quoted(tag)));
    let mut arguments = arguments.split([':', '：']).map(str::trim);
    let name = arguments.next().unwrap_or_default().to_owned();
    let shown = &name[..name.floor_char_boundary(NAME_BYTES_MAX)];
    let (mut positional, mut named) = (Vec::new(), [None, None]);
    for (at, argument) in arguments.enumerate() {
        match argument.split_once('=').map(|(key, value)| (key.trim(), value)) {
            Some(("te", value)) => named[0] = Some(weight(value)?),
            Some(("unet", value)) => named[1] = Some(weight(value)?),
            None if at == 0 || positional.len() < 2 && number(argument).is_some() => {
                positional.push(weight(argument)?);
            }
            _ => report(prompt, Lost::LoraArgument(shown.to_owned(), quoted(argument))),
        }
    }
    let [encoder, transformer] = [0, 1].map(|at| named[at].or(positional.get(at).copied()));
    let weight = transformer.or(encoder).unwrap_or(1.0);
    if encoder.is_some_and(|encoder| encoder != weight) {
        report(prompt, Lost::SecondLoraWeight(shown.to_owned(), weight.to_string()));
    }
    if weight != 0.0 {
        prompt.loras.push(wire::Lora { name, weight, files: None });
    }
    Ok(())
}

/// Finds the first choice `{a|b}`, wildcard `__name__` or `embedding:name`, which stay as words.
pub(crate) fn template(text: &str) -> Option<Lost> {
    let mut braces = text.split('{').skip(1).filter_map(|it| Some(it.split_once('}')?.0));
    let choice = braces.find(|inner| inner.contains('|')).map(|inner| format!("{{{inner}}}"));
    let is_syntax = |word: &&str| {
        let wildcard = word.strip_prefix("__").and_then(|it| it.strip_suffix("__"));
        wildcard
            .or(word.strip_prefix("embedding:"))
            .is_some_and(|it| it.contains(char::is_alphanumeric))
    };
    let word = || text.split([' ', ',', '\n', '(', ')']).find(is_syntax).map(str::to_owned);
    choice.or_else(word).map(|found| Lost::ReadAsWords(quoted(&found)))
}

fn quoted(text: &str) -> String {
    match text.char_indices().nth(QUOTED_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}
