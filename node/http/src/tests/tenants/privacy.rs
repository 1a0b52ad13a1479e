//! Hidden prompts, signed event streams and private LoRAs.

use super::workflows::{with_pool, workflow};
use super::*;
use crate::tests::loras::files;

fn has(bytes: &[u8], part: &str) -> bool {
    // EXIF has its text in UTF-16.
    String::from_utf8_lossy(bytes).replace('\0', "").contains(part)
}

impl Door {
    async fn set_value(&self, key: &str, value: Value) {
        let response = self.configure(json!({ key: value })).await;
        assert_eq!(response.status, StatusCode::OK, "{:?}", response.body);
    }

    /// Returns an image of "a cat" from each route that adds its parameters.
    async fn delivered_cats(&self) -> Vec<Vec<u8>> {
        let (job, mut images) = (self.adas_job().await, Vec::new());
        for format in ["png", "jpeg", "webp"] {
            let url = format!("{}&format={format}", text(&job["images"][0]["url"]));
            images.push(self.get(&url).await.body.to_vec());
        }

        let prompt =
            json!({ "name": "prompt", "datatype": "BYTES", "shape": [1], "data": ["a cat"] });
        for (path, body, pointer) in [
            (
                GENERATIONS,
                json!({ "prompt": "a cat", "response_format": "b64_json" }),
                "/data/0/b64_json",
            ),
            (TXT2IMG, a_cat(), "/images/0"),
            ("/v2/models/z-image-turbo/infer", json!({ "inputs": [prompt] }), "/outputs/0/data/0"),
        ] {
            let response = self.drawn(by(ADA, post(path, &body))).await.json();
            images.push(STANDARD.decode(text(response.pointer(pointer).expect(path))).expect(path));
        }
        images
    }

    /// Cancels a new job of Ada's, and returns its URL for events.
    async fn events_url(&self, path: &str, body: &Value) -> String {
        let job = self.post_as(ADA, path, body).await.json();
        self.send(by(ADA, empty("DELETE", &format!("{JOBS}/{}", text(&job["id"]))))).await;
        text(&job["events_url"]).to_owned()
    }
}

fn with_loras() -> Door {
    let door = closed();
    for name in ["ada/brand", "ink"] {
        door.change_registry(RegistryChange::SetLora(name.to_owned(), Some(files(name))));
    }
    door
}

#[tokio::test]
async fn one_setting_keeps_the_prompt_out_of_every_image() {
    let door = closed();
    assert!(door.delivered_cats().await.iter().all(|image| has(image, "a cat")));

    door.set_value("images.hide_prompts", json!(true)).await;
    for image in door.delivered_cats().await {
        assert!(atelier_imaging::decode(&image).is_ok() && !has(&image, "a cat"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_signed_stream_has_no_webhook_and_no_hidden_prompt() {
    let door = with_pool().await;
    door.set_value("webhooks.allow", json!(["https://shop.test"])).await;
    let body = json!({
        "prompt": "a cat", "guidance": 2, "negative_prompt": "a dog", "webhook": "https://shop.test/hook",
    });
    let signed = door.events_url(JOBS, &body).await;
    let shown = |events: Told| ["shop.test", "a cat", "a dog"].map(|it| has(&events.body, it));
    assert_eq!(shown(door.get(&signed).await), [false, true, true]);

    door.set_value("images.hide_prompts", json!(true)).await;
    for header in ["", "Bearer sk-anything"] {
        let events = door.send(with(empty("GET", &signed), "authorization", header)).await;
        assert!(has(&events.body, "event: cancelled"));
        assert_eq!(shown(events), [false; 3]);
    }
    let path = signed.split_once('?').expect("a signature").0;
    assert_eq!(shown(door.get_as(ADA, path).await), [true; 3]);

    let signed = door.events_url("/api/v1/workflows", &workflow("a cat")).await;
    let events = door.get(&signed).await.body;
    assert!(
        has(&events, "event: cancelled") && !has(&events, "a cat") && !has(&events, "/workflow")
    );
}

#[tokio::test(start_paused = true)]
async fn only_its_tenants_and_operators_see_a_private_lora() {
    let door = with_loras();
    door.set_value("loras.tenants.ada/brand", json!(["ada"])).await;
    for path in ["/api/v1/loras", "/sdapi/v1/loras", "/api/v1/capabilities"] {
        for (user, sees) in [(ADA, true), (BOB, false), (ROOT, true)] {
            let list = door.get_as(user, path).await.body;
            assert_eq!([has(&list, "brand"), has(&list, "ink")], [sees, true], "{path} {user:?}");
        }
    }

    door.set_value("loras.tenants.ada/brand", json!(["*"])).await;
    assert!(has(&door.get_as(BOB, "/api/v1/loras").await.body, "brand"));
}

#[tokio::test(start_paused = true)]
async fn to_other_tenants_a_private_lora_is_like_a_missing_one() {
    let (door, without) = (with_loras(), with_loras());
    door.set_value("loras.tenants.ada/brand", json!(["ada"])).await;
    without.change_registry(RegistryChange::SetLora("ada/brand".to_owned(), None));

    let hashes = format!("a cat\nSteps: 8, Seed: 1, Lora hashes: \"brand: {}\"", "0".repeat(64));
    let mut requests = vec![("/api/v1/parameters", json!({ "text": hashes }))];
    let digest = files("ada/brand").weights.digest.to_string();
    for name in ["ada/brand", "BRAND", "loras/ada/brand.safetensors", "unknown", &digest] {
        let tagged = json!({ "prompt": format!("a cat <lora:{name}>") });
        requests.extend([JOBS, GENERATIONS, TXT2IMG].map(|path| (path, tagged.clone())));
        requests.push((JOBS, json!({ "prompt": "a cat", "loras": [{ "name": name }] })));
    }
    for (path, body) in requests {
        let response = door.post_as(BOB, path, &body).await;
        assert_ne!(response.status, StatusCode::NOT_FOUND, "{path}");
        assert_eq!(response.body, without.post_as(BOB, path, &body).await.body, "{path} {body}");
    }
    assert_eq!(door.jobs(), 0);

    let own = door.post_as(ADA, JOBS, &json!({ "prompt": "a cat <lora:brand>" })).await;
    assert_eq!(own.status, StatusCode::ACCEPTED);
}

#[tokio::test(start_paused = true)]
async fn a_failed_job_is_not_retried_with_a_lora_that_has_become_private() {
    let door = with_loras();
    door.post_as(BOB, JOBS, &json!({ "prompt": "a cat <lora:BRAND>" })).await;
    let (job, token) = door.with_worker().lease();
    let error = "it failed".to_owned();
    let fail = atelier_state::Fail { job, token, error, permanent: true, finished_ms: 1 };
    door.log.apply(&[Command::Fail(fail)]);

    for (tenant, jobs) in [("ada", 1), ("bob", 2)] {
        door.set_value("loras.tenants.ada/brand", json!([tenant])).await;
        let response = door.send(by(BOB, empty("POST", &format!("{JOBS}/{job}/retry")))).await;
        assert_eq!((door.jobs(), has(&response.body, "lora_unknown")), (jobs, jobs == 1));
    }
}
