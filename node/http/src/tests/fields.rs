//! A field of another product's API is applied, refused or named in a warning.

use super::*;

const OPENAI: &str = "/v1/images/generations";
const SDAPI: &str = "/sdapi/v1/txt2img";

/// Returns the job's parameters and the fields that have a warning.
async fn generate(path: &str, mut body: Value) -> (JobSpec, Vec<String>) {
    let door = door().risen();
    door.with_worker();
    body["prompt"] = body.get("prompt").cloned().unwrap_or(json!("a cat"));
    let response = door.drawn(post(path, &body)).await;
    assert_eq!(response.status, StatusCode::OK, "{:?}", response.body);
    let state = door.log.view.borrow().state.clone();
    let submit = &state.jobs().next().expect("a job").1.submit;
    let warnings = response.json()["warnings"].as_array().expect("a list").clone();
    let fields = warnings.iter().map(|it| it["field"].as_str().expect("a name").to_owned());
    (spec_of(submit), fields.collect())
}

#[tokio::test(start_paused = true)]
async fn only_unknown_fields_that_may_change_the_image_are_reported() {
    let body =
        json!({ "shift": 0, "new": false, "empty": [], "save_images": true, "clip_skip": 1 });
    assert_eq!(generate(SDAPI, body).await.1, ["new"]);
    assert_eq!(generate(SDAPI, json!({ "clip_skip": 2 })).await.1, ["clip_skip"]);
    assert_eq!(generate(OPENAI, json!({ "flow_shift": 3, "user": "a" })).await.1, ["flow_shift"]);
    assert!(generate(OPENAI, json!({ "lora": {}, "loras": "" })).await.1.is_empty());
    let many: Value = (0..100).map(|at| (format!("x{at}"), json!(1))).collect();
    assert_eq!(generate(OPENAI, many).await.1.len(), 9);
}

#[tokio::test(start_paused = true)]
async fn other_spellings_are_applied_unless_they_disagree() {
    let (job, warned) = generate(SDAPI, json!({ "sample_steps": 3, "batch_count": 2 })).await;
    assert_eq!((job.steps, job.images, warned.len()), (3, 2, 0));
    let (job, warned) = generate(OPENAI, json!({ "num_inference_steps": 3, "steps": 4 })).await;
    assert_eq!((job.steps, warned), (3, vec!["steps".to_owned()]));
}

#[tokio::test(start_paused = true)]
async fn a_block_in_the_prompt_fills_only_what_the_request_leaves_out() {
    let block = json!({ "seed": 7, "sample_params": { "sample_steps": 50 } });
    let prompt = format!("a cat<sd_cpp_extra_args>{block}</sd_cpp_extra_args>");
    let (job, warned) = generate(OPENAI, json!({ "prompt": prompt, "steps": 3 })).await;
    assert_eq!((job.prompt.as_str(), job.seed, job.steps), ("a cat", 7, 3));
    assert_eq!(warned, ["prompt"]);
}

#[tokio::test(start_paused = true)]
async fn a_retry_of_a_job_that_kept_its_syntax_is_that_job() {
    let door = door().risen();
    let send = async |prompt: &str, is_raw: bool| {
        let body = json!({ "prompt": prompt, "raw_prompt": is_raw });
        door.send(with(post("/api/v1/jobs", &body), "idempotency-key", "k")).await
    };
    let first = send("a (red:1.2) cat", true).await.json();
    assert_eq!(send("a (red:1.2) cat <lora:ink:0>", false).await.json()["id"], first["id"]);
    assert_eq!(send("a (red:1.3) cat", false).await.status, StatusCode::UNPROCESSABLE_ENTITY);
}

#[test]
fn a_body_may_have_a_byte_order_mark() {
    let text = "\u{feff}{\"prompt\": \"猫\"}";
    let utf16 = |unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect::<Vec<_>>();
    for body in [text.into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
        let mut fields = crate::fields::Fields::read(&body).expect("an object");
        assert_eq!(fields.text("prompt").as_deref(), Some("猫"));
    }
}
