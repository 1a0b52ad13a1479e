//! What holds for every union of catalogs. A property test and `make fuzz` both check it.

use super::union::Merger;
use atelier_workflow::json::{Object, without_non_finite};
use std::collections::BTreeSet;

/// Checks the union of the catalogs that NULs separate.
pub(crate) fn check(bytes: &[u8]) {
    let (mut all, mut usable, mut names) = (Merger::default(), Merger::default(), BTreeSet::new());
    for catalog in bytes.split(|byte| *byte == 0).take(4) {
        if all.add(catalog).is_ok() {
            assert!(usable.add(catalog).is_ok());
            let parts = object(&without_non_finite(catalog));
            let classes = object(parts.get("object_info").expect("it is usable").get().as_bytes());
            names.extend(classes.0.into_iter().map(|(name, _)| name));
        }
    }
    let (union, usable) = (all.finish(), usable.finish());
    assert_eq!(union.object_info, usable.object_info, "an unusable catalog changes nothing");
    assert!(union.classes.keys().eq(&names), "every class is in it");
    for (name, class) in object(&union.object_info).0 {
        assert_eq!(union.classes[&name], class.get().as_bytes());
    }
    // `null` is longer than `NaN`.
    assert!(union.object_info.len() <= 2 + 4 * bytes.len() / 3, "it outgrows its catalogs");
}

fn object(json: &[u8]) -> Object {
    crate::json::parse_up_to(json, usize::MAX).expect("it is a JSON object")
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::select;
    use proptest::test_runner::RngSeed;

    const INPUTS: &[&str] = &[
        r#"[["a","b"]]"#,
        r#"[["b",NaN],{}]"#,
        r#"["COMBO",{"options":["c"]}]"#,
        r#"["COMBO",{"options":7}]"#,
        r#"["COMBO",{"options":[],"options":[]}]"#,
        r#"["COMBO"]"#,
        r#"["INT",{"max":Infinity}]"#,
        "[]",
        "null",
        "[",
    ];

    fn catalog(class: &str, sections: &[&str]) -> String {
        let section = |(at, input): (usize, &&str)| format!(r#""s{at}":{{"x":{input}}}"#);
        let sections = Vec::from_iter(sections.iter().enumerate().map(section)).join(",");
        format!(r#"{{"object_info":{{"{class}":{{"input":{{{sections}}}}}}},"models":{{}}}}"#)
    }

    #[test]
    fn an_input_that_many_sections_name_does_not_multiply_its_choices() {
        let choices = format!("[{:?}]", Vec::from_iter(0..500));
        let catalogs = [catalog("A", &["[[]]"; 100]), catalog("A", &[&choices])];
        check(catalogs.join("\0").as_bytes());
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 1_000,
            rng_seed: RngSeed::Fixed(1),
            ..ProptestConfig::default()
        })]

        #[test]
        fn any_catalogs_unite_to_json_with_every_class(
            parts in vec((select(&["A", "A", "B", "\\u0041"][..]), vec(select(INPUTS), 0..3)), 0..4),
        ) {
            let catalogs = parts.iter().map(|(class, sections)| catalog(class, sections));
            check(Vec::from_iter(catalogs).join("\0").as_bytes());
        }
    }
}
