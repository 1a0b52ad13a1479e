//! Pools of ComfyUI servers, through the real programs. `atelier_testing::comfyui` says how these
//! tests run against a real ComfyUI.

mod blame;
mod clients;
mod crashes;
mod erasure;
mod faults;
mod openai_images;
mod space;
mod workflows;

use atelier_testing::comfyui::workflows::{self as graphs, Fault};
use atelier_testing::comfyui::{ComfyUi, Options};
use atelier_testing::{Production, eventually};
use serde_json::{Value, json};

const PRIMARY: u64 = Production::PRIMARY;

/// Starts the production layout without engines, and a server for each of `options`.
fn start<const N: usize>(options: [Options; N]) -> Option<(Production, [ComfyUi; N])> {
    let servers: Option<Vec<ComfyUi>> = options.into_iter().map(ComfyUi::start).collect();
    let servers = servers?.try_into().unwrap();
    Some((Production::start_voters()?, servers))
}

/// Submits a workflow, and returns its job when that has ended.
fn run(cluster: &Production, workflow: &Value) -> Value {
    until_ended(cluster, &cluster.submit_workflow(PRIMARY, workflow))
}

fn until_ended(cluster: &Production, id: &str) -> Value {
    eventually(&format!("job {id} ends"), || {
        let job = cluster.get(PRIMARY, &format!("/api/v1/jobs/{id}"));
        ["succeeded", "failed", "cancelled"].contains(&job["phase"].as_str()?).then_some(job)
    })
}

/// Downloads the files of a job, which must have succeeded.
#[track_caller]
fn files(cluster: &Production, node: u64, job: &Value) -> Vec<Vec<u8>> {
    assert_eq!(job["phase"], "succeeded", "{job}");
    let download = |file: &Value| {
        let (status, body) = cluster.http(node, &cluster.app_key, text(&file["url"]), None);
        assert_eq!(status, 200, "{}", String::from_utf8_lossy(&body));
        body
    };
    job["images"].as_array().into_iter().flatten().map(download).collect()
}

/// Returns the error of a job, which must have failed without a result.
#[track_caller]
fn error(job: &Value) -> &str {
    assert_eq!(job["phase"], "failed", "{job}");
    assert!(job["images"][0].is_null(), "{job}");
    text(&job["error"])
}

fn failed_attempts(job: &Value) -> usize {
    job["failed_attempts"].as_array().map_or(0, Vec::len)
}

/// Returns the RGB bytes of each image.
fn pixels(files: &[Vec<u8>]) -> Vec<Vec<u8>> {
    files.iter().map(|file| atelier_imaging::decode(file).unwrap().to_rgb8().into_raw()).collect()
}

/// Returns what [`pixels`] gives for a workflow that saves one image of a color.
fn plain(color: u32) -> Vec<Vec<u8>> {
    vec![color.to_be_bytes()[1..].repeat((graphs::EDGE * graphs::EDGE) as usize)]
}

#[track_caller]
fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("{value} is not a string"))
}
