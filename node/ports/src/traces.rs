//! The port that exports finished spans.
//!
//! Owns the words for a piece of work as OpenTelemetry has them. It must not know what a job is, nor how spans travel.

use std::fmt;
use std::time::Duration;

/// Takes spans.
///
/// Guarantees that a call returns at once: whoever cannot pass a span on drops it.
pub trait Traces: Send + Sync + 'static {
    /// Takes a finished span.
    fn tell(&self, span: Span);

    /// Decides whether a request is traced. `parent_sampled` is the flag of the client's
    /// `traceparent`, if it sent one.
    fn samples(&self, _trace: [u8; 16], parent_sampled: Option<bool>) -> bool {
        parent_sampled.unwrap_or(true)
    }
}

/// Bytes of a `tracestate`, and entries in it: what W3C asks for. Of a longer one entries are left out.
pub const STATE_BYTES_MAX: usize = 512;
const STATE_ENTRIES_MAX: usize = 32;
/// Bytes of an entry that is left out first.
const ENTRY_BYTES_LARGE: usize = 128;

/// A place in a trace, as the headers `traceparent` and `tracestate` of W3C name it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Context {
    /// The whole trace.
    pub trace: [u8; 16],
    /// The span in it.
    pub span: [u8; 8],
    /// Whether it is recorded.
    pub sampled: bool,
    /// What others noted of the trace on the way; it is handed on.
    pub state: String,
}

/// A finished piece of work.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Span {
    /// Which one it is.
    pub context: Context,
    /// The span that caused it; none where the trace begins.
    pub parent: Option<[u8; 8]>,
    /// Spans of the same trace that it takes up.
    pub links: Vec<[u8; 8]>,
    /// One of few names, so that spans can be counted by them.
    pub name: String,
    /// Its side of a call.
    pub side: Side,
    /// Wall clock in milliseconds.
    pub begun_ms: u64,
    /// How long it took.
    pub took: Duration,
    /// What else there is to say.
    pub attributes: Vec<(&'static str, Attribute)>,
    /// What went wrong.
    pub error: Option<String>,
}

/// On which side of a call a span is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// Answers a call.
    Server,
    /// Works on what was taken from a queue.
    Consumer,
    /// Neither.
    Internal,
}

/// The value of an attribute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Attribute {
    /// A text.
    Text(String),
    /// A number.
    Number(i64),
}

impl From<&str> for Attribute {
    fn from(text: &str) -> Attribute {
        Attribute::Text(text.to_owned())
    }
}

impl From<u64> for Attribute {
    fn from(number: u64) -> Attribute {
        Attribute::Number(i64::try_from(number).unwrap_or(i64::MAX))
    }
}

impl Context {
    /// Reads both headers. A malformed `traceparent` counts as none, and a malformed `tracestate` as an empty one, as W3C
    /// has it.
    #[must_use]
    pub fn read(traceparent: &str, tracestate: &str) -> Option<Context> {
        let mut parts = traceparent.split('-');
        let version: [u8; 1] = hex(parts.next()?)?;
        let (trace, span) = (hex(parts.next()?)?, hex(parts.next()?)?);
        let [flags] = hex(parts.next()?)?;
        // A later version may have more parts, this one has not; the last version is no version.
        let is_whole = version != [0] || parts.next().is_none();
        let is_named = version != [0xff] && trace != [0; 16] && span != [0; 8];
        let sampled = flags & 1 == 1;
        let state = || state_of(tracestate).unwrap_or_default();
        (is_whole && is_named).then(|| Context { trace, span, sampled, state: state() })
    }
}

/// Reads `name=value,…`, and leaves out what is beyond the bound: large entries first, then the oldest.
fn state_of(text: &str) -> Option<String> {
    let entries = text.split(',').map(str::trim).filter(|entry| !entry.is_empty());
    let mut entries: Vec<&str> = entries.take(STATE_ENTRIES_MAX + 1).collect();
    let is_whole = |entry: &&str| {
        let (name, value) = entry.split_once('=').unwrap_or_default();
        let is_plain = entry.bytes().all(|byte| byte == b' ' || byte.is_ascii_graphic());
        is_plain && !name.is_empty() && !value.is_empty() && !value.contains('=')
    };
    if entries.len() > STATE_ENTRIES_MAX || !entries.iter().all(is_whole) {
        return None;
    }
    let is_long = |entries: &[&str]| entries.join(",").len() > STATE_BYTES_MAX;
    if is_long(&entries) {
        entries.retain(|entry| entry.len() <= ENTRY_BYTES_LARGE);
    }
    while is_long(&entries) {
        entries.pop();
    }
    Some(entries.join(","))
}

impl fmt::Display for Context {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (trace, span) = (u128::from_be_bytes(self.trace), u64::from_be_bytes(self.span));
        write!(f, "00-{trace:032x}-{span:016x}-{:02x}", u8::from(self.sampled))
    }
}

/// Reads exactly so many bytes of lowercase hexadecimal digits.
fn hex<const N: usize>(text: &str) -> Option<[u8; N]> {
    let digit = |byte: u8| match byte {
        b'0'..=b'9' => Some(byte - b'0'),
        b'a'..=b'f' => Some(byte - b'a' + 10),
        _ => None,
    };
    let (pairs, rest) = text.as_bytes().as_chunks::<2>();
    let mut bytes = [0; N];
    if pairs.len() != N || !rest.is_empty() {
        return None;
    }
    for (byte, [high, low]) in bytes.iter_mut().zip(pairs) {
        *byte = digit(*high)? << 4 | digit(*low)?;
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

    #[test]
    fn a_traceparent_is_read_and_written() {
        let context = Context::read(GOOD, "").expect("it is well-formed");
        assert!(context.sampled);
        assert_eq!(context.to_string(), GOOD);
        let later = format!("{}-more", GOOD.replacen("00", "cc", 1));
        assert_eq!(Context::read(&later, ""), Some(context), "a later version may say more");
    }

    #[test]
    fn a_malformed_one_is_none() {
        for text in [
            "",
            "00-1-2-3",
            &format!("{GOOD}-more"),
            &GOOD.replacen("00", "ff", 1),
            &GOOD.to_uppercase(),
            "00-00000000000000000000000000000000-b7ad6b7169203331-01",
            "00-0af7651916cd43dd8448eb211c80319c-0000000000000000-01",
        ] {
            assert_eq!(Context::read(text, "a=1"), None, "{text}");
        }
    }

    #[test]
    fn a_tracestate_is_handed_on_as_far_as_there_is_room() {
        let check = |text: &str, expect: &str| {
            let context = Context::read(GOOD, text).expect("the other header is well-formed");
            assert_eq!(context.state, expect, "{text}");
        };
        check("congo=t61rcWkgMzE,rojo=00f067aa0ba902b7", "congo=t61rcWkgMzE,rojo=00f067aa0ba902b7");
        check(" a=1 , ,b@c=2 3", "a=1,b@c=2 3");
        for malformed in ["a", "a=", "=1", "a=1=2", "a=é", "a=1,b"] {
            check(malformed, "");
        }
        let entry = |name: char, bytes: usize| format!("{name}={}", "x".repeat(bytes - 2));
        let (large, small) = (entry('a', 129), entry('b', 128));
        check(&[&*large, &small, &small].join(","), &[&*large, &small, &small].join(","));
        check(&[&*large, &small, &small, &small].join(","), &[&*small; 3].join(","));
        check(&[&*small; 5].join(","), &[&*small; 3].join(","));
        check(&["a=1"; 33].join(","), "");
    }
}
