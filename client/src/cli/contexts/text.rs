//! Reads the contexts file as editors save it, and explains the mistakes that are hard to see.

use encoding_rs::{UTF_8, UTF_16BE, UTF_16LE};
use serde::de::DeserializeOwned;
use toml::Value;

const BACKSLASH: &str = "a backslash in double quotes starts an escape such as \\t; write paths \
                         with forward slashes or in single quotes";

/// Decodes UTF-8 or UTF-16, with or without a byte order mark. Other bytes become U+FFFD.
pub(crate) fn decode(bytes: &[u8]) -> String {
    let encoding = match bytes {
        [0, _, ..] => UTF_16BE,
        [_, 0, ..] => UTF_16LE,
        _ => UTF_8,
    };
    encoding.decode(bytes).0.replace("\r\n", "\n").replace('\r', "\n")
}

/// Parses TOML, and rejects strings that a code page or a backslash has damaged.
pub(super) fn parse<T: DeserializeOwned>(text: &str) -> Result<T, String> {
    let explain = |error: toml::de::Error| {
        let before = error.span().and_then(|span| text.get(..span.start));
        let line = before.and_then(|before| text.lines().nth(before.matches('\n').count()));
        let backslash = || line?.contains('\\').then_some(BACKSLASH);
        let hint = line.and_then(|line| line.chars().find_map(cause)).or_else(backslash);
        format!("{error}{}", hint.unwrap_or_default())
    };
    check("", &Value::Table(text.parse().map_err(explain)?))?;
    toml::from_str(text).map_err(|error| error.to_string())
}

fn check(key: &str, value: &Value) -> Result<(), String> {
    let check_text = |text: &str| {
        let undecoded = text.chars().find(|character| *character == char::REPLACEMENT_CHARACTER);
        let last = text.chars().next_back().filter(|last| last.is_whitespace());
        let escaped = text.contains(char::is_control).then_some(BACKSLASH);
        let hint = escaped.or_else(|| undecoded.or(last).and_then(cause));
        hint.map_or(Ok(()), |hint| Err(format!("{key}: {text:?}: {hint}")))
    };
    match value {
        Value::String(text) => check_text(text),
        Value::Array(values) => values.iter().try_for_each(|value| check(key, value)),
        Value::Table(table) => {
            table.iter().try_for_each(|(key, value)| check_text(key).and(check(key, value)))
        }
        _ => Ok(()),
    }
}

fn cause(character: char) -> Option<&'static str> {
    match character {
        char::REPLACEMENT_CHARACTER => Some("the file is not UTF-8 or UTF-16; save it as UTF-8"),
        '‘'..='„' | '«' | '»' => {
            Some("replace the typographic quotes with straight quotes (\")")
        }
        '\u{a0}' | '\u{2000}'..='\u{200f}' | '\u{202f}' | '\u{3000}' | '\u{feff}' => {
            Some("remove the no-break space or other invisible character")
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8]) -> Result<toml::Table, String> {
        parse(&decode(bytes))
    }

    #[test]
    fn files_from_windows_editors_are_read_or_explained() {
        let expected = read("[a]\nca = 'Zoë'\n".as_bytes()).expect("a valid file");
        let windows = "\u{feff}[a]\r\nca = 'Zoë'\r\n";
        let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(read(windows.as_bytes()).as_ref(), Ok(&expected));
        assert_eq!(read(&utf16), Ok(expected));
        for (file, cause) in [
            (&b"[a]\nca = 'Zo\xeb'"[..], "save it as UTF-8"),
            ("[a]\nca = “ca.pem”".as_bytes(), "typographic quotes"),
            ("[a]\nca\u{a0}= 'ca.pem'".as_bytes(), "no-break space"),
            (br#"ca = "C:\Users\ca.pem""#, "backslash"),
            (br#"ca = "C:\tls\new.pem""#, "backslash"),
        ] {
            let error = read(file).expect_err(cause);
            assert!(error.contains(cause), "{error}");
        }
    }
}
