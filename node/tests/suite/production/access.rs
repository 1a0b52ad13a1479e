//! Access after a power cut, on a wiped disk and without a quorum.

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
