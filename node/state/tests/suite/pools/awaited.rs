//! Workers that have left, and pools that a worker creates, from feature level 26 on.

use super::refused;
use crate::registry::rig::Rig;
use crate::story::command;
use crate::workers::{ADDRESS, by, create_key, create_pool_key, enroll, id_of};
use atelier_state::pools::PoolRefusal;
use atelier_state::setbacks::WaitingReason;
use atelier_state::{Phase, Reply, State};

/// Workflow 1 needs a model that only worker 5 has, and worker 4 has declined it.
fn declined_after(departure: &str, contents_of_5: &str) -> Rig {
    let mut rig = Rig::at_level(26);
    for (node, contents) in [(4, "small"), (5, contents_of_5)] {
        rig.run(&format!("join n{node} serves=studio"));
        rig.run(&format!("contents n{node} {contents}"));
    }
    rig.run(departure);
    rig.run("workflow j1");
    rig.attempt(1, 4, "lack", "error=no-sdxl");
    rig
}

#[test]
fn a_job_waits_for_the_worker_that_could_run_it_until_one_like_it_joins() {
    let mut rig = declined_after("remove n5", "large");
    assert_eq!(rig.placed(&[4]), []);
    assert_eq!(rig.state.waiting_reason(rig.job(1)), Some(WaitingReason::NoWorker));
    assert_eq!(State::from_snapshot(rig.state.to_snapshot()).as_ref(), Ok(&rig.state));

    rig.run("join n6 serves=studio");
    rig.run("contents n6 large");
    assert_eq!(rig.placed(&[4, 6]), [(1, 6)]);

    rig.attempt(1, 6, "lack", "error=no-sdxl");
    assert_eq!(rig.job(1).phase, Phase::Failed, "no worker is awaited any more");
}

#[test]
fn a_job_fails_once_the_wait_for_the_worker_that_could_run_it_has_ended() {
    let mut rig = declined_after("remove n5", "large");
    rig.run("stop-awaiting n5");
    assert_eq!(rig.placed(&[4]), [(1, 4)]);

    rig.attempt(1, 4, "lack", "error=no-sdxl");
    assert_eq!(rig.job(1).phase, Phase::Failed);
}

#[test]
fn a_worker_that_reported_only_its_catalog_is_replaced_by_one_with_that_catalog() {
    let mut rig = Rig::at_level(26);
    let awaited = |rig: &Rig| rig.state.pool("studio").expect("it stays").awaited.len();
    for step in ["join n5 serves=studio", "catalog n5 large", "remove n5"] {
        rig.run(step);
    }
    assert_eq!(awaited(&rig), 1);

    for step in ["join n6 serves=studio", "contents n6 models", "catalog n6 large"] {
        rig.run(step);
    }
    assert_eq!(awaited(&rig), 0);
}

#[test]
fn the_catalog_of_a_worker_stays_while_it_is_awaited() {
    let mut rig = Rig::at_level(26);
    let catalogs = |rig: &Rig| rig.state.pool("studio").expect("it stays").catalogs.len();
    for step in ["join n4 serves=studio", "join n5 serves=studio", "catalog n5 large", "remove n5"]
    {
        rig.run(step);
    }
    rig.run("catalog n4 small");
    assert_eq!(catalogs(&rig), 2);

    rig.run("stop-awaiting n5");
    assert_eq!(catalogs(&rig), 1);
}

#[test]
fn each_command_ends_one_wait_for_a_worker_that_has_left_two_pools() {
    let mut rig = Rig::at_level(26);
    let waits = |rig: &Rig| rig.state.pools().map(|(_, pool)| pool.awaited.len()).sum::<usize>();
    for pool in ["studio", "another"] {
        rig.run(&format!("join n5 serves={pool}"));
        rig.run("contents n5 large");
        rig.run("remove n5");
    }
    assert_eq!(waits(&rig), 2);

    for left in [1, 0, 0] {
        rig.run("stop-awaiting n5");
        assert_eq!(waits(&rig), left);
    }
}

#[test]
fn the_first_comfyui_pool_is_marked_when_another_is_created() {
    let mut rig = Rig::at_level(26);
    ["studio", "another", "third"].iter().for_each(|pool| rig.run(&format!("add-pool {pool}")));

    let first = rig.state.pools().filter(|(_, pool)| pool.is_first).map(|(name, _)| name);
    assert_eq!(Vec::from_iter(first), ["studio"]);
}

#[test]
fn when_the_wait_ends_one_more_trial_fails_the_job() {
    let mut rig = declined_after("remove n5", "large");
    rig.run("stop-awaiting n5");
    assert_eq!(rig.placed(&[4]), [(1, 4)]);

    rig.attempt(1, 4, "lack", "error=no-sdxl");
    assert_eq!((&rig.job(1).phase, rig.job(1).last_error()), (&Phase::Failed, Some("no-sdxl")));
}

#[test]
fn no_job_waits_for_a_worker_that_an_operator_removed_or_that_was_like_another() {
    for (departure, contents) in [("remove n5 who=ann", "large"), ("remove n5", "small")] {
        assert_eq!(declined_after(departure, contents).job(1).phase, Phase::Failed, "{departure}");
    }
}

#[test]
fn only_an_administrator_gives_a_pool_the_name_of_the_built_in_model() {
    let mut rig = Rig::at_level(26);
    rig.apply(&create_key(1, "rented"));
    rig.apply(&create_pool_key(2, "turbo", "z-image-turbo"));
    let mut join = |key, pool: &str| {
        let worker = id_of(rig.apply(&enroll(Some(key), pool.len() as u64)));
        rig.apply(&by(worker, command(&format!("join n{worker} serves={pool} address={ADDRESS}"))))
    };

    for pool in ["z-image-turbo", "Z-Image"] {
        assert_eq!(join(1, pool), refused(PoolRefusal::BuiltInName));
    }
    assert_eq!([join(1, "studio"), join(2, "z-image-turbo")], [Reply::Done, Reply::Done]);

    let created = rig.state.trail().filter(|record| record.act.starts_with("add pool"));
    assert_eq!(Vec::from_iter(created.map(|record| &record.author.who)), ["rented", "turbo"]);
}
