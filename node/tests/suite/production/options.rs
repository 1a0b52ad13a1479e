//! Samplers, ControlNets and upscales: one meaning in every interface, and the same bytes after a
//! lost site and a restore.

use super::requests::{call, client, codes, decoded, native_job, newest_job, reproduced, sdapi};
use super::*;
use atelier_client::JobRequest;
use atelier_testing::write_controlnet;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

const PROMPT: &str = "a cat";
/// The control image. Options name it by this file, and each interface sends it in its own way.
const PHOTO: &str = "photo.png";

/// Sends options, and returns a PNG with its metadata.
type Interface = fn(&Production, &Value) -> Vec<u8>;

const INTERFACES: [(&str, Interface); 5] =
    [("CLI", cli), ("batch", batch), ("library", library), ("OpenAI", openai), ("KServe", kserve)];

/// Starts a cluster with the ControlNet `union`, and writes the control image.
fn with_controlnet() -> Option<Production> {
    let cluster = toy()?;
    add(&cluster, "lite");
    cluster.write(PHOTO, native_job(&cluster, json!({ "prompt": "a dog", "steps": 4 })).0);
    Some(cluster)
}

fn add(cluster: &Production, layout: &str) {
    write_controlnet(layout, &cluster.path(layout));
    cluster.cli(&["controlnet", "add", "union", layout]).ok();
}

fn photo(cluster: &Production) -> Vec<u8> {
    fs::read(cluster.path(PHOTO)).unwrap()
}

fn pairs(options: &Value) -> impl Iterator<Item = (&str, String)> {
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    options.as_object().unwrap().iter().map(move |(name, value)| (name.as_str(), text(value)))
}

fn inline(cluster: &Production, options: &Value) -> Value {
    let mut options = options.clone();
    if let Some(image) = options.get_mut("control_image") {
        *image = STANDARD.encode(photo(cluster)).into();
    }
    options
}

fn with_prompt(mut options: Value) -> Value {
    (options["prompt"], options["seed"]) = (PROMPT.into(), 7.into());
    options
}

fn native(cluster: &Production, options: &Value) -> (Vec<u8>, Value) {
    native_job(cluster, with_prompt(inline(cluster, options)))
}

fn taken(cluster: &Production, name: &str) -> Vec<u8> {
    let png = fs::read(cluster.path(name)).unwrap();
    fs::remove_file(cluster.path(name)).unwrap();
    png
}

fn cli(cluster: &Production, options: &Value) -> Vec<u8> {
    let flag = |(name, text): (&str, _)| format!("--{}={text}", name.replace('_', "-"));
    let flags: Vec<_> = pairs(options).map(flag).collect();
    let mut arguments = vec!["generate", PROMPT, "--seed", "7", "--metadata", "-o", "cli.png"];
    arguments.extend(flags.iter().map(String::as_str));
    cluster.cli_as(&cluster.app_key, &arguments).ok();
    taken(cluster, "cli.png")
}

fn batch(cluster: &Production, options: &Value) -> Vec<u8> {
    let (names, texts): (Vec<_>, Vec<_>) = pairs(options).unzip();
    let (names, texts) = (names.join(","), texts.join(","));
    cluster.write("jobs.csv", format!("prompt,seed,filename,{names}\n{PROMPT},7,row,{texts}\n"));
    let arguments = ["job", "submit", "--file", "jobs.csv", "--to", "out", "--metadata"];
    cluster.cli_as(&cluster.app_key, &arguments).ok();
    let png = taken(cluster, "out/row.png");
    fs::remove_dir_all(cluster.path("out")).unwrap();
    png
}

#[tokio::main]
async fn library(cluster: &Production, options: &Value) -> Vec<u8> {
    let (client, mut request) = (client(cluster), JobRequest::new(PROMPT).seed(7));
    for (name, text) in pairs(options) {
        request = match name {
            "control_image" => {
                request.control_image(&client.put_artifact(photo(cluster)).await.unwrap())
            }
            name => request.option(name, text).unwrap(),
        };
    }
    let (job, mut images) = client.run(&request, |_, _| ()).await.unwrap();
    job.with_metadata(0, images.remove(0).bytes)
}

fn openai(cluster: &Production, options: &Value) -> Vec<u8> {
    let request = with_prompt(inline(cluster, options));
    decoded(&call(cluster, "/v1/images/generations", Some(&request))["data"][0]["b64_json"])
}

fn kserve(cluster: &Production, options: &Value) -> Vec<u8> {
    let request = json!({ "parameters": inline(cluster, options), "inputs": [
        { "name": "prompt", "datatype": "BYTES", "shape": [1], "data": [PROMPT] },
        { "name": "seed", "datatype": "INT64", "shape": [1], "data": [7] },
    ] });
    let response = call(cluster, "/v2/models/z-image-turbo/infer", Some(&request));
    decoded(&response["outputs"][0]["data"][0])
}

/// Returns ComfyUI's three workflows as our options, and as a request of the webui.
fn workflows(cluster: &Production) -> [(Value, Value); 3] {
    let script = |unit: Value| json!({ "controlnet": { "args": [unit] } });
    let edges = json!({
        "image": STANDARD.encode(photo(cluster)), "model": "union [0a1b2c3d]", "weight": 0.8,
        "module": "canny", "guidance_end": 0.75,
    });
    let tile = json!({ "model": "union", "weight": 0.5, "module": "tile_resample" });
    [
        (
            json!({ "sampler": "res_multistep", "scheduler": "beta", "shift": 4, "noise": "torch" }),
            json!({
                "sampler_name": "Res Multistep", "scheduler": "Beta", "shift": 4,
                "override_settings": { "randn_source": "CPU" },
            }),
        ),
        (
            json!({
                "control": "union:0.8", "control_image": PHOTO, "control_preprocess": "canny",
                "control_end": 0.75,
            }),
            json!({ "alwayson_scripts": script(edges) }),
        ),
        (
            json!({ "upscale": 1.5, "upscale_steps": 2, "upscale_control": "union:0.5" }),
            json!({
                "enable_hr": true, "hr_scale": 1.5, "hr_second_pass_steps": 2,
                "denoising_strength": 0.33, "hr_sampler_name": "DPM++ 2M SDE",
                "hr_scheduler": "Beta", "alwayson_scripts": script(tile),
            }),
        ),
    ]
}

fn digest(job: &Value) -> String {
    job["images"][0]["digest"].as_str().unwrap().to_owned()
}

#[test]
fn every_interface_gives_the_same_image() {
    let Some(cluster) = with_controlnet() else { return };
    let mut digests = BTreeSet::from([digest(&native(&cluster, &json!({})).1)]);
    for (options, webui) in workflows(&cluster) {
        let (png, job) = native(&cluster, &options);
        assert_eq!(codes(&job["warnings"]), [""; 0], "{options}");
        assert!(digests.insert(digest(&job)), "{options} changes nothing");
        for (name, send) in INTERFACES {
            assert!(send(&cluster, &options) == png, "{name}: {options}");
        }
        let (own, warnings) = sdapi(&cluster, &with_prompt(webui));
        assert_eq!(codes(&warnings), [""; 0], "{options}");
        assert_eq!(digest(&newest_job(&cluster)), digest(&job), "sdapi: {options}");
        let json = |arguments: &[&str]| -> Value {
            let arguments = [&["--format", "json", "job"], arguments].concat();
            serde_json::from_str(&cluster.cli(&arguments).ok()).unwrap()
        };
        let listed = json(&["list", "--limit", "1"])["jobs"][0].clone();
        let shown = json(&["show", listed["job"].as_str().unwrap()])["job"].clone();
        assert_eq!(listed["parameters"], shown["parameters"]);
        if options.get("control_image").is_none() {
            for png in [png, own] {
                reproduced(&cluster, &png);
                assert_eq!(digest(&newest_job(&cluster)), digest(&job), "metadata: {options}");
            }
        }
    }

    let (plain, _) = native(&cluster, &json!({}));
    let (torch, _) = native(&cluster, &json!({ "noise": "torch" }));
    cluster.cli(&["config", "set", "jobs.torch_noise=true"]).ok();
    eventually("the default noise is torch", || {
        (native(&cluster, &json!({})).0 == torch).then_some(())
    });
    assert!(torch != plain && reproduced(&cluster, &plain) == plain);

    refusals(&cluster);
}

fn refusals(cluster: &Production) {
    let refused = |key: &str, arguments: &[&str], cause: &str| {
        let ran = cluster.cli_as(key, arguments);
        assert!(ran.code != 0 && ran.text.contains(cause), "{arguments:?}: {}", ran.text);
    };
    let (admin, app) = (&cluster.admin_key, &cluster.app_key);
    refused(app, &["generate", PROMPT, "--sampler", "heun"], "one of euler, res_multistep");
    let unknown = ["generate", PROMPT, "--control", "depth", "--control-image", PHOTO];
    refused(app, &unknown, "use one of union");
    refused(
        app,
        &["generate", PROMPT, "--width", "1024", "--height", "1024", "--upscale", "3"],
        "at most 2 for",
    );
    refused(app, &["generate", PROMPT, "--lora", "union"], "no LoRA is called");
    refused(app, &["controlnet", "remove", "union"], "admin");
    refused(admin, &["controlnet", "add", "ink", "ink.safetensors"], "not a ControlNet");
    refused(admin, &["lora", "add", "union", "lite"], "atelier controlnet add");
    assert!(!cluster.cli(&["lora", "list"]).ok().contains("union"));
}

/// Whether MinIO has an object whose key ends so.
fn has_file(path: &Path, job: &str, name: &str) -> bool {
    let mut entries = fs::read_dir(path).into_iter().flatten().flatten();
    let folder = path.parent().and_then(Path::file_name).unwrap_or_default().to_string_lossy();
    path.ends_with(name) && folder.starts_with(&format!("{job}-"))
        || entries.any(|entry| has_file(&entry.path(), job, name))
}

#[test]
fn a_waiting_job_keeps_its_controlnet_and_image_through_a_lost_site_and_a_restore() {
    let Some(mut cluster) = with_controlnet() else { return };
    let options =
        json!({ "control": "union", "control_image": PHOTO, "steps": 2, "upscale": 1.25 });
    let request = with_prompt(inline(&cluster, &options));
    let (kept, first) = keep(&cluster, request.clone());
    assert!(has_file(&cluster.minio.data_directory(), &kept, "control.png"));
    cluster.cli(&["queue", "pause"]).ok();
    let waiting = cluster.submit(PRIMARY, &request);
    add(&cluster, "2.0");
    cluster.kill(&[PRIMARY]);
    eventually("the standby leads", || (cluster.cli(&["queue", "pause"]).code == 0).then_some(()));
    let backup = back_up(&cluster);
    cluster.cli(&["queue", "resume"]).ok();
    assert!(cluster.image(STANDBY, &waiting) == first, "after the loss of the site");
    let replaced = cluster.image(STANDBY, &cluster.submit(STANDBY, &request));
    assert!(replaced != first);

    cluster.lose_all_disks();
    restore(&cluster, &backup, &[]).ok();
    start_restored(&mut cluster);
    cluster.cli(&["queue", "resume"]).ok();
    assert!(cluster.image(PRIMARY, &waiting) == first, "after the restore");
    assert!(cluster.image(PRIMARY, &cluster.submit(PRIMARY, &request)) == replaced);
}
