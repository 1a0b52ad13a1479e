//! What the loss of a site does to jobs, rollouts, backups and the witness.

use super::*;
use crate::support::models::{copy_toy, fill_tensor};
use std::fs;

fn rollout(cluster: &Production, node: u64) -> Value {
    let (_, models) = cluster.http(node, &cluster.admin_key, "/api/v1/models", None);
    serde_json::from_slice::<Value>(&models).unwrap_or_default()["rollout"].take()
}

/// Starts a manual rollout of another version, and waits for its canary phase.
pub(super) fn start_canary(cluster: &Production, share: &str) {
    let model = copy_toy(&cluster.path(""), "v2");
    fill_tensor(&model, 0.5);
    cluster.cli(&["config", "set", "models.slowdown_percent_max=0"]).ok();
    cluster.cli(&["model", "add", "v2", model.to_str().unwrap()]).ok();
    cluster.cli(&["model", "rollout", "v2", "--manual", "--share", share]).ok();
    eventually("the canary phase", || {
        (rollout(cluster, PRIMARY)["phase"] == "canary").then_some(())
    });
}

#[test]
fn the_last_worker_serves_the_stable_version_whichever_site_is_lost() {
    for (share, lost, left) in [("0", STANDBY, PRIMARY), ("50", PRIMARY, STANDBY)] {
        let Some(mut cluster) = toy() else { return };
        let stable = cluster.image(PRIMARY, &cluster.submit(PRIMARY, &request("a cat")));
        start_canary(&cluster, share);
        cluster.kill(&[lost]);
        eventually("no node is the canary", || {
            let rollout = rollout(&cluster, left);
            (rollout["phase"] == "canary" && rollout["canary"].as_u64().unwrap_or(0) == 0)
                .then_some(())
        });
        for _ in 0..3 {
            assert!(cluster.image(left, &cluster.submit(left, &request("a cat"))) == stable);
        }
        if share != "0" {
            finding(&cluster, "is paused");
        }
    }
}

#[test]
fn the_witness_stores_no_image_while_the_standby_is_down() {
    let Some(mut cluster) = toy() else { return };
    cluster.kill(&[STANDBY]);
    let id = cluster.submit(WITNESS, &request("a cat"));
    assert!(cluster.image(WITNESS, &id).starts_with(b"\x89PNG"));
    assert_eq!(fs::read_dir(cluster.path("atelier-data-3/artifacts")).unwrap().count(), 0);
}

#[test]
fn a_node_without_the_recipients_is_named_and_makes_no_backup() {
    let Some(mut cluster) = toy() else { return };
    cluster.kill(&[STANDBY]);
    let text = cluster.read("peer-2.toml");
    cluster.write("peer-2.toml", text.split("[backup]").next().unwrap());
    cluster.start_with_model(STANDBY);
    cluster.until_ready(STANDBY);
    assert!(finding(&cluster, "backup.recipients").contains("node 2"));
    cluster.kill(&[PRIMARY]);
    // The witness makes it, unless the standby leads and refuses.
    let made = cluster.cli(&["cluster", "backup"]).text;
    assert!(!made.contains("-plain/"), "{made}");
    assert!(made.contains("-age") || made.contains("backup.recipients differs"), "{made}");
}
