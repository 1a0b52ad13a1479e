//! A streamed response repeats and retracts nothing, and is complete or ends with an error.

use super::ensure;
use serde_json::Value;

/// Checks the events that a client received, and returns whether the response is complete.
/// `is_cut`: the connection broke.
pub(crate) fn check_stream(events: &str, expected: &str, is_cut: bool) -> Result<bool, String> {
    let (mut text, mut is_done, mut has_failed) = (String::new(), false, false);
    for data in events.lines().filter_map(|line| line.strip_prefix("data: ")) {
        ensure(!is_done && !has_failed, || format!("{data} follows the end"))?;
        let chunk: Value = serde_json::from_str(data).unwrap_or_default();
        (is_done, has_failed) = (data == "[DONE]", chunk["error"].is_object());
        text += chunk["choices"][0]["delta"]["content"].as_str().unwrap_or_default();
    }
    let is_right = if is_done { text == expected } else { expected.starts_with(&text) };
    ensure(is_right, || format!("the client got {text:?}, and the model wrote {expected:?}"))?;
    ensure(is_done || has_failed || is_cut, || format!("it ends silently after {text:?}"))?;
    Ok(is_done)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checked(words: &[&str], end: &str) -> Option<bool> {
        let event =
            |word| format!("data: {{\"choices\":[{{\"delta\":{{\"content\":\"{word}\"}}}}]}}\n\n");
        check_stream(&(words.iter().map(event).collect::<String>() + end), "ab", false).ok()
    }

    #[test]
    fn a_response_is_whole_or_a_prefix_with_an_error() {
        assert_eq!(checked(&["a", "b"], "data: [DONE]"), Some(true));
        assert_eq!(checked(&["a"], "data: {\"error\":{}}"), Some(false));
        assert_eq!(checked(&["a", "a", "b"], "data: [DONE]"), None);
        assert_eq!(checked(&["a"], "data: [DONE]"), None);
        assert_eq!(checked(&["a"], ""), None);
    }
}
