//! The base model's default guidance, through every API.

use super::*;
use atelier_state::JobId;

const BASE: &str = "z-image@0123456789ab";
const JOBS: &str = "/api/v1/jobs";
const OPENAI: &str = "/v1/images/generations";
const SDAPI: &str = "/sdapi/v1/txt2img";

impl Door {
    /// Scale and negative prompt of the newest job, as stored.
    fn stored_guidance(&self) -> Option<(f32, String)> {
        let state = self.log.view.borrow().state.clone();
        let (_, job) = state.jobs().max_by_key(|(_, job)| job.sequence).expect("a job");
        let asked = spec_of(&job.submit);
        assert_eq!(asked.kind(), &*job.submit.kind);
        asked.into_wire().guidance.map(|guidance| (guidance.scale, guidance.negative_prompt))
    }
}

/// Sends a request to a new cluster with this model; returns the guidance of its job.
async fn guidance_of(model: &str, path: &str, mut body: Value) -> Option<(f32, String)> {
    let door = door().risen();
    door.with_worker_of(model);
    if body.get("inputs").is_none() {
        body["prompt"] = json!("a cat");
    }
    let mut view = door.log.view();
    let accepted = view.wait_for(|view| view.state.jobs().next().is_some());
    tokio::select! {
        told = door.post(path, &body) => assert!(told.status.is_success(), "{:?}", told.body),
        _ = accepted => {}
    }
    door.stored_guidance()
}

fn guided(scale: f32, negative_prompt: &str) -> Option<(f32, String)> {
    Some((scale, negative_prompt.to_owned()))
}

#[tokio::test]
async fn the_base_model_gets_default_guidance_unless_the_request_names_one() {
    let prompt = json!({ "name": "prompt", "datatype": "BYTES", "shape": [1], "data": ["a cat"] });
    for (path, body, expected) in [
        (JOBS, json!({}), guided(5.0, "")),
        (JOBS, json!({ "steps": 30 }), guided(5.0, "")),
        (JOBS, json!({ "guidance": 3 }), guided(3.0, "")),
        (JOBS, json!({ "guidance": 0 }), None),
        (OPENAI, json!({}), guided(5.0, "")),
        (OPENAI, json!({ "negative_prompt": "blurry" }), guided(5.0, "blurry")),
        (OPENAI, json!({ "guidance_scale": 3 }), guided(3.0, "")),
        (OPENAI, json!({ "guidance_scale": 0, "negative_prompt": "blurry" }), None),
        (SDAPI, json!({}), guided(5.0, "")),
        (SDAPI, json!({ "negative_prompt": "blurry" }), guided(5.0, "blurry")),
        (SDAPI, json!({ "cfg_scale": 4 }), guided(3.0, "")),
        (SDAPI, json!({ "cfg_scale": 1 }), None),
        (SDAPI, json!({ "cfg_scale": 0 }), None),
        ("/v2/models/z-image/infer", json!({ "inputs": [prompt] }), guided(5.0, "")),
    ] {
        assert_eq!(guidance_of(BASE, path, body.clone()).await, expected, "{path} {body}");
    }
    for path in [JOBS, OPENAI, SDAPI] {
        let turbo = guidance_of("z-image-turbo@0123456789ab", path, json!({})).await;
        assert_eq!(turbo, None, "{path}");
    }
}

#[tokio::test]
async fn a_retry_keeps_the_guidance_of_the_stored_job_and_a_batch_gets_the_default() {
    let door = door().risen();
    let by_key = wire::SubmitRequest { idempotency_key: "k".to_owned(), ..cat() };
    let by_id = wire::SubmitRequest { job_id: JobId(77).to_string(), ..cat() };
    for duplicate in [false, true] {
        for request in [&by_key, &by_id] {
            let reply = door.gateway.submit(Request::new(request.clone())).await;
            assert_eq!(reply.expect("accepted").get_ref().duplicate, duplicate);
        }
        assert_eq!(door.stored_guidance(), None);
        door.with_worker_of(BASE);
    }
    let batch = wire::SubmitBatchRequest { jobs: vec![cat()] };
    door.gateway.submit_batch(Request::new(batch)).await.expect("accepted");
    assert_eq!(door.stored_guidance(), guided(5.0, ""));
}
