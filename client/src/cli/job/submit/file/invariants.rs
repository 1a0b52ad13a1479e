//! What holds for every batch file. A property test and `make fuzz` both check it.

use std::io::Cursor;
use std::path::{Component, Path};
use std::sync::LazyLock;

use clap::{Args, Command, FromArgMatches};

use super::{JobOptions, Names, Row, Source, Text};

static DEFAULTS: LazyLock<JobOptions> = LazyLock::new(|| {
    let flags = JobOptions::augment_args(Command::new("submit")).get_matches_from(["submit"]);
    JobOptions::from_arg_matches(&flags).expect("no flag is required")
});

// Here, because a fuzz target cannot reach into the private modules of a program.
#[cfg(fuzzing)]
libfuzzer_sys::fuzz_target!(|bytes: &[u8]| atelier_fuzz::within_memory(bytes, check));

/// Checks the bytes as a file of each kind, as a prompt, and as the name of an image file.
fn check(bytes: &[u8]) {
    for name in ["jobs", "jobs.csv", "jobs.json"] {
        let rows = rows(name, bytes.to_vec());
        assert!(rows.is_sorted_by(|first, second| first.number < second.number));
        assert!(rows.iter().all(|row| (1..=bytes.len() as u64).contains(&row.number)));
        // A byte of UTF-16 becomes at most two of UTF-8.
        assert!(rows.iter().map(|row| row.prompt.len()).sum::<usize>() <= 2 * bytes.len());
    }
    let Ok(text) = str::from_utf8(bytes) else { return };
    let job = serde_json::json!({ "prompt": text });
    for file in [format!("{job}"), format!("[{job}]")] {
        let rows = rows("jobs", file.into_bytes());
        assert_eq!(Vec::from_iter(rows.iter().map(|row| row.prompt.as_str())), [text]);
    }
    // Nothing can exist below this path.
    let files = Names::new(Path::new("/dev/null/images")).reserve(text, 2, "line", 1);
    for file in files.unwrap_or_default() {
        assert!(file.components().all(|part| matches!(part, Component::Normal(_))), "{file:?}");
    }
}

/// Returns the rows before the first error.
fn rows(name: &str, bytes: Vec<u8>) -> Vec<Row> {
    let source = Source {
        path: name.into(),
        format: None,
        encoding: None,
        defaults: DEFAULTS.clone(),
        start_at: 1,
        directory: None,
    };
    let mut rows = Vec::new();
    if let Ok(text) = source.text_of(Cursor::new(bytes)) {
        let _ = source.rows(Text { is_checked: true, ..text }, |row| {
            rows.push(row);
            true
        });
    }
    rows
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 500,
            rng_seed: RngSeed::Fixed(1),
            ..ProptestConfig::default()
        })]

        #[test]
        fn any_file_gives_bounded_rows_in_order(
            text in r#"(prompt(,seed|;loras)?\n|\{"prompt":|\[|--prompt )?([a1猫,;:"'\\/.#{}\[\] \t\r\n\x00]|prompt|Total|sep=|--seed ){0,24}"#
        ) {
            super::check(text.as_bytes());
        }
    }
}
