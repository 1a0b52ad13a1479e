//! `atelierd worker`: what it keeps, which faults it outlives, and why it exits.

use super::fleet::{plain, until_only_voters};
use super::*;
use crate::support::{children_of, today};
use atelier_proto::worker_token::WorkerToken;
use atelier_testing::{Worker, lora};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustix::process::{Pid, Signal, kill_process};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// An engine that is stopped until this is dropped, so that its next job stays running.
pub(super) struct Frozen(Pid);

impl Frozen {
    pub(super) fn engine_of(worker: &Worker) -> Frozen {
        let engine = Pid::from_raw(children_of(worker.pid())[0].cast_signed()).unwrap();
        kill_process(engine, Signal::STOP).unwrap();
        Frozen(engine)
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        // It fails if the engine has ended with its worker.
        let _ = kill_process(self.0, Signal::CONT);
    }
}

pub(super) fn add_model(cluster: &Production) {
    cluster.cli(&["model", "add", "toy", Model::toy().path.to_str().unwrap()]).ok();
}

pub(super) fn until_leased(cluster: &Production, job: &str) {
    cluster.until_job(WITNESS, job, |job| job["phase"] == "running");
}

fn ready_worker(cluster: &Production, name: &str) -> Worker {
    let mut worker = cluster.start_token_worker(name, &cluster.worker_token(name), &[]);
    worker.until_ready();
    worker
}

/// Waits until the only worker is attached to a node other than `not`, and returns that node.
fn until_attached(cluster: &Production, not: u64) -> u64 {
    eventually("the worker is attached", || {
        let status = cluster.get(WITNESS, "/api/v1/cluster");
        let mut members = status["members"].as_array()?.iter();
        let node = members.find_map(|member| member["worker"]["attached_to"].as_u64())?;
        (node != 0 && node != not).then_some(node)
    })
}

fn files_with(directory: &Path, content: &[u8]) -> Vec<PathBuf> {
    let find = |path: PathBuf| match fs::read(&path) {
        Ok(bytes) if bytes.windows(content.len()).any(|it| it == content) => vec![path],
        Ok(_) => Vec::new(),
        Err(_) => files_with(&path, content),
    };
    fs::read_dir(directory).into_iter().flatten().flatten().flat_map(|it| find(it.path())).collect()
}

fn fetch(url: &str) -> String {
    let output = Command::new("curl").args(["-s", "--noproxy", "*", url]).output().unwrap();
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[track_caller]
pub(super) fn assert_exits(mut worker: Worker, cause: &str) {
    assert_eq!(worker.until_ended(), Some(1));
    let log = worker.log();
    let last = log.lines().last().unwrap();
    assert!(last.starts_with("error: ") && last.contains(cause), "{cause} in {last}");
}

#[test]
fn a_worker_runs_a_job_with_an_input_and_a_lora_and_keeps_nothing_of_it() {
    const PROMPT: &str = "a confidential cat";
    let Some(cluster) = Production::start_voters() else { return };
    add_model(&cluster);
    let weights = lora("layers", Model::toy().dim, 0.02);
    cluster.write("ink.safetensors", &weights);
    let token = cluster.worker_token("rented");
    let mut worker = cluster.start_token_worker("first", &token, &[]);
    let url = worker.until_ready();
    cluster.cli(&["lora", "add", Production::LORA, "ink.safetensors"]).ok();
    let input = cluster.image(PRIMARY, &cluster.submit(PRIMARY, &plain("a dog")));

    let mut job = request(PROMPT);
    (job["image"], job["steps"], job["count"]) =
        (STANDARD.encode(&input).into(), 30.into(), 2.into());
    let id = cluster.submit(PRIMARY, &job);
    // No worker attaches to a witness.
    let events =
        cluster.http(WITNESS, &cluster.app_key, &format!("/api/v1/jobs/{id}/events"), None);
    let events = String::from_utf8_lossy(&events.1);
    assert!(events.contains(r#""stage":"denoise""#), "{events}");
    assert!(cluster.image(STANDBY, &id) != input);

    assert!(url.starts_with("http://127.0.0.1:"), "{url}");
    assert_eq!(fetch(&format!("{url}/health")), r#"{"status":"healthy"}"#);
    assert!(fetch(&format!("{url}/metrics")).contains("atelier_engine_state{state=\"ready\"} 1"));
    assert!(fetch(&format!("{url}/api/v1/jobs")).contains("a worker serves only"));
    let variables = fs::read(format!("/proc/{}/environ", children_of(worker.pid())[0])).unwrap();
    assert!(!String::from_utf8_lossy(&variables).contains(&token));
    let key = token.parse::<WorkerToken>().unwrap().key();
    assert!([&token[..], &key, PROMPT].iter().all(|secret| !worker.log().contains(secret)));

    worker.stop();
    until_only_voters(&cluster, PRIMARY);
    let (directory, none) = (cluster.path("first"), Vec::<PathBuf>::new());
    assert_ne!(files_with(&directory, b"_class_name"), none, "the model stays as a cache");
    for content in [PROMPT.as_bytes(), &input[input.len() / 2..][..32], &weights[..200]] {
        assert_eq!(files_with(&directory, content), none);
    }

    let killed = ready_worker(&cluster, "killed");
    let _engine = Frozen::engine_of(&killed);
    until_leased(&cluster, &cluster.submit(PRIMARY, &job));
    drop(killed);
    for content in [PROMPT.as_bytes(), &input[input.len() / 2..][..32]] {
        assert_eq!(files_with(&cluster.path("killed"), content), none);
    }
}

#[test]
fn a_job_keeps_its_lease_when_the_workers_node_is_killed_or_frozen() {
    let Some(mut cluster) = Production::start_voters() else { return };
    add_model(&cluster);
    let worker = ready_worker(&cluster, "rented");
    for signal in [Signal::KILL, Signal::STOP] {
        let (node, engine) = (until_attached(&cluster, 0), Frozen::engine_of(&worker));
        let id = cluster.submit(PRIMARY, &plain("a cat"));
        until_leased(&cluster, &id);
        cluster.signal(node, signal);
        let other = until_attached(&cluster, node);
        drop(engine);
        let job = cluster.until_job(other, &id, |job| job["phase"] == "succeeded");
        assert_eq!(job["attempt"], 1, "after {signal:?}: {job}");
        if signal == Signal::KILL {
            cluster.kill(&[node]);
            cluster.start_with_model(node);
            cluster.until_ready(node);
        }
    }
}

#[test]
fn a_worker_that_is_revoked_unfit_or_misled_exits_with_the_cause() {
    let Some(cluster) = Production::start_voters() else { return };
    add_model(&cluster);
    let revoked = ready_worker(&cluster, "stolen");
    let engine = Frozen::engine_of(&revoked);
    let id = cluster.submit(PRIMARY, &plain("a cat"));
    until_leased(&cluster, &id);
    cluster.cli(&["key", "revoke", "stolen"]).ok();
    eventually("it notices", || revoked.log().contains("must stop").then_some(()));
    drop(engine);
    assert_exits(revoked, "revoked");

    let token = cluster.worker_token("rented");
    let mut other_ca: WorkerToken = token.parse().unwrap();
    other_ca.ca_sha256 = vec![[7; 32]];
    let misled = cluster.start_token_worker("misled", &other_ca.encode(), &[]);
    let no_gpu = ["--device", "cuda:63", "--set", "engine.start_retries=1"];
    assert_exits(cluster.start_token_worker("unfit", &token, &no_gpu), "cuda:63 does not exist");
    assert_exits(misled, "certificate");
    until_only_voters(&cluster, PRIMARY);

    let _worker = cluster.start_token_worker("next", &token, &[]);
    assert!(cluster.image(PRIMARY, &id).starts_with(b"\x89PNG"));
}

#[test]
fn a_worker_without_a_leader_exits() {
    let Some(mut cluster) = Production::start_voters() else { return };
    cluster.cli(&["config", "set", "members.ephemeral_ttl_s=5"]).ok();
    let token = cluster.worker_token("rented");
    let mut worker = cluster.start_token_worker("rented", &token, &["--no-engine"]);
    let url = worker.until_ready();
    cluster.kill(&[STANDBY, WITNESS]);
    eventually("it is not ready", || {
        fetch(&format!("{url}/readyz")).contains(r#""ready":false"#).then_some(())
    });
    assert_exits(worker, "leader");
}

#[test]
fn a_misplaced_or_damaged_token_is_refused_and_never_shown() {
    let token = WorkerToken::new(vec!["127.0.0.1:1".to_owned()], [7; 40]).encode();
    let (cut, set) = (&token[..token.len() - 3], format!("worker_token={token}"));
    let directory = tempfile::tempdir().unwrap();
    for (arguments, cause) in [
        (&["worker"][..], "no worker token"),
        (&["worker", cut], "cut off"),
        (&["worker", "--token-file", &token], "cannot read"),
        (&["worker", &token, "--set", &set], "unknown key"),
        (&["worker", &token, "--set", "promote=true"], "never votes"),
        (&["worker", &token, "--advertise", "http://a:1"], "--advertise"),
        (&["start", &token], "unexpected argument"),
    ] {
        let mut command = Command::new(today());
        let ran = command.current_dir(&directory).env_clear().args(arguments).output().unwrap();
        let text = String::from_utf8_lossy(&ran.stderr);
        assert_eq!(ran.status.code(), Some(2), "{text}");
        assert!(text.contains(cause) && !text.contains(&token[4..24]), "{cause} in {text}");
    }
}
