//! Reads how many tokens a server has counted for a response.

use crate::object::Object;

/// Returns the prompt and completion tokens of a buffered response; 0 if it reports none.
#[must_use]
pub fn response_tokens(body: &[u8]) -> u64 {
    Object::parse(body).ok().and_then(|fields| reported_tokens(&fields)).unwrap_or(0)
}

/// Reads `usage`, or else llama.cpp's `timings`, which its streams have without being asked.
pub(crate) fn reported_tokens(fields: &Object) -> Option<u64> {
    let sum = |object: &str, names: &[&str]| {
        let object = fields.option(object);
        names.iter().filter_map(|name| object[name].as_u64()).reduce(u64::saturating_add)
    };
    sum("usage", &["prompt_tokens", "completion_tokens"])
        .or_else(|| sum("timings", &["cache_n", "prompt_n", "predicted_n"]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_is_preferred_to_timings() {
        let timings = r#""timings":{"cache_n":1,"prompt_n":2,"predicted_n":4}"#;
        let usage = r#""usage":{"prompt_tokens":10,"completion_tokens":20}"#;
        let of = |fields: &str| response_tokens(format!("{{{fields}}}").as_bytes());
        assert_eq!(of(&format!("{timings},{usage}")), 30);
        assert_eq!(of(&format!(r#"{timings},"usage":null"#)), 7);
        assert_eq!(of(r#""usage":{"prompt_tokens":5,"total_tokens":5}"#), 5);
        assert_eq!((of(""), response_tokens(b"RIFF")), (0, 0));
    }
}
