//! What holds for the parameters in every image. A property test and `make fuzz` both check it.

use atelier_prompt::embed::{KEYWORD, SIGNATURE};
use atelier_prompt::infotext;

/// Checks the bytes as a file, as the webui's or SwarmUI's text, and as other tools' JSON.
pub(crate) fn check(bytes: &[u8]) {
    let texts = [KEYWORD, "prompt", "invokeai_metadata"].map(|keyword| png_with(keyword, bytes));
    for file in texts.into_iter().chain([bytes.to_vec()]) {
        let Ok(found) = super::reader::read(&file) else { continue };
        assert!(infotext::is_within_limits(&found.text));
        assert!(infotext::read(&found.text).len() <= 3 * infotext::PAIRS_MAX + 2);
    }
}

/// The reader needs neither a header nor a checksum.
fn png_with(keyword: &str, text: &[u8]) -> Vec<u8> {
    let data = [keyword.as_bytes(), &[0; 5], text].concat();
    [SIGNATURE, &(data.len() as u32).to_be_bytes(), b"iTXt", &data, &[0; 4]].concat()
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::{Index, select};
    use proptest::test_runner::RngSeed;
    use serde_json::Value;

    const SEEDS: &[&str] = &[
        include_str!("../../../../simulation/fuzz/seeds/image_metadata/comfyui"),
        include_str!("../../../../simulation/fuzz/seeds/image_metadata/swarmui"),
    ];
    const VALUES: &[&str] = &["null", "0", "-1e308", "\"\"", "[]", "{}", "[\"3\",0]", "[\"4\"]"];

    /// Lists the JSON pointer of every value below `value`.
    fn places(value: &Value, at: &str) -> Vec<String> {
        let fields = value.as_object().into_iter().flatten();
        let below = fields.flat_map(|(name, value)| places(value, &format!("{at}/{name}")));
        below.chain([at.to_owned()]).collect()
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 500,
            rng_seed: RngSeed::Fixed(1),
            ..ProptestConfig::default()
        })]

        #[test]
        fn parameters_with_wrong_values_and_links_are_bounded(
            seed in select(SEEDS),
            changes in vec((any::<Index>(), select(VALUES)), 0..5),
        ) {
            let mut json: Value = crate::json::parse(seed).expect("JSON");
            for (index, value) in changes {
                let place = index.get(&places(&json, "")).clone();
                *json.pointer_mut(&place).expect("listed") = value.parse().expect("JSON");
            }
            super::check(json.to_string().as_bytes());
        }
    }
}
