//! `/sdapi` never drops a sampler, a ControlNet or an upscale silently.

use super::*;

const TXT2IMG: &str = "/sdapi/v1/txt2img";

fn request(mut body: Value) -> HttpRequest<Body> {
    body["prompt"] = json!("a cat");
    post(TXT2IMG, &body)
}

fn codes(response: &Told) -> Vec<String> {
    assert_eq!(response.status, StatusCode::OK, "{:?}", response.body);
    let warnings = response.json()["warnings"].as_array().expect("a list").clone();
    warnings.iter().map(|it| it["code"].as_str().expect("a code").to_owned()).collect()
}

/// Returns the job's parameters as the native API shows them, and the response's warnings.
async fn job_of(body: Value) -> (Value, Vec<String>) {
    let door = door().risen();
    door.with_worker();
    let codes = codes(&door.drawn(request(body)).await);
    assert_eq!(door.jobs(), 1);
    (door.get("/api/v1/jobs").await.json()["jobs"][0].clone(), codes)
}

#[tokio::test(start_paused = true)]
async fn a_reused_key_says_that_the_other_sampler_was_not_used() {
    let door = door().risen();
    let keyed =
        |name| with(request(json!({ "seed": 7, "sampler_name": name })), "idempotency-key", "k");
    assert_eq!(codes(&door.drawn(keyed("Euler")).await), [""; 0]);
    assert_eq!(codes(&door.drawn(keyed("DPM++ 2M")).await), ["sampling_needs_upgrade"]);
}

#[tokio::test(start_paused = true)]
async fn a_hires_request_that_is_retried_after_the_upgrade_finds_its_jobs() {
    let body = json!({ "seed": 7, "width": 64, "height": 64, "enable_hr": true });
    let keyed = || with(request(body.clone()), "idempotency-key", "k");
    let door = door();
    door.log.apply(&[Command::RaiseFeatures(RaiseFeatures { level: 14 })]);
    let first = door.drawn(keyed()).await;
    assert_eq!((first.status, door.jobs()), (StatusCode::OK, 2));
    let door = door.risen();
    let second = door.drawn(keyed()).await;
    assert_eq!((&second.json()["images"], door.jobs()), (&first.json()["images"], 2));
}

#[tokio::test(start_paused = true)]
async fn the_request_decides_the_noise_and_the_sampler() {
    let settings = json!({ "randn_source": "CPU" });
    let text = "a cat\nSteps: 3, Seed: 7, Size: 64x64";
    let (job, codes) = job_of(json!({ "infotext": text, "override_settings": settings })).await;
    assert_eq!((&job["noise"], codes.len()), (&json!("torch"), 0));
    let (job, codes) = job_of(json!({ "noise": "philox", "override_settings": settings })).await;
    assert_eq!((&job["noise"], codes), (&Value::Null, vec!["settings_ignored".to_owned()]));
    let (job, _) = job_of(json!({ "sampler_name": "", "sampler_index": "DPM++ 2M" })).await;
    assert_eq!(job["sampler"], "dpmpp_2m");
}

#[tokio::test(start_paused = true)]
async fn the_text_of_a_stretching_upscale_is_one_job_again() {
    let text = "a cat\nSteps: 3, Seed: 7, Size: 64x64, Hires resize: 128x64, Hires steps: 5, \
                Denoising strength: 0.33, Hires sampler: Euler";
    let (job, _) = job_of(json!({ "infotext": text })).await;
    assert_eq!((&job["upscale_width"], &job["upscale_height"]), (&json!(128), &json!(64)));
}

#[tokio::test(start_paused = true)]
async fn a_unit_that_cannot_be_applied_is_refused() {
    let unit = json!({ "model": "union", "hr_option": "Low res only" });
    for (script, cause) in [
        (json!([unit]), "args: expected a list"),
        (json!({ "units": [unit] }), "args: expected a list"),
        (json!({ "args": [unit] }), "expected the control image"),
    ] {
        let body = json!({ "enable_hr": true, "alwayson_scripts": { "controlnet": script } });
        let response = door().risen().send(request(body)).await;
        assert_eq!(response.status, StatusCode::UNPROCESSABLE_ENTITY);
        assert!(response.json().to_string().contains(cause), "{}", response.json());
    }
}
