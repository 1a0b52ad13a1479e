//! The stand-in for ComfyUI behaves as a real server does. These tests pass against both.

use atelier_testing::comfyui::workflows::{self, Fault};
use atelier_testing::comfyui::{self, ComfyUi, MODEL, Options};
use serde_json::{Value, json};
use std::{env, fs};

/// With `ATELIER_TEST_COMFYUI_URL` it checks that server instead, and leaves its executor alive.
#[test]
fn the_server_repeats_the_recorded_exchanges() {
    let Some(mut check) = comfyui::python("exchanges") else { return };
    let server;
    match env::var("ATELIER_TEST_COMFYUI_URL") {
        Ok(url) => check.args(["check", &url, "--keep-alive"]),
        Err(_) => {
            server = ComfyUi::start(Options::default()).expect("the packages are installed");
            check.args(["check", &server.url()])
        }
    };
    let output = check.output().expect("Python starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn a_cached_output_names_its_deleted_file_and_the_next_prompt_reuses_the_name() {
    let Some(server) = ComfyUi::start(Options::default()) else { return };
    let file = server.directory().join("output/test_00001_.png");
    let first = server.run(&workflows::plain(1));
    fs::remove_file(&file).expect("the file exists");

    let reply = server.post("/prompt", &json!({"prompt": workflows::plain(1), "client_id": "a"}));
    let other = server.run(&workflows::plain(2));

    let id = reply["prompt_id"].as_str().expect("an id");
    let repeated = &server.get(&format!("/history/{id}"))[id];
    assert_eq!(repeated["outputs"]["9"]["images"][0]["filename"], "test_00001_.png");
    assert_eq!(fs::read(file).expect("the file exists again"), other[0]);
    assert_ne!(first, other);
}

#[test]
fn a_restart_loses_the_queue_and_keeps_the_options() {
    let options = Options { models: &[], without: &["ImageInvert"], version: None };
    let Some(mut server) = ComfyUi::start(options) else { return };
    server.set_hold(true);
    server.post("/prompt", &json!({"prompt": workflows::sleeping(1, 0.0, 1)}));
    server.until_running("TestSleep");

    server.restart();

    assert_eq!(server.get("/queue"), json!({"queue_running": [], "queue_pending": []}));
    assert_eq!(server.get("/object_info/ImageInvert"), json!({}));
    assert_eq!(server.get("/models/checkpoints"), json!([]));
}

#[test]
fn every_workflow_of_the_harness_runs() {
    let Some(server) = ComfyUi::start(Options::default()) else { return };
    let input = server.run(&workflows::plain(1)).remove(0);
    fs::write(server.directory().join("input/a.png"), input).expect("the input is written");
    for (workflow, files) in [
        (workflows::batch(1, 3), 3),
        (workflows::sleeping(1, 0.0, 2), 1),
        (workflows::failing_if_faulty(1, Fault::KillExecutor), 1),
        (workflows::with_second_output(workflows::needing_model(1, MODEL)), 2),
        (workflows::inverting("a.png"), 1),
        (workflows::masking("a.png"), 1),
        (workflows::previewing(1), 1),
        (workflows::text("a"), 0),
        (workflows::video(24), 1),
    ] {
        assert_eq!(server.run(&workflow).len(), files, "{workflow}");
    }
}

#[test]
fn comfy_cli_runs_a_workflow() {
    let Some(server) = ComfyUi::start(Options::default()) else { return };
    let home = tempfile::tempdir().expect("a temporary directory");
    let mut run = comfyui::comfy_run(&workflows::plain(1), &server.url(), home.path());

    let output = run.as_mut().expect("it is installed").output().expect("it starts");

    let lines = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{lines}{}", String::from_utf8_lossy(&output.stderr));
    let last: Value = serde_json::from_str(lines.lines().last().expect("a line")).expect("JSON");
    let file = format!("{}/view?filename=test_00001_.png&subfolder=&type=output", server.url());
    assert_eq!(last["data"]["outputs"], json!([file]));
}
