//! Recognises the format of a batch file from its name and first lines.

use std::fmt;
use std::path::Path;

use super::record::{FIELDS, Record};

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
    let first = head.lines().find(|line| !is_blank(line)).unwrap_or_default().trim();
    match extension.as_str() {
        _ if first.starts_with('{') => FileFormat::Jsonl,
        _ if first.starts_with('[') => FileFormat::Json,
        "json" | "jsonl" | "ndjson" => FileFormat::Jsonl,
        "csv" | "tsv" => FileFormat::Csv,
        _ if declared_separator(first).is_some() || is_header(first) => FileFormat::Csv,
        _ if head.lines().take(TITLE_LINES_MAX).any(is_wide_header) => FileFormat::Csv,
        _ => FileFormat::Text,
    }
}

/// Reads a line of a file that was only assumed to be plain prompts.
pub(super) fn prompt(line: &str) -> Result<Record, String> {
    let line = line.trim();
    if line.starts_with("{\"") || line.contains('\t') || is_wide_header(line) {
        return Err("expected a prompt, got what looks like JSON or a row of a table".to_owned());
    }
    Ok(Record::of_prompt(line))
}

/// Returns the number of lines before the header, and the separator if there is one.
pub(super) fn header(head: &str) -> (usize, Option<char>) {
    let lines = || head.lines().take(TITLE_LINES_MAX).enumerate();
    let found = lines()
        .find(|(_, line)| is_header(line))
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

/// Whether a line is empty, or a Markdown fence that was copied along with the text.
pub(super) fn is_blank(line: &str) -> bool {
    let line = line.trim();
    line.is_empty()
        || line.strip_prefix("```").is_some_and(|it| it.chars().all(char::is_alphabetic))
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
fn is_wide_header(line: &str) -> bool {
    let names = names(line);
    let known = names.iter().filter(|name| FIELDS.contains(&name.as_str()));
    known.count() >= 2 && names.iter().any(|name| name == "prompt")
}
