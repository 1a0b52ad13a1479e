//! An engine whose weights give noise still runs jobs, and every view of the cluster warns of it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use atelier_client::WORKER_TOKENS_LEVEL;
use atelier_testing::eventually;
use serde_json::{Map, Value};

use crate::cpu_fallback::{job_warnings, printed};
use crate::pool_worker::Worker;
use crate::support::models::{TRANSFORMER, copy_toy, find, json_of, text_of};
use crate::support::{Cluster, Setup, command_line, risen, today};

const HEADLINE: &str = "warning: workers that may generate wrong images or noise: 1;";
const CAUSE: &str = "the transformer's file is";

/// Copies the toy, and swaps neighbouring weights in its transformer's blocks.
fn scrambled_toy(folder: &Path) -> PathBuf {
    let model = copy_toy(folder, "scrambled");
    let mut file = fs::read(model.join(TRANSFORMER)).unwrap();
    let data = 8 + u64::from_le_bytes(file[..8].try_into().unwrap()) as usize;
    let header: Map<String, Value> = serde_json::from_slice(&file[8..data]).unwrap();
    for (name, tensor) in header {
        if name.contains(".attention.to_") || name.contains(".feed_forward.") {
            let [begin, end] =
                [0, 1].map(|at| tensor["data_offsets"][at].as_u64().unwrap() as usize);
            file[data + begin..data + end].chunks_mut(4).for_each(|pair| pair.rotate_left(2));
        }
    }
    fs::write(model.join(TRANSFORMER), file).unwrap();
    model
}

fn await_headline(cluster: &Cluster, arguments: &[&str]) -> String {
    eventually(HEADLINE, || Some(printed(cluster, arguments)).filter(|it| it.contains(HEADLINE)))
}

fn finding(cluster: &Cluster) -> Value {
    find(&json_of(&cluster.run_cli(&["doctor"]))["checks"], "check", "self-test").clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_warns_until_it_has_loaded_sound_weights() {
    let folder = tempfile::tempdir().unwrap();
    let model = scrambled_toy(folder.path());
    let cluster = Cluster::start(Setup { peers: 1, model, ..Setup::default() });
    risen(&cluster.client(), WORKER_TOKENS_LEVEL).await;

    assert_eq!(job_warnings(&cluster).await, ["self_test_suspect"]);
    assert!(await_headline(&cluster, &["status"]).contains(CAUSE));
    assert_eq!(finding(&cluster)["level"], "warn");
    assert!(cluster.get(1, "/metrics").await.1.contains("atelier_engine_self_test_warning 1\n"));
    assert!(cluster.get(1, "/api/v1/cluster").await.1.contains(r#""cause":"transformer""#));

    cluster.cli(&["model", "add", "sound", Setup::default().model.to_str().unwrap()]);
    cluster.cli(&["model", "rollout", "sound", "--share=0", "--soak=1s", "--wait"]);

    assert_eq!(job_warnings(&cluster).await, [""; 0]);
    assert_eq!(finding(&cluster), Value::Null);
    eventually("no warning", || (!printed(&cluster, &["status"]).contains(HEADLINE)).then_some(()));

    let rolled_out = printed(&cluster, &["model", "rollback", "--wait"]);
    assert!(rolled_out.contains(HEADLINE), "{rolled_out}");
    await_headline(&cluster, &["model", "status"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ephemeral_worker_is_reported() {
    let folder = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(Setup { peers: 1, engine: false, ..Setup::default() });
    risen(&cluster.client(), WORKER_TOKENS_LEVEL).await;
    cluster.cli(&["model", "add", "noise", scrambled_toy(folder.path()).to_str().unwrap()]);
    let created = printed(&cluster, &["worker", "token", "rented"]);
    let token = created.split_whitespace().find(|word| word.starts_with("atw_")).expect(&created);

    let mut command = Command::new(today());
    command.args(["worker", token, "--http", "127.0.0.1:0", "--log", "error", "--backend", "cpu"]);
    command.arg("--data").arg(cluster.data_of(2)).env_clear();
    let _worker = Worker(command.stdout(Stdio::null()).spawn().unwrap());

    assert_eq!(job_warnings(&cluster).await, ["self_test_suspect"]);
    assert!(await_headline(&cluster, &["worker", "list"]).contains("\timages may be wrong\n"));
    assert_eq!(cluster.cli(&["worker", "list"])["workers"][0]["self_test_warning"], "transformer");
    await_headline(&cluster, &["status"]);
    assert_eq!(finding(&cluster)["codes"][0], "workers_self_test_suspect");
    let metrics = cluster.get(1, "/metrics").await.1;
    assert!(metrics.contains("atelier_attached_self_test_warnings 1\n"));
}

#[test]
fn the_demo_gives_the_likely_cause() {
    let folder = tempfile::tempdir().unwrap();
    let port = crate::demo::base_port();

    let mut command = Command::new(command_line());
    command.args(["demo", "--peers", "1", "--steps", "1", "--base-port", &port]);
    command.arg("--model").arg(scrambled_toy(folder.path()));
    command.arg("--directory").arg(folder.path().join("demo"));
    let output = command.stdin(Stdio::null()).output().unwrap();

    let text = text_of(&output);
    assert!(output.status.success(), "{text}");
    assert!(text.contains("warning: the worker's self-test") && text.contains(CAUSE), "{text}");
}
