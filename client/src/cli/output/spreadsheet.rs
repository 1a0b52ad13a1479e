//! Writes CSV that a spreadsheet opens without changing or evaluating a cell.
//!
//! Quotation marks do not keep a cell as text, so text that would be converted gets an apostrophe.
//! Other text is left alone, for the programs that read these files.

use std::io::{self, Write};

use csv::{Terminator, WriterBuilder};

/// Makes Excel read a file as UTF-8.
const BYTE_ORDER_MARK: &str = "\u{feff}";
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
    /// Text from anybody, which must stay text.
    Text(String),
    /// A number whose every digit matters.
    Exact(u64),
    /// A number, a date or a word of our own, which is written as it is.
    Value(String),
}

pub(crate) struct Sheet<W: Write>(csv::Writer<W>);

/// Returns the first line of a file.
pub(crate) fn header(titles: &[&str], line_end: Terminator) -> String {
    let line_end = if matches!(line_end, Terminator::CRLF) { "\r\n" } else { "\n" };
    format!("{BYTE_ORDER_MARK}{}{line_end}", titles.join(","))
}

impl<W: Write> Sheet<W> {
    /// Continues a file that starts with a [`header`].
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
            Self::Text(text) => {
                let is_unsafe = |letter: char| letter.is_control() && !"\n\t".contains(letter);
                let text = text.replace(is_unsafe, " ");
                // With a second apostrophe, `'007` stays distinct from `007`.
                if text.starts_with('\'') || is_converted(&text) {
                    format!("'{text}")
                } else {
                    text
                }
            }
            Self::Exact(number) if number >= EXACT_BELOW => format!("'{number}"),
            Self::Exact(number) => number.to_string(),
            Self::Value(text) => text,
        }
    }
}

/// Whether a spreadsheet may read a text as a formula, or as a value that it shows differently.
fn is_converted(text: &str) -> bool {
    if text.len() <= DIGITS_SHOWN_MAX && text.parse::<u64>().is_ok_and(|it| it.to_string() == text)
    {
        return false;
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
    text.starts_with(['=', '+', '-', '@'])
        || ["true", "false"].contains(&text.as_str())
        || text.contains(char::is_numeric) && !has_other_word
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(text: &str) -> String {
        Cell::Text(text.to_owned()).written()
    }

    #[test]
    fn text_that_a_spreadsheet_would_change_gets_an_apostrophe() {
        let texts = "00123|4111111111111111222|861380013800|1e5|1.10|1,000| 7|(5)|5%|$5|１２|+1|\
                     2026-12-01|2026-12-01T10:00|3/4|12:30|1 PM|SEPT2|1 Mar|2026年1月|True| =1+1|@a|'007";
        for text in texts.split('|') {
            assert_eq!(written(text), format!("'{text}"));
        }
    }

    #[test]
    fn other_text_is_unchanged() {
        for text in
            "|0|123|13800138000|上海工作室|team-7|t1|e2|3d|may|2 cats|007.png|a\n\tb".split('|')
        {
            assert_eq!(written(text), text);
        }
    }

    #[test]
    fn control_characters_are_removed_before_a_formula_is_looked_for() {
        assert_eq!(written("a\x1b[2J\r\u{9b}b"), "a [2J  b");
        assert_eq!(written("\x1b=1+1"), "' =1+1");
    }
}
