//! An `openai-images` pool whose server is a second Atelier cluster, or the one at
//! `ATELIER_TEST_OPENAI_IMAGES_URL`. That one is compared with itself, and is not killed.

use crate::labels;
use crate::support::{Cluster, Setup};
use atelier_testing::eventually;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use std::{env, fs};

const GENERATIONS: &str = "/v1/images/generations";
const JOBS: &str = "/api/v1/jobs";

/// Sends a GET, or with a body a POST, to a cluster's only node.
fn send(cluster: &Cluster, path: &str, body: Option<&Value>) -> Vec<u8> {
    let mut curl = std::process::Command::new("curl");
    curl.args(["-sS", "--noproxy", "*", "--max-time", "600"]);
    curl.args(body.iter().flat_map(|body| ["--json".to_owned(), body.to_string()]));
    curl.arg(format!("http://{}{path}", cluster.http(1))).output().unwrap().stdout
}

fn json_of(cluster: &Cluster, path: &str, body: Option<&Value>) -> Value {
    serde_json::from_slice(&send(cluster, path, body)).unwrap_or_default()
}

fn with(mut body: Value, field: &str, value: &str) -> Value {
    body[field] = json!(value);
    body
}

fn generate(cluster: &Cluster, body: &Value) -> Vec<Vec<u8>> {
    let response = json_of(cluster, GENERATIONS, Some(body));
    let data = response["data"].as_array().unwrap_or_else(|| panic!("{response}"));
    data.iter().map(|it| STANDARD.decode(it["b64_json"].as_str().unwrap()).unwrap()).collect()
}

/// Waits until a job is in a phase, and returns it.
fn until(cluster: &Cluster, accepted: &Value, phase: &str) -> Value {
    let id = accepted["id"].as_str().unwrap_or_else(|| panic!("{accepted}"));
    eventually(&format!("job {id} is {phase}"), || {
        let job = json_of(cluster, &format!("{JOBS}/{id}"), None);
        assert_ne!(job["phase"], "failed", "{job}");
        (job["phase"] == phase).then_some(job)
    })
}

fn pixels_of_job(cluster: &Cluster, accepted: &Value) -> Vec<Vec<u8>> {
    let job = until(cluster, accepted, "succeeded");
    super::pixels(&[send(cluster, super::text(&job["images"][0]["url"]), None)])
}

fn run(cluster: &Cluster, job: &Value) -> Vec<Vec<u8>> {
    pixels_of_job(cluster, &json_of(cluster, JOBS, Some(job)))
}

/// Starts one node, which is the worker of the pool `fast`.
fn start_pool(url: &str, more: &str) -> Cluster {
    let mut cluster = Cluster::prepare(Setup { peers: 1, ..Setup::default() });
    let config = fs::read_to_string(cluster.config(1)).unwrap();
    let (rest, _) = config.split_once("[engine]").unwrap();
    let engine = format!("upstream = {url:?}\nprotocol = \"openai-images\"\nserves = \"fast\"\n");
    fs::write(cluster.config(1), format!("{rest}[engine]\n{engine}{more}")).unwrap();
    cluster.start_all();
    eventually("the pool is ready", || {
        (json_of(&cluster, "/api/v1/scaling?pool=fast", None)["slots"].as_u64()? > 0).then_some(())
    });
    cluster
}

#[test]
fn a_pool_gives_its_servers_pixels_also_for_an_edit_and_after_a_kill() {
    let external = env::var("ATELIER_TEST_OPENAI_IMAGES_URL").ok().filter(|url| !url.is_empty());
    let server = external.is_none().then(|| Cluster::start(Setup { peers: 1, ..Setup::default() }));
    let own_url = || format!("http://{}", server.as_ref().unwrap().http(1));
    let front = start_pool(&external.unwrap_or_else(own_url), "");
    assert_eq!(json_of(&front, "/v1/models", None)["data"][0]["id"], "fast");

    let request = json!({ "prompt": "a cat", "n": 2, "size": "128x64", "steps": 2, "seed": 7 });
    let pooled = with(request.clone(), "model", "fast");
    let images = generate(&front, &pooled);
    let alone =
        server.as_ref().map_or_else(|| generate(&front, &pooled), |it| generate(it, &request));
    assert!(images.len() == 2 && super::pixels(&images) == super::pixels(&alone));

    let mut edit = json!({ "prompt": "a dog", "steps": 2, "seed": 8, "strength": 1.0 });
    edit["image"] = json!(STANDARD.encode(&images[0]));
    let unmasked = run(&front, &with(edit.clone(), "model_version", "fast"));
    assert!(unmasked != super::pixels(&images[..1]));
    let findings = json_of(&front, "/api/v1/findings", None).to_string();
    assert!(findings.contains("fast: 1 ready slots") && !findings.contains("served model"));
    let Some(mut server) = server else { return };

    let mut mask = atelier_imaging::decode(&images[0]).unwrap().to_luma8();
    mask.enumerate_pixels_mut().for_each(|(x, _, level)| level.0 = [if x < 48 { 255 } else { 0 }]);
    edit["mask"] = json!(STANDARD.encode(atelier_imaging::mask_to_png(&mask)));
    let masked = run(&front, &with(edit.clone(), "model_version", "fast"));
    assert!(masked == run(&server, &edit) && masked != unmasked);

    let slow = json!({ "prompt": "a fox", "steps": 50, "width": 192, "height": 192 });
    let accepted = json_of(&front, JOBS, Some(&with(slow.clone(), "model_version", "fast")));
    eventually("the server runs the job", || {
        (json_of(&server, "/api/v1/scaling", None)["jobs_running"] == 1).then_some(())
    });
    server.kill(1);
    let waiting = until(&front, &accepted, "queued");
    assert_eq!(super::failed_attempts(&waiting), 0, "{waiting}");
    assert_eq!(waiting["lease_history"][0]["cause"], "engine_lost", "{waiting}");
    server.start_all();
    let mut same = slow;
    same["seed"] = accepted["seed"].clone();
    assert!(pixels_of_job(&front, &accepted) == run(&server, &same));

    if labels::has_exiftool() {
        front.cli(&labels::ENABLE);
        let id = labels::labelled_id(&generate(&front, &pooled)[0]);
        assert_eq!(id, blake3::hash(&images[0]).to_string());
    }
}

#[test]
fn a_probe_holds_nothing_of_the_last_job_but_its_size() {
    let server = Cluster::start(Setup { peers: 1, ..Setup::default() });
    let front = start_pool(&format!("http://{}", server.http(1)), "upstream_timeout_ms = 5000\n");
    front.cli(&["config", "set", "jobs.attempts_max=1"]);
    let plain = json!({ "prompt": "a cat", "size": "64x64", "steps": 1, "model": "fast" });
    let image = STANDARD.encode(&generate(&front, &plain)[0]);
    let edit =
        json!({ "prompt": "private", "width": 64, "height": 64, "steps": 1, "image": image });
    run(&front, &with(edit, "model_version", "fast"));
    let jobs = || json_of(&server, JOBS, None)["jobs"].as_array().cloned().unwrap_or_default();
    let private = jobs().into_iter().find(|job| job["prompt"] == "private").unwrap();

    // The next job times out, so the worker probes its server.
    server.cli(&["queue", "pause"]);
    json_of(&front, JOBS, Some(&json!({ "prompt": "a dog", "model_version": "fast" })));
    let is_probe = |job: &Value| job["image"].is_string() && job["id"] != private["id"];
    let probe = eventually("a probe", || jobs().into_iter().find(is_probe));

    assert_eq!(probe["width"], 64);
    assert!(probe["prompt"] != "private" && probe["image"] != private["image"], "{probe}");
}
