//! How tenants share the space for results and the archive's backlog, from feature level 26 on.

use crate::registry::rig::Rig;
use crate::story::command;
use atelier_state::cluster::{ClusterChange, StorageReport};
use atelier_state::setbacks::WaitingReason;
use atelier_state::space::{Space, SpaceClaim};
use atelier_state::{Command, JobId, NodeId, Refusal, Reply, State};

const MB: u64 = 1 << 20;

fn report(rig: &mut Rig, node: u64, free_bytes: Option<u64>) {
    let report = ClusterChange::ReportSpace(NodeId(node), Space::new(free_bytes, None));
    assert_eq!(rig.apply(&Command::ChangeCluster(report)), Reply::Done);
}

fn store(rig: &mut Rig, job: u128, options: &str, bytes: u64) {
    rig.run(&format!("submit j{job} {options}"));
    rig.attempt(job, 1, "complete", &format!("artifacts=a{job} bytes={bytes}"));
}

#[test]
fn jobs_wait_while_no_node_has_space() {
    let mut rig = Rig::at_level(26);
    rig.run("submit j1");
    (1..=2).for_each(|node| report(&mut rig, node, Some(0)));
    assert_eq!(rig.placed(&[1]), [(1, 1)], "node 3 can store the result");

    report(&mut rig, 3, Some(0));
    assert_eq!(rig.placed(&[1, 2, 3]), []);
    assert_eq!(rig.state.waiting_reason(rig.job(1)), Some(WaitingReason::Storage));
    assert_eq!(State::from_snapshot(rig.state.to_snapshot()).as_ref(), Ok(&rig.state));

    report(&mut rig, 2, None);
    assert_eq!(rig.placed(&[1]), [(1, 1)]);
}

#[test]
fn the_tenant_that_fills_the_disks_leaves_space_to_the_others() {
    let mut rig = Rig::at_level(26);
    (1..=3).for_each(|node| report(&mut rig, node, Some(100 * MB)));

    let mut stored = 0;
    while rig.state.free_space().admits("greedy") {
        stored += 1;
        store(&mut rig, stored, "tenant=greedy", 2 * MB);
    }
    assert_eq!(stored, 40, "four fifths, although no node has reported again");

    rig.run("submit j101 tenant=greedy");
    rig.run("submit j102 tenant=modest");
    assert_eq!(rig.placed(&[1]), [(102, 1)]);

    rig.run("forget j1 j2");
    assert_eq!(rig.placed(&[1]).len(), 2);
}

#[test]
fn only_a_tenant_far_below_an_equal_share_is_minor() {
    let mut rig = Rig::at_level(26);
    for (job, tenant, bytes) in [(1, "large", 70), (2, "middle", 25), (3, "small", 5)] {
        store(&mut rig, job, &format!("tenant={tenant}"), bytes);
    }

    let tenants = ["large", "middle", "small", "new"];
    assert_eq!(tenants.map(|it| rig.state.free_space().is_minor(it)), [false, false, true, true]);
}

#[test]
fn a_full_archive_backlog_refuses_the_tenant_that_filled_it() {
    for (level, admitted) in [(25, 0), (26, 2)] {
        let mut rig = Rig::at_level(level);
        let bucket = StorageReport::new("s3://results".to_owned(), None);
        rig.apply(&Command::ChangeCluster(ClusterChange::ReportStorage(NodeId(1), Some(bucket))));
        rig.run("set v0 archive.backlog_max=12");
        (1..=12).for_each(|job| store(&mut rig, job, "tenant=greedy keep", 1));
        let full = Reply::Refused(Refusal::ArchiveFull(12));
        assert_eq!(rig.apply(&command("submit j20 tenant=greedy keep")), full);

        for job in 21..21 + admitted {
            store(&mut rig, job, "tenant=modest keep", 1);
        }
        assert_eq!(rig.apply(&command("submit j30 tenant=modest keep")), full, "level {level}");
    }
}

fn claim(rig: &mut Rig, job: u128, claim: SpaceClaim) -> Reply {
    let token = rig.job(job).last_token.expect("it was leased");
    rig.apply(&Command::ClaimSpace(JobId(job), token, claim))
}

/// Each node has 100 MB free, and jobs 1 and 2 run.
fn with_two_leases() -> Rig {
    let mut rig = Rig::at_level(27);
    (1..=3).for_each(|node| report(&mut rig, node, Some(100 * MB)));
    for job in [1, 2] {
        rig.run(&format!("submit j{job} tenant=t{job}"));
        rig.run(&format!("assign j{job} n{job}"));
    }
    rig
}

#[test]
fn space_is_reserved_once_and_until_the_lease_ends() {
    let mut rig = with_two_leases();
    let sixty = SpaceClaim::Reserve(60 * MB);

    assert_eq!([claim(&mut rig, 1, sixty), claim(&mut rig, 1, sixty)], [Reply::Done, Reply::Done]);
    assert_eq!(claim(&mut rig, 2, sixty), Reply::Refused(Refusal::NoSpace));
    assert_eq!(State::from_snapshot(rig.state.to_snapshot()).as_ref(), Ok(&rig.state));

    rig.run("cancel j1");
    assert_eq!(claim(&mut rig, 2, sixty), Reply::Done);
}

#[test]
fn a_repeated_claim_is_refused_once_its_space_has_gone() {
    let mut rig = with_two_leases();
    let sixty = SpaceClaim::Reserve(60 * MB);
    assert_eq!(claim(&mut rig, 1, sixty), Reply::Done);

    (1..=3).for_each(|node| report(&mut rig, node, Some(40 * MB)));

    assert_eq!(claim(&mut rig, 1, sixty), Reply::Refused(Refusal::NoSpace));
}

#[test]
fn a_bounded_store_admits_every_tenant_but_no_result_beyond_its_disk() {
    let mut rig = with_two_leases();
    store(&mut rig, 3, "tenant=t1", 900 * MB);
    let mut space = Space::new(Some(100 * MB), None);
    space.is_bounded = true;
    rig.apply(&Command::ChangeCluster(ClusterChange::ReportSpace(NodeId(3), space)));

    assert!(rig.state.free_space().admits("t1"));
    assert_eq!(claim(&mut rig, 1, SpaceClaim::Reserve(90 * MB)), Reply::Refused(Refusal::NoSpace));
    assert_eq!(claim(&mut rig, 1, SpaceClaim::Reserve(70 * MB)), Reply::Done);
    assert_eq!(State::from_snapshot(rig.state.to_snapshot()).as_ref(), Ok(&rig.state));
}

#[test]
fn a_job_whose_result_does_not_fit_waits_alone_until_it_does() {
    let mut rig = with_two_leases();
    claim(&mut rig, 1, SpaceClaim::Await(150 * MB));
    rig.end(1, "defer", "");
    rig.end(2, "defer", "");
    let due = |rig: &Rig| Vec::from_iter(rig.state.delayed_with_space().map(|(job, _)| job.0));

    assert_eq!(due(&rig), [2]);
    assert!(rig.state.free_space().admits("t1"), "its tenant's smaller results still fit");

    report(&mut rig, 3, Some(1_000 * MB));
    assert_eq!(due(&rig).len(), 2);
}
