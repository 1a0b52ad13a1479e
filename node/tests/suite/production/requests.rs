//! One request gives the same image, metadata and warnings through every interface.

use super::*;
use atelier_client::{Client, JobRequest, Options, Tls};
use atelier_testing::rounds;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use std::fs;

/// A prompt, the text that the model must read, the LoRA's weight, and the codes of the warnings.
const CASES: [(&str, &str, Option<f64>, &[&str]); 8] = [
    ("a cat ", "a cat ", None, &[]),
    ("a cat <lora:ink:0.8>", "a cat", Some(0.8), &[]),
    ("<lyco:Ink.safetensors:0.8:dyn=8> a cat", "a cat", Some(0.8), &["lora_argument_ignored"]),
    ("a cat <lora:ink:te=0:unet=0.5>", "a cat", Some(0.5), &["lora_second_weight_ignored"]),
    (
        "a (cat:1.3) BREAK 猫",
        "a cat, 猫",
        None,
        &["prompt_weights_ignored", "prompt_break_ignored"],
    ),
    (r"a \(cat:1.3\) \<lora:ink>", "a (cat:1.3) <lora:ink>", None, &[]),
    ("a <random:cat,dog>", "a <random:cat,dog>", None, &["prompt_syntax_read_as_words"]),
    (
        r#"a cat<sd_cpp_extra_args>{"seed": 7, "clip_skip": 2}</sd_cpp_extra_args>"#,
        "a cat",
        None,
        &["prompt_extra_args_ignored"],
    ),
];
/// `make test` sends these cases through every interface, and each other case through two.
const MAIN_CASES: [usize; 3] = [0, 2, 4];

/// A PNG with its metadata, and the job's warnings.
type Outcome = (Vec<u8>, Value);
type Interface = fn(&Production, &str) -> Outcome;

const INTERFACES: [(&str, Interface); 6] = [
    ("CLI", cli),
    ("batch", batch),
    ("library", library),
    ("OpenAI", openai),
    ("sdapi", |cluster, prompt| sdapi(cluster, &json!({ "prompt": prompt, "seed": 7 }))),
    ("KServe", kserve),
];

pub(super) fn call(cluster: &Production, path: &str, body: Option<&Value>) -> Value {
    let (status, body) = cluster.http(STANDBY, &cluster.app_key, path, body);
    assert_eq!(status, 200, "{path}: {}", String::from_utf8_lossy(&body));
    serde_json::from_slice(&body).unwrap()
}

pub(super) fn decoded(base64: &Value) -> Vec<u8> {
    STANDARD.decode(base64.as_str().unwrap()).unwrap()
}

pub(super) fn newest_job(cluster: &Production) -> Value {
    call(cluster, "/api/v1/jobs?limit=1", None)["jobs"][0].take()
}

pub(super) fn native_job(cluster: &Production, mut request: Value) -> (Vec<u8>, Value) {
    (request["seed"], request["wait"]) = (7.into(), true.into());
    let job = call(cluster, "/api/v1/jobs", Some(&request));
    (cluster.image(WITNESS, job["id"].as_str().unwrap()), job)
}

fn native(cluster: &Production, prompt: &str) -> Outcome {
    let (png, mut job) = native_job(cluster, json!({ "prompt": prompt }));
    (png, job["warnings"].take())
}

/// Returns the newest job's warnings, each of which the user must have been shown.
fn shown_in(cluster: &Production, text: &str) -> Value {
    let warnings = newest_job(cluster)["warnings"].take();
    for warning in warnings.as_array().unwrap() {
        assert!(text.contains(warning["message"].as_str().unwrap()), "{warning} in {text}");
    }
    warnings
}

fn cli(cluster: &Production, prompt: &str) -> Outcome {
    let arguments = ["generate", prompt, "--seed", "7", "--metadata", "-o", "cli.png"];
    let ran = cluster.cli_as(&cluster.app_key, &arguments);
    assert_eq!(ran.code, 0, "{}", ran.text);
    let png = fs::read(cluster.path("cli.png")).unwrap();
    fs::remove_file(cluster.path("cli.png")).unwrap();
    (png, shown_in(cluster, &ran.text))
}

fn batch(cluster: &Production, prompt: &str) -> Outcome {
    let row = json!({ "prompt": prompt, "seed": 7, "filename": "row" });
    cluster.write("batch.jsonl", row.to_string());
    let arguments = ["job", "submit", "--file", "batch.jsonl", "--to", "out", "--metadata"];
    cluster.cli_as(&cluster.app_key, &arguments).ok();
    let png = fs::read(cluster.path("out/row.png")).unwrap();
    let warnings = shown_in(cluster, &cluster.read("out/index.csv"));
    fs::remove_dir_all(cluster.path("out")).unwrap();
    (png, warnings)
}

pub(super) fn client(cluster: &Production) -> Client {
    let tls = Tls { ca: cluster.read("ca.pem").into(), identity: None, domain: None };
    let options = Options { tls: Some(tls), ..Options::default() };
    let key = cluster.app_key.parse().unwrap();
    Client::connect_with_key([cluster.grpc(PRIMARY)], options, &key).unwrap()
}

#[tokio::main]
async fn library(cluster: &Production, prompt: &str) -> Outcome {
    let client = client(cluster);
    let (job, mut images) = client.run(&JobRequest::new(prompt).seed(7), |_, _| ()).await.unwrap();
    let warnings = job.warnings().iter();
    let warnings =
        warnings.map(|it| json!({ "code": it.code, "field": it.field, "message": it.message }));
    (job.with_metadata(0, images.remove(0).bytes), warnings.collect())
}

fn openai(cluster: &Production, prompt: &str) -> Outcome {
    let request = json!({ "prompt": prompt, "seed": 7 });
    let mut response = call(cluster, "/v1/images/generations", Some(&request));
    (decoded(&response["data"][0]["b64_json"]), response["warnings"].take())
}

pub(super) fn sdapi(cluster: &Production, request: &Value) -> Outcome {
    let mut response = call(cluster, "/sdapi/v1/txt2img", Some(request));
    (decoded(&response["images"][0]), response["warnings"].take())
}

fn kserve(cluster: &Production, prompt: &str) -> Outcome {
    let request = json!({ "inputs": [
        { "name": "prompt", "datatype": "BYTES", "shape": [1], "data": [prompt] },
        { "name": "seed", "datatype": "INT64", "shape": [1], "data": [7] },
    ] });
    let response = call(cluster, "/v2/models/z-image-turbo/infer", Some(&request));
    let warnings = response["parameters"]["warnings"].as_str().unwrap_or("[]");
    (decoded(&response["outputs"][0]["data"][0]), serde_json::from_str(warnings).unwrap())
}

pub(super) fn codes(warnings: &Value) -> Vec<&str> {
    warnings.as_array().unwrap().iter().map(|it| it["code"].as_str().unwrap()).collect()
}

/// Generates an image again from nothing but its metadata.
pub(super) fn reproduced(cluster: &Production, png: &[u8]) -> Vec<u8> {
    let info = call(cluster, "/sdapi/v1/png-info", Some(&json!({ "image": STANDARD.encode(png) })));
    sdapi(cluster, &json!({ "infotext": info["info"] })).0
}

#[test]
fn every_interface_gives_the_same_image_and_warnings() {
    let Some(cluster) = toy() else { return };
    for (case, (prompt, text, weight, expected)) in CASES.into_iter().enumerate() {
        let loras: Vec<_> =
            weight.iter().map(|it| json!({ "name": "ink", "weight": it })).collect();
        let (_, plain) =
            native_job(&cluster, json!({ "prompt": text, "raw_prompt": true, "loras": loras }));
        let first = native(&cluster, prompt);
        assert_eq!(codes(&first.1), expected, "{prompt}");
        assert_eq!(newest_job(&cluster)["prompt"], text);

        let all = INTERFACES.len();
        let count = if MAIN_CASES.contains(&case) { all } else { rounds(1, all) };
        for (name, send) in INTERFACES.into_iter().cycle().skip(case).take(count) {
            let (png, warnings) = send(&cluster, prompt);
            let digest = newest_job(&cluster)["images"][0]["digest"].take();
            assert_eq!(digest, plain["images"][0]["digest"], "{name}: the pixels of {prompt}");
            assert_eq!(warnings, first.1, "{name}: the warnings of {prompt}");
            assert!(png == first.0, "{name}: the metadata of {prompt}");
        }
        assert!(reproduced(&cluster, &first.0) == first.0, "{prompt} from its metadata");
    }

    special_cases(&cluster);
}

fn special_cases(cluster: &Production) {
    let hires = json!({
        "prompt": "a cat", "width": 64, "height": 64, "enable_hr": true, "hr_prompt": "a \"dog\"",
    });
    let (png, _) = sdapi(cluster, &hires);
    assert!(reproduced(cluster, &png) == png, "the second pass has its own prompt");
    assert_ne!(cluster.cli(&["job", "submit", "<lora:ink>"]).code, 0, "only a tag");

    let hashes = format!("Lora hashes: \"INK: {}\"", "0".repeat(64));
    let replaced =
        json!({ "infotext": format!("a cat <lora:INK:1>\nSteps: 2, Seed: 7, {hashes}") });
    assert_eq!(codes(&sdapi(cluster, &replaced).1), ["lora_replaced"]);

    // The documented difference: only Atelier's own interfaces guide a distilled model.
    let (guided, job) = native_job(cluster, json!({ "prompt": "a cat", "guidance": 3 }));
    assert_eq!(codes(&job["warnings"]), ["guidance_on_distilled_model"]);
    assert!(reproduced(cluster, &guided) == guided);
    let (png, warnings) = sdapi(cluster, &json!({ "prompt": "a cat", "seed": 7, "cfg_scale": 4 }));
    assert_eq!(codes(&warnings), ["cfg_scale_ignored"]);
    assert!(png == native(cluster, "a cat").0);

    cluster.write("photo.png", &png);
    cluster.write("jobs.csv", "name,prompt,image\n# one photo,,\nphoto,a dog,photo.png\n");
    let ran = cluster.cli(&["job", "submit", "--file", "jobs.csv", "--to", "."]);
    assert!(ran.code == 2 && ran.text.contains("would replace the input"), "{}", ran.text);
    let ran = cluster.cli(&["job", "submit", "--file", "jobs.csv", "--to", "edited"]);
    assert!(ran.code == 0 && cluster.read("edited/index.csv").lines().count() == 2, "{}", ran.text);
}
