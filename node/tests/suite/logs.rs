//! What the daemon writes of itself: objects for programs, and a line for every administrative act, at every peer.

use crate::support::{Cluster, Setup, denoising, free_ports, picture, today, until};
use atelier_client::{
    Author, Client, GenerateError, JobId, MemberUpdate, SettingChange, SettingValue, TrailRecord,
};
use atelier_testing::eventually;
use rustix::process::Signal;
use serde_json::Value;
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::slice;
use std::time::{Duration, Instant};

const WHO: &str = "night shift";
const PROMPT: &str = "a cat that nobody shall read of";
/// For a line to reach a file, and for a peer to start without an engine.
const PATIENCE: Duration = Duration::from_secs(30);

/// The lines of a log that is JSON; one that is none fails the test.
fn lines(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).expect(line)).collect()
}

/// Index, act, who and why of each administrative act that a peer wrote down, from an entry on.
fn acts(directory: &Path, since: u64) -> Vec<String> {
    let text = fs::read_to_string(directory.join("atelierd.log")).unwrap_or_default();
    // The last line may be on its way.
    let whole = text.rsplit_once('\n').map_or("", |(whole, _)| whole);
    let is_act =
        |line: &&Value| line["target"] == "atelier::audit" && line["index"].as_u64() >= Some(since);
    let told =
        |line: &Value| format!("{} {} {} {}", line["index"], line["act"], line["who"], line["why"]);
    lines(whole).iter().filter(is_act).map(told).collect()
}

/// A cluster whose peers keep their logs in directories by their ids.
fn cluster_with_files(directory: &Path) -> Cluster {
    let mut cluster = Cluster::prepare(Setup::default());
    for id in cluster.ids() {
        let own = directory.join(id.to_string());
        cluster.configure(id, &format!("log_directory = {own:?}"), "enabled = true");
    }
    cluster.start_all();
    cluster
}

/// Acts of several kinds; returns what the trail has of them, oldest first.
async fn administer(client: &Client) -> Vec<TrailRecord> {
    let attempts =
        SettingChange { key: "jobs.attempts_max".to_owned(), value: Some(SettingValue::Number(1)) };
    let author = Author { who: WHO.to_owned(), why: "new disks".to_owned(), at_ms: 0 };
    let begun = Instant::now();
    // A new cluster has settings once every member said that it knows them.
    while let Err(error) = client.set_settings(None, slice::from_ref(&attempts), &author).await {
        assert!(begun.elapsed() < PATIENCE, "{error}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    for draining in [true, false] {
        let why = "it is hot".to_owned();
        let drain = MemberUpdate { draining: Some(draining), why, ..MemberUpdate::default() };
        client.set_member(2, &drain).await.unwrap();
    }
    client.take_snapshot().await.unwrap();
    loop {
        let mut trail = client.trail(0).await.unwrap();
        trail.reverse();
        let first = trail.iter().position(|record| record.author.who == WHO);
        let own = first.map_or_else(Vec::new, |first| trail.split_off(first));
        if own.last().is_some_and(|last| last.act.starts_with("take a snapshot")) {
            return own;
        }
        assert!(begun.elapsed() < PATIENCE, "{own:?}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Draws one job, and lets one fail: its engine dies, and no other one tries.
async fn draw_and_fail(cluster: &Cluster, client: &Client) -> JobId {
    client.run(&picture(PROMPT, 7, 4), |_, _| ()).await.expect("it is drawn");
    let long = picture(PROMPT, 8, 50).images(16);
    client.submit_request(&long).await.unwrap();
    let drawn = until(client, long.get_job_id(), |event| denoising(event, 1)).await;
    // It looks like a crash. A kill would cost no attempt.
    cluster.signal_engine(drawn.job.node.unwrap(), Signal::USR1);
    let ended = client.follow(long.get_job_id(), |_, _| ()).await;
    assert!(matches!(ended, Err(GenerateError::Failed(_))), "{ended:?}");
    long.get_job_id()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_peer_writes_each_administrative_act_to_its_files_and_no_prompt() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = cluster_with_files(directory.path());
    let client = cluster.client();
    let trail = administer(&client).await;
    let told = |it: &TrailRecord| {
        format!("{} {:?} {:?} {:?}", it.log_index, it.act, it.author.who, it.author.why)
    };
    let expect: Vec<String> = trail.iter().map(told).collect();
    assert!(expect.len() >= 4 && expect[0].contains("jobs.attempts_max=1"), "{expect:?}");
    let failed = draw_and_fail(&cluster, &client).await;
    let mut all = String::new();
    for id in cluster.ids() {
        let own = directory.path().join(id.to_string());
        let begun = Instant::now();
        while acts(&own, trail[0].log_index) != expect && begun.elapsed() < PATIENCE {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        assert_eq!(acts(&own, trail[0].log_index), expect, "peer {id}");
        all += &fs::read_to_string(own.join("atelierd.log")).unwrap();
        all += &cluster.log_of(id);
    }
    assert!(all.contains(&failed.to_string()), "the logs tell of jobs");
    assert!(!all.contains(PROMPT), "prompts are not for the log");
}

#[test]
fn standard_output_is_objects_alone_where_that_is_asked_for() {
    let directory = tempfile::tempdir().unwrap();
    let ports = free_ports(2);
    let mut child = Command::new(today())
        .args(["start", "--node", "1", "--set", "log_format=json", "--set", "engine.enabled=false"])
        .args(["--grpc", &format!("127.0.0.1:{}", ports[0])])
        .args(["--http", &format!("127.0.0.1:{}", ports[1])])
        .arg("--data")
        .arg(directory.path())
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let out = BufReader::new(child.stdout.take().unwrap());
    let read = std::thread::spawn(move || {
        let mut seen: Vec<Value> = Vec::new();
        for line in out.lines().map_while(Result::ok) {
            seen.push(serde_json::from_str(&line).expect(&line));
            let tells = |message| seen.iter().any(|line| line["message"] == message);
            if tells("serving") && tells("raises the feature level") {
                break;
            }
        }
        seen
    });
    let begun = Instant::now();
    while !read.is_finished() && begun.elapsed() < PATIENCE {
        std::thread::sleep(Duration::from_millis(50));
    }
    child.kill().unwrap();
    child.wait().unwrap();
    let seen = read.join().unwrap();
    let serving = seen.iter().find(|line| line["message"] == "serving").expect("it serves");
    assert_eq!(serving["url"], format!("http://127.0.0.1:{}", ports[1]), "{seen:?}");
    assert!(seen.iter().all(|line| line["level"].is_string() && line["target"].is_string()));
}

#[test]
fn the_level_warning_keeps_the_warnings_of_the_engine() {
    let directory = tempfile::tempdir().unwrap();
    let model = directory.path().join("model");
    let copied = Command::new("cp").arg("-r").arg(Setup::default().model).arg(&model).status();
    assert!(copied.unwrap().success());
    let weights = model.join("vae/diffusion_pytorch_model.safetensors");
    fs::copy(&weights, weights.with_extension("fp16.safetensors")).unwrap();

    let cluster = Cluster::start(Setup { peers: 1, model, log: "warning", ..Setup::default() });

    let line = eventually("the engine warns of the unused file", || {
        cluster.log_of(1).lines().find(|line| line.contains("fp16")).map(str::to_owned)
    });
    assert_eq!(line.split_whitespace().nth(1), Some("WARN"), "{line}");
    assert!(!cluster.log_of(1).contains("engine ready"));
}

#[test]
fn the_toy_model_is_logged_as_a_toy() {
    let cluster = Cluster::start(Setup { peers: 1, ..Setup::default() });

    eventually("the toy is recognised by its label", || cluster.log_of(1).find("is the toy model"));
}
