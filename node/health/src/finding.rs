//! Builds findings from coded messages.

use atelier_proto::client::v1::{CodedMessage, Finding, FindingLevel};
use std::fmt;
use time::{OffsetDateTime, PrimitiveDateTime};

/// The longest argument of a message, in bytes. The middle of a longer one is omitted.
const ARGUMENT_BYTES_MAX: usize = 1_024;

/// One entry of [`text`](crate::text), with its arguments filled in. `Display` gives the English.
#[derive(Clone, Debug, PartialEq)]
pub struct Message {
    pub(crate) coded: CodedMessage,
    text: String,
}

impl Message {
    pub(crate) fn new(code: &str, args: &[(&str, &str)], text: String) -> Message {
        let args = args.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
        Message { coded: CodedMessage { code: code.to_owned(), args }, text }
    }

    /// Adds an argument that the English text does not show, for translating another argument.
    pub(crate) fn with(mut self, name: &str, value: &str) -> Message {
        self.coded.args.insert(name.to_owned(), argument(value));
        self
    }

    /// Joins the English texts of several messages, as a finding does.
    pub fn join(messages: &[Message]) -> String {
        Vec::from_iter(messages.iter().map(|it| it.text.as_str())).join("; ")
    }
}

impl fmt::Display for Message {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.text)
    }
}

impl From<Message> for Vec<Message> {
    fn from(message: Message) -> Self {
        vec![message]
    }
}

/// Returns a finding that needs no action.
pub fn passed(check: Message, found: impl Into<Vec<Message>>) -> Finding {
    finding(check, FindingLevel::Ok, found, Vec::<Message>::new())
}

/// Returns a warning with its remedy.
pub fn warning(
    check: Message,
    found: impl Into<Vec<Message>>,
    fix: impl Into<Vec<Message>>,
) -> Finding {
    finding(check, FindingLevel::Warn, found, fix)
}

/// Returns a failure with its remedy.
pub fn failure(
    check: Message,
    found: impl Into<Vec<Message>>,
    fix: impl Into<Vec<Message>>,
) -> Finding {
    finding(check, FindingLevel::Fail, found, fix)
}

pub(crate) fn finding(
    check: Message,
    level: FindingLevel,
    found: impl Into<Vec<Message>>,
    fix: impl Into<Vec<Message>>,
) -> Finding {
    let ((found, found_details), (fix, fix_details)) = (parts(found.into()), parts(fix.into()));
    Finding {
        check: check.text,
        check_details: vec![check.coded],
        level: level.into(),
        found,
        found_details,
        fix,
        fix_details,
        cluster_wide: false,
    }
}

pub(crate) fn parts(messages: Vec<Message>) -> (String, Vec<CodedMessage>) {
    (Message::join(&messages), messages.into_iter().map(|it| it.coded).collect())
}

/// Formats an argument. Of a long one it keeps the start and the end, which may give a remedy.
///
/// It may come from a worker, so characters that steer a terminal or reorder text become spaces.
pub(crate) fn argument(value: impl fmt::Display) -> String {
    let steers = |it: char| {
        it.is_control() || matches!(it, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    };
    let (mut text, half) = (value.to_string().replace(steers, " "), ARGUMENT_BYTES_MAX / 2 - 2);
    if text.len() > ARGUMENT_BYTES_MAX {
        let middle = text.floor_char_boundary(half)..text.ceil_char_boundary(text.len() - half);
        text.replace_range(middle, "...");
    }
    text
}

/// Formats a list as one argument.
pub(crate) fn joined(items: impl IntoIterator<Item = impl ToString>) -> String {
    Vec::from_iter(items.into_iter().map(|item| item.to_string())).join(", ")
}

/// Formats a time as RFC 3339 in UTC, with milliseconds. That format ends with the year 9999.
pub fn rfc3339(unix_ms: u64) -> String {
    let at = OffsetDateTime::from_unix_timestamp_nanos(i128::from(unix_ms) * 1_000_000);
    let at = at.unwrap_or(PrimitiveDateTime::MAX.assume_utc());
    let (hour, minute, second, ms) = at.to_hms_milli();
    format!("{}T{hour:02}:{minute:02}:{second:02}.{ms:03}Z", at.date())
}

#[test]
fn a_long_argument_keeps_its_start_and_its_end() {
    let text = crate::text::raft_stopped(format!("disk {}: replace it", "猫".repeat(9_000)));
    assert!(text.coded.args["reason"].len() <= ARGUMENT_BYTES_MAX);
    assert!(text.text.contains("disk 猫") && text.text.ends_with("猫: replace it"), "{text}");
}

#[test]
fn times_are_right_around_leap_days_and_end_with_the_year_9999() {
    for (unix_ms, expected) in [
        (0, "1970-01-01T00:00:00.000Z"),
        (951_782_399_999, "2000-02-28T23:59:59.999Z"),
        (951_782_400_000, "2000-02-29T00:00:00.000Z"),
        (1_709_164_800_000, "2024-02-29T00:00:00.000Z"),
        (1_709_251_200_000, "2024-03-01T00:00:00.000Z"),
        (4_107_542_399_000, "2100-02-28T23:59:59.000Z"),
        (4_107_542_400_000, "2100-03-01T00:00:00.000Z"),
        (1_795_290_563_007, "2026-11-21T19:49:23.007Z"),
        (253_402_300_800_000, "9999-12-31T23:59:59.999Z"),
        (u64::MAX, "9999-12-31T23:59:59.999Z"),
    ] {
        assert_eq!(rfc3339(unix_ms), expected);
    }
}
