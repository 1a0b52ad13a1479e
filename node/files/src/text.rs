//! Decodes text as editors save it. Windows adds byte order marks, and PowerShell writes UTF-16.

use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};
use std::borrow::Cow;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// Reads a file through [`decode`].
pub fn read(path: &Path) -> io::Result<String> {
    read_at_most(path, u64::MAX)
}

/// As [`read`], and ignores what follows the first `bytes_max` bytes.
pub fn read_at_most(path: &Path, bytes_max: u64) -> io::Result<String> {
    let mut bytes = Vec::new();
    File::open(path)?.take(bytes_max).read_to_end(&mut bytes)?;
    Ok(decode(&bytes))
}

/// Decodes UTF-8 or UTF-16, with or without a byte order mark, and converts line endings to `\n`.
///
/// Other bytes become U+FFFD. A code page cannot be guessed, but it is harmless in a comment.
pub fn decode(bytes: &[u8]) -> String {
    // A byte order mark overrides the detected encoding.
    detect(bytes).decode(bytes).0.replace("\r\n", "\n").replace('\r', "\n")
}

/// Removes a byte order mark, and converts to UTF-8 if it marks UTF-16; `None` if that is invalid.
///
/// Unlike [`decode`] it guesses and replaces nothing, so the caller's parser must check the UTF-8.
pub fn to_utf8(bytes: &[u8]) -> Option<Cow<'_, [u8]>> {
    let (rest, unit): (_, fn([u8; 2]) -> u16) = match bytes {
        [0xff, 0xfe, rest @ ..] => (rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => (rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => return Some(rest.into()),
    };

    let units = rest.as_chunks().0.iter().copied().map(unit);
    let text: Result<String, _> = char::decode_utf16(units).collect();
    Some(text.ok()?.into_bytes().into())
}

/// Returns the encoding of text that has no byte order mark.
///
/// Recognises UTF-16 by the zero byte of its ASCII characters. Line ends count first, because some
/// CJK characters look like ASCII in the other byte order.
pub fn detect(start: &[u8]) -> &'static Encoding {
    let score = |unit: fn([u8; 2]) -> u16| {
        let units = start.as_chunks::<2>().0.iter().map(|pair| unit(*pair));
        let line_ends = units.clone().filter(|unit| matches!(unit, 0x0a | 0x0d)).count();
        (line_ends, units.filter(|unit| (0x20..0x7f).contains(unit)).count())
    };
    let (little, big) = (score(u16::from_le_bytes), score(u16::from_be_bytes));

    match little.max(big) {
        (0, 0) => UTF_8,
        // One stray NUL does not make a UTF-8 file UTF-16.
        _ if str::from_utf8(start).is_ok() && little.1.max(big.1) * 16 < start.len() => UTF_8,
        best if best == little => UTF_16LE,
        _ => UTF_16BE,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encodings(text: &str) -> [Vec<u8>; 3] {
        let utf16 = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect();
        [text.into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)]
    }

    #[test]
    fn every_encoding_gives_the_same_text() {
        for (saved, expected) in [("", ""), ("k", "k"), ("图 = Zoë\r\nb\r", "图 = Zoë\nb\n")] {
            for bytes in encodings(saved) {
                assert_eq!(decode(&bytes), expected, "{bytes:?}");
            }
            for bytes in encodings(&format!("\u{feff}{saved}")) {
                assert_eq!(decode(&bytes), expected, "{bytes:?}");
                assert_eq!(to_utf8(&bytes).as_deref(), Some(saved.as_bytes()));
            }
        }
    }

    #[test]
    fn only_decode_replaces_invalid_text() {
        let lone_surrogate = b"\xff\xfe\x00\xd8a\0";
        assert_eq!(decode(lone_surrogate), "\u{fffd}a");
        assert_eq!(to_utf8(lone_surrogate), None);

        assert_eq!(decode(b"Zo\xeb"), "Zo\u{fffd}");
        assert_eq!(to_utf8(b"Zo\xeb").as_deref(), Some(&b"Zo\xeb"[..]));
    }
}
