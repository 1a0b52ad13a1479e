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
    session
        .push(&(tokens("a", &["x\n"]) + &stop("a") + DONE + &tokens("a", &["late"])))
        .expect("chunks");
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

#[test]
fn a_stream_and_a_buffered_response_are_complete_by_the_same_rule() {
    let ending = |reasons: Value| {
        let reasons = reasons.as_array().expect("a list").iter().enumerate();
        let choice = |(index, reason)| json!({ "index": index, "finish_reason": reason });
        json!({ "choices": reasons.map(choice).collect::<Value>() })
    };
    for (response, is_complete) in [
        (ending(json!(["stop", "repetition"])), true),
        (ending(json!(["stop", "abort"])), false),
        (ending(json!(["stop", null])), false),
        (ending(json!([])), false),
        (json!({ "error": "Unauthorized" }), false),
        (json!({ "object": "error", "code": 503 }), false),
    ] {
        let Session { mut transcript, mut out, .. } = Session::new(json!({}));
        let streamed = transcript.read(format!("data: {response}\n\n{DONE}").as_bytes(), &mut out);
        assert_eq!(streamed, crate::check_completion(response.to_string().as_bytes()));
        assert_eq!(
            (streamed.is_ok(), out.ends_with(DONE)),
            (is_complete, is_complete),
            "{response}"
        );
    }
}

#[test]
fn what_is_not_understood_passes_unchanged_and_is_not_continued() {
    let chunk =
        |fields| format!("data: {{{fields},\"created\":1,\"id\":\"a\",\"model\":\"smol\"}}\n\n");
    for unknown in [
        "event: status\ndata: searching\n\n".to_owned(),
        "data: {\"z\":1,\"a\":2}\n\n".to_owned(),
        chunk(r#""choices":[{"index":1,"delta":{"content":"y "}}]"#),
        chunk(r#""choices":[{"z":1.10,"delta":{"content":"y "}}]"#),
        chunk(r#""choices":[{"delta":{"content":[{"text":"y"}]}}]"#),
        chunk(r#""choices":[],"citations":["b"]"#),
    ] {
        let mut session = Session::new(json!({}));
        session.push(&(tokens("a", &["x\n"]) + &unknown)).expect("events");
        assert!(session.out.ends_with(&unknown), "{}", session.out);
        assert!(session.text().starts_with("x\n"));
        assert_eq!(session.next(), Next::Fail, "{unknown}");
    }
}

#[test]
fn progress_chunks_that_repeat_the_role_are_passed_on() {
    let chunk = json!({ "choices": [{ "delta": { "role": "assistant" } }], "prompt_progress": {} });
    let mut session = Session::new(json!({ "return_progress": true }));
    session.push(&format!("data: {chunk}\n\n").repeat(3)).expect("chunks");
    assert_eq!((session.chunks().len(), session.next()), (3, Next::Restart));
}

#[test]
fn the_token_limit_is_the_one_that_the_servers_apply() {
    for (limits, next) in [
        (json!({ "max_tokens": 1, "max_completion_tokens": 5 }), Next::Continue),
        (json!({ "max_tokens": 5, "max_completion_tokens": 2.0 }), Next::Finish),
        (json!({ "n_predict": 5 }), Next::Continue),
        (json!({ "n_predict": 5, "max_tokens": 2 }), Next::Fail),
    ] {
        let mut session = Session::new(limits.clone());
        session.push(&tokens("a", &["a", "b"])).expect("chunks");
        assert_eq!(session.next(), next, "{limits}");
    }
}

#[test]
fn a_text_completion_is_finished_when_each_prompt_is() {
    let mut session = Session::new(json!({ "messages": null, "prompt": ["a", "b"] }));
    for (index, next) in [(0, Next::Fail), (1, Next::Finish)] {
        let choice = json!({ "index": index, "text": "x", "finish_reason": "stop" });
        session.push(&event("a", choice)).expect("a chunk");
        assert_eq!(session.next(), next);
    }
}

/// Begins a stream whose server is asked for all counts.
fn metered(options: Value) -> Session {
    let mut session = Session::new(options);
    session.request.ask_for_usage(crate::UsageLevel::Continuous);
    let sent = session.begin().expect("a first attempt");
    assert_eq!(
        sent["stream_options"],
        json!({ "include_usage": true, "continuous_usage_stats": true })
    );
    session
}

fn counted(choices: Value, completion: u64) -> String {
    let usage = json!({ "prompt_tokens": 100, "completion_tokens": completion });
    format!("data: {}\n\n", json!({ "choices": choices, "usage": usage }))
}

#[test]
fn a_client_gets_only_the_counts_that_it_asked_for() {
    let text = counted(json!([{ "delta": { "content": "x" } }]), 2)
        + &counted(json!([{ "delta": {}, "finish_reason": "stop" }]), 3);
    for (options, last, expected, chunks) in [
        (json!(null), counted(json!([]), 3), vec![], 2),
        (json!({ "include_usage": true }), counted(json!([]), 3), vec![3], 3),
        (json!({ "include_usage": true }), String::new(), vec![3], 3),
        (
            json!({ "include_usage": true, "continuous_usage_stats": true }),
            String::new(),
            vec![2, 3],
            2,
        ),
    ] {
        let mut session = metered(json!({ "stream_options": options }));
        session.push(&format!("{text}{last}{DONE}")).expect("chunks");
        let sent = session.chunks();
        let counts = sent.iter().filter_map(|it| it["usage"]["completion_tokens"].as_u64());
        assert_eq!((counts.collect::<Vec<_>>(), sent.len()), (expected, chunks), "{options}");
        assert_eq!(session.transcript.total_tokens(), 103);
    }
}

#[test]
fn without_counts_the_last_chunk_has_the_finish_reason_and_the_timings() {
    let mut session = metered(json!({}));
    let last =
        json!({ "choices": [], "usage": { "prompt_tokens": 9 }, "timings": { "prompt_n": 9 } });
    session.push(&format!("{}data: {last}\n\n", stop("a"))).expect("chunks");
    let last = session.chunks().pop().expect("a chunk");
    assert_eq!(
        (&last["timings"]["prompt_n"], &last["choices"][0]["finish_reason"]),
        (&json!(9), &json!("stop"))
    );
    assert!(!session.out.contains("usage"));
}

#[test]
fn the_finish_reason_arrives_once_if_the_counts_never_do() {
    for rest in [DONE, ""] {
        let mut session = metered(json!({}));
        session.push(&(tokens("a", &["x "]) + &stop("a") + rest)).expect("chunks");
        if rest.is_empty() {
            assert_eq!(session.next(), Next::Finish);
            session.transcript.finish(&mut session.out);
        }
        assert_eq!((session.text().as_str(), session.out.matches("stop").count()), ("x ", 1));
        assert!(session.out.ends_with(DONE));
    }
}

#[test]
fn an_unfinished_stream_counts_its_prompt_and_the_output_of_each_attempt_once() {
    let mut session = metered(json!({}));
    session.push(&tokens("a", &["a", " b"])).expect("chunks");
    assert_eq!(session.transcript.total_tokens(), 4 + 2, "estimated");
    session.begin().expect("continued");
    session.push(&counted(json!([{ "delta": { "content": " c" } }]), 5)).expect("a chunk");
    assert_eq!(session.transcript.total_tokens(), 105);
    session.begin().expect("continued");
    session.push(&tokens("c", &[" d"])).expect("chunks");
    assert_eq!(session.transcript.total_tokens(), 106);
}

#[test]
fn a_stream_is_not_complete_without_a_choice_for_each_prompt() {
    let mut session = Session::new(json!({ "messages": null, "prompt": ["a", "b"] }));
    assert_eq!(session.push(&(stop("a") + DONE)), Err(StreamError::Failed));
    assert_eq!(session.next(), Next::Fail);
}
