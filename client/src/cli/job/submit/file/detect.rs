//! Recognises the format of a batch file from its name and first lines.

use std::fmt;
use std::path::Path;

use super::record::is_field;
use super::webui;

/// Separators of CSV, in order of preference.
const SEPARATORS: [char; 4] = ['\t', ';', ',', '|'];
/// The header of a table is looked for in this many lines.
const TITLE_LINES_MAX: usize = 20;

/// The format of a batch file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum FileFormat {
    Jsonl,
    Json,
    Csv,
    Text,
}

impl FileFormat {
    /// What the number of a row counts.
    pub(crate) const fn unit(self) -> &'static str {
        if matches!(self, Self::Json) { "item" } else { "line" }
    }

    pub(super) const fn example(self) -> &'static str {
        match self {
            Self::Jsonl => r#"example line: {"prompt": "a cat", "seed": 7}"#,
            Self::Json => r#"example: [{"prompt": "a cat", "seed": 7}, "a dog"]"#,
            Self::Csv => "example: the header prompt,seed and then rows such as \"a cat, grey\",7",
            Self::Text => "each line is one prompt; a table needs a header with a prompt column",
        }
    }
}

impl fmt::Display for FileFormat {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::Jsonl => "JSON Lines",
            Self::Json => "a JSON array",
            Self::Csv => "CSV",
            Self::Text => "one prompt per line",
        })
    }
}

pub(super) fn format(path: &Path, head: &str) -> FileFormat {
    let extension = path.extension().unwrap_or_default().to_string_lossy().to_lowercase();
    let lines = || head.lines().map(str::trim).filter(|line| is_content(line));
    let first = lines().next().unwrap_or_default();
    let mut titles = lines().take(TITLE_LINES_MAX).filter(|line| !webui::is_options(line));
    match extension.as_str() {
        "json" | "jsonl" | "ndjson" if first.starts_with('[') => FileFormat::Json,
        "json" | "jsonl" | "ndjson" => FileFormat::Jsonl,
        _ if is_json_object(first) => FileFormat::Jsonl,
        _ if is_json_array(first) => FileFormat::Json,
        "csv" | "tsv" => FileFormat::Csv,
        _ if webui::is_options(first) => FileFormat::Text,
        _ if declared_separator(first).is_some() || is_header(first) => FileFormat::Csv,
        _ if titles.any(is_wide_header) => FileFormat::Csv,
        _ => FileFormat::Text,
    }
}

/// Whether a line starts a JSON object, unlike the prompt `{red|blue} car`. A known field without
/// double quotes counts too, so that broken JSON is an error and not a prompt.
pub(super) fn is_json_object(line: &str) -> bool {
    let Some(rest) = line.strip_prefix('{').map(str::trim) else { return false };
    let key = rest.split_once(':').map_or("", |(key, _)| key);
    matches!(rest, "" | "}")
        || after_string(rest).is_some_and(|rest| rest.is_empty() || rest.starts_with(':'))
        || is_field(key.trim_matches(|c: char| !c.is_alphanumeric()))
}

/// Whether a line starts a JSON array, unlike the prompt `[cat:dog:0.5]`.
fn is_json_array(line: &str) -> bool {
    let Some(rest) = line.strip_prefix('[').map(str::trim) else { return false };
    let goes_on = |rest: &str| matches!(rest, "" | "]") || rest.starts_with(',');
    goes_on(rest)
        || is_json_object(rest)
        || after_string(rest).is_some_and(goes_on)
        || (rest.starts_with('\'') && rest.ends_with("']"))
}

/// Returns the text after a leading JSON string; it is empty if the string does not end.
fn after_string(text: &str) -> Option<&str> {
    let mut letters = text.strip_prefix('"')?.chars();
    while let Some(letter) = letters.next().filter(|letter| *letter != '"') {
        if letter == '\\' {
            letters.next();
        }
    }
    Some(letters.as_str().trim())
}

/// Returns the number of lines before the header, and the separator if there is one.
pub(super) fn header(head: &str) -> (usize, Option<char>) {
    let lines = || head.lines().take(TITLE_LINES_MAX).enumerate();
    let found = lines()
        .find(|(_, line)| is_header(line) && !is_comment(line))
        .or_else(|| lines().find(|(_, line)| is_header(line)))
        .or_else(|| lines().find(|(_, line)| has_content(line)));
    let (at, line) = found.unwrap_or_default();
    (at, head.lines().take(at).find_map(declared_separator).or_else(|| separator(line)))
}

/// Returns the line number of the header if there is text above it.
pub(super) fn titled_header(head: &str) -> Option<usize> {
    let (at, _) = header(head);
    head.lines().take(at).any(has_content).then_some(at + 1)
}

/// Turns a column's title into a field name: `Negative Prompt` becomes `negative_prompt`.
pub(super) fn field_name(title: &str) -> String {
    let words: Vec<_> = title.split(|c: char| c.is_whitespace() || "\"-".contains(c)).collect();
    let words: Vec<_> = words.into_iter().filter(|word| !word.is_empty()).collect();
    match words.join("_").to_lowercase() {
        name if name == "prompts" => "prompt".to_owned(),
        name => name,
    }
}

/// Whether a line is empty or a fence.
pub(super) fn is_blank(line: &str) -> bool {
    line.trim().is_empty() || is_fence(line)
}

/// Whether a line is a Markdown fence that was copied along with the text.
pub(super) fn is_fence(line: &str) -> bool {
    line.trim().strip_prefix("```").is_some_and(|it| it.chars().all(char::is_alphabetic))
}

/// Whether a line starts with number signs and then a space or its end. `#1 dad mug` is a prompt.
pub(super) fn is_comment(line: &str) -> bool {
    let line = line.trim();
    let rest = line.trim_start_matches('#');
    line.starts_with('#') && (rest.is_empty() || rest.starts_with([' ', '\u{a0}', '\u{3000}']))
}

/// Whether a line is neither blank nor a comment.
pub(super) fn is_content(line: &str) -> bool {
    !is_blank(line) && !is_comment(line)
}

fn has_content(line: &str) -> bool {
    !is_blank(line)
        && declared_separator(line).is_none()
        && line.chars().any(|c| !c.is_whitespace() && c != '"' && !SEPARATORS.contains(&c))
}

/// Reads Excel's `sep=;` line.
fn declared_separator(line: &str) -> Option<char> {
    let line = line.trim_start_matches('"').to_ascii_lowercase();
    line.strip_prefix("sep=")?.chars().next().filter(char::is_ascii)
}

fn separator(line: &str) -> Option<char> {
    SEPARATORS.into_iter().find(|separator| line.contains(*separator))
}

fn names(line: &str) -> Vec<String> {
    line.split(SEPARATORS).map(field_name).collect()
}

/// A line with a column that is unlikely to be a keyword of a prompt.
fn is_header(line: &str) -> bool {
    let telling = ["prompt", "negative_prompt", "seed", "width"];
    let names = names(line);
    let is_titles = names.iter().all(|name| name.split('_').count() <= 2);
    names.iter().any(|name| name == "prompt" || (is_titles && telling.contains(&name.as_str())))
}

/// A header that has the prompt and another known column.
pub(super) fn is_wide_header(line: &str) -> bool {
    let names = names(line);
    let known = names.iter().filter(|name| is_field(name));
    known.count() >= 2 && names.iter().any(|name| name == "prompt")
}
