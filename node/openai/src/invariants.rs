//! What holds for every upstream's stream. A property test and `make fuzz` both check it.

use crate::{Next, Request, SpeechStream, Transcript};
use serde_json::Value;

const REQUEST: &[u8] =
    br#"{"model":"m","stream":true,"max_tokens":9,"messages":[{"role":"user","content":"hi"}]}"#;
const DONE: &str = "data: [DONE]\n\n";

/// Checks a response as a stream, in which each NUL begins another attempt, and as a buffered body.
pub(crate) fn check(bytes: &[u8]) {
    let (whole, is_complete) = relay(bytes, usize::MAX);
    assert_eq!(relay(bytes, 3), (whole.clone(), is_complete), "the reads' sizes must not matter");
    assert_eq!(whole.ends_with(&format!("\n\n{DONE}")), is_complete);
    assert!(whole.is_empty() || whole.ends_with("\n\n"), "only whole events are sent");
    // Each event may gain the first one's `id` and `created`, of at most 4 KiB each.
    assert!(whole.len() <= 8 * bytes.len() + whole.matches("\n\n").count() * 9 * 1024);

    let request = Request::parse(REQUEST).expect("a valid request");
    let (mut speech, mut events) = (SpeechStream::new(&request), Vec::new());
    let _ = bytes.chunks(3).try_for_each(|it| speech.read_events(it, &mut events));
    assert!(bytes.starts_with(&events), "the events of speech are passed on unchanged");
    assert!(speech.held_bytes() <= 2 * bytes.len());

    let _ = (request.size().check_embeddings(bytes), request.size().total_tokens(bytes));
    let _ = (crate::check_completion(bytes), crate::check_embeddings(bytes));
    let _ = (crate::response_tokens(bytes), crate::fingerprint(bytes));
    assert!(crate::error_message(bytes).len() <= 2 * 1024);
    if let Some(renamed) = crate::with_model(bytes, "m") {
        assert_eq!(Request::parse(&renamed).expect("it names a model").model(), "m");
    }
}

/// Returns what the client receives, and whether that is complete.
fn relay(bytes: &[u8], read_bytes: usize) -> (String, bool) {
    let request = Request::parse(REQUEST).expect("a valid request");
    let (mut transcript, mut out) = (Transcript::new(&request), String::new());
    for attempt in bytes.split(|byte| *byte == 0).take(4) {
        let Some(body) = transcript.begin(&request, "upstream", true) else { break };
        serde_json::from_slice::<Value>(&body).expect("an attempt's body is JSON");
        let read = attempt.chunks(read_bytes).try_for_each(|it| transcript.read(it, &mut out));
        assert!(transcript.held_bytes() <= bytes.len());
        if transcript.is_complete() {
            assert_eq!(read, Ok(()));
            break;
        }
        if transcript.next(&request) == Next::Finish {
            transcript.finish(&mut out);
            break;
        }
    }
    (out, transcript.is_complete())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::select;
    use proptest::test_runner::RngSeed;

    const PIECES: &[&str] = &[
        "data: {\"id\":\"a\",\"choices\":[{\"delta\":{\"role\":\"assistant\"}}]}\n\n",
        "data: {\"choices\":[{\"delta\":{\"content\":\"one \"}}]}\n\n",
        "data: {\"choices\":[{\"delta\":{\"content\":\" \"}}]}\r\n\r\n",
        "data: {\"choices\":[{\"delta\":{},\"finish_reason\":\"stop\"}]}\n\n",
        "data: {\"choices\":[{\"index\":1,\"delta\":7},null]}\n\n",
        "data: {\"usage\":{\"prompt_tokens\":1,\"completion_tokens\":18446744073709551615}}\n\n",
        "data: {\"error\":{\"code\":400}}\n\n",
        DONE,
        "event: x\n",
        "data:",
        "{}",
        "\u{feff}",
        "\n",
        "\r",
        "\0",
    ];

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 1_000,
            rng_seed: RngSeed::Fixed(1),
            ..ProptestConfig::default()
        })]

        #[test]
        fn any_stream_is_relayed_as_whole_and_bounded_events(pieces in vec(select(PIECES), 0..12)) {
            check(pieces.concat().as_bytes());
        }
    }
}
