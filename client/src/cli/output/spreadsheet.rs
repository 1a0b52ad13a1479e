//! Writes CSV in which a spreadsheet evaluates no cell.
//!
//! Quotation marks do not keep a cell as text, but an apostrophe does. Programs read these files
//! too, so only a formula gets one by default.

use std::io::{self, Write};

use csv::{Terminator, WriterBuilder};

/// Makes Excel read a file as UTF-8.
pub(crate) const BYTE_ORDER_MARK: &str = "\u{feff}";
/// Spreadsheets keep 15 digits of a number.
const EXACT_BELOW: u64 = 1_000_000_000_000_000;
/// Excel shows a longer number with an exponent, and saves it so.
const DIGITS_SHOWN_MAX: usize = 11;
/// A word is a month if it has three letters or more, and one of these starts with it.
const MONTHS: &str = "january february march april may june july august september october \
                      november december märz mrz mai juni juli oktober dezember";
/// The words that may follow a digit in a number, a date or a time.
const UNITS: &str = "e t z a p am pm 年 月 日 时 時 分 秒";

/// A cell, by how it is to be read.
pub(crate) enum Cell {
    /// Text from anybody, which must not be evaluated.
    Text(String),
    /// Text from anybody, which must not become a number or a date either. The web UI's
    /// `usage-csv.ts` has the same rules.
    ExcelText(String),
    /// A number whose every digit matters.
    Exact(u64),
    /// A number, a date or a word of our own, which is written as it is.
    Value(String),
}

pub(crate) struct Sheet<W: Write>(csv::Writer<W>);

impl<W: Write> Sheet<W> {
    /// Continues a file that starts with its header.
    pub(crate) fn new(file: W, line_end: Terminator) -> Self {
        Self(WriterBuilder::new().terminator(line_end).from_writer(file))
    }

    /// Writes a row and flushes it.
    pub(crate) fn append(&mut self, row: impl IntoIterator<Item = Cell>) -> io::Result<()> {
        self.0.write_record(row.into_iter().map(Cell::written))?;
        self.0.flush()
    }
}

impl Cell {
    fn written(self) -> String {
        match self {
            Self::Text(text) => escaped(&text, is_formula),
            Self::ExcelText(text) => escaped(&text, is_converted),
            Self::Exact(number) if number >= EXACT_BELOW => format!("'{number}"),
            Self::Exact(number) => number.to_string(),
            Self::Value(text) => text,
        }
    }
}

fn escaped(text: &str, needs_apostrophe: fn(&str) -> bool) -> String {
    let is_unsafe = |letter: char| letter.is_control() && !"\n\t".contains(letter);
    let text = text.replace(is_unsafe, " ");
    if needs_apostrophe(&text) { format!("'{text}") } else { text }
}

fn is_formula(text: &str) -> bool {
    text.trim_start().starts_with(['=', '+', '-', '@'])
}

/// Whether a spreadsheet may read a text as a formula, or as a value that it shows differently.
fn is_converted(text: &str) -> bool {
    if text.len() <= DIGITS_SHOWN_MAX && text.parse::<u64>().is_ok_and(|it| it.to_string() == text)
    {
        return false;
    }
    // With a second apostrophe, `'007` stays distinct from `007`.
    if text.starts_with('\'') || is_formula(text) {
        return true;
    }
    let text = text.trim().to_lowercase();
    let is_month = |word: &str| {
        word.chars().count() >= 3 && MONTHS.split(' ').any(|month| month.starts_with(word))
    };
    let starts_with_word = text.starts_with(char::is_alphabetic);
    let words = text.split(|letter: char| !letter.is_alphabetic()).filter(|word| !word.is_empty());
    let has_other_word = words.enumerate().any(|(at, word)| {
        let follows_digit = at > 0 || !starts_with_word;
        !(is_month(word) || follows_digit && UNITS.split(' ').any(|unit| unit == word))
    });
    ["true", "false"].contains(&text.as_str()) || text.contains(char::is_numeric) && !has_other_word
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(text: &str) -> String {
        Cell::Text(text.to_owned()).written()
    }

    fn for_excel(text: &str) -> String {
        Cell::ExcelText(text.to_owned()).written()
    }

    /// The web UI's test reads the same examples.
    fn examples(kind: &str) -> Vec<String> {
        let all = include_str!("../../../tests/golden/spreadsheet-cells.json");
        let mut all: serde_json::Value = serde_json::from_str(all).expect("valid JSON");
        serde_json::from_value(all[kind].take()).expect("a list of texts")
    }

    #[test]
    fn a_formula_always_gets_an_apostrophe() {
        for text in examples("formulas") {
            assert_eq!([written(&text), for_excel(&text)], [format!("'{text}").as_str(); 2]);
        }
    }

    #[test]
    fn text_that_a_spreadsheet_would_change_gets_an_apostrophe_only_for_excel() {
        for text in examples("converted") {
            assert_eq!(for_excel(&text), format!("'{text}"));
            assert_eq!(written(&text), text);
        }
    }

    #[test]
    fn other_text_is_unchanged() {
        for text in examples("unchanged") {
            assert_eq!([written(&text), for_excel(&text)], [text.as_str(); 2]);
        }
        assert_eq!(written("a\n\tb"), "a\n\tb");
    }

    #[test]
    fn control_characters_are_removed_before_a_formula_is_looked_for() {
        assert_eq!(written("a\x1b[2J\r\u{9b}b"), "a [2J  b");
        assert_eq!(written("\x1b=1+1"), "' =1+1");
    }
}
