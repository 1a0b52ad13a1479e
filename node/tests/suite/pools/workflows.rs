//! What users get for their workflows while all servers work.

use super::*;
use crate::labels;
use crate::support::today;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use std::fs;
use std::process::Command;

/// A PNG of 16×16 pixels, whose quarters differ in color and alpha.
pub(super) const PHOTO: &str = "iVBORw0KGgoAAAANSUhEUgAAABAAAAAQCAYAAAAf8/9hAAAAMElEQVR42mM8wSX3nwEPsAi4w4hP\
                     nomBQjBqwGAwgMV+lVwjPgX/vdk0RgNx2BsAAH0DBnbGF5ubAAAAAElFTkSuQmCC";

#[test]
fn two_commands_run_a_workflow_with_an_input_and_a_changed_value() {
    let Some((cluster, [server])) = start([Options::default()]) else { return };
    let mut workflow = graphs::with_second_output(graphs::masking("photo.png"));
    // ComfyUI ignores an unused node, but saves the whole graph in its PNGs.
    workflow["3"] = json!({"class_type": "ImageInvert", "inputs": {"image": ["1", 0], "seed": 1}});
    let photo = BASE64_STANDARD.decode(PHOTO).unwrap();
    cluster.write("portrait.json", workflow.to_string());
    cluster.write("photo.png", &photo);

    let mut serve = Command::new(today());
    serve.env_clear().args(["worker", &cluster.worker_token("comfy"), "--upstream", &server.url()]);
    serve.args(["--protocol", "comfyui", "--serves", "studio"]);
    let worker = cluster.start_worker_with("worker", &mut serve);
    cluster.until_pool_slots(PRIMARY, 1);
    let run = "workflow run portrait.json --pool studio --input photo.png --set 3.seed=7 -o out/";
    cluster.cli(&Vec::from_iter(run.split(' '))).ok();
    worker.stop();

    let paths = fs::read_dir(cluster.path("out")).unwrap().map(|entry| entry.unwrap().path());
    let images = paths.filter(|path| path.extension().is_some_and(|it| it == "png"));
    let saved = Vec::from_iter(images.map(|path| fs::read(path).unwrap()));
    fs::write(server.directory().join("input/photo.png"), photo).unwrap();
    let (mut through, mut alone) = (pixels(&saved), pixels(&server.run(&workflow)));
    through.sort();
    alone.sort();
    assert_eq!(through, alone);
    let graph = atelier_imaging::metadata::png_text(&saved[0], "prompt").unwrap().unwrap();
    assert_eq!(serde_json::from_str::<Value>(&graph).unwrap()["3"]["inputs"]["seed"], 7);
    // A pool admits no other tenant until its setting lists it.
    let request = json!({"pool": "studio", "workflow": graphs::plain(1)});
    assert_eq!(cluster.http(PRIMARY, &cluster.app_key, "/api/v1/workflows", Some(&request)).0, 403);
}

#[test]
fn a_result_is_whole_and_its_own_or_the_job_fails_with_the_reason() {
    let Some((cluster, [server])) = start([Options::default()]) else { return };
    let token = cluster.add_pool();
    cluster.cli(&["config", "set", "jobs.backoff_ms_base=0"]).ok();
    let directory = ["--upstream-dir", server.directory().to_str().unwrap()];
    // It waits for the pool's first worker.
    let first = cluster.submit_workflow(PRIMARY, &graphs::plain(0x336699));
    let _worker = cluster.start_pool_worker("worker", &token, &server, &directory);
    let files_of = |workflow: &Value| files(&cluster, PRIMARY, &run(&cluster, workflow));
    assert_eq!(pixels(&files(&cluster, PRIMARY, &until_ended(&cluster, &first))), plain(0x336699));

    // From its cache, the server would name the file that the worker has deleted.
    let outputs = server.directory().join("output");
    let is_clean = || fs::read_dir(&outputs).unwrap().all(|it| it.unwrap().path().is_dir());
    eventually("the server's copy is deleted", || is_clean().then_some(()));
    let repeated = run(&cluster, &graphs::plain(0x336699));
    assert_eq!(pixels(&files(&cluster, PRIMARY, &repeated)), plain(0x336699));
    assert_eq!(failed_attempts(&repeated), 0);

    assert_eq!(files_of(&graphs::batch(1, 20)).len(), 20);
    assert_eq!(pixels(&files_of(&graphs::previewing(2))), plain(2));
    let video = run(&cluster, &graphs::video(100_000));
    assert_eq!(files(&cluster, PRIMARY, &video)[0].len(), 100_000);
    assert_eq!(video["images"][0]["media_type"], "video/mp4");
    let caption = run(&cluster, &graphs::text("a caption"));
    assert!(files(&cluster, PRIMARY, &caption).is_empty());
    let manifest = cluster.get(PRIMARY, text(&caption["workflow"]["manifest_url"]));
    assert!(manifest.to_string().contains(r#"{"text":["a caption"]}"#), "{manifest}");

    // Alone, the server skips the branch and reports success.
    let skipping = graphs::with_second_output(graphs::needing_model(3, "absent.safetensors"));
    let job = run(&cluster, &skipping);
    assert!(error(&job).contains("absent.safetensors"), "{job}");
    // The history of this one has an output.
    let job = run(&cluster, &graphs::with_second_output(graphs::failing(4, Fault::Raise)));
    assert!(error(&job).contains("the test node failed"), "{job}");
    let job = run(&cluster, &graphs::batch(5, 0));
    assert!(error(&job).contains("batch_size"), "{job}");
    assert_eq!(pixels(&files_of(&graphs::plain(6))), plain(6));
}

#[test]
fn an_ephemeral_worker_labels_images_and_warns_of_a_video() {
    if !labels::has_exiftool() {
        return;
    }
    let Some((cluster, [server])) = start([Options::default()]) else { return };
    let _worker = cluster.start_pool_worker("worker", &cluster.add_pool(), &server, &[]);
    cluster.until_pool_slots(PRIMARY, 1);
    cluster.cli(&labels::ENABLE).ok();

    let job = run(&cluster, &graphs::plain(1));
    let saved = files(&cluster, PRIMARY, &job);
    labels::labelled_id(&saved[0]);
    assert!(pixels(&saved) == plain(1) && job["warnings"][0].is_null(), "{job}");
    assert!(atelier_imaging::metadata::png_text(&saved[0], "prompt").unwrap().is_some());
    let video = run(&cluster, &graphs::video(1_000));
    assert_eq!(files(&cluster, PRIMARY, &video)[0].len(), 1_000);
    assert_eq!(video["warnings"][0]["code"], "output_not_labelled", "{video}");
}

#[test]
fn hidden_prompts_leave_no_graph_in_an_image_and_a_video_warns() {
    let Some((cluster, [server])) = start([Options::default()]) else { return };
    let _worker = cluster.start_pool_worker("worker", &cluster.add_pool(), &server, &[]);
    cluster.until_pool_slots(PRIMARY, 1);
    cluster.cli(&["config", "set", "images.hide_prompts=true"]).ok();

    let job = run(&cluster, &graphs::plain(1));
    let saved = files(&cluster, PRIMARY, &job);
    assert!(pixels(&saved) == plain(1) && job["warnings"][0].is_null(), "{job}");
    assert_eq!(atelier_imaging::metadata::png_text(&saved[0], "prompt"), Ok(None));
    let video = run(&cluster, &graphs::video(1_000));
    assert_eq!(video["warnings"][0]["code"], "output_not_stripped", "{video}");
}

#[test]
fn a_workflow_runs_on_the_server_that_has_its_model_and_nodes() {
    let first = Options { models: &["a.safetensors"], ..Options::default() };
    let second = Options { models: &["b.safetensors"], without: &["TestSleep"], version: None };
    let Some((cluster, servers)) = start([first, second]) else { return };
    let token = cluster.add_pool();
    let _workers = [("a", &servers[0]), ("b", &servers[1])]
        .map(|(name, server)| cluster.start_pool_worker(name, &token, server, &[]));
    cluster.until_pool_slots(PRIMARY, 2);

    let workflow = |color: u32| match color % 3 {
        0 => graphs::needing_model(color, "a.safetensors"),
        1 => graphs::needing_model(color, "b.safetensors"),
        _ => graphs::sleeping(color, 0.0, 1),
    };
    let ids = Vec::from_iter((0..9).map(|it| cluster.submit_workflow(PRIMARY, &workflow(it))));
    for (color, id) in (0..).zip(ids) {
        assert_eq!(pixels(&files(&cluster, PRIMARY, &until_ended(&cluster, &id))), plain(color));
    }

    let needs_c = graphs::needing_model(9, "c.safetensors");
    let job = run(&cluster, &needs_c);
    assert!(error(&job).contains("c.safetensors"), "{job}");
    servers[1].add_model("c.safetensors");
    assert_eq!(pixels(&files(&cluster, PRIMARY, &run(&cluster, &needs_c))), plain(9));
}

#[test]
fn the_command_line_saves_the_files_of_a_packed_result() {
    let Some((cluster, [server])) = start([Options::default()]) else { return };
    let _worker = cluster.start_pool_worker("worker", &cluster.add_pool(), &server, &[]);
    let mut workflow = graphs::batch(0x336699, 81);
    workflow["8"] = graphs::video(70 << 20)["9"].take();

    let job = run(&cluster, &workflow);
    cluster.cli(&["job", "fetch", text(&job["id"]), "--to", "out/"]).ok();

    let paths = fs::read_dir(cluster.path("out")).unwrap().map(|entry| entry.unwrap().path());
    let (video, frames): (Vec<_>, Vec<_>) = paths.partition(|it| it.extension().unwrap() == "mp4");
    let frames = Vec::from_iter(frames.iter().map(|path| fs::read(path).unwrap()));
    assert_eq!(pixels(&frames), vec![plain(0x336699).remove(0); 81]);
    let rendered = fs::read(server.directory().join("output/video/test_00001_.mp4")).unwrap();
    assert!(fs::read(&video[0]).unwrap() == rendered);
    assert_eq!(cluster.get(PRIMARY, "/api/v1/usage")["rows"][0]["images"], 82);
}
