//! Engines that compute on the CPU beside a GPU, which a stand-in for NVML provides.

use std::path::Path;
use std::process::{Command, Stdio};

use atelier_client::WORKER_TOKENS_LEVEL;
use atelier_testing::eventually;
use serde_json::Value;

use crate::cards::nvml;
use crate::pool_worker::Worker;
use crate::support::models::{json_of, text_of};
use crate::support::{Cluster, Setup, command_line, picture, risen, today};

/// No real driver has this GPU, so a build with CUDA falls back too.
const GPU: &str = "GPU-00000000";
const HEADLINE: &str = "workers that compute on the CPU beside a GPU";

fn environment(libraries: &Path, backend: &str, visible: &str) -> Vec<(&'static str, String)> {
    vec![
        ("LD_LIBRARY_PATH", libraries.display().to_string()),
        ("ATELIER_ENGINE_BACKEND", backend.to_owned()),
        ("CUDA_VISIBLE_DEVICES", visible.to_owned()),
    ]
}

pub(crate) fn printed(cluster: &Cluster, arguments: &[&str]) -> String {
    let mut command = Command::new(command_line());
    command.args(["--endpoints", &cluster.address(1)]).args(arguments);
    text_of(&command.output().unwrap())
}

fn await_warning(cluster: &Cluster, arguments: &[&str], count: usize) -> String {
    let warning = format!("warning: {HEADLINE}: {count};");
    eventually(&warning, || Some(printed(cluster, arguments)).filter(|it| it.contains(&warning)))
}

/// Returns the first code of each of `doctor`'s warnings about a device.
fn device_warnings(cluster: &Cluster) -> Vec<Value> {
    let doctor = json_of(&cluster.run_cli(&["doctor"]));
    let checks = doctor["checks"].as_array().unwrap().iter();
    let warnings = checks.filter(|it| it["check"] == "device" && it["level"] == "warn");
    warnings.map(|it| it["codes"][0].clone()).collect()
}

pub(crate) async fn job_warnings(cluster: &Cluster) -> Vec<String> {
    let (job, _) = cluster.client().run(&picture("a cat", 7, 1), |_, _| ()).await.unwrap();
    job.warnings().iter().map(|warning| warning.code.clone()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_and_a_follower_are_reported_until_the_operator_chooses_the_cpu() {
    let libraries = nvml();
    let beside_gpu = environment(libraries.path(), "auto", GPU);
    let mut cluster = Cluster::start(Setup {
        peers: 2,
        more: "accept_two_voters = true".to_owned(),
        environment: beside_gpu,
        ..Setup::default()
    });
    risen(&cluster.client(), WORKER_TOKENS_LEVEL).await;

    assert_eq!(job_warnings(&cluster).await, ["cpu_fallback"]);
    assert!(await_warning(&cluster, &["status"], 2).contains("node 1 reports: "));
    assert_eq!(device_warnings(&cluster), ["device_gpus_unused"; 2]);
    for node in cluster.ids() {
        assert!(cluster.get(node, "/metrics").await.1.contains("atelier_engine_cpu_fallback 1\n"));
        let (_, members) = cluster.get(node, "/api/v1/cluster").await;
        assert_eq!(members.matches("cpu_fallback").count(), 2, "{members}");
    }

    cluster.kill_all();
    for (node, backend, visible) in [(1, "cpu", GPU), (2, "auto", "")] {
        cluster.setup.environment = environment(libraries.path(), backend, visible);
        cluster.start_one(node);
    }
    tokio::join!(cluster.ready(1), cluster.ready(2));

    assert_eq!(job_warnings(&cluster).await, [""; 0]);
    assert_eq!(device_warnings(&cluster), [""; 0]);
    assert!(!printed(&cluster, &["status"]).contains(HEADLINE));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ephemeral_worker_is_reported() {
    let libraries = nvml();
    let cluster = Cluster::start(Setup { peers: 1, engine: false, ..Setup::default() });
    risen(&cluster.client(), WORKER_TOKENS_LEVEL).await;
    cluster.cli(&["model", "add", "toy", cluster.setup.model.to_str().unwrap()]);
    let created = printed(&cluster, &["worker", "token", "rented"]);
    let token = created.split_whitespace().find(|word| word.starts_with("atw_")).expect(&created);

    let mut command = Command::new(today());
    command.args(["worker", token, "--http", "127.0.0.1:0", "--log", "error"]);
    command.arg("--data").arg(cluster.data_of(2));
    command.env_clear().envs(environment(libraries.path(), "auto", GPU));
    let _worker = Worker(command.stdout(Stdio::null()).spawn().unwrap());

    assert_eq!(job_warnings(&cluster).await, ["cpu_fallback"]);
    assert!(await_warning(&cluster, &["worker", "list"], 1).contains("\tcomputes on the CPU\n"));
    assert!(cluster.cli(&["worker", "list"])["workers"][0]["cpu_fallback"].is_string());
    await_warning(&cluster, &["status"], 1);
    assert_eq!(device_warnings(&cluster), ["workers_on_cpu"]);
    assert!(cluster.get(1, "/metrics").await.1.contains("atelier_attached_cpu_fallbacks 1\n"));
}

#[test]
fn the_demo_gives_the_engines_remedy() {
    let libraries = nvml();
    let directory = tempfile::tempdir().unwrap();
    let port = crate::demo::base_port();

    let mut command = Command::new(command_line());
    command.args(["demo", "--peers", "1", "--steps", "1", "--base-port", &port]);
    command.arg("--directory").arg(directory.path());
    command.envs(environment(libraries.path(), "auto", GPU));
    let text = text_of(&command.stdin(Stdio::null()).output().unwrap());

    assert!(text.contains("warning: generating on the CPU, although"), "{text}");
    assert!(text.contains("node 1 reports: "), "{text}");
}

#[test]
fn the_fallback_is_reported_before_the_model_is_fetched() {
    let libraries = nvml();
    let mut plan = Command::new(atelier_testing::program("atelierd"));
    plan.args(["plan", "--model", "someone/uncached"]).env("HF_HUB_OFFLINE", "1");

    let output = plan.envs(environment(libraries.path(), "auto", GPU)).output().unwrap();

    assert!(!output.status.success());
    assert!(text_of(&output).contains("WARN using the CPU"), "{}", text_of(&output));
}
