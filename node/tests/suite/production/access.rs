//! Access without a key, after a power cut, on a wiped disk, and without a quorum or a storage.

use super::*;
use std::fs;

#[test]
fn a_key_that_was_revoked_last_stays_revoked_and_a_valid_one_can_diagnose() {
    let Some(mut cluster) = toy() else { return };
    let revoked = cluster.cli(&["key", "create", "former", "--role", "admin"]).key();
    cluster.cli(&["key", "revoke", "former"]).ok();
    let is_refused =
        |cluster: &Production| cluster.http(PRIMARY, &revoked, "/api/v1/cluster", None).0 == 401;
    eventually("the node has applied the revocation", || is_refused(&cluster).then_some(()));
    cluster.kill(&Production::NODES);

    cluster.start_with_model(PRIMARY);
    eventually("it listens", || (cluster.http(PRIMARY, "", "/livez", None).0 == 200).then_some(()));
    // Without a leader, the node cannot tell a revoked key from a very new one.
    assert!([401, 503].contains(&cluster.http(PRIMARY, &revoked, "/api/v1/cluster", None).0));
    finding(&cluster, "no leader");
    assert_eq!(cluster.cli_as(&cluster.app_key, &["cluster", "backup"]).code, 1);
}

#[test]
fn a_node_with_a_wiped_disk_accepts_neither_no_key_nor_the_revoked_first_key() {
    let Some(mut cluster) = toy() else { return };
    let second = cluster.cli(&["key", "create", "second", "--role", "admin"]).key();
    let first = std::mem::replace(&mut cluster.admin_key, second);
    cluster.cli(&["key", "revoke", "admin"]).ok();
    cluster.kill(&[WITNESS]);
    fs::remove_dir_all(cluster.path("atelier-data-3")).unwrap();
    cluster.start_with_model(WITNESS);
    eventually("it listens", || (cluster.http(WITNESS, "", "/livez", None).0 == 200).then_some(()));
    for (key, path) in
        ["", &first].into_iter().flat_map(|key| [(key, "/api/v1/cluster"), (key, "/metrics")])
    {
        eventually(path, || (cluster.http(WITNESS, key, path, None).0 == 401).then_some(()));
    }
    std::thread::scope(|scope| {
        // Each waits for a leader until its deadline.
        for key in ["", &first] {
            scope.spawn(|| assert_ne!(cluster.http(WITNESS, key, "/api/v1/jobs", None).0, 200));
        }
    });
}

#[test]
fn a_request_without_a_key_gets_only_the_anonymous_level() {
    let Some(cluster) = toy() else { return };
    let foreign = format!("jobs/{}", cluster.submit(PRIMARY, &request("a cat")));
    let call = |path: &str, body: Option<Value>| {
        cluster.http(PRIMARY, "", &format!("/api/v1/{path}"), body.as_ref()).0
    };
    let statuses = || {
        let submitted = call("jobs", Some(json!({ "prompt": "a dog", "steps": 1 })));
        [submitted, call(&foreign, None), call("queue/resume", Some(json!({}))), call("keys", None)]
    };
    assert_eq!(statuses(), [401; 4]);
    for (level, expected) in [("generate", [202, 404, 401, 401]), ("admin", [202, 200, 200, 200])] {
        cluster.cli(&["auth", "anonymous", level, "--yes"]).ok();
        let sign = if level == "admin" { "keys" } else { "jobs" };
        eventually("the node has applied it", || (call(sign, None) == 200).then_some(()));
        assert_eq!(statuses(), expected, "{level}");
    }
}

#[test]
fn the_errors_of_a_failed_storage_do_not_tell_a_tenant_its_address() {
    let Some(mut cluster) = toy() else { return };
    let (job, _) = keep(&cluster, request("a cat"));
    cluster.cli(&["job", "purge", &job, "--yes"]).ok();
    let (endpoint, url) = (cluster.minio.endpoint(), cluster.minio.url());
    cluster.minio.kill();
    for path in ["kept".to_owned(), format!("jobs/{job}"), format!("artifacts/{}", "7".repeat(64))]
    {
        let (status, body) =
            cluster.http(PRIMARY, &cluster.app_key, &format!("/api/v1/{path}"), None);
        let error = String::from_utf8_lossy(&body);
        assert!(status == 503 && error.contains("the storage"), "{path}: {status} {error}");
        assert!(!error.contains(endpoint.trim_start_matches("http://")), "{error}");
        assert!(!error.contains(&url), "{error}");
    }
}
