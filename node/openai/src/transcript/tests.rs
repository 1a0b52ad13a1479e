use super::*;
use crate::request::tests::chat;

/// A request, its transcript, and everything that the client has received.
struct Session {
    request: Request,
    transcript: Transcript,
    out: String,
}

impl Session {
    fn new(options: Value) -> Session {
        let request = chat(options);
        Session { transcript: Transcript::new(&request), request, out: String::new() }
    }

    fn begin(&mut self) -> Option<Value> {
        let body = self.transcript.begin(&self.request, "own", true)?;
        Some(serde_json::from_slice(&body).expect("JSON"))
    }

    fn push(&mut self, events: &str) -> Result<(), StreamError> {
        self.transcript.push(events.as_bytes(), &mut self.out)
    }

    fn next(&self) -> Next {
        self.transcript.next(&self.request)
    }

    fn chunks(&self) -> Vec<Value> {
        let data = self.out.lines().filter_map(|line| line.strip_prefix("data: "));
        data.filter_map(|data| serde_json::from_str(data).ok()).collect()
    }

    fn text(&self) -> String {
        let chunks = self.chunks();
        chunks.iter().filter_map(|it| it["choices"][0]["delta"]["content"].as_str()).collect()
    }
}

fn event(id: &str, choice: Value) -> String {
    format!("data: {}\n\n", json!({ "id": id, "created": 1, "model": "own", "choices": [choice] }))
}

fn tokens(id: &str, tokens: &[&str]) -> String {
    let role = event(id, json!({ "delta": { "role": "assistant", "content": null } }));
    let text = tokens.iter().map(|token| event(id, json!({ "delta": { "content": token } })));
    [role].into_iter().chain(text).collect()
}

fn stop(id: &str) -> String {
    event(id, json!({ "delta": {}, "finish_reason": "stop" }))
}

#[test]
fn a_stream_that_breaks_at_any_byte_is_joined_into_one_response() {
    let all = ["\n", "One", ",", " ", "2", ":\n", "\n", "猫", " ha", " ha", "\n"];
    let whole = all.concat();
    let first = tokens("a", &all) + &stop("a");
    for at in 0..=first.len() {
        let mut session = Session::new(json!({}));
        session.transcript.push(&first.as_bytes()[..at], &mut session.out).expect("chunks");
        if session.next() == Next::Finish {
            session.transcript.finish(&mut session.out);
        } else {
            // The second server's template trims the message.
            let body = session.begin().expect("a second attempt");
            let prefill = body["messages"][1]["content"].as_str().unwrap_or_default().trim_end();
            let rest = whole.strip_prefix(prefill).expect("a prefix");
            session.push(&(tokens("b", &[rest]) + &stop("b") + DONE)).expect("chunks");
        }
        assert_eq!(session.text(), whole, "broken at {at}");
        let chunks = session.chunks();
        assert!(chunks.iter().all(|it| it["id"] == chunks[0]["id"] && it["model"] == "smol"));
        for once in ["\"role\"", "\"stop\"", "[DONE]"] {
            assert_eq!(session.out.matches(once).count(), 1, "{once}, broken at {at}");
        }
    }
}

#[test]
fn limits_and_usage_count_the_tokens_of_every_attempt() {
    let mut session = Session::new(json!({ "max_completion_tokens": 10 }));
    session.push(&tokens("a", &["a", " ", "1", " "])).expect("chunks");
    assert_eq!(session.begin().expect("continued")["max_completion_tokens"], 7);
    session.push(&tokens("b", &[" b"])).expect("chunks");
    let body = session.begin().expect("continued");
    assert_eq!(body["max_completion_tokens"], 6);
    assert_eq!(body["messages"][1]["content"], "a 1 b");
    let usage = |prompt, completion, cached| {
        json!({
            "prompt_tokens": prompt, "completion_tokens": completion, "total_tokens": 26,
            "prompt_tokens_details": { "cached_tokens": cached },
        })
    };
    let last = json!({ "choices": [], "usage": usage(24, 2, 23) });
    session.push(&format!("data: {last}\n\n")).expect("a chunk");
    assert_eq!(session.chunks().last().expect("a chunk")["usage"], usage(20, 6, 20));
}

#[test]
fn a_response_that_reached_its_limit_is_finished_instead_of_continued() {
    let mut session = Session::new(json!({ "max_tokens": 2 }));
    session.push(&tokens("a", &["a", "b"])).expect("chunks");
    assert_eq!((session.next(), session.begin()), (Next::Finish, None));
    session.transcript.finish(&mut session.out);
    assert_eq!(session.chunks().last().expect("a chunk")["choices"][0]["finish_reason"], "length");
    assert!(session.out.ends_with(DONE));
}

#[test]
fn output_other_than_text_is_never_continued() {
    for delta in [json!({ "reasoning_content": "Hm" }), json!({ "tool_calls": [{ "index": 0 }] })] {
        let mut session = Session::new(json!({}));
        session.push(&event("a", json!({ "delta": delta }))).expect("a chunk");
        session.push(&tokens("a", &["Yes "])).expect("chunks");
        assert_eq!((session.next(), session.begin()), (Next::Fail, None));
        assert_eq!(session.text(), "Yes ");
    }
}

#[test]
fn several_choices_restart_before_any_text_and_finish_together() {
    let mut session = Session::new(json!({ "n": 2 }));
    session.push(&tokens("a", &[])).expect("a role");
    assert_eq!(session.begin().expect("restarted")["continue_final_message"], Value::Null);
    session.push(&(tokens("b", &["x"]) + &stop("b"))).expect("chunks");
    assert_eq!(session.next(), Next::Fail);
    session.push(&event("b", json!({ "index": 1, "finish_reason": "stop" }))).expect("a chunk");
    assert_eq!(session.next(), Next::Finish);
}

#[test]
fn a_server_that_cannot_continue_gets_no_body_after_text() {
    let Session { request, mut transcript, mut out } = Session::new(json!({}));
    assert!(transcript.begin(&request, "", false).is_some());
    transcript.push(tokens("a", &["x"]).as_bytes(), &mut out).expect("chunks");
    assert_eq!(transcript.begin(&request, "", false), None);
}

#[test]
fn held_whitespace_is_sent_before_done_and_nothing_after_it() {
    let mut session = Session::new(json!({}));
    session.push(&(tokens("a", &["x\n"]) + DONE + &tokens("a", &["late"]))).expect("chunks");
    assert_eq!(session.text(), "x\n");
    assert!(session.transcript.is_complete());
}

#[test]
fn a_bad_event_fails_the_attempt_after_the_text_before_it() {
    let rejection = json!({ "error": { "code": 400, "message": "too long" } });
    for (bad, error) in [
        (format!("data: {rejection}\n\n"), StreamError::Rejected(400, rejection)),
        ("data: {\"error\":{\"code\":429}}\n\n".to_owned(), StreamError::Failed),
        (event("a", json!({ "finish_reason": "abort" })), StreamError::Failed),
        ("data: 7\n\n".to_owned(), StreamError::Malformed),
        ("x".repeat(EVENT_BYTES_MAX + 1), StreamError::Malformed),
    ] {
        let mut session = Session::new(json!({}));
        assert_eq!(session.push(&(tokens("a", &["x"]) + &bad)), Err(error));
        assert_eq!((session.text().as_str(), session.next()), ("x", Next::Continue));
    }
}

#[test]
fn an_echo_fails_the_attempt_but_a_model_may_repeat_itself() {
    let mut session = Session::new(json!({}));
    session.push(&tokens("a", &["ha", " ha"])).expect("chunks");
    session.begin().expect("continued");
    assert_eq!(session.push(&tokens("b", &["ha ha!"])), Err(StreamError::Echoed));
    session.begin().expect("continued");
    session.push(&tokens("c", &[" ha", " ha"])).expect("chunks");
    assert_eq!(session.text(), "ha ha ha ha");
}
