//! LoRAs, through the dialects that name them.

use super::*;
use atelier_engine::text_to_image::lora_files_to_wire;
use atelier_state::registry::{Blob, LoraFiles};

const JOBS: &str = "/api/v1/jobs";
const DRAW: &str = "/sdapi/v1/txt2img";

pub(super) fn files(name: &str) -> LoraFiles {
    let weights = Blob { digest: Digest(blake3::hash(name.as_bytes()).into()), bytes: 100 };
    LoraFiles { weights, config: None }
}

/// A cluster with two registered LoRAs.
fn door_with_loras() -> Door {
    let door = door().risen();
    for name in ["ink", "oil"] {
        door.change_registry(RegistryChange::SetLora(name.to_owned(), Some(files(name))));
    }
    door
}

impl Door {
    /// What the newest job asks for.
    fn asked(&self) -> JobSpec {
        let state = self.log.view.borrow().state.clone();
        let (_, job) = state.jobs().max_by_key(|(_, job)| job.sequence).expect("a job");
        spec_of(&job.submit)
    }
}

fn lora(name: &str, weight: f64) -> wire::Lora {
    wire::Lora { name: name.to_owned(), weight, files: Some(lora_files_to_wire(files(name))) }
}

#[tokio::test]
async fn a_job_names_loras_and_is_another_one_with_others() {
    let door = door_with_loras();
    let told = door.get("/api/v1/cluster").await.json();
    assert_eq!(told["takes"]["loras"], json!(["ink", "oil"]));
    let body = |loras: Value| json!({ "prompt": "a cat", "seed": 7, "loras": loras });
    let call = |loras: Value| with(post(JOBS, &body(loras)), "idempotency-key", "k");
    let asked = json!([{ "name": "ink", "weight": 0.8 }, { "name": "oil" }]);
    let told = door.send(call(asked.clone())).await;
    assert_eq!(told.status, StatusCode::ACCEPTED, "{:?}", told.body);
    let as_told = json!([{ "name": "ink", "weight": 0.8 }, { "name": "oil", "weight": 1.0 }]);
    assert_eq!(told.json()["loras"], as_told);
    assert_eq!(door.asked().loras, [lora("ink", 0.8), lora("oil", 1.0)]);
    let written = json!({ "prompt": "a cat <lora:ink:0.8> <lora:oil>", "seed": 7 });
    let written = door.send(with(post(JOBS, &written), "idempotency-key", "k")).await;
    assert_eq!(written.header("x-job-id"), told.header("x-job-id"), "{:?}", written.body);

    let again = door.send(call(asked)).await;
    assert_eq!(again.header("idempotent-replayed"), "true");
    for other in [json!([{ "name": "ink", "weight": 0.7 }, { "name": "oil" }]), json!([])] {
        let told = door.send(call(other)).await;
        assert_eq!(told.status, StatusCode::UNPROCESSABLE_ENTITY, "{:?}", told.body);
    }
    assert_eq!(door.jobs(), 1);
}

#[tokio::test]
async fn loras_that_are_not_there_or_out_of_range_are_refused() {
    let door = door_with_loras();
    let refused = async |loras: Value, part: &str| {
        let told = door.post(JOBS, &json!({ "prompt": "a cat", "loras": loras })).await;
        let text = String::from_utf8_lossy(&told.body).into_owned();
        assert_eq!(told.status, StatusCode::BAD_REQUEST, "{text}");
        assert!(text.contains(part), "{text}");
    };
    refused(json!([{ "name": "pixel" }]), "ink, oil").await;
    refused(json!([{ "name": "ink", "weight": 0 }]), "and not 0").await;
    refused(json!([{ "name": "ink", "weight": 11 }]), "expected -10 to 10").await;
    refused(json!(vec![json!({ "name": "ink" }); 5]), "5 LoRAs, at most 4").await;
    for shape in [json!("ink"), json!(["ink"]), json!([{ "name": "ink", "strength": 1 }])] {
        refused(shape, "loras: expected a list such as").await;
    }
    assert_eq!(door.jobs(), 0);
    let body = json!({ "prompt": "a cat", "loras": [{ "name": "pixel" }] });
    let old = super::door().post(JOBS, &body).await;
    assert_eq!(old.status, StatusCode::CONFLICT);
    assert!(
        String::from_utf8_lossy(&old.body).contains("a LoRA needs a cluster of feature level 5")
    );
}

#[tokio::test(start_paused = true)]
async fn the_webui_names_them_in_the_prompt_and_reads_them_there_again() {
    let door = door_with_loras();
    let listed = door.get("/sdapi/v1/loras").await.json();
    assert_eq!((&listed[0]["name"], &listed[1]["alias"]), (&json!("ink"), &json!("oil")));
    assert_eq!(listed[0]["path"], "loras/ink.safetensors");
    let body = json!({ "prompt": "a cat <lora:ink:0.8>", "seed": 7, "steps": 4 });
    let told = door.drawn(post(DRAW, &body)).await;
    assert_eq!(told.status, StatusCode::OK, "{:?}", told.body);
    let asked = door.asked();
    assert_eq!((&*asked.prompt, &asked.loras[..]), ("a cat", &[lora("ink", 0.8)][..]));
    let answer = told.json();
    let info: Value = serde_json::from_str(answer["info"].as_str().expect("text")).expect("JSON");
    assert_eq!(info["prompt"], "a cat <lora:ink:0.8>");
    let infotext = info["infotexts"][0].as_str().expect("text");
    assert!(infotext.starts_with("a cat <lora:ink:0.8>\nSteps: 4"), "{infotext}");

    // Pictures of tests are smaller than any that may be asked for.
    let body = json!({ "infotext": infotext, "width": 64, "height": 64 });
    let told = door.drawn(post(DRAW, &body)).await;
    assert_eq!(told.status, StatusCode::OK, "{:?}", told.body);
    assert_eq!(door.asked().loras, asked.loras);
    let told = door.post(DRAW, &json!({ "prompt": "a cat <lora:pixel:1>" })).await;
    assert_eq!(told.status, StatusCode::UNPROCESSABLE_ENTITY, "{:?}", told.body);
    let told = door.post(DRAW, &json!({ "prompt": "a cat <lora:ink:much>" })).await;
    assert_eq!(told.json()["detail"][0]["loc"], json!(["body", "prompt"]));
}

#[tokio::test]
async fn a_lora_is_listed_as_soon_as_it_is_registered() {
    let door = door_with_loras();
    door.change_registry(RegistryChange::SetLora("ash".to_owned(), Some(files("ash"))));
    assert_eq!(door.post("/sdapi/v1/refresh-loras", &json!({})).await.status, StatusCode::OK);
    assert_eq!(door.get("/sdapi/v1/loras").await.json()[0]["name"], "ash");
    let digest = files("ash").weights.digest.to_string();
    assert_eq!(
        door.get("/api/v1/loras?refresh=true").await.json()["loras"][0],
        json!({
            "name": "ash", "registered": true, "digest": digest, "bytes": 100, "nodes": [],
            "trigger_words": [],
        })
    );
}
