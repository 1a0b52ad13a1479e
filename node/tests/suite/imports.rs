//! Imports images into a real node, and compares what it generates with them.
//!
//! ComfyUI 0.33.0 generated the images in `tests/comfyui/` with the bundled toy model, on a CPU.
//! Each one contains its graph.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Output;

use atelier_state::features::LATEST;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::support::keys::request;
use crate::support::models::copy_toy;
use crate::support::{Cluster, Setup, risen};

/// The levels of 255 by which two programs' rounding may differ.
const DIFFERENCE_MAX: u8 = 2;
const REPRODUCED: [&str; 11] = [
    "template.png",
    "prompt-ends-in-space.png",
    "prompt-weight.png",
    "joined-prompt.png",
    "custom-sampler.png",
    "img2img-0.6.png",
    "img2img-0.15.png",
    "lora-fused-alpha.png",
    "upscale-two-passes.png",
    "size-136x120.png",
    "resolution-selector.png",
];

fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/comfyui").join(name)
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

fn encoded(name: &str) -> String {
    STANDARD.encode(fs::read(path(name)).unwrap())
}

async fn node(setup: Setup) -> Cluster {
    let cluster = Cluster::start(Setup { peers: 1, ..setup });
    risen(&cluster.client(), LATEST).await;
    cluster.ready(1).await;
    cluster.await_registry().await;
    cluster
}

async fn post(cluster: &Cluster, route: &str, body: &Value) -> Value {
    let (status, response) = request(&cluster.http(1), None, route, &body.to_string()).await;
    assert_eq!(status, 200, "{route}: {response}");
    serde_json::from_str(&response).unwrap()
}

fn generate(cluster: &Cluster, flags: &[&str], output: &Path) -> (Option<i32>, String) {
    let Output { status, stdout, stderr } =
        cluster.run_cli(&[&["generate", "--metadata", "-o", text(output)], flags].concat());
    (status.code(), String::from_utf8_lossy(&[stderr, stdout].concat()).into_owned())
}

fn assert_same(png: &[u8], name: &str) {
    let decode = |png: &[u8]| atelier_imaging::decode(png).unwrap().into_rgb8();
    let (ours, theirs) = (decode(png), decode(&fs::read(path(name)).unwrap()));
    assert_eq!(ours.dimensions(), theirs.dimensions(), "{name}");
    let most = ours.iter().zip(theirs.iter()).map(|(a, b)| a.abs_diff(*b)).max().unwrap();
    assert!(most <= DIFFERENCE_MAX, "{name} differs by {most}");
}

#[tokio::test(flavor = "multi_thread")]
async fn comfyuis_images_are_reproduced_by_the_cli() {
    let (cluster, folder) = (node(Setup::default()).await, tempfile::tempdir().unwrap());
    cluster.cli(&["lora", "add", "kohya", text(&path("kohya.safetensors"))]);
    let (output, source) = (folder.path().join("out.png"), path("source.png"));
    for name in REPRODUCED {
        let input: &[&str] =
            if name.starts_with("img2img") { &["--image", text(&source)] } else { &[] };
        let file = path(name);
        let (code, said) = generate(&cluster, &[&["--from", text(&file)], input].concat(), &output);
        assert_eq!(code, Some(0), "{name}: {said}");
        assert_same(&fs::read(&output).unwrap(), name);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn both_http_apis_reproduce_them_too() {
    let cluster = node(Setup::default()).await;
    for name in ["prompt-weight.png", "upscale-two-passes.png", "img2img-0.15.png"] {
        let (file, is_img2img) = (json!({ "image": encoded(name) }), name.starts_with("img2img"));
        let source = is_img2img.then(|| encoded("source.png"));
        let mut imported = post(&cluster, "/api/v1/parameters", &file).await;
        assert_eq!(imported["needs"], json!(Vec::from_iter(is_img2img.then_some("image"))));
        let fields = &mut imported["request"];
        (fields["image"], fields["wait"]) = (json!(source), json!(true));
        let id = post(&cluster, "/api/v1/jobs", fields).await["id"].as_str().unwrap().parse();
        let client = cluster.client();
        let job = client.job_info(id.unwrap()).await.unwrap();
        assert_same(&client.fetch(job.summary()).await.unwrap()[0].bytes, name);

        let info = post(&cluster, "/sdapi/v1/png-info", &file).await;
        let (route, body) = match source {
            Some(source) => {
                ("img2img", json!({ "infotext": info["info"], "init_images": [source] }))
            }
            None => ("txt2img", json!({ "infotext": info["info"] })),
        };
        let response = post(&cluster, &format!("/sdapi/v1/{route}"), &body).await;
        assert_same(&STANDARD.decode(response["images"][0].as_str().unwrap()).unwrap(), name);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn flags_override_an_import_and_what_it_lacks_is_said() {
    let (cluster, folder) = (node(Setup::default()).await, tempfile::tempdir().unwrap());
    let output = folder.path().join("out.png");
    let from = |name: &str, flags: &[&str]| {
        generate(&cluster, &[&["--from", text(&path(name))], flags].concat(), &output)
    };
    let (code, said) = from("batch-2-1.png", &["a fox", "--steps", "1", "--sampler", "lcm"]);
    assert!(code == Some(0) && said.contains("warning: the image is one of a batch"), "{said}");
    let own = json!({ "image": STANDARD.encode(fs::read(&output).unwrap()) });
    let expected = json!({ "needs": [], "warnings": [], "request": {
        "prompt": "a fox", "steps": 1, "sampler": "lcm", "scheduler": "simple", "shift": 3.0,
        "noise": "torch", "seed": 7, "width": 128, "height": 128, "guidance": 0.0,
    } });
    assert_eq!(post(&cluster, "/api/v1/parameters", &own).await, expected);

    let (code, said) = from("img2img-0.6.png", &[]);
    assert!(code == Some(2) && said.contains("add --image FILE"), "{said}");
    let plain = folder.path().join("plain.png");
    let pixels = atelier_imaging::decode(&fs::read(&output).unwrap()).unwrap().into_rgb8();
    fs::write(&plain, atelier_imaging::to_png(&pixels)).unwrap();
    let (code, said) = from(text(&plain), &[]);
    assert!(code == Some(2) && said.contains("has no generation parameters"), "{said}");
    let foreign = atelier_prompt::embed::in_png(&atelier_imaging::to_png(&pixels), "{\"cfg\": 4}");
    fs::write(&plain, foreign).unwrap();
    let (code, said) = from(text(&plain), &[]);
    assert!(code == Some(2) && said.contains("has an unknown format"), "{said}");
    let pasted = "a fox\nSteps: 2, Seed: 7, Model: z_image_turbo_bf16.safetensors";
    let published = post(&cluster, "/api/v1/parameters", &json!({ "text": pasted })).await;
    assert_eq!(published["warnings"], json!([]));

    let copied = "a fox\nSteps: 2, Sampler: Euler, Seed: 7";
    let (code, said) = generate(&cluster, &[copied, "--steps", "1"], &output);
    assert!(code == Some(0) && said.contains("ends in a line of generation parameters"), "{said}");
    let (code, said) = generate(&cluster, &["a fox", "--negative-prompt", "blurry"], &output);
    assert!(code == Some(2) && said.contains("needs guidance"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_inpainted_image_asks_for_its_mask_and_is_reproduced_with_it() {
    let (cluster, folder) = (node(Setup::default()).await, tempfile::tempdir().unwrap());
    let [mask, first, second] =
        ["mask", "1", "2"].map(|it| folder.path().join(format!("{it}.png")));
    let pixels = |file| atelier_imaging::decode(&fs::read(file).unwrap()).unwrap().into_rgb8();
    let source = path("source.png");
    let mut left = pixels(&source);
    left.enumerate_pixels_mut().for_each(|(x, _, pixel)| pixel.0 = [u8::from(x < 64) * 255; 3]);
    fs::write(&mask, atelier_imaging::to_png(&left)).unwrap();
    let inputs = ["--image", text(&source), "--mask", text(&mask)];
    let (code, said) = generate(&cluster, &[&["a fox"], &inputs[..]].concat(), &first);
    assert_eq!(code, Some(0), "{said}");

    let from = |inputs: &[&str]| {
        generate(&cluster, &[&["--from", text(&first)], inputs].concat(), &second)
    };
    let (code, said) = from(&inputs[..2]);
    assert!(code == Some(2) && said.contains("add --mask FILE"), "{said}");
    let (code, said) = from(&inputs);
    assert!(code == Some(0) && !said.contains("warning"), "{said}");
    assert!(pixels(&first) == pixels(&second));

    let mut body = json!({"prompt": "a fox", "steps": 2, "width": 64, "height": 64});
    body["init_images"] = json!([encoded("source.png")]);
    body["mask"] = json!(STANDARD.encode(fs::read(&mask).unwrap()));
    let response = post(&cluster, "/sdapi/v1/img2img", &body).await;
    fs::write(&first, STANDARD.decode(response["images"][0].as_str().unwrap()).unwrap()).unwrap();
    let (code, said) = from(&inputs[..2]);
    assert!(code == Some(2) && said.contains("add --mask FILE"), "{said}");
    fs::remove_file(&second).unwrap();
    let (code, said) = from(&inputs);
    assert!(code == Some(0) && said.contains("not imported: Webui inpainting"), "{said}");
    let info: Value = serde_json::from_str(response["info"].as_str().unwrap()).unwrap();
    body["infotext"] = info["infotexts"][0].clone();
    let repeated = post(&cluster, "/sdapi/v1/img2img", &body).await;
    assert_eq!(repeated["warnings"], response["warnings"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_inpainted_image_of_a_size_that_no_job_can_name_is_reproduced() {
    let (cluster, folder) = (node(Setup::default()).await, tempfile::tempdir().unwrap());
    let [input, first, second] = ["in", "1", "2"].map(|it| folder.path().join(format!("{it}.png")));
    let left = |x, _| image::Rgb([u8::from(x < 20) * 255; 3]);
    image::RgbImage::from_fn(70, 40, left).save(&input).unwrap();
    let inputs = ["--image", text(&input), "--mask", text(&input)];
    let (code, said) =
        generate(&cluster, &[&["a fox", "--steps", "2"], &inputs[..]].concat(), &first);
    assert_eq!(code, Some(0), "{said}");

    let (code, said) =
        generate(&cluster, &[&["--from", text(&first)], &inputs[..]].concat(), &second);
    assert!(code == Some(0) && !said.contains("warning"), "{said}");
    assert!(image::open(&first).unwrap() == image::open(&second).unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_negative_prompt_alone_gets_the_base_models_guidance() {
    let folder = tempfile::tempdir().unwrap();
    let model = copy_toy(folder.path(), "base");
    let file = model.join("scheduler/scheduler_config.json");
    let mut config: Value = serde_json::from_slice(&fs::read(&file).unwrap()).unwrap();
    config["shift"] = json!(6.0);
    fs::remove_file(&file).unwrap();
    fs::write(&file, config.to_string()).unwrap();
    let cluster = node(Setup { model, ..Setup::default() }).await;
    let output = folder.path().join("out.png");
    let flags = ["a cat", "--negative-prompt", "blurry", "--steps", "1"];
    let (code, said) = generate(&cluster, &flags, &output);
    assert_eq!(code, Some(0), "{said}");
    let client = cluster.client();
    let found = client.import_parameters(fs::read(&output).unwrap()).await.unwrap().unwrap();
    assert_eq!((found.guidance, found.negative_prompt.as_str()), (Some(5.0), "blurry"));
}
