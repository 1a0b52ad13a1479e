//! Ageing from feature level 26 on: a low priority gets a share, and never the whole queue.

use crate::registry::rig::Rig;
use crate::story::command;
use atelier_state::audit::{self, Invariant};
use atelier_state::{JobId, LogIndex, State};

/// The command that submits to a queue, and one of its workers.
type Queue = (&'static str, u64);

const IMAGES: Queue = ("submit", 1);
const POOL: Queue = ("workflow", 4);
const OTHER_POOL_WORKER: Queue = ("workflow", 5);

fn cluster(level: u32, ageing: u64) -> Rig {
    let mut rig = Rig::at_level(level);
    rig.run(&format!("set v0 queue.ageing_jobs={ageing}"));
    (4..=5).for_each(|node| rig.run(&format!("join n{node} serves=studio")));
    rig
}

/// Submits without the audit, whose cost grows with the backlog.
fn batch(rig: &mut Rig, (verb, _): Queue, priority: u8, jobs: usize) {
    for _ in 0..jobs {
        let job = rig.state.jobs_count() + 1;
        let submit = command(&format!("{verb} j{job} priority={priority}"));
        let index = LogIndex(rig.state.applied().0 + 1);
        rig.state.apply(index, &submit);
    }
}

/// Lets a worker take jobs one by one, and returns their priorities as digits.
fn run(rig: &mut Rig, queue: Queue, leases: usize) -> String {
    run_declining(rig, queue, leases, &[])
}

fn run_declining(rig: &mut Rig, (_, node): Queue, leases: usize, declined: &[u8]) -> String {
    let mut priorities = String::new();
    for _ in 0..leases {
        let (job, _) = rig.placed(&[node])[0];
        let priority = rig.job(job).submit.priority;
        let outcome = if declined.contains(&priority) { "lack" } else { "complete" };
        rig.attempt(job, node, outcome, "");
        priorities += &priority.to_string();
    }
    priorities
}

#[test]
fn urgent_jobs_go_before_an_old_batch() {
    for queue in [IMAGES, POOL] {
        let mut rig = cluster(26, 1);
        batch(&mut rig, queue, 0, 30);
        run(&mut rig, queue, 12);

        batch(&mut rig, queue, 5, 1);
        batch(&mut rig, queue, 9, 1);
        assert_eq!(rig.state.position(JobId(32)), Some(0));
        assert_eq!(run(&mut rig, queue, 3), "950");
    }
}

#[test]
fn a_backlog_gets_a_share_unless_ageing_is_off() {
    for (ageing, expected) in [(0, "555555555555"), (1, "555355535553"), (2, "555553555553")] {
        let mut rig = cluster(26, ageing);
        batch(&mut rig, IMAGES, 3, 12);
        batch(&mut rig, IMAGES, 5, 12);
        assert_eq!(run(&mut rig, IMAGES, 12), expected);
    }
}

#[test]
fn with_the_fastest_ageing_all_priorities_advance_and_higher_ones_get_more() {
    let mut rig = cluster(26, 1);
    (0..=9).for_each(|priority| batch(&mut rig, IMAGES, priority, 15));
    let announced = rig.state.queued().take(60);
    let announced: String = announced.map(|(_, job)| job.submit.priority.to_string()).collect();

    let served = run(&mut rig, IMAGES, 60);
    assert_eq!(served, announced);
    assert!(served.split('9').all(|wait| wait.len() <= 9), "{served}");

    let shares = Vec::from_iter(('0'..='9').map(|priority| served.matches(priority).count()));
    assert!(shares.is_sorted() && shares[0] >= 3, "{served}");
}

#[test]
fn an_idle_priority_saves_up_nothing() {
    let mut rig = cluster(26, 1);
    batch(&mut rig, IMAGES, 5, 10);
    run(&mut rig, IMAGES, 5);

    batch(&mut rig, IMAGES, 4, 1);
    assert_eq!(run(&mut rig, IMAGES, 3), "554");
}

#[test]
fn declined_jobs_age_no_other_priority() {
    let mut rig = cluster(26, 1);
    batch(&mut rig, POOL, 3, 5);
    batch(&mut rig, POOL, 5, 8);

    assert_eq!(run_declining(&mut rig, POOL, 8, &[5]), "55555555");
    assert_eq!(run(&mut rig, OTHER_POOL_WORKER, 4), "5553");
}

#[test]
fn a_declined_backlog_keeps_its_turn_and_blocks_no_urgent_job() {
    let mut rig = cluster(26, 1);
    batch(&mut rig, POOL, 0, 20);
    batch(&mut rig, POOL, 5, 20);

    assert_eq!(run_declining(&mut rig, POOL, 12, &[0]), "555555050505");
    assert_eq!(run(&mut rig, OTHER_POOL_WORKER, 3), "055");
}

#[test]
fn jobs_that_wait_for_another_worker_change_no_share() {
    let mut rig = cluster(26, 1);
    batch(&mut rig, POOL, 9, 5);
    batch(&mut rig, POOL, 3, 1);
    run_declining(&mut rig, POOL, 6, &[3, 9]);

    batch(&mut rig, POOL, 3, 10);
    batch(&mut rig, POOL, 5, 10);
    assert_eq!(run(&mut rig, POOL, 9), "355535553");
}

#[test]
fn the_order_changes_when_the_level_rises() {
    let mut rig = cluster(25, 1);
    batch(&mut rig, IMAGES, 0, 20);
    run(&mut rig, IMAGES, 10);
    batch(&mut rig, IMAGES, 9, 1);
    assert_eq!(run(&mut rig, IMAGES, 2), "00");
    assert!(rig.state.to_snapshot().ages.is_empty());

    rig.run("raise 26");
    assert_eq!(run(&mut rig, IMAGES, 2), "90");
}

/// Priority 3 is next, although priority 5 has jobs.
fn aged(queue: Queue) -> Rig {
    let mut rig = cluster(26, 1);
    batch(&mut rig, queue, 3, 5);
    batch(&mut rig, queue, 5, 5);
    run(&mut rig, queue, 3);
    rig
}

#[test]
fn a_snapshot_keeps_the_ages() {
    for queue in [IMAGES, POOL] {
        let mut rig = aged(queue);
        rig.state = State::from_snapshot(rig.state.to_snapshot()).expect("it was made here");
        assert_eq!(run(&mut rig, queue, 2), "35");
    }
}

#[test]
fn the_digest_and_the_audit_notice_lost_ages() {
    for queue in [IMAGES, POOL] {
        let mut rig = aged(queue);
        let before = rig.state.clone();
        let reply = rig.apply(&command("mark"));

        let mut snapshot = rig.state.to_snapshot();
        snapshot.ages.clear();
        let after = State::from_snapshot(snapshot).expect("ages may be 0");
        assert_ne!(after.digest(), rig.state.digest());

        let step = audit::check_step(&before, &command("mark"), &reply, &after);
        assert_eq!(step.map_err(|violation| violation.invariant), Err(Invariant::S9));
    }
}

#[test]
fn a_snapshot_is_refused_with_ages_below_their_level_or_of_no_queue() {
    for (level, queue) in [(25, None), (26, Some("gone".into()))] {
        let mut snapshot = cluster(level, 1).state.to_snapshot();
        snapshot.ages.insert(queue, [1; 10]);
        assert!(State::from_snapshot(snapshot).is_err(), "level {level}");
    }
}

#[test]
fn positions_deep_in_the_queue_follow_the_serving_order() {
    for (ageing, error_percent_max) in [(0, 0), (1, 15), (10, 2), (1_000, 0)] {
        let mut rig = cluster(26, ageing);
        for (priority, jobs) in [(0, 700), (5, 600), (9, 400)] {
            batch(&mut rig, IMAGES, priority, jobs);
        }

        for (rank, (job, _)) in rig.state.queued().enumerate().step_by(13) {
            let position = rig.state.position(*job).expect("it waits");
            let error_max = if rank < 256 { 0 } else { rank * error_percent_max / 100 };
            assert!(position.abs_diff(rank) <= error_max, "{position} for {rank}, ageing {ageing}");
        }
    }
}
