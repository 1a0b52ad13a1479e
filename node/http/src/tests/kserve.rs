//! `/v2`.

use super::*;
use crate::{Inference, arriving};
use atelier_proto::inference::v2 as inference;
use axum::middleware::from_fn_with_state;
use axum::routing::any;
use inference::grpc_inference_service_server::GrpcInferenceService;

const INFER: &str = "/v2/models/z-image-turbo/infer";

fn inputs() -> Value {
    json!({ "id": "7", "inputs": [
        { "name": "prompt", "datatype": "BYTES", "shape": [1], "data": ["a cat"] },
        { "name": "seed", "datatype": "INT64", "shape": [1], "data": [41] },
        { "name": "images", "datatype": "INT32", "shape": [1], "data": [2] },
    ] })
}

#[tokio::test(start_paused = true)]
async fn the_model_is_described_and_drawn_with() {
    let door = door();
    door.with_worker();
    assert_eq!(door.get("/v2/health/live").await.json(), json!({ "live": true }));
    assert_eq!(door.get("/v2/health/ready").await.status, StatusCode::OK);
    let model = door.get("/v2/models/z-image-turbo").await.json();
    assert_eq!(
        (&model["versions"][0], &model["inputs"][0]["name"]),
        (&json!("0123456789ab"), &json!("prompt"))
    );
    assert_eq!(door.get("/v2/models/other/ready").await.status, StatusCode::NOT_FOUND);
    let told = door.drawn(post(INFER, &inputs())).await;
    assert_eq!(told.status, StatusCode::OK, "{:?}", told.body);
    let answer = told.json();
    assert_eq!((&answer["id"], &answer["outputs"][0]["shape"]), (&json!("7"), &json!([2])));
    assert_eq!(answer["outputs"][1]["data"], json!([41, 42]));
}

#[tokio::test(start_paused = true)]
async fn a_binary_answer_has_its_pictures_behind_the_json() {
    let door = door();
    let mut body = inputs();
    body["parameters"] = json!({ "binary_data_output": true });
    let told = door.drawn(post(INFER, &body)).await;
    let length: usize = told.header("inference-header-content-length").parse().expect("a length");
    let (head, tensor) = told.body.split_at(length);
    let head: Value = serde_json::from_slice(head).expect("JSON");
    let size = |output: usize| head["outputs"][output]["parameters"]["binary_data_size"].as_u64();
    let seeds = [41_i64, 42].map(i64::to_le_bytes).concat();
    assert_eq!((size(0), size(1)), (Some((tensor.len() - seeds.len()) as u64), Some(16)));
    assert!(tensor[4..].starts_with(b"\x89PNG") && tensor.ends_with(&seeds));

    let binary = json!({ "name": "seed", "parameters": { "binary_data": true } });
    body["outputs"] = json!([{ "name": "image", "parameters": { "binary_data": false } }, binary]);
    let told = door.drawn(post(INFER, &body)).await;
    let length: usize = told.header("inference-header-content-length").parse().expect("a length");
    let (head, tensor) = told.body.split_at(length);
    let head: Value = serde_json::from_slice(head).expect("JSON");
    assert_eq!(tensor, seeds, "each output as it was asked for");
    assert!(head["outputs"][0]["data"][0].as_str().expect("base64").starts_with("iVBOR"));
}

#[tokio::test(start_paused = true)]
async fn what_is_missing_is_told_in_the_protocols_shape() {
    let door = door();
    let told = door.post(INFER, &json!({ "inputs": [] })).await;
    assert_eq!(told.status, StatusCode::BAD_REQUEST);
    assert!(told.json()["error"].as_str().expect("text").contains("\"prompt\""));
    let mut two = inputs();
    two["inputs"][0]["shape"] = json!([2]);
    two["inputs"][0]["data"] = json!(["a cat", "a dog"]);
    let told = door.post(INFER, &two).await;
    assert_eq!((told.status, door.jobs()), (StatusCode::BAD_REQUEST, 0));
    assert!(told.json()["error"].as_str().expect("text").contains("got shape [2]"));
    let mut none = inputs();
    none["inputs"][2]["data"] = json!([0]);
    let told = door.post(INFER, &none).await;
    assert_eq!((told.status, door.jobs()), (StatusCode::BAD_REQUEST, 0));
    assert!(told.json()["error"].as_str().expect("text").contains("at least 1, got 0"));
    door.log.status.send_modify(|status| (status.is_leader, status.leader) = (false, None));
    assert_eq!(door.get("/v2/health/ready").await.status, StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(door.get("/v2/health/live").await.status, StatusCode::OK);
}

fn typed(name: &str, datatype: &str, contents: inference::InferTensorContents) -> Input {
    let (name, datatype) = (name.to_owned(), datatype.to_owned());
    Input { name, datatype, shape: vec![1], contents: Some(contents), ..Input::default() }
}

type Input = inference::model_infer_request::InferInputTensor;

#[tokio::test(start_paused = true)]
async fn grpc_answers_as_it_is_asked() {
    let door = door();
    let service = Inference::new(door.front.clone());
    let none = inference::InferTensorContents::default;
    let prompt = inference::InferTensorContents { bytes_contents: vec!["a cat".into()], ..none() };
    let images = inference::InferTensorContents { int_contents: vec![2], ..none() };
    let mut asked = inference::ModelInferRequest {
        model_name: "z-image-turbo".to_owned(),
        id: "7".to_owned(),
        inputs: vec![typed("prompt", "BYTES", prompt), typed("images", "INT32", images)],
        ..Default::default()
    };
    let infer = async |asked: &inference::ModelInferRequest| {
        tokio::select! {
            told = service.model_infer(Request::new(asked.clone())) => told,
            () = door.draw() => panic!("the worker never ends"),
        }
    };
    let told = infer(&asked).await.expect("drawn");
    assert_eq!(door.front.open_calls(), 1, "the call counts until its answer was read");
    assert_eq!(told.metadata().get("x-attempt").expect("told"), "1");
    let told = told.into_inner();
    assert_eq!(door.front.open_calls(), 0);
    let typed = told.outputs[0].contents.clone().expect("typed, as it was asked");
    assert_eq!((told.id.as_str(), typed.bytes_contents.len()), ("7", 2));
    assert!(typed.bytes_contents[0].starts_with(b"\x89PNG") && told.raw_output_contents.is_empty());

    asked.raw_input_contents =
        vec![Bytes::from_static(b"\x05\0\0\0a dog"), vec![1, 0, 0, 0].into()];
    let told = infer(&asked).await.expect("drawn").into_inner();
    assert_eq!((told.outputs[0].shape[0], told.outputs[0].contents.as_ref()), (1, None));
    assert_eq!(&told.raw_output_contents[0][4..8], b"\x89PNG");
    assert_eq!(told.raw_output_contents[1].len(), 8, "one seed of 64 bits");

    asked.model_name = "sdxl".to_owned();
    assert_eq!(infer(&asked).await.expect_err("no such model").code(), Code::NotFound);
}

#[tokio::test(start_paused = true)]
async fn a_long_message_has_room_until_it_was_handled_or_is_refused() {
    let door = door();
    let bodies = door.front.bodies.pieces.clone();
    let all = bodies.left();
    let seen = bodies.clone();
    // Its body has ended by the time that the handler looks.
    let answer = async move |body: Body| match to_bytes(body, usize::MAX).await {
        Ok(_) => (all - seen.left()).to_string(),
        Err(error) => error.to_string(),
    };
    let layer = from_fn_with_state(door.front.bodies.clone(), arriving);
    let router = Router::new().route("/", any(answer)).layer(layer);
    let told = async || {
        let call = HttpRequest::post("/").body(Body::from(vec![255; 150 * 1024])).expect("a call");
        let told = router.clone().oneshot(call).await.expect("answered");
        to_bytes(told.into_body(), 1_000).await.expect("a body")
    };
    assert_eq!(told().await, "3", "of 64 KiB each");
    assert_eq!(bodies.left(), all, "it was given back");
    let others = ["one", "another"].map(|caller| bodies.of(caller).take(all / 2).expect("free"));
    let refused = String::from_utf8_lossy(&told().await).into_owned();
    assert!(refused.contains("already receiving 512 MiB"), "{refused}");
    drop(others);
    assert_eq!(told().await, "3");
}
