//! Measures untrusted JSON before it is parsed: a value of five bytes can take 640 in memory.

/// The deepest nesting that `serde_json` parses.
pub const DEPTH_MAX: usize = 127;

/// The size of a JSON text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Size {
    /// At least the number of its values, including arrays and objects.
    pub values: usize,
    /// The deepest nesting of arrays and objects.
    pub depth: usize,
}

/// Measures a text in one pass, without allocating. The text need not be valid.
pub fn measure(json: &[u8]) -> Size {
    // Each value but the first follows a bracket or a comma.
    let mut size = Size { values: 1, depth: 0 };
    let (mut depth, mut in_string, mut is_escaped) = (0_usize, false, false);
    for byte in json {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = in_string,
            b'"' => in_string = !in_string,
            _ if in_string => {}
            b',' => size.values += 1,
            b'[' | b'{' => {
                depth += 1;
                size = Size { values: size.values + 1, depth: size.depth.max(depth) };
            }
            b']' | b'}' => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    size
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_and_depth_are_counted_outside_strings() {
        assert_eq!(measure(br#"{"a":[1,{"b":"\",[{"}],"c":[2]}"#), Size { values: 7, depth: 3 });
    }

    #[test]
    fn the_depth_limit_is_that_of_the_parser() {
        let parses = |depth| {
            serde_json::from_str::<serde_json::Value>(&("[".repeat(depth) + &"]".repeat(depth)))
        };
        assert!(parses(DEPTH_MAX).is_ok() && parses(DEPTH_MAX + 1).is_err());
    }
}
