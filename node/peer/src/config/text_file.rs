//! Reads text files as editors save them, and explains the mistakes that are hard to see.

use encoding_rs::{UTF_8, UTF_16BE, UTF_16LE};
use std::path::Path;

const BACKSLASH: &str = "a backslash in double quotes starts an escape such as \\t; write paths \
                         with forward slashes or in single quotes";
const TYPOGRAPHIC_QUOTES: [char; 8] = ['“', '”', '„', '‘', '’', '‚', '«', '»'];

/// Reads UTF-8 or UTF-16, with or without a byte order mark, and converts line endings to `\n`.
///
/// Other bytes become U+FFFD. A code page cannot be guessed, but it is harmless in a comment.
///
/// # Errors
/// The file cannot be read.
pub fn read_text_file(path: &Path) -> std::io::Result<String> {
    std::fs::read(path).map(|bytes| decode(&bytes))
}

pub(super) fn decode(bytes: &[u8]) -> String {
    // These files start with an ASCII character. A byte order mark overrides the choice.
    let encoding = match bytes {
        [0, _, ..] => UTF_16BE,
        [_, 0, ..] => UTF_16LE,
        _ => UTF_8,
    };
    encoding.decode(bytes).0.replace("\r\n", "\n").replace('\r', "\n")
}

/// Returns the likely cause of a TOML syntax error at a byte offset.
pub(super) fn syntax_hint(text: &str, offset: usize) -> Option<String> {
    let start = text.get(..offset)?.rfind('\n').map_or(0, |newline| newline + 1);
    let line = text[start..].lines().next()?;
    let backslash = || line.contains('\\').then(|| BACKSLASH.to_owned());
    line.chars().find_map(character_hint).or_else(backslash)
}

/// Returns why a string that is valid TOML cannot be what its author meant.
pub(super) fn value_hint(value: &str) -> Option<String> {
    if value.contains(['\t', '\n', '\r', '\u{8}', '\u{c}', '\u{1b}']) {
        return Some(format!("the value contains a control character: {BACKSLASH}"));
    }
    // File names may contain typographic quotes and unusual spaces, but rarely start with them.
    let ends = [value.chars().next(), value.chars().next_back().filter(|last| is_invisible(*last))];
    let undecoded = value.chars().find(|character| *character == char::REPLACEMENT_CHARACTER);
    ends.into_iter().chain([undecoded]).flatten().find_map(character_hint)
}

fn character_hint(character: char) -> Option<String> {
    let code = u32::from(character);
    if character == char::REPLACEMENT_CHARACTER {
        Some("the file is not UTF-8 or UTF-16; save it as UTF-8".to_owned())
    } else if TYPOGRAPHIC_QUOTES.contains(&character) {
        Some(format!("{character} is a typographic quote; use straight quotes (\")"))
    } else if is_invisible(character) {
        Some(format!("U+{code:04X} is a no-break space or another invisible character; remove it"))
    } else {
        None
    }
}

fn is_invisible(character: char) -> bool {
    let is_unusual_space = character.is_whitespace() && !character.is_ascii();
    let is_zero_width = matches!(character, '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}');
    let is_control = matches!(character, '\u{1a}' | '\u{202a}'..='\u{202e}');
    is_unusual_space || is_zero_width || is_control
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Config, Sources};

    fn load(bytes: &[u8]) -> Result<Config, String> {
        let file = Some(("node.toml".to_owned(), decode(bytes)));
        let loaded = Config::load_for_printing(&Sources { file, ..Sources::default() });
        loaded.map(|(config, _)| config).map_err(|faults| faults.to_string())
    }

    #[test]
    fn encodings_and_line_endings_do_not_change_the_result() {
        let clean = "node = 7\ndata = 'D:\\tmp\\Zoë’s 图片'\n";
        let expected = load(clean.as_bytes()).expect("a valid file");
        assert_eq!(expected.data, Path::new("D:\\tmp\\Zoë’s 图片"));
        let crlf = clean.replace('\n', "\r\n");
        for text in [format!("\u{feff}{crlf}"), crlf, clean.replace('\n', "\r")] {
            let utf16 = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect();
            let files: [Vec<u8>; 3] =
                [utf16(u16::to_le_bytes), utf16(u16::to_be_bytes), text.clone().into_bytes()];
            for file in files {
                assert_eq!(load(&file).as_ref(), Ok(&expected), "{file:?}");
            }
        }
        assert_eq!(load(&[b"# Zo\xeb\n", clean.as_bytes()].concat()), Ok(expected));
    }

    #[test]
    fn mistakes_that_are_hard_to_see_are_named() {
        for (file, cause) in [
            (&b"data = \"Zo\xeb\""[..], "save it as UTF-8"),
            (b"data = \x93images\x94", "save it as UTF-8"),
            ("data = “images”".as_bytes(), "typographic quote"),
            ("node = 1\ndata\u{a0}= \"images\"".as_bytes(), "no-break space"),
            ("data = \"images\u{a0}\"".as_bytes(), "no-break space"),
            (br#"data = "C:\Users\me""#, "backslash"),
            (br#"data = "C:\temp\new""#, "backslash"),
        ] {
            let error = load(file).expect_err(cause);
            assert!(error.contains(cause), "{error}");
        }
    }
}
