//! Plants the effect of one command as that of another, to see the audit of pools find it.

use super::studio;
use crate::story::command;
use crate::workers::{ADDRESS, by, enroll, found, id_of};
use atelier_state::Invariant::{S3, S8};
use atelier_state::{Digest, LogIndex, NodeId, Snapshot, State, audit};

#[test]
fn a_pool_that_changes_unasked_or_not_at_all_is_found() {
    let mut rig = studio();
    rig.run("add-pool empty");
    for (claimed, real, invariant) in [
        ("mark", "add-pool new", S8),
        ("add-pool new protocol=openai-images", "add-pool new", S8),
        ("remove-pool studio", "remove-pool empty", S8),
        ("catalog n4 a", "catalog n5 a", S8),
        ("catalog n4 a", "catalog n4 b", S8),
        ("add-pool new", "add-pool empty", S3),
        ("remove-pool empty", "remove-pool gone", S3),
        ("register n4 serves=studio", "join n4 serves=studio", S3),
    ] {
        let broken = found(&rig.state, &command(claimed), &command(real), |_| {});
        assert_eq!(broken, invariant, "{claimed}");
    }
    let slower = |it: &mut Snapshot| it.pools.values_mut().for_each(|it| it.engine_us_mean += 1);
    assert_eq!(found(&rig.state, &command("mark"), &command("mark"), slower), S8);
}

#[test]
fn a_worker_that_reports_for_another_is_found() {
    let mut rig = studio();
    let worker = id_of(rig.apply(&enroll(None, 1)));
    rig.run(&format!("join n{worker} serves=studio address={ADDRESS}"));
    let real = command("catalog n4 a");
    assert_eq!(found(&rig.state, &by(worker, real.clone()), &real, |_| {}), S8);
}

#[test]
fn a_tenant_that_is_not_listed_and_an_early_failure_are_found() {
    let mut rig = studio();
    rig.run("workflow j1");
    rig.run("assign j1 n4");
    let token = rig.state.applied().0;
    let [lack, fail] =
        ["lack", "fail"].map(|it| command(&format!("{it} j1 token={token} permanent")));
    assert_eq!(found(&rig.state, &lack, &fail, |_| {}), S3);

    let (before, submit) = (rig.state.clone(), command("workflow j2 tenant=acme"));
    rig.run("list v0 pools.tenants.studio +acme");
    let reply = rig.state.apply(LogIndex(token + 2), &submit);
    let violation =
        audit::check_step(&before, &submit, &reply, &rig.state).expect_err("not listed");
    assert!(violation.detail.contains("against its pool"), "{violation}");
}

#[test]
fn a_snapshot_with_a_departed_workers_catalog_beside_another_is_refused() {
    let mut snapshot = studio().state.to_snapshot();
    for pool in snapshot.pools.values_mut() {
        pool.catalogs.extend([4, 9].map(|node| (NodeId(node), Digest([1; 32]))));
    }
    let refused = State::from_snapshot(snapshot).expect_err("it was planted").to_string();
    assert!(refused.contains("a departed worker's catalog"), "{refused}");
}
