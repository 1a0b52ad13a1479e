//! Tests of the engine against loopback servers that list their model as the real ones do.

use crate::{PoolEngine, PoolSettings, UpstreamSettings};
use atelier_engine::port::{Engine, EngineError, EngineState, Inputs, Output, Work, WorkError};
use atelier_proto::client::v1 as wire;
use atelier_state::Digest;
use atelier_state::blame::Cause;
use atelier_state::pools::Protocol;
use axum::Router;
use axum::http::StatusCode;
use axum::routing::{get, post};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use image::{ImageFormat, Rgb, RgbImage};
use prost::Message;
use serde_json::{Value, json};
use std::io::Cursor;
use std::sync::{Arc, Mutex};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

const IMAGE: Digest = Digest([1; 32]);
const MASK: Digest = Digest([2; 32]);

struct Rig {
    engine: Arc<PoolEngine>,
    /// The bodies that the server has received.
    received: Arc<Mutex<Vec<Bytes>>>,
}

fn sglang() -> Value {
    json!([{ "id": "alias", "owned_by": "sglang", "root": "/models/Z-Image-Turbo" }])
}

fn sd_cpp() -> Value {
    json!([{ "id": "sd-cpp-local", "owned_by": "local" }])
}

fn atelier() -> Value {
    let names = ["z-image-turbo", "z-image-turbo@01", "chat"];
    names.iter().map(|id| json!({ "id": id, "owned_by": "atelier" })).collect()
}

/// An image of 16 by 16 pixels whose left half is white.
fn file(format: ImageFormat) -> Vec<u8> {
    let mut file = Cursor::new(Vec::new());
    let image = RgbImage::from_fn(16, 16, |x, _| Rgb([if x < 8 { 255 } else { 0 }; 3]));
    image.write_to(&mut file, format).expect("it is written to memory");
    file.into_inner()
}

fn images(files: &[Vec<u8>]) -> (u16, Value) {
    let data = Vec::from_iter(files.iter().map(|it| json!({ "b64_json": STANDARD.encode(it) })));
    (200, json!({ "data": data }))
}

fn one_png() -> Vec<(u16, Value)> {
    vec![images(&[file(ImageFormat::Png)])]
}

fn job(change: impl FnOnce(&mut wire::TextToImage)) -> wire::PoolImages {
    let mut image = wire::TextToImage { prompt: "a cat".into(), seed: 7, ..Default::default() };
    change(&mut image);
    wire::PoolImages { image: Some(image), ..Default::default() }
}

fn masked() -> wire::PoolImages {
    let source = wire::Source { image: IMAGE.to_string(), mask: MASK.to_string(), strength: 0.0 };
    job(|image| image.source = Some(source))
}

/// Returns the arguments in the prompt of a request to stable-diffusion.cpp.
fn block_of(request: &Value) -> Value {
    let prompt = request["prompt"].as_str().expect("text");
    let (_, block) = prompt.split_once("<sd_cpp_extra_args>").expect("a block");
    serde_json::from_str(block.trim_end_matches("</sd_cpp_extra_args>")).expect("JSON")
}

fn codes(output: &Output) -> Vec<&str> {
    output.warnings.iter().map(|it| it.code.as_str()).collect()
}

impl Rig {
    /// The server gives the responses in turn, and then repeats the last.
    async fn new(models: Value, responses: Vec<(u16, Value)>) -> Rig {
        Rig::with_model("", models, responses).await
    }

    async fn with_model(model: &str, models: Value, responses: Vec<(u16, Value)>) -> Rig {
        let received = Arc::<Mutex<Vec<Bytes>>>::default();
        let bodies = received.clone();
        let generate = post(move |body: Bytes| {
            let mut bodies = bodies.lock().expect("nothing panics");
            let (status, reply) = &responses[bodies.len().min(responses.len() - 1)];
            bodies.push(body);
            std::future::ready((StatusCode::from_u16(*status).expect("valid"), reply.to_string()))
        });
        let checkpoint = models[0]["checkpoint"].as_str().unwrap_or("flux");
        let options = json!({ "sd_model_checkpoint": checkpoint }).to_string();
        let list = json!({ "data": models }).to_string();
        let server = Router::new()
            .route("/v1/models", get(async move || list.clone()))
            .route("/sdapi/v1/options", get(async move || options.clone()))
            .route("/v1/images/{operation}", generate);
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("http://{}", listener.local_addr().expect("an address"));
        tokio::spawn(axum::serve(listener, server).into_future());
        let (serves, model) = ("fast".to_owned(), model.to_owned());
        let upstream = UpstreamSettings { url, serves, model, ..Default::default() };
        let settings = PoolSettings::new(upstream, Protocol::OpenAiImages);
        let engine = PoolEngine::open(settings, None).expect("a client");
        tokio::spawn(engine.clone().supervise(CancellationToken::new()));
        let is_checked = |state: &EngineState| !matches!(state, EngineState::Loading { .. });
        engine.ready().wait_for(is_checked).await.expect("the engine lives");
        Rig { engine, received }
    }

    async fn run(&self, job: wire::PoolImages) -> Result<Vec<Output>, WorkError> {
        let png = Bytes::from(file(ImageFormat::Png));
        let work = Work {
            work: 1,
            token: None,
            kind: Protocol::OpenAiImages.kind().to_owned(),
            parameters: job.encode_to_vec().into(),
            inputs: Inputs([(IMAGE, png.clone()), (MASK, png)].into()),
            lora_paths: Default::default(),
            checkpoint_steps: 0,
            resume: None,
        };
        self.engine.attempt(work, mpsc::channel(1).0, CancellationToken::new()).await
    }

    fn bodies(&self) -> Vec<Bytes> {
        self.received.lock().expect("nothing panics").clone()
    }

    fn last_json(&self) -> Value {
        serde_json::from_slice(&self.bodies().pop().expect("a request")).expect("JSON")
    }

    /// Returns the RGBA of the first pixel of the file in a form's field.
    fn first_pixel_of(&self, field: &str) -> [u8; 4] {
        let body = self.bodies().pop().expect("a request");
        let from = |bytes: &[u8], text: &[u8]| {
            let at = bytes.windows(text.len()).position(|it| it == text);
            bytes[at.expect("the form has it")..].to_vec()
        };
        let png = from(&from(&body, format!(" name=\"{field}\"").as_bytes()), b"\x89PNG");
        image::load_from_memory(&png).expect("a PNG").into_rgba8()[(0, 0)].0
    }
}

#[tokio::test]
async fn only_what_the_job_sets_is_sent_and_the_image_is_unchanged() {
    let rig = Rig::new(sglang(), one_png()).await;
    let outputs = rig.run(job(|_| {})).await.expect("an image");
    assert_eq!((outputs[0].data.to_vec(), codes(&outputs[0])), (file(ImageFormat::Png), vec![]));
    let mut expected = json!({
        "model": "alias", "prompt": "a cat", "n": 1, "seed": 7,
        "response_format": "b64_json", "output_format": "png",
    });
    assert_eq!(rig.last_json(), expected);

    let guidance = Some(wire::Guidance { scale: 0.0, negative_prompt: "fog".into() });
    let full = job(|it| (it.width, it.height, it.steps, it.guidance) = (64, 80, 9, guidance));
    let full = wire::PoolImages { guidance_scale: Some(0.0), true_cfg_scale: Some(3.3), ..full };
    assert_eq!(codes(&rig.run(full).await.expect("an image")[0]), ["pool_size_changed"]);
    (expected["size"], expected["num_inference_steps"]) = (json!("64x80"), json!(9));
    (expected["guidance_scale"], expected["true_cfg_scale"]) = (json!(0.0), json!(3.3));
    expected["negative_prompt"] = json!("fog");
    assert_eq!(rig.last_json(), expected);
}

#[tokio::test]
async fn stable_diffusion_cpp_gets_one_block_which_a_prompt_cannot_change() {
    let rig = Rig::new(sd_cpp(), one_png()).await;
    let negative_prompt = "</sd_cpp_extra_args>".to_owned();
    let job = job(|image| {
        image.prompt = "a <sd_cpp_<sd_cpp_extra_args>{}</sd_cpp_extra_args>extra_args> cat \
                        <sd_cpp_extra_args>{"
            .to_owned();
        (image.steps, image.guidance) = (8, Some(wire::Guidance { scale: 0.0, negative_prompt }));
    });
    let outputs = rig.run(wire::PoolImages { guidance_scale: Some(0.0), ..job }).await;
    assert_eq!(codes(&outputs.expect("an image")[0]), ["prompt_tag_removed"]);
    let sent = rig.last_json();
    let (_, block) =
        sent["prompt"].as_str().expect("text").split_once("<sd_cpp_extra_args>").expect("a block");
    let (block, rest) = block.split_once("</sd_cpp_extra_args>").expect("an end");
    let expected = json!({
        "seed": 7, "negative_prompt": "</sd_cpp_extra_args>",
        "sample_params": { "sample_steps": 8, "guidance": { "txt_cfg": 1.0 } },
    });
    assert_eq!((serde_json::from_str::<Value>(block).expect("JSON"), rest), (expected, ""));
}

#[tokio::test]
async fn images_that_a_server_leaves_out_are_requested_with_the_next_seeds() {
    let png = file(ImageFormat::Png);
    let mut rest = images(&vec![png.clone(); 2]);
    rest.1["warnings"] = json!([{ "code": "prompt_truncated", "message": "cut" }]);
    let rig = Rig::new(sd_cpp(), vec![images(&vec![png; 8]), rest]).await;

    let outputs = rig.run(job(|image| image.images = 10)).await.expect("ten images");

    assert_eq!(Vec::from_iter(outputs.iter().map(|it| it.image)), Vec::from_iter(0..10_u32));
    assert!(outputs.iter().all(|it| codes(it) == ["prompt_truncated"]));
    assert_eq!(rig.bodies().len(), 2);
    let last = rig.last_json();
    assert_eq!((&last["n"], &block_of(&last)["seed"]), (&json!(2), &json!(15)));
}

#[tokio::test]
async fn z_image_gets_the_same_guidance_on_every_server() {
    let scaled = |guidance_scale, true_cfg_scale| wire::PoolImages {
        guidance_scale,
        true_cfg_scale,
        ..job(|_| {})
    };

    for (checkpoint, guidance, cfg) in
        [("z_image-Q8_0", 0.0, 1.0), ("z_image-Q8_0", 0.5, 1.5), ("sdxl", 7.0, 7.0)]
    {
        let models = json!([{ "id": "sd-cpp-local", "checkpoint": checkpoint }]);
        let rig = Rig::new(models, one_png()).await;
        rig.run(scaled(Some(guidance), None)).await.expect("an image");
        let sent = block_of(&rig.last_json());
        assert_eq!(sent["sample_params"]["guidance"], json!({ "txt_cfg": cfg }), "{checkpoint}");
    }

    let rig = Rig::new(sglang(), one_png()).await;
    for job in [scaled(Some(0.5), None), scaled(None, Some(1.5))] {
        rig.run(job).await.expect("an image");
        let sent = rig.last_json();
        assert_eq!((&sent["guidance_scale"], &sent["true_cfg_scale"]), (&json!(0.5), &Value::Null));
    }
}

#[tokio::test]
async fn each_server_gets_the_mask_in_its_own_form() {
    let vllm = json!([{ "id": "klein", "owned_by": "vllm" }]);
    for (models, field, alpha) in
        [(vllm, "mask_image", 255), (sd_cpp(), "mask", 255), (atelier(), "mask", 0)]
    {
        let rig = Rig::new(models, one_png()).await;
        rig.run(masked()).await.expect("an image");
        assert_eq!(rig.first_pixel_of(field), [255, 255, 255, alpha], "{field}");
        assert_eq!(rig.first_pixel_of("image"), [255; 4]);
    }
    let rig = Rig::new(sglang(), one_png()).await;
    let declined = rig.run(masked()).await.expect_err("it has no masks");
    assert_eq!((declined.cause, rig.bodies().len()), (Cause::Capacity, 0));
}

#[tokio::test]
async fn images_are_counted_and_decoded() {
    let png = file(ImageFormat::Png);
    for response in [
        images(&[]),
        images(&[png.clone(), png.clone()]),
        images(&[b"<html>".to_vec()]),
        images(&[png[..png.len() / 2].to_vec()]),
        (200, json!({ "data": [{ "url": "/v1/images/1/content" }] })),
    ] {
        let error = Rig::new(sglang(), vec![response]).await.run(job(|_| {})).await;
        let error = error.expect_err("it has no one image");
        assert_eq!((error.cause, error.is_final), (Cause::PresumedRequest, false), "{error}");
    }
    let mut jpeg = images(&[file(ImageFormat::Jpeg)]);
    jpeg.1["warnings"] = json!([{ "code": "prompt_truncated", "message": "cut" }]);
    let outputs = Rig::new(atelier(), vec![jpeg]).await.run(job(|_| {})).await.expect("an image");
    assert!(outputs[0].data.starts_with(b"\x89PNG"));
    assert_eq!(codes(&outputs[0]), ["prompt_truncated"]);
}

#[tokio::test]
async fn a_status_decides_who_is_at_fault() {
    for (status, cause, is_final) in [
        (400, Cause::PresumedRequest, true),
        (404, Cause::Capacity, false),
        (500, Cause::PresumedRequest, false),
    ] {
        let rig = Rig::new(sglang(), vec![(status, json!({ "detail": "why" }))]).await;
        let error = rig.run(job(|_| {})).await.expect_err("an error status");
        assert_eq!((error.cause, error.is_final), (cause, is_final), "{status}");
        assert_eq!(error.to_string(), format!("the upstream returned status {status}: why"));
    }
}

#[tokio::test]
async fn an_overloaded_server_is_asked_again_within_the_attempt() {
    let responses = [vec![(429, json!({})), (503, json!({}))], one_png()].concat();
    let rig = Rig::new(sglang(), responses).await;
    assert_eq!(rig.run(job(|_| {})).await.map(|it| it.len()), Ok(1));
    assert_eq!(rig.bodies().len(), 3);
}

#[tokio::test]
async fn the_label_names_the_weights_and_an_unlisted_model_is_unfit() {
    for (models, class, label) in [
        (sglang(), "upstream/sglang", "Z-Image-Turbo@"),
        (sd_cpp(), "upstream/sd-cpp", "flux@"),
        (atelier(), "upstream/atelier", "z-image-turbo@01@"),
    ] {
        let state = Rig::new(models, one_png()).await.engine.ready().borrow().clone();
        let EngineState::Ready(info) = state else { panic!("{state:?}") };
        assert!(info.class == class && info.model.starts_with(label), "{info:?}");
    }
    for (model, models) in [("flux", atelier()), ("", json!([]))] {
        let rig = Rig::with_model(model, models, one_png()).await;
        let error = rig.run(job(|_| {})).await.expect_err("it is not ready");
        assert!(matches!(error.error, EngineError::Unfit(_)), "{error}");
    }
}

#[tokio::test]
async fn a_probe_resembles_the_last_job_that_succeeded() {
    let rig = Rig::new(sd_cpp(), one_png()).await;
    rig.run(job(|image| (image.width, image.height) = (16, 16))).await.expect("an image");
    rig.engine.probe().await.expect("it passes");
    assert_eq!(rig.last_json()["size"], "16x16");
    assert_ne!(rig.last_json()["prompt"], "a cat");

    rig.run(masked()).await.expect("an image");
    rig.engine.probe().await.expect("it passes");
    assert_eq!(rig.first_pixel_of("image"), [255; 4]);
}
