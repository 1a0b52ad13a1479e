//! Writes a JSON value as block-style YAML that YAML 1.1 and 1.2 parsers read alike.

use serde_json::Value;

/// A whole document; several in a row form a stream.
pub(crate) fn document(value: &Value) -> String {
    // Each value stays on one line, so that the output can be searched line by line.
    let options =
        serde_saphyr::ser_options! { compact_list_indent: false, prefer_block_scalars: false };
    let text = serde_saphyr::to_string_with_options(value, options);
    format!("---\n{}", text.expect("every JSON value can be written as YAML"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn text_that_looks_like_another_type_is_quoted() {
        for text in ["yes", "No", "off", "1e3", "0x1f", "1:30", "2026-11-21", "~", "=", ""] {
            assert_eq!(document(&json!({ "a": text })), format!("---\na: \"{text}\"\n"));
        }
        assert_eq!(document(&json!({ "no": 0.5 })), "---\n\"no\": 0.5\n");
    }

    #[test]
    fn characters_that_yaml_forbids_are_escaped() {
        let text = document(&json!(["猫\n\u{ffff}\u{2028}"]));
        assert_eq!(text, "---\n- \"猫\\n\\uFFFF\\L\"\n");
    }
}
