//! What keeps one tenant from burdening or counting another, in every API.

use super::*;
use atelier_state::{SetSettings, SettingChange, SettingValue};

impl Door {
    fn set(&self, key: &str, number: u64) {
        let changes =
            vec![SettingChange { key: key.into(), value: Some(SettingValue::Number(number)) }];
        let expected_version = self.gateway.replica.view().state.settings_version();
        let set = SetSettings { expected_version, changes, author: Author::default() };
        let reply = self.log.apply(&[Command::SetSettings(set)]).replies.remove(0);
        assert!(!matches!(reply, Reply::Refused(_)), "{reply:?}");
    }
}

/// Returns a PNG of noise, which takes three bytes a pixel.
fn noise(side: u32, seed: u8) -> Bytes {
    let mut state = u64::from(seed) + 1;
    let mut next = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 56) as u8
    };
    let mut bytes = Vec::new();
    let mut encoder = png::Encoder::new(&mut bytes, side, side);
    encoder.set_color(png::ColorType::Rgb);
    let mut writer = encoder.write_header().expect("a header");
    writer.write_image_data(&Vec::from_iter((0..3 * side * side).map(|_| next()))).expect("pixels");
    writer.finish().expect("an end");
    bytes.into()
}

/// Returns a request with an inline image for each API.
fn with_image(png: &Bytes) -> [(&'static str, Value); 3] {
    let image = STANDARD.encode(png);
    let url = format!("data:image/png;base64,{image}");
    [
        (JOBS, json!({ "prompt": "a cat", "image": image, "wait": true })),
        ("/v1/images/edits", json!({ "prompt": "a cat", "image": url })),
        ("/sdapi/v1/img2img", json!({ "init_images": [image], "width": 448, "height": 448 })),
    ]
}

#[tokio::test(start_paused = true)]
async fn every_way_to_store_an_image_counts_against_its_tenant() {
    let door = closed();
    door.set("uploads.tenant_mb_max", 1);
    let first = door.upload_as(ADA, noise(448, 1)).await.json()["digest"].clone();
    let refused = door.upload_as(ADA, noise(448, 2)).await;
    assert_eq!((refused.status.as_u16(), refused.header("retry-after")), (429, "15"));
    assert_eq!(refused.json()["error"]["details"][0]["code"], "upload_limit_reached");
    let fitted = json!({ "prompt": "a cat", "image": first, "width": 432, "height": 432 });
    for (path, body) in with_image(&noise(448, 2)).into_iter().chain([(JOBS, fitted)]) {
        assert_eq!(door.post_as(ADA, path, &body).await.status.as_u16(), 429, "{path}");
    }
    assert_eq!(door.upload_as(ADA, noise(448, 1)).await.status, StatusCode::CREATED);
    assert_eq!(door.upload_as(BOB, noise(448, 2)).await.status, StatusCode::CREATED);
    assert_eq!(door.upload_as(ROOT, noise(640, 3)).await.status, StatusCode::BAD_REQUEST);
}

#[tokio::test(start_paused = true)]
async fn a_key_at_its_limit_stores_and_proposes_nothing_but_gets_its_repeats() {
    for api in 0..3 {
        for header in ["idempotency-key", "x-atelier-request-id"] {
            let door = closed();
            door.set("limits.jobs_per_minute.ada", 1);
            let request = |seed, name| {
                let (path, body) = &with_image(&noise(64, seed))[api];
                with(by(ADA, post(path, body)), header, name)
            };
            let first = door.drawn(request(1, "one")).await;
            assert_eq!(first.status, StatusCode::OK, "{api}: {:?}", first.body);
            let used = || {
                (door.gateway.replica.view().applied, door.gateway.artifact_store().upload_usage())
            };
            let before = used();
            assert_eq!(door.send(request(2, "two")).await.status.as_u16(), 429, "{api}");
            assert_eq!(door.post_as(ADA, JOBS, &a_cat()).await.status.as_u16(), 429);
            assert_eq!(used(), before, "{api}");
            let repeat = door.send(request(1, "one")).await;
            assert_eq!(repeat.status, StatusCode::OK, "{api} {header}: {:?}", repeat.body);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_batch_is_cut_at_the_limit_and_a_job_that_can_never_pass_is_invalid() {
    let door = closed();
    door.set("limits.images_per_day.ada", 2);
    let large = door.post_as(ADA, JOBS, &json!({ "prompt": "a cat", "count": 3 })).await;
    assert_eq!(large.json()["error"]["details"][0]["code"], "job_exceeds_key_limit");
    assert_eq!((large.status, large.header("retry-after")), (StatusCode::BAD_REQUEST, ""));

    let job = |key: &str| wire::SubmitRequest { idempotency_key: key.to_owned(), ..cat() };
    let invalid = wire::SubmitRequest { priority: 99, ..cat() };
    let jobs = vec![invalid, job("a"), job("b"), job("a"), job("c")];
    let mut request = Request::new(wire::SubmitBatchRequest { jobs });
    let ada =
        door.gateway.replica.view().state.auth().keys.values().find(|it| it.name == "ada").cloned();
    request.extensions_mut().insert(atelier_auth::Identity::Key(ada.expect("a key")));
    let reply = Atelier::submit_batch(&*door.gateway, request).await.expect("a reply").into_inner();
    let is_accepted = |it: &wire::BatchOutcome| {
        matches!(it.outcome, Some(wire::batch_outcome::Outcome::Accepted(_)))
    };
    assert_eq!(
        Vec::from_iter(reply.outcomes.iter().map(is_accepted)),
        [false, true, true, true, false]
    );
}

#[tokio::test(start_paused = true)]
async fn response_headers_do_not_count_another_tenants_jobs() {
    let (door, alone) = (closed(), closed());
    for _ in 0..3 {
        door.post_as(ADA, JOBS, &json!({ "prompt": "a cat", "priority": 9 })).await;
    }
    let beside = door.post_as(BOB, JOBS, &a_cat()).await;
    let alone = alone.post_as(BOB, JOBS, &a_cat()).await;
    for name in ["ratelimit", "x-queue-position"] {
        assert_eq!(beside.header(name), alone.header(name));
    }
    assert_eq!(beside.json()["position"], 1);
}
