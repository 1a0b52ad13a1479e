//! What holds for every input of this crate. Property tests and `make fuzz` both check it.

use crate::{escaped, infotext, parse};
use atelier_proto::client::v1 as wire;

/// Checks that a prompt does not grow, and that its escaped form is read back.
pub(crate) fn check_prompt(source: &str) {
    match parse(source) {
        Ok(prompt) => {
            assert!(prompt.text.len() <= source.len());
            assert!(prompt.loras.len() + prompt.lost.len() <= source.len());
            assert!(prompt.loras.iter().all(|lora| lora.weight.is_finite() && lora.weight != 0.0));
        }
        Err(error) => assert!(format!("{error:?}").len() <= 1_000, "{error:?}"),
    }
    let read = parse(&escaped(source)).expect("an escaped text has no syntax");
    assert_eq!((read.text.as_str(), read.loras.len(), read.extra_args.len()), (source, 0, 0));
}

/// Checks the size of what a text is read as, and that a job's text is read back. For that, the
/// first two NULs divide `text` into a prompt, a negative prompt and a value.
pub(crate) fn check_infotext(text: &str) {
    let read = infotext::read(text);
    let bytes = read.iter().map(|(name, value)| name.len() + value.as_str().map_or(0, str::len));
    assert!(bytes.sum::<usize>() <= 4 * text.len() + 64);

    let mut parts = text.splitn(3, '\0').map(str::to_owned);
    let [prompt, negative_prompt, value] = [(); 3].map(|()| parts.next().unwrap_or_default());
    let job = wire::TextToImage {
        prompt: prompt.clone(),
        steps: 9,
        seed: 7,
        guidance: Some(wire::Guidance { scale: 2.0, negative_prompt: negative_prompt.clone() }),
        loras: vec![wire::Lora { name: "ink".to_owned(), weight: 0.5, files: None }],
        ..Default::default()
    };
    let extra = std::iter::once(("Extra", value.trim().to_owned()));
    let read = infotext::read(&infotext::write(&job, 0, (64, 32), "model", extra));
    let field = |name: &str| read.get(name).and_then(|value| value.as_str()).unwrap_or_default();
    let [first, second] =
        ["Prompt", "Negative prompt"].map(|name| parse(field(name)).expect("it was escaped"));
    assert_eq!((first.text, first.loras), (prompt, job.loras));
    assert_eq!((second.text, second.loras), (negative_prompt, Vec::new()));
    assert_eq!(["Steps", "Seed", "Size", "Extra"].map(field), ["9", "7", "64x32", value.trim()]);
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 2_000,
            rng_seed: RngSeed::Fixed(1),
            ..ProptestConfig::default()
        })]

        #[test]
        fn any_prompt_is_bounded_and_can_be_escaped(
            source in r#"([a1é.,:|"“”{}<>()\[\]\\ \n]|BREAK|AND|<lora:|<embed|te=|:1\.0\)|</?sd_cpp_extra_args>){0,24}"#
        ) {
            check_prompt(&source);
        }

        #[test]
        fn any_infotext_is_bounded_and_a_written_one_is_read_back(
            text in r#"([a1éx,:"{}<>()\[\]\\ \n\r\x00]|Negative prompt:|Steps: 1, |<lora:a|1x1){0,24}"#
        ) {
            check_infotext(&text);
        }
    }
}
