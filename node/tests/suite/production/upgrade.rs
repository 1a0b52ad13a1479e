//! A rolling upgrade of the production layout, from a release that has it. `make upgrade` builds
//! that release, and names its daemon in `PREVIOUS_DAEMON`.

use super::*;
use crate::released::assert_same_image;
use std::path::PathBuf;

#[test]
fn mixed_versions_agree_on_the_state_and_the_old_backup_restores() {
    let Some(daemon) = std::env::var_os("PREVIOUS_DAEMON").map(PathBuf::from) else {
        return atelier_testing::skip("PREVIOUS_DAEMON is not set", "run `make upgrade`");
    };
    let Some(mut cluster) =
        Production::start_from(Model::toy(), daemon.parent().map(PathBuf::from))
    else {
        return;
    };
    let mut kept = vec![keep(&cluster, request("a cat"))];
    let old_backup = back_up(&cluster);
    let multistep = ["generate", "a cat", "--sampler", "res_multistep", "-o", "multistep.png"];
    let has_samplers = cluster.cli(&multistep).code == 0;
    for (turn, node) in [STANDBY, WITNESS, PRIMARY].into_iter().enumerate() {
        // An old worker would use Euler instead.
        let body = json!({ "prompt": "a cat", "sampler": "res_multistep" });
        let (status, _) = cluster.http(STANDBY, &cluster.app_key, "/api/v1/jobs", Some(&body));
        let expected = if has_samplers { 200..300 } else { 400..500 };
        assert!(expected.contains(&status), "{status} before the upgrade of node {node}");
        let waiting = cluster.submit(PRIMARY, &request("a dog"));
        cluster.upgrade(node);
        assert!(!cluster.image(node, &waiting).is_empty());
        kept.push(keep(&cluster, request(&format!("bird {turn}"))));
        cluster.cli(&["key", "create", &format!("key-{turn}"), "--role", "view"]).key();
        cluster.cli(&["key", "revoke", &format!("key-{turn}")]).ok();
        back_up(&cluster);
        let verified = cluster.cli(&["cluster", "verify"]).ok();
        println!("after the upgrade of node {node}:\n{verified}");
    }
    eventually("samplers are accepted", || (cluster.cli(&multistep).code == 0).then_some(()));
    for (job, image) in &kept {
        assert_same_image(&cluster.image(STANDBY, job), image);
    }
    cluster.lose_all_disks();
    restore(&cluster, &old_backup, &[]).ok();
    start_restored(&mut cluster);
    assert_same_image(&cluster.image(STANDBY, &kept[0].0), &kept[0].1);
}
