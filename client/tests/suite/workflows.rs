//! Workflows through the library and `atelier workflow`, and the job commands on them.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Command, Output, Stdio};

use atelier_client::{Client, Error, WorkflowRequest};
use atelier_proto::client::v1 as wire;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use tempfile::TempDir;

use super::auth::{failed, json, succeeded};
use super::commands::{atelier, stderr};
use super::support::pools::{studio, with_pools};
use super::support::{Act, Peer, cluster, lock, picture, quick, unavailable};

const JOB: &str = "01K9ZJ4Q4Y8V0N5T2M7R3X6B1C";
const GRAPH: &str = r#"{
    "3": {"class_type": "KSampler", "inputs": {"seed": 1}},
    "6": {"class_type": "Text", "inputs": {"text": "a cat"}, "_meta": {"title": "Prompt"}},
    "10": {"class_type": "LoadImage", "inputs": {"image": "photo.png"}}
}"#;

/// Holds `portrait.json` and `photo.png`.
fn directory() -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("portrait.json"), GRAPH).unwrap();
    fs::write(directory.path().join("photo.png"), "a photo").unwrap();
    directory
}

fn command(peer: &Peer, directory: &TempDir, line: &str) -> Command {
    let mut command = atelier(&Vec::from_iter(line.split(' ')));
    command.env("ATELIER_ENDPOINTS", &peer.address).current_dir(directory);
    command
}

fn run(peer: &Peer, directory: &TempDir, line: &str) -> Output {
    command(peer, directory, line).output().unwrap()
}

fn names(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).unwrap();
    let mut names =
        Vec::from_iter(entries.map(|it| it.unwrap().file_name().into_string().unwrap()));
    names.sort();
    names
}

fn with_photo(content: Vec<u8>) -> WorkflowRequest {
    let request = WorkflowRequest::parse(GRAPH.as_bytes()).unwrap();
    request.input("photo.png", "me.jpg", content).unwrap()
}

#[tokio::test]
async fn a_submission_keeps_its_id_across_nodes_and_uploads_expired_inputs_again() {
    let (world, peers) = studio();
    with_pools(&world, |pools| pools.expiries = 2);
    peers.iter().for_each(|peer| peer.script("submit_workflow", unavailable()));
    let client = Client::connect(peers.iter().map(|peer| &peer.address), quick()).unwrap();
    let content = vec![7; 600_000];
    let request = with_photo(content.clone());
    let (job, outputs) = client.run_workflow(&request, |_, _| ()).await.unwrap();

    let ids = Vec::from_iter(peers.iter().flat_map(|peer| peer.calls("submit_workflow")));
    assert_eq!(ids, vec![request.get_job_id().to_string(); 5]);
    let (sent, inputs) = with_pools(&world, |pools| (pools.sent.clone(), pools.inputs.clone()));
    let name = sent["prompt"]["10"]["inputs"]["image"].as_str().unwrap();
    assert!(name.ends_with(".jpg") && inputs[name] == content);
    assert_eq!((job.pool(), job.seed()), (Some("studio"), None));
    assert_eq!((&*outputs.files[0].name, &*outputs.files[0].node), ("ComfyUI_00001_.png", "9"));
    assert_eq!(client.artifact(&outputs.files[0].artifact).await.unwrap(), picture(0));
    assert!(client.submit_workflow(&request).await.unwrap().duplicate);
}

#[tokio::test]
async fn uploads_are_not_repeated_for_an_unknown_pool_or_without_end() {
    let (world, peers) = studio();
    let client = Client::connect([&peers[0].address], quick()).unwrap();
    let refused = client.submit_workflow(&with_photo(vec![1]).pool("absent")).await;
    assert!(matches!(refused, Err(Error::NotFound { .. })));
    assert_eq!(peers[0].calls("put_input").len(), 1);
    with_pools(&world, |pools| pools.expiries = u32::MAX);
    let refused = client.submit_workflow(&with_photo(vec![1])).await;
    assert!(refused.unwrap_err().to_string().contains("expired"));
}

#[test]
fn an_older_cluster_is_sent_no_webhook() {
    let ((world, peers), directory) = (studio(), directory());
    fs::write(directory.path().join("a.csv"), "prompt,webhook\ncat,http://a.invalid/\n").unwrap();
    for line in [
        "workflow submit portrait.json --webhook http://a.invalid/",
        "generate cat --webhook http://a.invalid/",
        "job submit --file a.csv",
        "config set webhooks.allow=http://a.invalid/",
        "config get labels.producer",
        "webhook secret",
        &format!("webhook redeliver {JOB}"),
    ] {
        failed(&run(&peers[0], &directory, line), 4, "upgrade");
    }
    assert!(lock(&world).jobs.is_empty());
}

#[test]
fn run_uploads_sets_shows_each_node_and_writes_the_files() {
    let ((world, peers), here) = (studio(), directory());
    let line = "workflow run portrait.json --pool studio --input photo.png --set 3.seed=7 \
         --set Prompt.text=7 -o out/";
    let output = run(&peers[0], &here, line);
    assert!(succeeded(&output).starts_with("out/ComfyUI_00001_.png\njob "));
    assert_eq!(fs::read(here.path().join("out/ComfyUI_00001_.png")).unwrap(), picture(0));
    for node in ["node 6 (Prompt)", "node 3 (KSampler), step 2 of 3", "node 10 (LoadImage)"] {
        assert!(stderr(&output).contains(node), "{node}: {}", stderr(&output));
    }
    let (sent, inputs) = with_pools(&world, |it| (it.sent["prompt"].clone(), it.inputs.clone()));
    assert_eq!(
        (&sent["3"]["inputs"]["seed"], &sent["6"]["inputs"]["text"]),
        (&json!(7), &json!("7"))
    );
    assert_eq!(inputs[sent["10"]["inputs"]["image"].as_str().unwrap()], b"a photo");

    fs::write(here.path().join("a=b.webp"), "another").unwrap();
    for input in ["photo.png=a=b.webp", "10.image=a=b.webp"] {
        let line = format!("workflow run portrait.json --input {input} -o -");
        assert_eq!(run(&peers[0], &here, &line).stdout, picture(0));
        let sent = with_pools(&world, |pools| pools.sent["prompt"]["10"].to_string());
        assert!(sent.contains(".webp"), "{sent}");
    }
}

#[test]
fn a_mistake_is_reported_before_anything_is_uploaded() {
    let ((_world, peers), here) = (studio(), directory());
    fs::write(here.path().join("me.png"), picture(0)).unwrap();
    fs::write(here.path().join("editor.json"), r#"{"nodes": [], "links": []}"#).unwrap();
    for (rest, expected) in [
        ("portrait.json --input me.png", r#"10.image = "photo.png""#),
        ("portrait.json --input 10.image=absent.png", "cannot read absent.png"),
        ("portrait.json --set 4.seed=7", "3 (KSampler)"),
        ("portrait.json --set 3.steps=7", "its inputs are seed"),
        ("portrait.json --set 3.seed=x", "expected a number"),
        ("portrait.json -o me.png/", "me.png is not a directory"),
        ("portrait.json -o cat.png", "expected a directory"),
        ("editor.json", "Export (API)"),
        ("me.png", "holds no workflow"),
    ] {
        failed(
            &run(&peers[0], &here, &format!("workflow run --input photo.png {rest}")),
            2,
            expected,
        );
    }
    assert!(peers.iter().all(|peer| peer.calls("put_input").is_empty()));
}

#[test]
fn a_workers_names_and_texts_do_no_harm() {
    let ((world, peers), here) = (studio(), directory());
    let reported = ["../../a.png", "/tmp/A.png", "link.png", "con.png"];
    with_pools(&world, |pools| {
        pools.files = reported.into_iter().zip((0..).map(picture)).collect();
        pools.files.push(("run.sh", b"#!/bin/sh".to_vec()));
        pools.text = Some("a\x1b[2J\nout/forged.png");
    });
    let out = here.path().join("out");
    fs::create_dir(&out).unwrap();
    fs::write(out.join("a.png"), "mine").unwrap();
    std::os::unix::fs::symlink("../outside", out.join("link.png")).unwrap();

    let line = format!("workflow run portrait.json --job-id {JOB} -o out");
    let printed = succeeded(&run(&peers[0], &here, &line));
    assert!(printed.contains("\ntext of node 12: a [2J\n  out/forged.png\n"), "{printed}");
    let (a, link) = (format!("a-{JOB}.png"), format!("link-{JOB}.png"));
    let expected = ["A-1.png", "_con.png", &a, "a.png", &link, "link.png", "run.sh.bin"];
    assert_eq!(names(&out), expected);
    assert_eq!(names(here.path()), ["out", "photo.png", "portrait.json"]);
    assert_eq!(fs::read(out.join("a.png")).unwrap(), b"mine");

    assert_eq!(succeeded(&run(&peers[0], &here, &format!("job fetch {JOB} --to out"))), printed);
    assert_eq!(names(&out), expected);
    fs::write(out.join(&a), "edited").unwrap();
    failed(&run(&peers[0], &here, &line), 1, "it exists");
    failed(&run(&peers[0], &here, &format!("job fetch {JOB} -o -")), 2, "has 5");
}

#[test]
fn the_job_commands_know_a_workflow_that_came_from_standard_input() {
    let ((world, peers), here) = (studio(), directory());
    with_pools(&world, |pools| (pools.files, pools.text) = (Vec::new(), Some("a caption")));
    let mut submit = command(&peers[0], &here, &format!("workflow submit - --job-id {JOB}"));
    submit.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = submit.spawn().unwrap();
    let body = format!("\u{feff}{{\"prompt\": {GRAPH}, \"front\": true}}");
    child.stdin.take().unwrap().write_all(body.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    assert_eq!(succeeded(&output), format!("{JOB}\n"));
    assert!(stderr(&output).contains("warning: these fields are ignored: front"));

    let job = |line: &str| run(&peers[0], &here, &format!("job {line}"));
    assert!(succeeded(&job(&format!("wait {JOB}"))).contains("\npool\tstudio\n"));
    assert!(succeeded(&job("list --pool studio")).contains("\tworkflow: a cat\n"));
    assert_eq!(json(&job(&format!("show {JOB} -o json")))["job"]["workflow"]["summary"], "a cat");
    let fetched = json(&job(&format!("fetch {JOB} -o json")));
    assert_eq!((&fetched["kind"], &fetched["files"]), (&json!("workflow_result"), &json!([])));
    assert_eq!(fetched["outputs"]["12"]["text"][0], "a caption");
}

#[test]
fn each_outcome_has_its_exit_code() {
    let ((world, peers), here) = (studio(), directory());
    let line = format!("workflow run portrait.json --job-id {JOB} -o json");
    let file = &json(&run(&peers[0], &here, &line))["files"][0];
    assert_eq!(file["path"], format!("{JOB}/ComfyUI_00001_.png"));
    assert_eq!((&file["node"], &file["media_type"]), (&json!("9"), &json!("image/png")));
    failed(
        &run(&peers[0], &here, "workflow run portrait.json --pool absent"),
        3,
        "no pool is called",
    );
    lock(&world).end = Some(wire::Phase::Failed);
    failed(&run(&peers[0], &here, "workflow run portrait.json"), 1, "out of memory");
    let (_world, older) = cluster(1);
    failed(&run(&older[0], &here, "workflow run portrait.json"), 4, "feature level 21");
}

#[test]
fn an_interrupt_leaves_the_job_running() {
    let ((_world, peers), here) = (studio(), directory());
    peers.iter().for_each(|peer| peer.script("watch", Act::StallAfter(1)));
    let mut run = command(&peers[0], &here, &format!("workflow run portrait.json --job-id {JOB}"));
    let mut child = run.stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(child.stderr.take().unwrap()).lines().map(Result::unwrap);
    assert!(lines.any(|line| line.starts_with("queued")));
    kill_process(Pid::from_child(&child), Signal::INT).unwrap();
    assert!(lines.any(|line| line.contains(&format!("atelier job fetch {JOB}"))));
    assert_eq!(child.wait().unwrap().code(), Some(130));
    assert!(peers.iter().all(|peer| peer.calls("cancel_job").is_empty()));
}
