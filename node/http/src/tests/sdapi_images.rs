//! Sizes, masks, the hires fix and prompt syntax on `/sdapi/v1`.

use super::*;
use atelier_imaging::webui::{RgbImage, Size};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};

const TXT2IMG: &str = "/sdapi/v1/txt2img";
const IMG2IMG: &str = "/sdapi/v1/img2img";
const BLUE: [u8; 3] = [0, 0, 255];
const GREEN: [u8; 3] = [0, 255, 0];
/// The colour of every generated image.
const RED: [u8; 3] = [255, 0, 0];

/// An image whose first `columns` have the colour `left`.
fn png((width, height): Size, columns: u32, left: [u8; 3], right: [u8; 3]) -> Bytes {
    let colour = |x, _| if x < columns { left.into() } else { right.into() };
    atelier_imaging::to_png(&RgbImage::from_fn(width, height, colour))
}

fn pixels(png: &[u8]) -> RgbImage {
    atelier_imaging::decode_whole(png).expect("an image").into_rgb8()
}

fn images(response: &Value) -> Vec<RgbImage> {
    let decode = |text: &Value| STANDARD.decode(text.as_str().expect("text")).expect("base64");
    response["images"].as_array().expect("a list").iter().map(|it| pixels(&decode(it))).collect()
}

fn warned(response: &Value) -> Vec<&str> {
    let warnings = response["warnings"].as_array().expect("a list");
    warnings.iter().map(|it| it["field"].as_str().expect("text")).collect()
}

/// A 200x96 image with a mask on its green left quarter, and `more` fields.
fn inpainting(more: Value) -> Value {
    let mut body = json!({
        "prompt": "a fox", "width": 64, "height": 64,
        "init_images": [STANDARD.encode(png((200, 96), 50, GREEN, BLUE))],
        "mask": STANDARD.encode(png((200, 96), 50, [255; 3], [0; 3])),
    });
    body.as_object_mut().expect("fields").extend(more.as_object().expect("fields").clone());
    body
}

impl Door {
    /// The parameters of all jobs, oldest first.
    fn submitted(&self) -> Vec<wire::TextToImage> {
        let state = self.log.view.borrow().state.clone();
        let mut jobs: Vec<_> = state.jobs().map(|(_, job)| job).collect();
        jobs.sort_by_key(|job| job.sequence);
        jobs.iter().map(|it| spec_of(&it.submit).into_wire()).collect()
    }

    async fn lease_next(&self) -> (JobId, FencingToken) {
        let mut view = self.log.view();
        view.wait_for(|view| view.state.queued_count() > 0).await.map(drop).expect("the log lives");
        self.with_worker().lease()
    }

    /// Completes the newest job with red images of its size.
    async fn paint(&self, (job, token): (JobId, FencingToken)) {
        let asked = self.submitted().pop().expect("a job");
        let png = png((asked.width, asked.height), 0, RED, RED);
        let (bytes, media_type) = (png.len() as u64, "image/png".to_owned());
        let digest = self.gateway.artifact_store().put(png).await.expect("stored");
        let artifact = ArtifactRef { digest, bytes, media_type, holders: vec![NodeId(1)] };
        let artifacts = vec![artifact; asked.images as usize];
        let finished_ms = self.gateway.clock().wall_ms();
        let complete = Complete { job, token, artifacts, finished_ms, warnings: Vec::new() };
        self.log.apply(&[Command::Complete(complete)]);
    }

    async fn generated(&self, request: HttpRequest<Body>) -> Value {
        let worker = async {
            loop {
                self.paint(self.lease_next().await).await;
            }
        };
        let response = tokio::select! {
            response = self.send(request) => response,
            () = worker => unreachable!(),
        };
        assert_eq!(response.status, StatusCode::OK, "{:?}", response.body);
        response.json()
    }

    /// The input image of the newest job.
    async fn job_input(&self) -> RgbImage {
        let source = self.submitted().pop().and_then(|it| it.source).expect("an img2img job");
        let digest = source.image.parse().expect("a digest");
        pixels(&self.gateway.artifact_store().fetch(digest).await.expect("stored"))
    }
}

#[tokio::test(start_paused = true)]
async fn the_response_has_the_requested_size() {
    let door = door();
    let body = inpainting(json!({ "width": 72, "height": 88, "inpaint_full_res": false }));
    // Until every node takes any size, a larger image is cropped.
    let any_size = atelier_state::features::FRAMING;
    for (level, size) in [(any_size - 1, (80, 96)), (any_size, (72, 88))] {
        door.log.apply(&[Command::RaiseFeatures(RaiseFeatures { level })]);
        for (path, unused) in [(TXT2IMG, vec!["init_images", "mask"]), (IMG2IMG, vec![])] {
            let response = door.generated(post(path, &body)).await;
            assert_eq!((images(&response)[0].dimensions(), warned(&response)), ((72, 88), unused));
            assert_eq!(door.submitted().pop().map(|job| (job.width, job.height)), Some(size));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn inpainting_blends_a_patch_into_the_input_by_default() {
    let door = door().risen();
    let row = async |more| {
        let image = images(&door.generated(post(IMG2IMG, &inpainting(more))).await).remove(0);
        assert_eq!(image.dimensions(), (200, 96));
        [10, 52, 150].map(|x| image[(x, 40)].0)
    };
    assert_eq!(row(json!({ "mask_blur": 0 })).await, [RED, BLUE, BLUE]);
    assert_eq!(row(json!({ "mask_blur_x": 0, "mask_blur_y": 9 })).await, [RED, BLUE, BLUE]);
    let [left, edge, right] = row(json!({})).await;
    assert!((left, right) == (RED, BLUE) && edge[0] > 40 && edge[2] > 40, "{edge:?}");

    let upload = Body::from(png((200, 96), 50, [255; 3], [0; 3]));
    let upload = HttpRequest::post("/api/v1/artifacts").body(upload).expect("a request");
    let digest = door.send(upload).await.json()["digest"].clone();
    let inverted = json!({ "mask": digest, "inpainting_mask_invert": 1, "mask_blur": 0 });
    assert_eq!(row(inverted).await, [GREEN, RED, RED]);
}

#[tokio::test(start_paused = true)]
async fn inpainting_fill_decides_what_the_job_starts_from() {
    let door = door().risen();
    for (fill, is_green, warnings) in [(0, false, 0), (1, true, 0), (2, false, 1)] {
        let body = inpainting(json!({ "inpainting_fill": fill, "mask_blur": 0 }));
        let response = door.generated(post(IMG2IMG, &body)).await;
        let start = door.job_input().await[(5, 30)].0;
        assert_eq!((start[1] > 128, warned(&response).len()), (is_green, warnings), "{fill}");
    }
}

#[tokio::test(start_paused = true)]
async fn strength_zero_returns_the_input_resized_by_resize_mode() {
    let door = door().risen();
    for (mode, left) in [(0, GREEN), (1, BLUE), (2, GREEN)] {
        let more = json!({ "mask": null, "denoising_strength": 0, "resize_mode": mode });
        let image = images(&door.post(IMG2IMG, &inpainting(more)).await.json()).remove(0);
        assert_eq!((image.dimensions(), image[(2, 2)].0), ((64, 64), left), "{mode}");
    }
    let mut input = png((70, 50), 9, GREEN, BLUE).to_vec();
    input.resize(input.len().next_multiple_of(3) + 1, 0);
    let body = json!({
        "init_images": STANDARD_NO_PAD.encode(&input), "denoising_strength": 0,
        "send_images": "true",
    });
    assert!(images(&door.post(IMG2IMG, &body).await.json()) == [pixels(&input)]);
    assert_eq!(door.jobs(), 0);
}

#[tokio::test(start_paused = true)]
async fn an_empty_mask_is_reported() {
    let door = door().risen();
    let mask = STANDARD.encode(png((200, 96), 0, RED, [0; 3]));
    for (only_masked, colour) in [(true, RED), (false, BLUE)] {
        let body = inpainting(json!({ "mask": mask, "inpaint_full_res": only_masked }));
        let response = door.generated(post(IMG2IMG, &body)).await;
        assert_eq!((images(&response)[0][(60, 9)].0, warned(&response)), (colour, vec!["mask"]));
    }
}

#[tokio::test(start_paused = true)]
async fn invalid_image_fields_are_refused_by_name() {
    let door = door().risen();
    for (path, field, value) in [
        (IMG2IMG, "init_images", json!([STANDARD.encode("text")])),
        (IMG2IMG, "mask", json!(STANDARD.encode("text"))),
        (IMG2IMG, "resize_mode", json!(4)),
        (IMG2IMG, "mask_blur", json!(1000)),
        (IMG2IMG, "width", json!(100_000)),
        (IMG2IMG, "denoising_strength", json!(-1)),
        (TXT2IMG, "hr_scale", json!(40)),
    ] {
        let response =
            door.post(path, &inpainting(json!({ "enable_hr": true, field: value }))).await;
        assert_eq!(response.json()["detail"][0]["loc"], json!(["body", field]));
    }
    let response = door.post(IMG2IMG, &json!({ "init_images": [] })).await;
    assert_eq!(response.status, StatusCode::NOT_FOUND);
    assert_eq!((&response.json()["detail"], door.jobs()), (&json!("Init image not found"), 0));
}

fn hires() -> HttpRequest<Body> {
    let body = json!({
        "prompt": "a fox", "width": 64, "height": 80, "steps": 4, "batch_size": 2,
        "enable_hr": true, "hr_scale": 1.9, "denoising_strength": 0.4, "hr_second_pass_steps": 6,
        "hr_prompt": "a sharp fox", "force_task_id": "t",
    });
    with(post(TXT2IMG, &body), "idempotency-key", "k")
}

#[tokio::test(start_paused = true)]
async fn the_hires_fix_refines_each_image_once_however_often_it_is_retried() {
    let door = door().risen();
    let response = door.generated(hires()).await;
    let sizes: Vec<_> = images(&response).iter().map(RgbImage::dimensions).collect();
    assert_eq!((sizes, warned(&response)), (vec![(120, 152); 2], vec![]));
    assert_eq!(door.generated(hires()).await, response);
    let [first, _, last] = &door.submitted()[..] else { panic!("expected three jobs") };
    assert_eq!((last.width, last.height, last.steps, last.seed), (120, 152, 6, first.seed + 1));
    let strength = last.source.as_ref().map(|source| source.strength);
    assert_eq!((&*last.prompt, strength), ("a sharp fox", Some(0.4)));
    let info = response["info"].as_str().expect("text");
    assert!(info.contains("Size: 64x80") && info.contains("Hires resize: 120x152"), "{info}");
}

#[tokio::test(start_paused = true)]
async fn progress_and_interrupt_span_both_passes() {
    let door = door().risen();
    let client = async {
        door.paint(door.lease_next().await).await;
        let task = door.post("/internal/progress", &json!({ "id_task": "t" })).await.json();
        assert_eq!((&task["completed"], &task["progress"]), (&json!(false), &json!(0.5)));
        door.paint(door.lease_next().await).await;
        door.post("/sdapi/v1/interrupt", &json!({})).await;
    };
    let response = tokio::join!(door.send(hires()), client).0.json();
    let sizes: Vec<_> = images(&response).iter().map(RgbImage::dimensions).collect();
    assert_eq!((sizes, warned(&response)), (vec![(120, 152); 2], vec!["interrupted", "enable_hr"]));
    assert_eq!(door.get("/sdapi/v1/progress").await.json()["state"]["job_count"], 0);
}

#[tokio::test(start_paused = true)]
async fn a_disconnect_cancels_the_second_pass() {
    let door = door().risen();
    tokio::select! {
        _ = door.send(hires()) => panic!("the second pass never completes"),
        _ = async { door.paint(door.lease_next().await).await; door.lease_next().await } => {}
    }
    let mut view = door.log.view();
    view.wait_for(|view| view.state.cancelled_count() == 1).await.map(drop).expect("the log lives");
    assert_eq!(door.jobs(), 2);
}

#[tokio::test(start_paused = true)]
async fn prompt_syntax_is_removed_and_the_job_keeps_the_warning() {
    let door = door().risen();
    let body = json!({ "prompt": "a (red:1.2) fox <lyco:ink:0>", "width": 64, "height": 64 });
    let response = door.generated(post(TXT2IMG, &body)).await;
    assert_eq!((&*door.submitted()[0].prompt, warned(&response)), ("a red fox", vec!["prompt"]));
    let info: Value = serde_json::from_str(response["info"].as_str().expect("text")).expect("JSON");
    assert_eq!(info["extra_generation_params"]["prompt"], response["warnings"][0]["message"]);
    let job = door.get(&format!("/api/v1/jobs/{}", info["job_id"].as_str().expect("an id"))).await;
    assert_eq!(job.json()["warnings"], response["warnings"]);
}

#[tokio::test(start_paused = true)]
async fn options_that_have_no_effect_are_reported() {
    let options = json!({ "CLIP_stop_at_last_layers": 2, "samples_format": "png" });
    let response = door().post("/sdapi/v1/options", &options).await.json();
    assert_eq!(warned(&response), ["CLIP_stop_at_last_layers"]);
}

#[tokio::test(start_paused = true)]
async fn a_feather_blends_except_in_the_retry_of_an_older_job() {
    let door = door();
    let level = atelier_state::features::WEBHOOKS;
    door.log.apply(&[Command::RaiseFeatures(RaiseFeatures { level })]);
    let ramp = RgbImage::from_fn(200, 96, |x, _| [(x * 8).min(255) as u8; 3].into());
    let mask = STANDARD.encode(atelier_imaging::to_png(&ramp));
    let body = inpainting(json!({ "mask": mask, "mask_blur": 0 }));
    let edge = async |door: &Door, key| {
        let response = door.generated(with(post(IMG2IMG, &body), "idempotency-key", key)).await;
        images(&response)[0][(8, 9)].0
    };
    assert_eq!(edge(&door, "old").await, GREEN);

    let door = door.risen();
    for (key, colour) in [("old", GREEN), ("new", [64, 191, 0]), ("new", [64, 191, 0])] {
        assert_eq!(edge(&door, key).await, colour, "{key}");
    }
    assert_eq!(door.jobs(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_large_image_keeps_its_size_except_in_the_retry_of_an_older_job() {
    let door = door();
    let level = atelier_state::features::WEBHOOKS;
    door.log.apply(&[Command::RaiseFeatures(RaiseFeatures { level })]);
    let file = STANDARD.encode(png((4_200, 32), 50, [255; 3], [0; 3]));
    let body = json!({ "prompt": "a fox", "init_images": [file], "mask": file });
    let width = async |door: &Door, key| {
        let response = door.generated(with(post(IMG2IMG, &body), "idempotency-key", key)).await;
        images(&response)[0].width()
    };
    assert_eq!(width(&door, "old").await, 2_100);

    let door = door.risen();
    for (key, expected) in [("old", 2_100), ("new", 4_200), ("new", 4_200)] {
        assert_eq!(width(&door, key).await, expected, "{key}");
    }
    assert_eq!(door.jobs(), 2);
}
