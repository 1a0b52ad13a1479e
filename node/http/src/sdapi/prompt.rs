//! Removes the webui's prompt syntax, which this model would read as words.
//!
//! The model has no token weights and one prompt for all steps, so every use of the syntax except a
//! weight of 1 causes a warning. The model does read prose: text in quotation marks, unmatched
//! brackets and single brackets within a phrase stay as they are.

use crate::fields::Fields;
use crate::{loras, messages};
use atelier_api::messages::Message;
use atelier_api::warning;
use atelier_engine::text_to_image::PROMPT_BYTES_MAX;
use atelier_proto::client::v1 as wire;
use std::collections::BTreeSet;

/// Brackets that are nested deeper are text.
const DEPTH_MAX: usize = 32;
/// A larger number after a colon is text, such as a time.
const WEIGHT_MAX: f64 = 10.0;

/// Syntax whose effect is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Lost {
    Weight,
    Schedule,
    Break,
    And,
    Hypernetwork,
}

impl Lost {
    fn message(self) -> Message {
        match self {
            Lost::Weight => messages::prompt_weights_ignored(),
            Lost::Schedule => messages::prompt_schedule_ignored(),
            Lost::Break => messages::prompt_break_ignored(),
            Lost::And => messages::prompt_and_ignored(),
            Lost::Hypernetwork => messages::prompt_hypernetwork_ignored(),
        }
    }
}

/// Reads a prompt field, and returns its text and its LoRAs.
pub(super) fn with_loras(
    fields: &mut Fields,
    field: &str,
    warnings: &mut Vec<wire::Warning>,
) -> (String, Vec<wire::Lora>) {
    let text = fields.text(field).unwrap_or_default();
    let (text, loras) = loras::of_prompt(fields, &text.replace("<lyco:", "<lora:"));
    let text = plain(&text, field, warnings);
    if text.len() > PROMPT_BYTES_MAX {
        let got = text.len();
        let message =
            format!("{field}: expected at most {PROMPT_BYTES_MAX} bytes, got {got}; shorten it");
        fields.fault(field, message, "value_error");
    }
    (text, loras)
}

/// Returns the value of a field without the syntax.
pub(super) fn plain(text: &str, field: &str, warnings: &mut Vec<wire::Warning>) -> String {
    // It is refused for its length in any case.
    if text.len() > 2 * PROMPT_BYTES_MAX {
        return text.to_owned();
    }
    let (text, lost) = parse(text);
    warnings.extend(lost.into_iter().map(|lost| warning(field, lost.message())));
    text
}

/// A bracket that has not been closed yet.
struct Open {
    closer: char,
    /// Its offset in the prompt.
    at: usize,
    /// Its offset in the output.
    written_at: usize,
}

fn parse(prompt: &str) -> (String, BTreeSet<Lost>) {
    let (mut text, mut lost, mut stack) = (String::new(), BTreeSet::new(), Vec::<Open>::new());
    let (mut next, mut quoted_until) = (0, 0);
    while let Some(c) = prompt[next..].chars().next() {
        let at = next;
        next += c.len_utf8();
        let rest = &prompt[next..];
        match c {
            '\\' if rest.starts_with(['(', ')', '[', ']', '\\']) => {
                text.push_str(&rest[..1]);
                next += 1;
            }
            _ if at < quoted_until => text.push(c),
            '"' | '“' => {
                quoted_until = rest.find(['"', '”']).map_or(0, |end| next + end + 1);
                text.push(c);
            }
            '(' | '[' if stack.len() < DEPTH_MAX => {
                let closer = if c == '(' { ')' } else { ']' };
                stack.push(Open { closer, at, written_at: text.len() });
                text.push(c);
            }
            '<' if rest.starts_with("hypernet:") && rest.contains('>') => {
                next += rest.find('>').unwrap_or_default() + 1;
                lost.insert(Lost::Hypernetwork);
            }
            'B' if is_word(prompt, at, "BREAK") => {
                next = prompt.len() - prompt[at + "BREAK".len()..].trim_start().len();
                text.truncate(text.trim_end().len());
                let is_separated = text.is_empty() || text.ends_with([',', '.']);
                if !prompt[next..].starts_with([',', '.']) && next < prompt.len() {
                    text.push_str(if is_separated { " " } else { ", " });
                }
                lost.insert(Lost::Break);
            }
            _ => {
                lost.extend(is_word(prompt, at, "AND").then_some(Lost::And));
                match stack.pop_if(|open| open.closer == c) {
                    Some(open) => lost.extend(close(&mut text, &open, prompt, at)),
                    None => text.push(c),
                }
            }
        }
    }
    (if text == prompt { text } else { text.trim().to_owned() }, lost)
}

/// Rewrites the group that the bracket at `at` closes.
fn close(text: &mut String, open: &Open, prompt: &str, at: usize) -> Option<Lost> {
    let inner = text[open.written_at + 1..].to_owned();
    let explicit = if open.closer == ')' { weighted(&inner) } else { scheduled(&inner) };
    let (kept, lost) = explicit.unwrap_or((&inner, Some(Lost::Weight)));
    let source = &prompt[open.at + 1..at];
    let is_doubled = source.starts_with(['(', '[']) && source.ends_with([')', ']']);
    if explicit.is_some() || is_doubled || is_list_item(&prompt[..open.at], &prompt[at + 1..]) {
        text.truncate(open.written_at);
        text.push_str(kept);
    } else {
        text.push(open.closer);
    }
    lost
}

/// Reads the inside of `(text:1.2)`. A ratio such as `(4:3)` is not a weight.
fn weighted(inner: &str) -> Option<(&str, Option<Lost>)> {
    let (text, digits) = inner.rsplit_once(':')?;
    let weight = number(digits).filter(|weight| weight.abs() <= WEIGHT_MAX)?;
    let is_ratio = text.ends_with(|c: char| c.is_ascii_digit()) && !digits.contains('.');
    (!is_ratio).then_some((text, (weight != 1.0).then_some(Lost::Weight)))
}

/// Reads the inside of `[from:to:when]`, `[to:when]` or `[one|other]`, and picks one text.
fn scheduled(inner: &str) -> Option<(&str, Option<Lost>)> {
    let text = match inner.rsplit_once(':').filter(|(_, when)| number(when).is_some()) {
        Some((texts, _)) => texts.rsplit(':').find(|text| !text.trim().is_empty()).unwrap_or(""),
        None => inner.split_once('|')?.0,
    };
    Some((text, Some(Lost::Schedule)))
}

fn number(text: &str) -> Option<f64> {
    text.trim().parse().ok().filter(|number: &f64| number.is_finite())
}

/// Whether a group between these texts is a whole item of a list of tags.
fn is_list_item(before: &str, after: &str) -> bool {
    let (before, after) = (before.trim_end_matches(' '), after.trim_start_matches(' '));
    (before.is_empty() || before.ends_with([',', '，', '\n', '(', '[']))
        && (after.is_empty() || after.starts_with([',', '，', '\r', '\n', ')', ']', ':']))
}

fn is_word(prompt: &str, at: usize, word: &str) -> bool {
    let is_letter = |c: char| c.is_alphanumeric() || c == '_';
    prompt[at..].strip_prefix(word).is_some_and(|after| !after.starts_with(is_letter))
        && !prompt[..at].ends_with(is_letter)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(prompt: &str, text: &str, lost: &[Lost]) {
        assert_eq!(parse(prompt), (text.to_owned(), lost.iter().copied().collect()));
    }

    #[test]
    fn syntax_is_removed_and_lost_effects_are_reported() {
        check("(a fox:1.0) in snow", "a fox in snow", &[]);
        check("a (red: 1.3 ) fox, (1girl:2)", "a red fox, 1girl", &[Lost::Weight]);
        check("a (((red))) fox, [blurry], (sharp)", "a red fox, blurry, sharp", &[Lost::Weight]);
        check("((狐狸), snow:0.8)", "狐狸, snow", &[Lost::Weight]);
        check("a [fox:wolf:0.5] [old::9] [cat|dog]", "a wolf old cat", &[Lost::Schedule]);
        check("a fox BREAK snow,\nBREAK night BREAK", "a fox, snow, night", &[Lost::Break]);
        check("a fox AND a wolf", "a fox AND a wolf", &[Lost::And]);
        check("a fox <hypernet:ink:1>", "a fox", &[Lost::Hypernetwork]);
        check(r"\(fox\), \[1\] a\\b \n", r"(fox), [1] a\b \n", &[]);
    }

    #[test]
    fn prose_is_kept() {
        for prompt in ["a fox (a young one) in snow", "a poster (4:3) of a clock (at 10:30)"] {
            check(prompt, prompt, &[Lost::Weight]);
        }
        for prompt in [" 1) a smile :) [ ", "BREAKFAST", "signs: \"BREAK (now:1.5)\", “((开))”"]
        {
            check(prompt, prompt, &[]);
        }
    }
}
