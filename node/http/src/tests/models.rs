//! Model versions and rollouts, through every API.

use super::*;
use crate::Inference;
use atelier_proto::inference::v2 as inference;
use atelier_state::registry::{Blob, Manifest, NodeModels, ProbeRun, RolloutStep};
use atelier_state::{CancelCause, LogIndex};
use inference::grpc_inference_service_server::GrpcInferenceService;

const ROLLOUT: &str = "/api/v1/models/rollout";

fn manifest(content: u8) -> Manifest {
    let file =
        ("vae/model.safetensors".to_owned(), Blob { digest: Digest([content; 32]), bytes: 9 });
    Manifest::new("z-image-turbo", [file]).expect("a manifest")
}

/// A cluster whose one node serves `v1` and has the files of `v2`.
fn door_with_versions() -> Door {
    let door = door().risen();
    door.with_worker_of(manifest(1).label());
    for (name, content) in [("v1", 1), ("v2", 2)] {
        let (name, manifest, activates) = (name.to_owned(), manifest(content), content == 1);
        door.change_registry(RegistryChange::Add { name, manifest, activates });
    }
    let stored = [manifest(1).id(), manifest(2).id()].into();
    let models = NodeModels { own: Some(manifest(1)), stored, fault: None };
    door.change_registry(RegistryChange::Report(NodeId(1), Some(models)));
    door
}

impl Door {
    /// Waits until a job is queued, and returns it with the version that it names.
    async fn next_queued(&self) -> (JobId, Option<String>) {
        let mut view = self.log.view();
        let view = view.wait_for(|view| view.state.queued_count() > 0).await.expect("a log");
        let id = *view.state.queued().next().expect("a job").0;
        (id, view.state.job(id).expect("a job").submit.model.as_deref().map(str::to_owned))
    }

    /// Runs a request's job, and returns the version that the job named.
    async fn pinned_by<T>(&self, request: impl Future<Output = T>) -> (T, Option<String>) {
        let worker = async {
            let (_, pinned) = self.next_queued().await;
            self.complete(self.lease()).await;
            pinned
        };
        let both = async { tokio::join!(request, worker) };
        tokio::time::timeout(Duration::from_secs(60), both).await.expect("a job was accepted")
    }
}

fn native(version: &str) -> HttpRequest<Body> {
    post("/api/v1/jobs", &json!({ "prompt": "a cat", "wait": true, "model_version": version }))
}

fn openai(model: &str) -> HttpRequest<Body> {
    post("/v1/images/generations", &json!({ "prompt": "a cat", "model": model }))
}

fn sdapi(checkpoint: &str) -> HttpRequest<Body> {
    let settings = json!({ "sd_model_checkpoint": checkpoint });
    post("/sdapi/v1/txt2img", &json!({ "prompt": "a cat", "override_settings": settings }))
}

fn kserve(model: &str) -> HttpRequest<Body> {
    let prompt = json!({ "name": "prompt", "datatype": "BYTES", "shape": [1], "data": ["a cat"] });
    post(&format!("/v2/models/{model}/infer"), &json!({ "inputs": [prompt] }))
}

/// A request for each way to name a version.
fn requests_for(name: &str, manifest: &Manifest) -> Vec<HttpRequest<Body>> {
    let (label, id) = (manifest.label(), manifest.id().to_string());
    vec![
        native(name),
        native(&id),
        openai(name),
        openai(label),
        sdapi(name),
        sdapi(&format!("z-image-turbo [{}]", &id[..10])),
        kserve(label),
        kserve(&format!("z-image-turbo/versions/{name}")),
        kserve(&format!("z-image-turbo/versions/{}", &id[..12])),
    ]
}

#[tokio::test(start_paused = true)]
async fn every_api_advertises_the_active_version() {
    let door = door_with_versions();
    let (label, id) = (manifest(1).label().to_string(), manifest(1).id().to_string());
    // The node that started last does not decide.
    door.with_worker_of(manifest(3).label());
    assert_eq!(door.get("/api/v1/cluster").await.json()["model"], label);
    let listed = door.get("/v1/models").await.json();
    let names: Vec<_> =
        listed["data"].as_array().expect("a list").iter().map(|it| &it["id"]).collect();
    assert_eq!(names, ["z-image-turbo", &label, "v1"]);
    assert_eq!(door.get("/sdapi/v1/sd-models").await.json()[0]["hash"], id[..10]);
    assert_eq!(door.get("/v2/models/z-image-turbo").await.json()["versions"], json!([id[..12]]));
}

#[tokio::test(start_paused = true)]
async fn a_request_that_names_the_active_version_is_pinned_to_it() {
    let (door, active) = (door_with_versions(), manifest(1));
    for request in requests_for("v1", &active) {
        let path = request.uri().to_string();
        let (told, pinned) = door.pinned_by(door.send(request)).await;
        assert_eq!(told.status, StatusCode::OK, "{path}: {:?}", told.body);
        assert_eq!(pinned.as_deref(), Some(&**active.label()), "{path}");
        assert_eq!(told.header("x-model-version"), &**active.label(), "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_that_names_another_version_is_refused() {
    let door = door_with_versions();
    let title = "z-image-turbo [0123456789]";
    let unknown = [native("v9"), openai(manifest(9).label()), sdapi(title)];
    for request in requests_for("v2", &manifest(2)).into_iter().chain(unknown) {
        let path = request.uri().to_string();
        let told = door.send(request).await;
        assert!(told.status.is_client_error(), "{path}: {} {:?}", told.status, told.body);
    }
    assert_eq!(door.jobs(), 0);
}

#[tokio::test(start_paused = true)]
async fn names_that_are_not_versions_pin_nothing() {
    let door = door_with_versions();
    for request in [
        openai("dall-e-3"),
        openai("z-image-turbo"),
        sdapi("sd_xl_base_1.0.safetensors [31e35c80fc]"),
        kserve("z-image-turbo"),
        kserve("z-image-turbo/versions/1"),
    ] {
        let path = request.uri().to_string();
        let (told, pinned) = door.pinned_by(door.send(request)).await;
        assert_eq!((told.status, pinned), (StatusCode::OK, None), "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn kserve_over_grpc_pins_or_refuses_a_version() {
    let door = door_with_versions();
    let service = Inference::new(door.front.clone());
    let infer = |version: &str| {
        let prompt = inference::model_infer_request::InferInputTensor {
            name: "prompt".to_owned(),
            datatype: "BYTES".to_owned(),
            shape: vec![1],
            ..Default::default()
        };
        service.model_infer(Request::new(inference::ModelInferRequest {
            model_name: "z-image-turbo".to_owned(),
            model_version: version.to_owned(),
            inputs: vec![prompt],
            raw_input_contents: vec![Bytes::from_static(b"\x05\0\0\0a cat")],
            ..Default::default()
        }))
    };
    let (response, pinned) = door.pinned_by(infer("v1")).await;
    assert!(response.is_ok(), "{response:?}");
    assert_eq!(pinned.as_deref(), Some(&**manifest(1).label()));
    assert_eq!(infer("v2").await.expect_err("not active").code(), Code::NotFound);
}

#[tokio::test(start_paused = true)]
async fn a_job_whose_version_is_retired_reports_that() {
    let door = door_with_versions();
    let retire = async {
        let (job, _) = door.next_queued().await;
        let (context, job) =
            (atelier_api::RequestContext::new(Default::default()), job.to_string());
        door.gateway
            .jobs
            .cancel(&context, &job, CancelCause::VersionRetired)
            .await
            .expect("cancelled");
    };
    let (told, ()) = tokio::join!(door.send(native("v1")), retire);
    assert_eq!(told.status, StatusCode::CONFLICT);
    assert_eq!(told.json()["error"]["details"][0]["code"], "job_version_retired");
}

#[tokio::test(start_paused = true)]
async fn a_rollout_is_started_promoted_and_rolled_back() {
    let door = door_with_versions();
    let plan = json!({ "name": "v2", "share_percent": 25, "manual": true, "who": "ada" });
    let started = door.post(ROLLOUT, &plan).await.json();
    let rollout = &started["rollout"];
    assert_eq!((&rollout["phase"], &rollout["share_percent"]), (&json!("fetching"), &json!(25)));
    assert_eq!(door.get("/api/v1/trail").await.json()["records"][0]["who"], "ada");
    assert_eq!(door.post(ROLLOUT, &plan).await.status, StatusCode::CONFLICT, "one at a time");

    let number = rollout["number"].as_u64().expect("a number");
    let advance = |step| door.change_registry(RegistryChange::Advance(LogIndex(number), step));
    advance(RolloutStep::ChooseCanary(NodeId(1)));
    for content in [1, 2] {
        let (digest, media_type) = (Digest([content; 32]), "image/png".to_owned());
        let image = ArtifactRef { digest, bytes: 9, media_type, holders: vec![NodeId(1)] };
        door.with_worker_of(manifest(content).label());
        let run = ProbeRun { work: 1, images: vec![(image, 70); 4] };
        advance(RolloutStep::Probed(NodeId(1), manifest(content).id(), run));
    }
    let probe = &door.get("/api/v1/models").await.json()["rollout"]["probes"][0];
    assert_eq!(probe["candidate"]["url"], format!("/api/v1/artifacts/{}", Digest([2; 32])));

    let action = json!({ "rollout": number });
    let promoted = door.post("/api/v1/models/promote", &action).await.json();
    assert_eq!(promoted["rollout"]["phase"], "switching", "{promoted}");
    let ended = door.post("/api/v1/models/rollback", &action).await.json();
    assert_eq!(ended["rollout"]["phase"], "rolled_back", "{ended}");
    assert_eq!(ended["rollout"]["rollback"]["cause"], "requested");
}

#[tokio::test(start_paused = true)]
async fn a_dry_run_or_a_bad_request_starts_no_rollout() {
    let door = door_with_versions();
    let dry = door.post(ROLLOUT, &json!({ "name": "v2", "dry_run": true })).await.json();
    assert_eq!(dry["rollout"]["to"], manifest(2).id().to_string(), "{dry}");
    let plan = json!({ "name": "v2" });
    for (request, status) in [
        (post(ROLLOUT, &json!({})), 400),
        (post(ROLLOUT, &json!({ "name": "v2", "dryrun": true })), 400),
        (post(ROLLOUT, &json!({ "name": "v2", "share_percent": 101 })), 400),
        (post(ROLLOUT, &json!({ "name": "v9" })), 404),
        (post("/api/v1/models/rollback", &json!({})), 400),
        (with(post(ROLLOUT, &plan), "content-type", "text/plain"), 415),
        (with(post(ROLLOUT, &plan), "sec-fetch-site", "cross-site"), 403),
        (post("/api/v1/models", &plan), 405),
    ] {
        let told = door.send(request).await;
        assert_eq!(told.status, status, "{:?}", told.body);
    }
    assert_eq!(door.get("/api/v1/models").await.json()["rollout"], Value::Null);
}
