//! Webhooks to a real receiver, which verifies them with the reference library.

use super::*;
use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;
use std::process::{Child, Command};

pub(super) struct Receiver {
    process: Child,
    url: String,
}

impl Receiver {
    /// Starts a receiver for the tenant `app`, and allows it and the nodes' own address.
    pub(super) fn start(cluster: &Production) -> Option<Receiver> {
        let python = Path::new(env!("CARGO_TARGET_TMPDIR")).join("python/client/bin/python3");
        if !python.exists() {
            atelier_testing::skip("the Python packages are missing", "run .ci/setup");
            return None;
        }
        let secret = cluster.cli_as(&cluster.app_key, &["webhook", "secret"]).ok();
        let mut command = Command::new(python);
        command.args(["-c", include_str!("webhook_receiver.py"), secret.trim()]);
        command.stdout(File::create(cluster.path("received")).unwrap());
        let mut receiver = Receiver { process: command.spawn().unwrap(), url: String::new() };
        let port = eventually("the receiver listens", || lines(cluster).pop());
        receiver.url = format!("http://127.0.0.1:{port}/hooks");
        let allow = format!("webhooks.allow={},{}", receiver.url, cluster.url(WITNESS));
        let public = format!("webhooks.public_url={}", cluster.url(STANDBY));
        cluster.cli(&["config", "set", &allow, &public]).ok();
        Some(receiver)
    }

    /// Returns a request whose attempts get these statuses.
    pub(super) fn request(&self, statuses: &str) -> Value {
        json!({ "prompt": "a cat", "steps": 1, "webhook": format!("{}/{statuses}", self.url) })
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}

fn lines(cluster: &Production) -> Vec<Value> {
    let text = cluster.read("received");
    let whole = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    whole.map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// Returns the receiver's requests, each of which must verify.
fn received(cluster: &Production) -> Vec<Value> {
    let requests = lines(cluster).split_off(1);
    for request in &requests {
        let job = request["event"]["data"]["id"].as_str().expect("it verifies");
        assert_eq!(request["id"], format!("evt_{job}"));
    }
    requests
}

/// Returns the latest acknowledged event of each job.
pub(super) fn delivered(cluster: &Production) -> BTreeMap<String, Value> {
    let acknowledged = received(cluster).into_iter().filter(|it| it["status"] == 204);
    acknowledged
        .map(|it| (it["id"].as_str().unwrap()[4..].to_owned(), it["event"].clone()))
        .collect()
}

fn image_path(cluster: &Production, event: &Value) -> String {
    let url = event["data"]["images"][0]["url"].as_str().unwrap();
    url.strip_prefix(&cluster.url(STANDBY)).expect("the public URL").to_owned()
}

#[test]
fn a_pending_webhook_survives_a_purge_and_a_restore_and_a_rehearsal_sends_none() {
    let Some(mut cluster) = toy() else { return };
    let Some(receiver) = Receiver::start(&cluster) else { return };
    let untrusted = json!({ "prompt": "a cat", "steps": 1, "webhook": cluster.url(WITNESS) });
    for (request, field, expected) in [
        (receiver.request("200"), "webhook_state", "delivered"),
        (receiver.request("307"), "webhook_error", "http_307"),
        (receiver.request("0"), "webhook_error", "unreachable"),
        (untrusted, "webhook_error", "tls"),
    ] {
        cluster
            .until_job(PRIMARY, &cluster.submit(STANDBY, &request), |job| job[field] == expected);
    }
    let id = cluster.submit(PRIMARY, &receiver.request("429"));
    cluster.until_job(PRIMARY, &id, |job| job["webhook_error"] == "http_429");
    cluster.cli(&["job", "purge", &id, "--yes"]);
    let backup = back_up(&cluster);
    cluster.lose_all_disks();

    let of_job = |cluster: &Production| {
        let events = received(cluster).into_iter().map(|request| request["event"].clone());
        Vec::from_iter(events.filter(|event| event["data"]["id"] == id))
    };
    let before = of_job(&cluster).len();
    cluster
        .cli(&["backup", "rehearse", "--config", "peer-1.toml", "--identity", "backup.key"])
        .ok();
    assert_eq!(of_job(&cluster).len(), before);

    restore(&cluster, &backup, &[]).ok();
    cluster.start_node(PRIMARY, &[]);
    cluster.until_ready(PRIMARY);
    let event = eventually("it is sent again", || of_job(&cluster).get(before).cloned());
    let linked = cluster.http(PRIMARY, "", &image_path(&cluster, &event), None);
    assert!(linked == (200, cluster.image(PRIMARY, &id)));

    cluster.cli(&["key", "revoke", "app"]).ok();
    cluster.cli(&["webhook", "redeliver", &id]).ok();
    let event = eventually("it is redelivered", || of_job(&cluster).get(before + 1).cloned());
    assert_eq!(image_path(&cluster, &event), format!("/api/v1/jobs/{id}/images/0"));
    assert!(delivered(&cluster).is_empty(), "the redirect was followed");
}

#[test]
fn one_tenants_secret_is_rotated_and_a_reused_job_id_is_another_event() {
    let Some(cluster) = toy() else { return };
    let Some(receiver) = Receiver::start(&cluster) else { return };
    let secret = |tenant| cluster.cli(&["webhook", "secret", "--tenant", tenant]).ok();
    let rotate = |versions: &str| {
        cluster.cli(&["config", "set", &format!("webhooks.secret_versions.app={versions}")]).ok();
    };
    let (id, mut request) = ("01JGZ0000000000000000000AB", receiver.request("204"));
    request["id"] = json!(id);
    let deliver = || {
        assert_eq!(cluster.submit(PRIMARY, &request), id);
        cluster.until_job(PRIMARY, id, |job| job["webhook_state"] == "delivered");
        cluster.cli(&["job", "purge", id, "--yes"]).ok();
        lines(&cluster).pop().unwrap()
    };
    let [own, other] = ["app", "other"].map(secret);

    // The receiver still has the first secret.
    rotate("1,2");
    let (first, new) = (deliver(), secret("app"));
    assert!(new != own && secret("other") == other);
    assert!(first["event"].is_object() && first["id"] == format!("evt_{id}"), "{first}");

    rotate("2");
    let second = deliver();
    assert!(second["event"].is_null() && second["id"] != first["id"], "{second}");
    assert_eq!(secret("app"), new);

    drop(receiver);
    let receiver = Receiver::start(&cluster).unwrap();
    let job = cluster.submit(PRIMARY, &receiver.request("204"));
    eventually("it verifies with the new secret", || delivered(&cluster).remove(&job));
}

#[test]
fn five_hundred_webhooks_arrive_despite_ten_killed_leaders_and_a_failing_receiver() {
    let Some(mut cluster) = toy() else { return };
    let Some(receiver) = Receiver::start(&cluster) else { return };
    cluster.cli(&["config", "set", "retention.jobs=20"]).ok();
    let mut jobs = Vec::new();
    for _ in 0..10 {
        // One failure for each job on average, so half of all requests fail.
        for statuses in ["204", "500,204", "0,503,204", "0,204", "502,204"].repeat(10) {
            jobs.push(cluster.submit(STANDBY, &receiver.request(statuses)));
        }
        let halfway = &jobs[jobs.len() - 25];
        eventually("jobs are ending", || delivered(&cluster).remove(halfway));
        let leader = eventually("a node leads", || {
            cluster.get(WITNESS, "/api/v1/cluster")["leader"].as_u64().filter(|node| *node > 0)
        });
        cluster.kill(&[leader]);
        assert!(delivered(&cluster).len() < jobs.len(), "nothing was left to lose");
        cluster.start_with_model(leader);
        Production::NODES.into_iter().for_each(|node| cluster.until_ready(node));
    }
    let events =
        eventually("all arrive", || Some(delivered(&cluster)).filter(|it| it.len() == 500));
    assert!(jobs.iter().all(|job| events[job]["type"] == "job.succeeded"));
    eventually("all are marked", || doctor(&cluster).contains("no webhook awaits").then_some(()));
    let requests = received(&cluster);
    let failed = requests.iter().filter(|request| request["status"] != 204).count();
    assert_eq!(failed, 500);
    println!("500 delivered; {} requests, of which {failed} failed", requests.len());
}
