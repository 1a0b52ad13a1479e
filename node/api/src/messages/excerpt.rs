//! Bounds the size of errors, whatever the request held.

use super::Message;
use std::borrow::Cow;
use std::fmt::{self, Write};

/// Bytes of one argument of a message. The middle of a longer one is omitted.
const EXCERPT_BYTES_MAX: usize = 1_024;
/// Bytes that are formatted for an excerpt. An escaped text is formatted character by character.
const FORMATTED_BYTES_MAX: usize = 16 * EXCERPT_BYTES_MAX;
/// Faults that one error describes. It only counts the others.
pub const FAULTS_MAX: usize = 16;
/// Bytes of a percent-encoded gRPC status message. nginx reads 4 KiB of response headers.
const STATUS_BYTES_MAX: usize = 3 * 1_024;
const ELLIPSIS: &str = "...";

crate::message_catalog! {
    // Long lists of faults.
    pub faults_omitted(count) = "{count} more faults were omitted; fix these and retry";
}

/// Formats a value in at most 1,024 bytes. Of a longer text it keeps the start, which names the
/// field, and the end, which gives the remedy.
pub fn excerpt(value: impl fmt::Display) -> String {
    let mut formatted = Formatted(String::new());
    match write!(formatted, "{value}") {
        Ok(()) => shortened(&formatted.0).into_owned(),
        Err(fmt::Error) => {
            let head = formatted.0.floor_char_boundary(EXCERPT_BYTES_MAX / 2);
            [&formatted.0[..head], ELLIPSIS].concat()
        }
    }
}

/// Returns the first [`FAULTS_MAX`] faults, and one that counts the others.
pub(crate) fn first_faults(faults: impl ExactSizeIterator<Item = Message>) -> Vec<Message> {
    let omitted = faults.len().saturating_sub(FAULTS_MAX);
    faults.take(FAULTS_MAX).chain((omitted > 0).then(|| faults_omitted(omitted))).collect()
}

/// Omits the middle of a text that would not fit into the header of a gRPC status.
pub(crate) fn status_text(text: String) -> String {
    // Some implementations encode all punctuation.
    let width = |c: char| if c.is_ascii_alphanumeric() { 1 } else { 3 * c.len_utf8() };
    if text.chars().map(width).sum::<usize>() <= STATUS_BYTES_MAX {
        return text;
    }
    let half = |chars: &mut dyn Iterator<Item = char>| -> usize {
        let fitting = chars.scan(STATUS_BYTES_MAX / 2 - 3 * ELLIPSIS.len(), |left, c| {
            *left = left.checked_sub(width(c))?;
            Some(c.len_utf8())
        });
        fitting.sum()
    };
    let (head, tail) = (half(&mut text.chars()), half(&mut text.chars().rev()));
    [&text[..head], ELLIPSIS, &text[text.len() - tail..]].concat()
}

fn shortened(text: &str) -> Cow<'_, str> {
    if text.len() <= EXCERPT_BYTES_MAX {
        return text.into();
    }
    let half = (EXCERPT_BYTES_MAX - ELLIPSIS.len()) / 2;
    let (head, tail) = (text.floor_char_boundary(half), text.ceil_char_boundary(text.len() - half));
    [&text[..head], ELLIPSIS, &text[tail..]].concat().into()
}

/// Ends the formatting of a long value early.
struct Formatted(String);

impl Write for Formatted {
    fn write_str(&mut self, piece: &str) -> fmt::Result {
        self.0.push_str(&shortened(piece));
        if self.0.len() <= FORMATTED_BYTES_MAX { Ok(()) } else { Err(fmt::Error) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::convert::Invalid;
    use crate::messages::{Messages, errors, invalid_request, warning};
    use tonic::Status;

    #[test]
    fn a_message_keeps_the_start_and_the_end_of_a_long_argument() {
        let long = "猫".repeat(100_000);
        let text = invalid_request(format!("address {long}: expected a URL")).to_string();
        assert!(text.len() <= EXCERPT_BYTES_MAX, "{}", text.len());
        assert!(text.starts_with("address 猫") && text.ends_with("猫: expected a URL"), "{text}");
        assert_eq!(excerpt(&text), text);

        let escaped = Messages::from(errors::lora_unknown(long.escape_debug(), "ink"));
        assert!(escaped.coded()[0].args.values().all(|it| it.len() <= EXCERPT_BYTES_MAX));
        assert!(escaped.to_string().contains("ink"), "{escaped}");
        assert!(warning(&long, invalid_request("")).field.len() <= EXCERPT_BYTES_MAX);
    }

    #[test]
    fn a_status_counts_the_faults_that_it_omits_and_fits_into_a_header() {
        for fault in ["phase 9".to_owned(), "猫".repeat(1_000), "% ".repeat(1_000)] {
            let status = Status::from(Invalid::of(vec![fault; 100]));
            assert!(status.message().contains("; 84 more faults"), "{}", status.message());
            assert_eq!(Messages::of(&status).coded().len(), FAULTS_MAX + 1);
            let response = status.into_http::<()>();
            assert!(response.headers()["grpc-message"].len() <= STATUS_BYTES_MAX);
        }
    }
}
