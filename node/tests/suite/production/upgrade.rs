//! A rolling upgrade of the production layout, from a release that has it. `make upgrade` builds
//! that release, and names its daemon in `PREVIOUS_DAEMON`.

use super::fleet::plain;
use super::workers::{Frozen, add_model, until_leased};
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

#[test]
fn a_fleet_of_learners_is_replaced_and_loses_no_job() {
    let Some(daemon) = std::env::var_os("PREVIOUS_DAEMON").map(PathBuf::from) else {
        return atelier_testing::skip("PREVIOUS_DAEMON is not set", "run `make upgrade`");
    };
    let help = std::process::Command::new(&daemon).args(["start", "--help"]).output().unwrap();
    let has_worker = std::process::Command::new(&daemon).args(["worker", "--help"]).output();
    if !String::from_utf8_lossy(&help.stdout).contains("--ephemeral")
        || has_worker.unwrap().status.success()
    {
        return println!("the ephemeral workers of this build are not learners");
    }
    let programs = daemon.parent().map(PathBuf::from);
    let Some(mut cluster) = Production::start_voters_from("127.0.0.1", programs) else { return };
    add_model(&cluster);
    let mut old = cluster.start_worker("old", &[PRIMARY, STANDBY], &cluster.token(), &[]);
    old.until_ready();
    let finished = cluster.submit(PRIMARY, &plain("a cat"));
    let image = cluster.image(PRIMARY, &finished);
    let engine = Frozen::engine_of(&old);
    let jobs = ["a dog", "a bird", "a fish"].map(|prompt| cluster.submit(PRIMARY, &plain(prompt)));
    until_leased(&cluster, &jobs[0]);

    cluster.upgrade(STANDBY);
    // It starts while the level is too low, and waits for it.
    let _early = cluster.start_worker("early", &[PRIMARY, STANDBY], &cluster.token(), &[]);
    [WITNESS, PRIMARY].into_iter().for_each(|node| cluster.upgrade(node));
    assert_eq!(old.until_ended(), Some(1));
    drop(engine);
    assert!(jobs.iter().all(|job| cluster.image(PRIMARY, job).starts_with(b"\x89PNG")));
    assert_same_image(&cluster.image(PRIMARY, &finished), &image);

    // A new worker deletes the log that the old one left.
    let (data, token) = (cluster.path("old/atelier-data"), cluster.worker_token("rented"));
    assert!(data.join("ephemeral-1/log").exists());
    cluster.start_token_worker("new", &token, &["--data", data.to_str().unwrap()]).until_ready();
    assert!(!data.join("ephemeral-1/log").exists());
    cluster.cli(&["cluster", "verify"]).ok();
}
