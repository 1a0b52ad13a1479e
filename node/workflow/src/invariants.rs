//! What holds for every request and every manifest. Property tests and `make fuzz` both check it.

use crate::{INPUT_FILES_MAX, InputName, Manifest, NODES_MAX, Request, json};

/// Bytes of an error, which may quote its input.
const ERROR_BYTES_MAX: usize = 2 * 1024;

/// Checks that a worker reads an accepted request as the gateway did.
pub(crate) fn check_request(bytes: &[u8]) {
    let request = match Request::parse(bytes) {
        Ok(request) => request,
        Err(error) => return assert!(error.to_string().len() <= ERROR_BYTES_MAX),
    };
    let (files, summary) = (request.graph.input_files(), request.graph.summary());
    assert!((1..=NODES_MAX).contains(&request.graph.nodes().len()));
    assert!(files.len() <= INPUT_FILES_MAX && summary.len() <= 512);
    for file in &files {
        assert_eq!(InputName::parse(&file.to_string()).as_ref(), Some(file));
    }
    let Ok(stored) = request.into_stored() else { return };
    let again = Request::parse(&stored).expect("a worker can read what is stored");
    assert_eq!((again.graph.input_files(), again.graph.summary()), (files, summary));
    assert!(again.removed_credentials.is_empty() && again.unknown_fields.is_empty());
    assert_eq!((&again.client_id, &again.prompt_id), (&None, &None));
    assert_eq!(again.into_stored(), Ok(stored));
}

/// Checks the bytes as a worker's manifest, and as the outputs of a server's history entry.
pub(crate) fn check_manifest(bytes: &[u8]) {
    match Manifest::parse(bytes) {
        Ok(manifest) => check_files(&manifest),
        Err(error) => assert!(error.to_string().len() <= ERROR_BYTES_MAX),
    }
    let outputs = serde_json::from_slice(&json::without_non_finite(bytes)).ok();
    let Some(manifest) = outputs.and_then(|outputs| Manifest::of(outputs).ok()) else { return };
    check_files(&manifest);
    assert!(manifest.files.is_sorted_by_key(|file| !file.is_saved()));
    if let Ok(stored) = manifest.to_bytes() {
        assert_eq!(Manifest::parse(&stored).map(|it| it.files), Ok(manifest.files));
    }
}

fn check_files(manifest: &Manifest) {
    let results = manifest.results();
    assert!(results.len() <= crate::packing::RESULT_FILES_MAX);
    let outputs = manifest.outputs_at(|index, file| {
        assert_eq!(results.get(index), Some(&file));
        [index.to_string(), String::new()]
    });
    assert_eq!(outputs.0.len(), manifest.outputs.0.len());
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::{Index, select};
    use proptest::test_runner::RngSeed;

    const SEEDS: &[&str] = &[
        include_str!("../../../simulation/fuzz/seeds/workflow/graph"),
        include_str!("../../../simulation/fuzz/seeds/workflow/body"),
        include_str!("../../../simulation/fuzz/seeds/workflow/manifest"),
        include_str!("../../../simulation/fuzz/seeds/workflow/outputs"),
    ];
    /// Each may replace any string of a seed, so that most results are still JSON.
    const PIECES: &[&str] = &[
        r#""prompt""#,
        r#""class_type""#,
        r#""client_id""#,
        r#""inputs""#,
        r#""nodes""#,
        r#""is_changed""#,
        r#""api_key_comfy_org""#,
        r#""artifact""#,
        r#""filename""#,
        r#""temp""#,
        r#""1""#,
        r#""""#,
        r#""\ud800""#,
        r#""\""#,
        r#"["1",0]"#,
        r#"{"class_type":"A"}"#,
        r#"[{"artifact":18446744073709551615}]"#,
        "NaN",
        "1e999",
        "null",
    ];

    #[test]
    fn a_node_with_the_id_of_a_field_is_read_back() {
        for id in ["class_type", "prompt", "nodes", "extra_data"] {
            let graph = format!(r#"{{"{id}":{{"class_type":"A"}}}}"#);
            assert!(Request::parse(graph.as_bytes()).is_ok(), "{id}");
            check_request(graph.as_bytes());
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 2_000,
            rng_seed: RngSeed::Fixed(1),
            ..ProptestConfig::default()
        })]

        #[test]
        fn any_request_or_manifest_is_refused_or_read_back(
            seed in select(SEEDS),
            changes in vec((any::<Index>(), select(PIECES)), 0..4),
        ) {
            let quote = |(at, part): (usize, &str)| match at % 2 {
                0 => part.to_owned(),
                _ => format!("\"{part}\""),
            };
            let mut parts = Vec::from_iter(seed.split('"').enumerate().map(quote));
            for (at, piece) in changes {
                let at = 2 * at.index(parts.len() / 2) + 1;
                piece.clone_into(&mut parts[at]);
            }
            check_request(parts.concat().as_bytes());
            check_manifest(parts.concat().as_bytes());
        }
    }
}
