//! Parses the contexts file, and explains the mistakes that are hard to see.

use atelier_files::hints::{BACKSLASH, character_hint, syntax_hint};
use serde::de::DeserializeOwned;
use toml::Value;

/// Parses TOML, and rejects strings that a code page or a backslash has damaged.
pub(super) fn parse<T: DeserializeOwned>(text: &str) -> Result<T, String> {
    let explain = |error: toml::de::Error| {
        let hint = error.span().and_then(|span| syntax_hint(text, span.start));
        format!("{error}{}", hint.unwrap_or_default())
    };
    check("", &Value::Table(text.parse().map_err(explain)?))?;
    toml::from_str(text).map_err(|error| error.to_string())
}

fn check(key: &str, value: &Value) -> Result<(), String> {
    let check_text = |text: &str| {
        let undecoded = text.chars().find(|character| *character == char::REPLACEMENT_CHARACTER);
        let last = text.chars().next_back().filter(|last| last.is_whitespace());
        let escaped = text.contains(char::is_control).then(|| BACKSLASH.to_owned());
        let hint = escaped.or_else(|| undecoded.or(last).and_then(character_hint));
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

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8]) -> Result<toml::Table, String> {
        parse(&atelier_files::text::decode(bytes))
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
            ("[a]\nca = “ca.pem”".as_bytes(), "is a typographic quote"),
            ("[a]\nca\u{a0}= 'ca.pem'".as_bytes(), "no-break space"),
            (br#"ca = "C:\Users\ca.pem""#, "backslash"),
            (br#"ca = "C:\tls\new.pem""#, "backslash"),
        ] {
            let error = read(file).expect_err(cause);
            assert!(error.contains(cause), "{error}");
        }
    }
}
