//! Rollouts and rollbacks on real processes under load.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use atelier_client::Client;
use atelier_testing::rounds;
use serde_json::Value;
use tempfile::TempDir;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::support::models::{
    active_label, copy_toy, fill_tensor, find, is_served_by, json_of, list, small_cat, text_of,
};
use crate::support::{Cluster, Setup};

/// A version's label, and the digest of the image that it generated.
type Outcome = (String, String);

/// Two clients that each send the same request, one after another.
struct Load {
    stop: CancellationToken,
    clients: [JoinHandle<BTreeSet<Outcome>>; 2],
}

impl Load {
    fn start(cluster: &Cluster, pause: Duration) -> Load {
        let stop = CancellationToken::new();
        let clients = [(); 2].map(|()| {
            let (client, stop) = (cluster.client(), stop.clone());
            tokio::spawn(async move {
                let mut outcomes = BTreeSet::from([generate(&client).await]);
                while !stop.is_cancelled() {
                    outcomes.insert(generate(&client).await);
                    tokio::time::sleep(pause).await;
                }
                outcomes
            })
        });
        Load { stop, clients }
    }

    /// Returns the distinct outcomes, and panics if a request has failed.
    async fn end(self) -> BTreeSet<Outcome> {
        self.stop.cancel();
        let mut outcomes = BTreeSet::new();
        for client in self.clients {
            outcomes.extend(client.await.expect("no request fails"));
        }
        outcomes
    }
}

async fn generate(client: &Client) -> Outcome {
    let (generated, images) = client.run(&small_cat(), |_, _| ()).await.unwrap();
    (generated.model.clone(), blake3::hash(&images[0].bytes).to_string())
}

/// Starts three nodes whose model is adopted as `v1`.
async fn start() -> (Cluster, TempDir) {
    let cluster = Cluster::start(Setup::default());
    cluster.await_registry().await;
    cluster.await_models("all nodes serve", |models| is_served_by(models, 3));
    // The speed of the probes depends on the other tests.
    cluster.cli(&["config", "set", "models.slowdown_percent_max=0"]);
    cluster.cli(&["model", "adopt", "v1"]);
    (cluster, tempfile::tempdir().unwrap())
}

/// Adds a variant of the toy model, deletes its source, and returns its label.
fn add(cluster: &Cluster, folder: &Path, name: &str, bias: f32) -> String {
    let model = copy_toy(folder, name);
    fill_tensor(&model, bias);
    let models = cluster.cli(&["model", "add", name, model.to_str().unwrap()]);
    std::fs::remove_dir_all(model).unwrap();
    find(&models["versions"], "name", name)["model"].as_str().unwrap().to_owned()
}

fn phase(models: &Value) -> &str {
    models["rollout"]["phase"].as_str().unwrap_or("")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rollout_survives_its_leader_and_is_reverted_without_a_failed_request() {
    let (mut cluster, folder) = start().await;
    let client = cluster.client();
    let stable = generate(&client).await;
    let load = Load::start(&cluster, Duration::ZERO);
    let label = add(&cluster, folder.path(), "v2", 0.5);

    let arguments = ["model", "rollout", "v2", "--share", "50", "--soak", "5s", "--wait"];
    let waiting = cluster.spawn_cli(&arguments);
    cluster.await_models("the probes pass", |it| !["", "fetching", "probing"].contains(&phase(it)));
    let leader = cluster.leader().await;
    cluster.kill(leader);
    assert_ne!(cluster.leader().await, leader);
    cluster.start_one(leader);
    let waited = waiting.wait_with_output().unwrap();
    assert!(waited.status.success(), "{}", text_of(&waited));
    let models = json_of(&waited);
    assert_eq!((phase(&models), active_label(&models)), ("succeeded", &*label));
    for probe in list(&models["rollout"]["probes"]) {
        let [before, after] = ["stable", "candidate"].map(|side| &probe[side]);
        assert_ne!(before["digest"], after["digest"], "{probe}");
    }
    cluster.await_models("all nodes serve v2", |models| is_served_by(models, 3));
    let candidate = generate(&client).await;
    assert_eq!(candidate.0, label);
    assert_ne!(candidate.1, stable.1);

    let models = cluster.cli(&["model", "rollback", "--wait"]);
    assert_eq!(active_label(&models), stable.0);
    cluster.await_models("all nodes serve v1", |models| is_served_by(models, 3));
    assert_eq!(generate(&client).await, stable);
    assert_eq!(load.end().await, BTreeSet::from([stable, candidate]));
    cluster.agree().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_candidate_and_conflicting_commands_leave_the_stable_version_serving() {
    let (cluster, folder) = start().await;
    let stable = generate(&cluster.client()).await;
    // Without a pause, the load takes every core while the rollouts wait.
    let load = Load::start(&cluster, Duration::from_millis(rounds(300, 0)));
    add(&cluster, folder.path(), "v2", 0.5);

    // The first is refused as it loads. The second loads, and then produces NaN.
    for (name, bias) in [("nan", f32::NAN), ("overflow", 3e38)] {
        add(&cluster, folder.path(), name, bias);
        let waited = cluster.run_cli(&["model", "rollout", name, "--soak", "1s", "--wait"]);
        assert!(!waited.status.success(), "{}", text_of(&waited));
        let models = cluster.await_models("the canary returns", |it| is_served_by(it, 3));
        assert_eq!((phase(&models), active_label(&models)), ("rolled_back", &*stable.0));
        assert_eq!(models["rollout"]["rollback"]["cause"], "load_failed", "{models:#}");
    }

    cluster.cli(&["model", "rollout", "v2", "--manual", "--share", "0"]);
    cluster.cli_refuses(&["model", "rollout", "nan"], "in progress");
    cluster.cli_refuses(&["model", "remove", "v1"], "is active");
    cluster.cli_refuses(&["model", "remove", "v2"], "being rolled out");
    cluster.await_models("the probes pass", |models| phase(models) == "canary");
    let models = cluster.cli(&["model", "rollback", "--wait"]);
    assert_eq!(models["rollout"]["rollback"]["cause"], "requested", "{models:#}");
    cluster.await_models("the canary returns", |models| is_served_by(models, 3));
    cluster.cli_refuses(&["model", "rollback"], "already rolled back");
    let models = cluster.cli(&["model", "remove", "nan"]);
    assert_eq!(list(&models["versions"]).len(), 3);
    assert_eq!(load.end().await, BTreeSet::from([stable]));

    cluster.cli(&["model", "rollout", "v2", "--manual"]);
    cluster.await_models("the probes pass", |models| phase(models) == "canary");
    assert_eq!(phase(&cluster.cli(&["model", "promote", "--wait"])), "succeeded");
}
