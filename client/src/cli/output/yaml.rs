//! Writes a JSON value as block-style YAML.
//!
//! A writer of its own: the crates for it are given up or young, and no YAML is read here.

use serde_json::Value;

/// Words that YAML, or an older version of it, takes for something else than text.
const RESERVED: [&str; 9] = ["true", "false", "null", "yes", "no", "on", "off", "y", "n"];

/// A whole document; several one after another are a stream.
pub(crate) fn document(value: &Value) -> String {
    format!("---\n{}\n", lines(value).join("\n"))
}

fn lines(value: &Value) -> Vec<String> {
    match value {
        Value::Object(fields) if !fields.is_empty() => fields.iter().flat_map(field).collect(),
        Value::Array(items) if !items.is_empty() => items.iter().flat_map(item).collect(),
        scalar => vec![self::scalar(scalar)],
    }
}

fn field((key, value): (&String, &Value)) -> Vec<String> {
    let key = text(key);
    let inner = lines(value);
    match value {
        Value::Object(fields) if !fields.is_empty() => below(format!("{key}:"), inner),
        Value::Array(items) if !items.is_empty() => below(format!("{key}:"), inner),
        _ => vec![format!("{key}: {}", inner.concat())],
    }
}

fn below(head: String, inner: Vec<String>) -> Vec<String> {
    std::iter::once(head).chain(inner.into_iter().map(|line| format!("  {line}"))).collect()
}

fn item(value: &Value) -> Vec<String> {
    let mark = |(at, line): (usize, String)| format!("{} {line}", if at == 0 { '-' } else { ' ' });
    lines(value).into_iter().enumerate().map(mark).collect()
}

fn scalar(value: &Value) -> String {
    match value {
        Value::String(string) => text(string),
        // Numbers, flags, null, and what is empty are written as in JSON.
        other => other.to_string(),
    }
}

/// A text as it is where nobody can take it for something else, else in JSON's quotes.
fn text(text: &str) -> String {
    let is_plain = text.starts_with(|first: char| first.is_ascii_alphabetic())
        && text.chars().all(|letter| letter.is_ascii_alphanumeric() || "_-./:".contains(letter))
        && !text.ends_with(':')
        && !RESERVED.contains(&text.to_ascii_lowercase().as_str());
    if is_plain {
        return text.to_owned();
    }
    // JSON leaves some control characters as they are, and YAML does not take them.
    let escape = |letter: char| match letter.is_control() {
        true => format!("\\u{:04x}", u32::from(letter)),
        false => letter.to_string(),
    };
    Value::from(text).to_string().chars().map(escape).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn blocks_are_indented_and_doubtful_texts_are_quoted() {
        let value = json!({
            "at": "2026-11-21T19:49:23.007Z",
            "empty": [[], {}, ""],
            "nested": [[1, 2], { "a": null, "b": ["http://peer:1"] }],
            "no": "No",
            "text": "a: b # c\n\u{7f}猫",
            "ratio": 0.5,
        });
        let expected = r#"---
at: "2026-11-21T19:49:23.007Z"
empty:
  - []
  - {}
  - ""
nested:
  - - 1
    - 2
  - a: null
    b:
      - http://peer:1
"no": "No"
ratio: 0.5
text: "a: b # c\n\u007f猫"
"#;
        assert_eq!(document(&value), expected);
    }
}
