//! Ephemeral workers, the scaling signal, usage and the limits of keys.

use super::*;
use crate::support::disk::{Disk, with_own_mounts};
use crate::support::models::{copy_toy, fill_tensor};
use atelier_testing::{Worker, lora};
use rustix::process::Signal;
use std::process::Command;

pub(super) fn plain(prompt: &str) -> Value {
    json!({ "prompt": prompt, "seed": 7, "steps": 2 })
}

fn first_worker(cluster: &Production) -> Worker {
    let model = Model::toy().path;
    cluster.start_worker(
        "first",
        &[PRIMARY],
        &cluster.token(),
        &["--model", model.to_str().unwrap()],
    )
}

fn until_scaling(cluster: &Production, node: u64, field: &str, value: u64) -> Value {
    eventually(&format!("{field} is {value}"), || {
        Some(cluster.get(node, "/api/v1/scaling")).filter(|scaling| scaling[field] == value)
    })
}

pub(super) fn until_only_voters(cluster: &Production, node: u64) {
    until_scaling(cluster, node, "ephemeral_workers", 0);
    assert_eq!(cluster.get(node, "/api/v1/cluster")["members"].as_array().unwrap().len(), 3);
}

#[test]
fn workers_come_and_go_and_nothing_depends_on_them() {
    let Some(mut cluster) = Production::start_voters() else { return };
    cluster.cli(&["config", "set", "members.ephemeral_ttl_s=5"]).ok();
    let mut worker = first_worker(&cluster);
    assert!(worker.until_ready().starts_with("https://127.0.0.1:"));
    cluster.write("ink.safetensors", lora("layers", Model::toy().dim, 0.02));
    cluster.cli(&["lora", "add", Production::LORA, "ink.safetensors"]).ok();
    let first = cluster.submit(PRIMARY, &request("a cat"));
    let image = cluster.image(PRIMARY, &first);
    worker.stop();
    until_only_voters(&cluster, PRIMARY);

    // Without a worker, and after a restart, a job gets the model's defaults and waits.
    cluster.kill(&Production::NODES);
    cluster.start_all();
    let second = cluster.submit(STANDBY, &request("a cat"));
    cluster.until_job(STANDBY, &second, |job| job["waiting_reason"] == "no_worker");
    until_scaling(&cluster, WITNESS, "ephemeral_slots_needed", 1);

    // This one has only the token. The model and the LoRA come from the voters.
    let unused =
        ["--grpc", "0.0.0.0:1", "--advertise", "http://127.0.0.1:1", "--cluster", "studio"];
    let worker = cluster.start_worker("second", &[PRIMARY], &cluster.token(), &unused);
    assert!(cluster.image(PRIMARY, &second) == image);
    assert_eq!(worker.log().matches("listen.grpc, listen.advertise").count(), 1);
    drop(worker);
    until_only_voters(&cluster, PRIMARY);
    assert_eq!(until_scaling(&cluster, PRIMARY, "slots", 0)["slots_needed"], 0);
    assert_eq!(cluster.get(PRIMARY, "/api/v1/regions")["active"], "north");

    cluster.kill(&[PRIMARY]);
    assert!([&first, &second].iter().all(|id| cluster.image(STANDBY, id) == image));
    // It passes over the lost node, and its other model does not replace the cluster's.
    let other = copy_toy(&cluster.path(""), "other");
    fill_tensor(&other, 0.5);
    let flags = ["--model", other.to_str().unwrap()];
    let _worker = cluster.start_worker("third", &[PRIMARY, STANDBY], &cluster.token(), &flags);
    assert!(cluster.image(STANDBY, &cluster.submit(STANDBY, &request("a cat"))) == image);
    let usage = cluster.get(STANDBY, "/api/v1/usage");
    assert_eq!(
        (&usage["rows"][0]["tenant"], &usage["rows"][0]["jobs"]),
        (&json!("app"), &json!(3))
    );
}

#[test]
fn a_job_outlives_its_workers_and_counts_once() {
    let Some(cluster) = Production::start_voters() else { return };
    cluster.cli(&["config", "set", "members.ephemeral_ttl_s=5"]).ok();
    let mut frozen = first_worker(&cluster);
    frozen.until_ready();
    let long = json!({ "prompt": "a cat", "seed": 7, "steps": 20, "count": 2 });
    let id = cluster.submit(PRIMARY, &long);
    cluster.until_job(PRIMARY, &id, |job| job["node"].as_u64() > Some(0));
    frozen.signal(Signal::STOP);
    until_only_voters(&cluster, PRIMARY);
    frozen.signal(Signal::CONT);
    assert_eq!(frozen.until_ended(), Some(1));
    assert!(frozen.log().contains("removed"));

    let _worker = cluster.start_worker("second", &[PRIMARY], &cluster.token(), &[]);
    assert!(cluster.image(PRIMARY, &id).starts_with(b"\x89PNG"));
    let row = cluster.get(PRIMARY, "/api/v1/usage")["rows"][0].take();
    assert_eq!((&row["jobs"], &row["images"]), (&json!(1), &json!(2)));
    assert!(row["engine_seconds"].as_f64().unwrap() > 0.0);
}

#[test]
fn a_rollout_passes_a_frozen_worker_and_later_workers_get_the_new_version() {
    let Some(cluster) = Production::start_voters() else { return };
    let settings = ["members.ephemeral_ttl_s=5", "models.slowdown_percent_max=0"];
    cluster.cli(&[&["config", "set"], &settings[..]].concat()).ok();
    let mut first = first_worker(&cluster);
    first.until_ready();
    let generate = || cluster.image(PRIMARY, &cluster.submit(PRIMARY, &plain("a cat")));
    let old = generate();
    let mut frozen = cluster.start_worker("frozen", &[PRIMARY], &cluster.token(), &[]);
    frozen.until_ready();
    let model = copy_toy(&cluster.path(""), "v2");
    fill_tensor(&model, 0.5);
    cluster.cli(&["model", "add", "v2", model.to_str().unwrap()]).ok();
    frozen.signal(Signal::STOP);
    cluster.cli(&["model", "rollout", "v2", "--soak", "1s", "--wait"]).ok();
    let new = generate();
    assert!(new != old);
    drop((first, frozen));

    // Its own model is the old one.
    let (toy, token) = (Model::toy().path, cluster.token());
    let _late =
        cluster.start_worker("late", &[PRIMARY], &token, &["--model", toy.to_str().unwrap()]);
    assert!(generate() == new);
}

#[test]
fn an_ephemeral_worker_with_a_full_disk_stops_no_rollout() {
    const NAME: &str = "production::fleet::an_ephemeral_worker_with_a_full_disk_stops_no_rollout";
    with_own_mounts(NAME, || {
        let Some(cluster) = Production::start_voters() else { return };
        cluster.cli(&["config", "set", "models.slowdown_percent_max=0"]).ok();
        let disk = Disk::mounted(cluster.path("disk.image"), cluster.path("disk"), 128 << 20);
        let start = |name, flags: &[&str]| {
            let mut worker = cluster.start_worker(name, &[PRIMARY], &cluster.token(), flags);
            worker.until_ready();
            worker
        };
        let generate = || cluster.image(PRIMARY, &cluster.submit(PRIMARY, &plain("a cat")));
        let mut first = first_worker(&cluster);
        first.until_ready();
        let old = generate();
        let _second = start("second", &[]);
        let full = start("full", &["--data", disk.place.to_str().unwrap()]);
        disk.fill();

        let model = copy_toy(&cluster.path(""), "v2");
        fill_tensor(&model, 0.5);
        cluster.cli(&["model", "add", "v2", model.to_str().unwrap()]).ok();
        let rollout = cluster.cli(&["model", "rollout", "v2", "--soak", "1s", "--wait"]);
        // The exit code says that one worker cannot load the new version.
        assert!(rollout.code == 7 && rollout.text.contains("v2: succeeded"), "{}", rollout.text);
        assert!(full.log().contains("cannot store a model version"), "{}", full.log());
        assert!(generate() != old);
    });
}

#[test]
fn an_added_model_survives_its_site_before_any_worker_has_joined() {
    let Some(mut cluster) = Production::start_voters() else { return };
    let added = cluster.cli(&["model", "add", "v1", Model::toy().path.to_str().unwrap()]);
    cluster.kill(&[PRIMARY]);
    assert!(added.code == 0 && !added.text.contains("warning"), "{}", added.text);
    let _worker = cluster.start_worker("first", &[STANDBY], &cluster.token(), &[]);
    assert!(
        cluster.image(STANDBY, &cluster.submit(STANDBY, &plain("a cat"))).starts_with(b"\x89PNG")
    );
}

#[test]
fn a_fleet_is_restored_with_its_usage_and_never_beside_its_live_voters() {
    let Some(mut cluster) = Production::start_voters() else { return };
    cluster.cli(&["key", "limit", "app", "--images-per-day", "100"]).ok();
    let worker = first_worker(&cluster);
    let image = cluster.image(PRIMARY, &cluster.submit(PRIMARY, &plain("a cat")));
    let drill = cluster.cli(&["drill", "region", "north", "--dry-run"]);
    assert!(drill.code == 4 && drill.text.contains("ephemeral"), "{}", drill.text);
    let backup = back_up(&cluster);
    drop(worker);
    cluster.kill(&[PRIMARY]);
    std::fs::remove_dir_all(cluster.path("atelier-data-1")).unwrap();
    let refused = restore(&cluster, &backup, &[]);
    assert!(refused.code != 0 && refused.text.contains("still has a quorum"), "{}", refused.text);

    cluster.lose_all_disks();
    cluster.admin_key = restore(&cluster, &backup, &["--drop-keys"]).key();
    cluster.start_node(PRIMARY, &["--no-engine"]);
    cluster.until_ready(PRIMARY);
    cluster.app_key = cluster.cli(&["key", "create", "app", "--role", "generate"]).key();
    let _worker = cluster.start_worker("second", &[PRIMARY], &cluster.token(), &[]);
    assert!(cluster.image(PRIMARY, &cluster.submit(PRIMARY, &plain("a cat"))) == image);
    assert_eq!(cluster.get(PRIMARY, "/api/v1/usage")["rows"][0]["jobs"], 2);
}

#[test]
fn the_token_rotates_while_jobs_run_and_the_old_one_stops_working() {
    let Some(mut cluster) = toy() else { return };
    let (old, new) = (cluster.token(), "a-new-token-of-the-rotation-test-0123456789");
    let originals = Production::NODES.map(|node| cluster.read(&format!("peer-{node}.toml")));
    let roll = |cluster: &mut Production, token: &str, secondary: &str| {
        for (node, original) in Production::NODES.into_iter().zip(&originals) {
            let keys =
                format!("cluster_token = {token:?}\ncluster_token_secondary = {secondary:?}");
            let config = original.replace(&format!("cluster_token = {old:?}"), &keys);
            cluster.write(&format!("peer-{node}.toml"), config);
            cluster.stop(node);
            cluster.start_with_model(node);
            cluster.until_ready(node);
            assert!(!cluster.image(node, &cluster.submit(node, &plain("a cat"))).is_empty());
        }
    };
    let mut before = cluster.start_worker("before", &[PRIMARY], &old, &[]);
    before.until_ready();
    roll(&mut cluster, &old, new);
    before.stop();
    roll(&mut cluster, new, &old);
    let mut after = cluster.start_worker("after", &[PRIMARY], new, &[]);
    after.until_ready();
    roll(&mut cluster, new, "");
    after.stop();
    until_only_voters(&cluster, PRIMARY);

    let mut stale = cluster.start_worker("stale", &[PRIMARY], &old, &[]);
    assert_eq!(stale.until_ended(), Some(1));
    assert!(stale.log().contains("through https://") && stale.log().contains("accept this token"));
    assert!(!stale.log().contains(&old));
}

#[test]
fn a_key_stops_at_its_limit_and_a_tenant_sees_only_its_usage() {
    let Some(mut cluster) = toy() else { return };
    let other = cluster.cli(&["key", "create", "other", "--role", "generate"]).key();
    cluster.cli(&["key", "limit", "app", "--images-per-day", "2"]).ok();
    let post = |cluster: &Production, node, key: &str| {
        cluster.http(node, key, "/api/v1/jobs", Some(&plain("a cat"))).0
    };
    // The limit starts again at midnight, which this test may cross once.
    let ids: Vec<String> = std::iter::from_fn(|| {
        let (status, body) =
            cluster.http(PRIMARY, &cluster.app_key, "/api/v1/jobs", Some(&plain("a cat")));
        let job: Value = serde_json::from_slice(&body).unwrap();
        (status != 429).then(|| job["id"].as_str().unwrap().to_owned())
    })
    .take(5)
    .collect();
    assert!((2..=4).contains(&ids.len()));
    ids.iter().for_each(|id| drop(cluster.image(PRIMARY, id)));

    let mut curl = Command::new("curl");
    curl.args(["-si", "--noproxy", "*", "--cacert"]).arg(cluster.path("ca.pem"));
    curl.args(["-H", &format!("Authorization: Bearer {}", cluster.app_key)]);
    curl.args(["--json", r#"{"prompt": "a cat", "batch_size": 3}"#]);
    let refused = curl.arg(cluster.url(STANDBY) + "/sdapi/v1/txt2img").output().unwrap().stdout;
    let refused = String::from_utf8_lossy(&refused).to_lowercase();
    // More images than a day allows can never pass, so there is nothing to wait for.
    assert!(refused.contains(" 422") && !refused.contains("retry-after: "), "{refused}");

    cluster.kill(&[PRIMARY]);
    eventually("another key is not limited", || {
        (post(&cluster, STANDBY, &other) < 300).then_some(())
    });
    let csv = |key: &str| cluster.cli_as(key, &["usage", "--since", "30d", "--csv"]).ok();
    eventually("the admin sees both", || {
        csv(&cluster.admin_key).contains("other,1,1,").then_some(())
    });
    let own = csv(&cluster.app_key);
    assert!(own.contains(&format!("app,{0},{0},", ids.len())) && !own.contains("other"), "{own}");
    assert_eq!(cluster.http(STANDBY, &other, "/api/v1/usage?tenant=app", None).0, 403);
    assert_eq!(cluster.http(STANDBY, &other, "/api/v1/scaling", None).0, 403);
}

#[test]
fn a_keys_limit_counts_the_jobs_of_all_nodes_together() {
    let Some(cluster) = toy() else { return };
    cluster.cli(&["key", "limit", "app", "--images-per-day", "1"]).ok();
    let post = |node| cluster.http(node, &cluster.app_key, "/api/v1/jobs", Some(&plain("a cat"))).0;
    let statuses = Production::NODES.map(post);
    let count = |status| statuses.iter().filter(|it| **it == status).count();
    // The limit starts again at midnight, which this test may cross once.
    assert!((1..=2).contains(&count(202)) && count(202) + count(429) == 3, "{statuses:?}");
}
