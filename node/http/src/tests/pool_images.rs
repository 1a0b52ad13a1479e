//! Requests whose model is a pool, or another product's model, through every API.

use super::input_images::edit;
use super::*;
use atelier_engine::pool::images_of;
use atelier_state::pools::{PoolChange, Protocol};
use atelier_state::{SetSettings, Submit};

const JOBS: &str = "/api/v1/jobs";
const GENERATIONS: &str = "/v1/images/generations";
const ID: &str = "01K9ZJ4Q4Y8V0N5T2M7R3X6B1C";
const WORKER: NodeId = NodeId(2);

/// A cluster with the built-in model, the ComfyUI pool `studio`, and the pool `fast`.
fn door_with_pools() -> Door {
    let door = door().risen();
    door.with_worker();
    let register = RegisterNode {
        node: WORKER,
        address: "http://127.0.0.1:2".to_owned(),
        incarnation: 1,
        slots: 1,
        class: "upstream/sglang".to_owned(),
        model: "flux@01".to_owned(),
        witness: false,
        serves: Some("fast".into()),
    };
    let studio = PoolChange::Add("studio".to_owned(), Protocol::ComfyUi, Default::default());
    let changes = [PoolChange::Register(register, Protocol::OpenAiImages), studio];
    assert_eq!(door.log.apply(&changes.map(Command::pools)).replies, [Reply::Done, Reply::Done]);
    door
}

impl Door {
    /// Sends a request while the pool's worker runs one job, which it returns too.
    async fn in_pool(&self, request: HttpRequest<Body>) -> (Told, Submit, wire::PoolImages) {
        let worker = async {
            let mut view = self.log.view();
            let queued = view.wait_for(|view| view.state.queue_counts(Some("fast")).queued > 0);
            let state = queued.await.expect("the log lives").state.clone();
            let submit = &state.queued_in(Some("fast")).next().expect("a job").1.submit;
            let assign = Command::Assign(Assign { job: submit.job, node: WORKER, incarnation: 1 });
            let Reply::Assigned { token } = self.log.apply(&[assign]).replies.remove(0) else {
                panic!("the slot is free");
            };
            let png = crate::png_of_tests(32, 16);
            let (bytes, media_type) = (png.len() as u64, "image/png".to_owned());
            let digest = self.gateway.artifact_store().put(png).await.expect("it is stored");
            let artifacts =
                vec![ArtifactRef { digest, bytes, media_type, holders: vec![NodeId(1)] }];
            let (job, warnings) = (submit.job, Vec::new());
            let complete = Complete { job, token, artifacts, finished_ms: 1, warnings };
            self.log.apply(&[Command::Complete(complete)]);
            Submit::clone(submit)
        };
        let both = async { tokio::join!(Box::pin(self.send(request)), worker) };
        let ended = tokio::time::timeout(Duration::from_secs(60), both).await;
        let (told, submit) = ended.expect("the pool gets a job");
        assert!(told.status.is_success(), "{:?}", told.body);
        let parameters = images_of(&submit.kind, &submit.parameters).expect("a pool's parameters");
        (told, submit, parameters)
    }
}

fn kserve(model: &str) -> HttpRequest<Body> {
    let prompt = json!({ "name": "prompt", "datatype": "BYTES", "shape": [1], "data": ["a cat"] });
    post(&format!("/v2/models/{model}/infer"), &json!({ "inputs": [prompt] }))
}

fn native(model: &str) -> HttpRequest<Body> {
    post(JOBS, &json!({ "prompt": "a cat", "model_version": model, "wait": true }))
}

fn openai(model: &str) -> HttpRequest<Body> {
    post(GENERATIONS, &json!({ "prompt": "a cat", "model": model }))
}

fn warned(told: &Told) -> Vec<String> {
    let field = |it: &Value| it["field"].as_str().expect("a field").to_owned();
    told.json()["warnings"].as_array().expect("a list").iter().map(field).collect()
}

#[tokio::test(start_paused = true)]
async fn every_api_sends_a_job_to_the_pool_without_the_built_in_defaults() {
    let door = door_with_pools();
    for request in [native("fast"), openai("fast"), kserve("fast")] {
        let (told, submit, parameters) = door.in_pool(request).await;
        assert_eq!((told.header("x-model-version"), submit.model), ("fast", None));
        let seed = parameters.image.as_ref().expect("present").seed;
        let image =
            wire::TextToImage { prompt: "a cat".into(), seed, images: 1, ..Default::default() };
        assert_eq!(parameters, wire::PoolImages { image: Some(image), ..Default::default() });
    }
    let stream =
        json!({ "prompt": "a cat", "model": "fast", "stream": true, "output_format": "jpeg" });
    let (told, ..) = door.in_pool(post(GENERATIONS, &stream)).await;
    assert!(String::from_utf8_lossy(&told.body).contains("\"b64_json\":\"/9j/"), "{:?}", told.body);
}

#[tokio::test(start_paused = true)]
async fn scales_and_prompts_are_stored_as_sent_and_the_rest_is_reported() {
    use base64::Engine as _;
    let body = json!({
        "model": "fast", "prompt": "a (red:1.2) cat", "negative_prompt": "fog", "seed": 7,
        "guidance_scale": 0, "true_cfg_scale": 4, "sampler": "lcm", "perf_dump_path": "dump",
    });
    let (told, _, parameters) = door_with_pools().in_pool(post(GENERATIONS, &body)).await;
    assert_eq!((parameters.guidance_scale, parameters.true_cfg_scale), (Some(0.0), Some(4.0)));
    let image = parameters.image.expect("present");
    assert_eq!((image.prompt.as_str(), image.seed, image.sampling), ("a (red:1.2) cat", 7, None));
    assert_eq!(image.guidance.expect("present").negative_prompt, "fog");
    assert_eq!(warned(&told), ["perf_dump_path", "sampler", "prompt"]);
    let unchanged = base64::engine::general_purpose::STANDARD.encode(crate::png_of_tests(32, 16));
    assert_eq!(told.json()["data"][0]["b64_json"], unchanged);
}

#[tokio::test(start_paused = true)]
async fn an_edit_names_its_input_image() {
    let png = crate::png_of_tests(128, 64);
    let parts = [("prompt", &b"a cat"[..]), ("model", b"fast"), ("image", &png)];
    let (_, submit, parameters) = door_with_pools().in_pool(edit(&parts, "b")).await;
    let image = parameters.image.expect("present");
    assert_eq!((image.width, image.height, image.steps), (128, 64, 0));
    let inputs = atelier_engine::text_to_image::pictures_of(&submit.kind, &submit.parameters);
    assert_eq!(inputs.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn what_a_pool_cannot_apply_is_refused() {
    let door = door_with_pools();
    for (field, value, text) in [
        ("loras", json!([{ "name": "ink" }]), "loras: "),
        ("upscale", json!(2), "upscale: "),
        ("width", json!(64), "both width and height"),
        ("count", json!(11), "expected 1 to 10"),
        ("guidance", json!(-1), "guidance -1"),
    ] {
        let body = json!({ "prompt": "a cat", "model_version": "fast", field: value });
        let told = door.post(JOBS, &body).await;
        assert!(String::from_utf8_lossy(&told.body).contains(text), "{:?}", told.body);
    }
    assert_eq!(door.jobs(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_retry_and_a_batch_find_the_first_job() {
    let door = door_with_pools();
    let body = json!({ "prompt": "a cat", "model_version": "fast", "id": ID });
    assert_eq!(door.post(JOBS, &body).await.json()["pool"], "fast");
    assert_eq!(door.post(JOBS, &body).await.header("idempotent-replayed"), "true");
    let built_in = door.post(JOBS, &json!({ "prompt": "a cat", "id": ID })).await;
    assert_eq!(built_in.status, StatusCode::UNPROCESSABLE_ENTITY);

    let image = wire::TextToImage { prompt: "a cat".into(), ..Default::default() };
    let job = |job_id: &str| wire::SubmitRequest {
        job_id: job_id.to_owned(),
        model_version: "fast".to_owned(),
        random_seed: true,
        parameters: Some(wire::submit_request::Parameters::TextToImage(image.clone())),
        ..Default::default()
    };
    let batch = Request::new(wire::SubmitBatchRequest { jobs: vec![job(ID), job("")] });
    let outcomes = Atelier::submit_batch(&*door.gateway, batch).await.expect("a reply");
    let is_duplicate = |it: wire::BatchOutcome| match it.outcome {
        Some(wire::batch_outcome::Outcome::Accepted(reply)) => reply.duplicate,
        other => panic!("{other:?}"),
    };
    let duplicates = outcomes.into_inner().outcomes.into_iter().map(is_duplicate);
    assert_eq!(Vec::from_iter(duplicates), [true, false]);
    assert_eq!(door.get("/api/v1/scaling?pool=fast").await.json()["jobs_waiting"], 2);
    assert_eq!(door.get("/api/v1/scaling").await.json()["jobs_waiting"], 0);
    assert_eq!(door.get("/api/v1/scaling?pool=slow").await.status, StatusCode::NOT_FOUND);
}

#[tokio::test(start_paused = true)]
async fn only_its_tenants_see_and_use_a_pool() {
    let door = door_with_pools();
    let settings = door.log.view.borrow().state.settings().clone();
    let changes = settings.list_changes("pools.tenants.fast", &["acme"]).expect("a list");
    let (expected_version, author) = (settings.version(), Default::default());
    door.log.apply(&[Command::SetSettings(SetSettings { expected_version, changes, author })]);
    for (tenant, is_listed) in [("acme", true), ("beta", false)] {
        let list = HttpRequest::get("/v1/models").body(Body::empty()).expect("a request");
        let listed = door.send(with(list, "x-tenant", tenant)).await.json().to_string();
        assert_eq!((listed.contains("\"fast\""), listed.contains("studio")), (is_listed, false));
    }
    assert_eq!(door.send(openai("fast")).await.status, StatusCode::FORBIDDEN);
    door.in_pool(with(openai("fast"), "x-tenant", "acme")).await;
}

#[tokio::test(start_paused = true)]
async fn another_model_is_refused_or_reported() {
    let door = door_with_pools();
    let settings = json!({ "sd_model_checkpoint": "studio" });
    let webui = post("/sdapi/v1/txt2img", &json!({ "prompt": "a", "override_settings": settings }));
    for request in [native("studio"), openai("studio"), kserve("studio"), webui] {
        let told = door.send(request).await;
        let has_remedy = String::from_utf8_lossy(&told.body).contains("atelier workflow run");
        assert!(told.status.is_client_error() && has_remedy, "{:?}", told.body);
    }
    assert_eq!(door.jobs(), 0);
    for (model, fields) in [("dall-e-3", 1), ("Tongyi-MAI/Z-Image-Turbo", 0), ("z-image", 1)] {
        assert_eq!(warned(&door.drawn(openai(model)).await), vec!["model"; fields], "{model}");
    }
}

#[tokio::test(start_paused = true)]
async fn kserve_reports_another_model_while_none_is_loaded() {
    let door = door().risen();
    let request = Box::pin(door.send(kserve("flux")));
    let worker = async {
        drop(door.log.view().wait_for(|view| view.state.queued_count() > 0).await);
        door.with_worker().complete(door.lease()).await;
    };
    let (told, ()) = tokio::join!(request, worker);
    assert!(told.json()["parameters"]["warnings"].to_string().contains("model_replaced"));
}

#[tokio::test(start_paused = true)]
async fn a_versions_exact_name_wins_over_a_pool() {
    use atelier_state::registry::{Blob, Manifest};
    let door = door_with_pools();
    let file = ("vae/model.safetensors".to_owned(), Blob { digest: Digest([1; 32]), bytes: 9 });
    let manifest = Manifest::new("z-image-turbo", [file]).expect("a manifest");
    door.change_registry(RegistryChange::Add { name: "fast".into(), manifest, activates: true });
    let told = door.post(JOBS, &json!({ "prompt": "a cat", "model_version": "fast" })).await;
    assert_eq!(told.status, StatusCode::ACCEPTED, "{:?}", told.body);
    assert_eq!(door.log.view.borrow().state.queue_counts(None).queued, 1);
}
