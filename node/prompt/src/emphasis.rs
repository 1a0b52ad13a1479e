//! Removes the webui's emphasis and scheduling syntax, which this model would read as words.
//!
//! The model has no token weights and one prompt for all steps, so every use of the syntax except a
//! weight of 1 is reported. The model does read prose: text in quotation marks, unmatched brackets
//! and single brackets within a phrase stay as they are.

use crate::Lost;
use std::collections::BTreeSet;

/// The characters that a backslash escapes.
const ESCAPED: [char; 6] = ['\\', '(', ')', '[', ']', '<'];
/// The words that it escapes. The second would end the prompt in an image's metadata.
const ESCAPED_WORDS: [&str; 2] = ["BREAK", "Negative prompt:"];
/// Ends a group that changes nothing. Around a whole prompt it keeps the white space at the ends.
const NEUTRAL_END: &str = ":1.0)";
/// Brackets that are nested deeper are text.
const DEPTH_MAX: usize = 32;
/// A larger number after a colon is text, such as a time.
const WEIGHT_MAX: f64 = 10.0;

/// Writes a text so that no part of it is syntax.
pub(crate) fn escape(text: &str) -> String {
    let escaped =
        ESCAPED.iter().fold(text.to_owned(), |text, c| text.replace(*c, &format!("\\{c}")));
    let escaped =
        ESCAPED_WORDS.iter().fold(escaped, |text, word| text.replace(word, &format!("\\{word}")));
    if text.trim() == text { escaped } else { format!("({escaped}{NEUTRAL_END}") }
}

/// A bracket that has not been closed yet.
struct Open {
    closer: char,
    /// Its offset in the prompt.
    at: usize,
    /// Its offset in the output.
    written_at: usize,
}

pub(crate) fn parse(prompt: &str) -> (String, BTreeSet<Lost>) {
    let (mut text, mut lost, mut stack) = (String::new(), BTreeSet::new(), Vec::<Open>::new());
    let (mut next, mut quoted_until) = (0, 0);
    // Without it, each unmatched quotation mark would search the rest of the prompt.
    let last_quote = prompt.rfind(['"', '”']).unwrap_or(0);
    while let Some(c) = prompt[next..].chars().next() {
        let at = next;
        next += c.len_utf8();
        let rest = &prompt[next..];
        match c {
            '\\' if rest.starts_with(ESCAPED)
                || ESCAPED_WORDS.iter().any(|it| rest.starts_with(it)) =>
            {
                text.push_str(&rest[..1]);
                next += 1;
            }
            _ if at < quoted_until => text.push(c),
            '"' | '“' if at < last_quote => {
                quoted_until = rest.find(['"', '”']).map_or(0, |end| next + end + 1);
                text.push(c);
            }
            '(' | '[' if stack.len() < DEPTH_MAX => {
                let closer = if c == '(' { ')' } else { ']' };
                stack.push(Open { closer, at, written_at: text.len() });
                text.push(c);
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
    let keeps_ends = text == prompt || prompt.starts_with('(') && prompt.ends_with(NEUTRAL_END);
    (if keeps_ends { text } else { text.trim().to_owned() }, lost)
}

/// Rewrites the group that the bracket at `at` closes.
fn close(text: &mut String, open: &Open, prompt: &str, at: usize) -> Option<Lost> {
    let inner = text[open.written_at + 1..].to_owned();
    let explicit = if open.closer == ')' { weighted(&inner) } else { scheduled(&inner) };
    let is_explicit = explicit.is_some();
    let (kept, lost) = explicit.unwrap_or((&inner, Some(Lost::Weight)));
    let source = &prompt[open.at + 1..at];
    let is_doubled = source.starts_with(['(', '[']) && source.ends_with([')', ']']);
    if is_explicit || is_doubled || is_list_item(&prompt[..open.at], &prompt[at + 1..]) {
        text.truncate(open.written_at);
        text.push_str(kept);
    } else {
        text.push(open.closer);
    }
    lost
}

/// Reads the inside of `(text:1.2)`.
fn weighted(inner: &str) -> Option<(&str, Option<Lost>)> {
    let (text, digits) = inner.rsplit_once(':')?;
    let weight = number(digits).filter(|weight| weight.abs() <= WEIGHT_MAX)?;
    (!is_prose(text, digits)).then_some((text, (weight != 1.0).then_some(Lost::Weight)))
}

/// Reads the inside of `[from:to:when]`, `[to:when]` or `[one|other]`, and picks one text.
fn scheduled(inner: &str) -> Option<(&str, Option<Lost>)> {
    let text = match inner
        .rsplit_once(':')
        .filter(|(text, when)| number(when).is_some() && !is_prose(text, when))
    {
        Some((texts, _)) => texts.rsplit(':').find(|text| !text.trim().is_empty()).unwrap_or(""),
        None => inner.split_once('|')?.0,
    };
    Some((text, Some(Lost::Schedule)))
}

/// Whether a colon and a whole number are part of the text, as in `4:3`, `12:30` or `age: 9`.
fn is_prose(before: &str, digits: &str) -> bool {
    !digits.contains('.')
        && (before.ends_with(|c: char| c.is_ascii_digit()) || digits.starts_with(' '))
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
