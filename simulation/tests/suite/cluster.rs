//! The cluster rig: whole peers in virtual time, the same for the same seed, and no false alarm.

use atelier_simulation::cluster::{Event, Fault, FaultKind, Plan, Plant, Run, Wish, run, run_with};
use atelier_simulation::operations::Operation;
use atelier_simulation::world::Damage;
use atelier_testing::rounds;
use std::collections::BTreeMap;

const SEEDS: u64 = 12;

fn played(seed: u64) -> Run {
    let run = run(&Plan::brief(seed));
    assert_eq!(run.violation, None, "again: make reproduce RIG=cluster SEED={seed}");
    run
}

#[test]
fn seeds_hold_and_reach_every_kind_of_fault() {
    let mut faults: BTreeMap<&str, u64> = BTreeMap::new();
    let (mut accepted, mut entries, mut operations) = (0, 0, 0);
    for seed in 1..=SEEDS {
        let run = played(seed);
        for (kind, count) in run.faults {
            *faults.entry(kind).or_default() += count;
        }
        accepted += run.accepted;
        entries += run.entries;
        operations += run.tally.operations;
        assert_eq!(run.tally.unknown, 0, "seed {seed}: the search decides histories of this size");
    }
    assert!(operations > 80 * SEEDS, "{operations} operations were judged");
    assert!(faults.len() >= 11, "{faults:?}");
    assert!(accepted > 10 * SEEDS && entries > accepted, "{accepted} jobs, {entries} entries");
}

#[test]
fn no_fault_ends_another_one() {
    for seed in 1..=300 {
        assert_eq!(Plan::of(seed).check(), Ok(()), "seed {seed}");
    }
    let slow = |at_ms, by_ms| {
        let kind = FaultKind::SlowDisk { peer: 1, by_ms };
        Fault { at_ms, for_ms: 1_000, kind }
    };
    let with = |faults| Plan { faults, ..Plan::brief(1) }.check();
    assert_eq!(with(vec![slow(2_000, 5), slow(4_000, 9)]), Ok(()));
    let refused = with(vec![slow(2_000, 5), slow(2_500, 9)]).expect_err("they overlap");
    assert!(refused.contains("at 2000 ms") && refused.contains("at 2500 ms"), "{refused}");
}

#[test]
fn the_same_seed_gives_the_same_run_to_the_last_frame() {
    for seed in [3, 5, 8].into_iter().take(rounds(1, 3)) {
        assert_eq!(played(seed), played(seed), "seed {seed}");
    }
}

/// The property that a planted bug breaks in the first seed that shows it.
fn found(plant: Plant, among: std::ops::RangeInclusive<u64>) -> &'static str {
    let broken = |seed| run_with(&Plan::brief(seed), Some(plant)).violation;
    let (property, _) = among
        .clone()
        .find_map(broken)
        .unwrap_or_else(|| panic!("{plant:?} was not found by any of the seeds {among:?}"));
    property
}

/// A plan without faults but for this one, under a load that makes entries all the while.
fn calm(seed: u64, fault: Fault) -> Plan {
    let brief = Plan::brief(seed).without_versions();
    let mut plan = Plan { faults: vec![fault], acts: Vec::new(), ..brief };
    plan.shape.snapshot_entries = 10_000;

    // The faults are over by then.
    let end_ms = rounds(15_000, plan.shape.heal_ms);
    plan.shape.heal_ms = end_ms;
    plan.wishes.retain(|wish| wish.at_ms <= end_ms);
    plan.deeds.retain(|deed| deed.at_ms <= end_ms);
    plan
}

/// Milliseconds from the death of a machine that led to the next leader; none where it did not lead.
fn vacancy(events: &[(u64, Event)], machine: u64) -> Option<u64> {
    let dies = events.iter().position(|(_, event)| *event == Event::Dies { machine })?;
    let (before, after) = events.split_at(dies);
    let led = before.iter().rev().find_map(|(_, event)| match event {
        Event::Leads { machine, .. } => Some(*machine),
        _ => None,
    });
    let next = after.iter().find(|(_, event)| matches!(event, Event::Leads { .. }))?;
    (led == Some(machine)).then(|| next.0 - after[0].0)
}

#[test]
fn a_leader_that_dies_is_succeeded_before_its_lease_is_over() {
    const LEASE_MS: u64 = 450;
    let mut vacancies = Vec::new();
    let seeds = rounds(2, 6);
    for seed in 1..=seeds {
        for peer in 1..=3 {
            let crash = Fault { at_ms: 9_000, for_ms: 5_000, kind: FaultKind::Crash { peer } };
            let mut plan = calm(seed, crash);
            plan.shape.heartbeat_ms = 0;
            let run = run(&plan);
            assert_eq!(run.violation, None, "seed {seed}, peer {peer}");
            vacancies.extend(vacancy(&run.events, peer));
        }
    }
    println!("without a leader for {vacancies:?} ms");
    assert!(vacancies.len() as u64 >= (2 * seeds).div_ceil(3), "{vacancies:?}");
    assert!(vacancies.iter().all(|vacancy| *vacancy < LEASE_MS / 2), "{vacancies:?}");
}

#[test]
fn a_job_whose_worker_dies_goes_on_before_the_lease_time_is_over() {
    const LEASE_MS: u64 = 8_000;
    let mut ends = Vec::new();
    for seed in 1..=2 {
        for peer in 1..=3 {
            let crash = Fault { at_ms: 9_000, for_ms: 25_000, kind: FaultKind::Crash { peer } };
            let mut plan = Plan { deeds: Vec::new(), ..calm(seed, crash) };
            plan.wishes = vec![Wish { at_ms: 8_000, client: 0, job: 1, cancel_ms: 0 }];
            let shape = &mut plan.shape;
            (shape.lease_ms, shape.step_ms, shape.heal_ms) = (LEASE_MS, 300, 40_000);
            let run = run(&plan);
            assert_eq!(run.violation, None, "seed {seed}, peer {peer}");
            let drawn_again = |it: &&Operation| it.seen().is_some_and(|job| job.leases == 2);
            let ended = run.operations.iter().find(drawn_again).and_then(|it| it.returned);
            ends.extend(ended.map(|ended| ended.at_us / 1_000 - 9_000));
        }
    }
    println!("the job of a dead worker was drawn after {ends:?} ms");
    assert!(ends.len() >= 2, "each seed's worker died once: {ends:?}");
    assert!(ends.iter().all(|end| *end < LEASE_MS), "{ends:?}");
}

#[test]
fn an_older_copy_of_a_disk_is_found_out_while_the_same_leader_leads() {
    let mut found_out = 0;
    let seeds = rounds(2, 6);
    for seed in 1..=seeds {
        for peer in 1..=3 {
            let kind = FaultKind::OldDisk { peer };
            let run = run(&calm(seed, Fault { at_ms: 4_000, for_ms: 8_000, kind }));
            assert_eq!(run.violation, None, "seed {seed}, peer {peer}");
            let tells = |event: &Event| matches!(event, Event::FoundOut { .. });
            found_out += run.events.iter().filter(|(_, event)| tells(event)).count();
        }
    }
    // A leader's copy, or one as new as the disk, is none that anybody could tell.
    println!("{found_out} of {} older copies were found out", 3 * seeds);
    assert!(found_out as u64 >= seeds, "{found_out}");
}

#[test]
fn whatever_was_written_wrong_is_found_out_however_it_was() {
    let mut found_out = BTreeMap::new();
    for seed in 1..=30 {
        // Votes are seldom hit, so the seeds go on until one is.
        let is_extra = seed > rounds(1, 2);
        if is_extra && found_out.len() == 3 {
            break;
        }
        let both = [Damage::Torn, Damage::Corrupted];
        let can_hit_votes = rounds(&both[seed as usize % 2..][..1], &both);
        let damages: &[Damage] = if is_extra { can_hit_votes } else { &Damage::ALL };
        for &how in damages {
            let kind = FaultKind::Damage { peer: 1 + seed % 3, how };
            let mut plan = calm(seed, Fault { at_ms: 9_000, for_ms: 2_000, kind });
            plan.shape.snapshot_entries = 5;
            let run = run(&plan);
            assert_eq!(run.violation, None, "seed {seed}, {how:?}");
            let what = run.events.iter().find_map(|(_, event)| match event {
                Event::FoundOut { what, .. } => Some(*what),
                _ => None,
            });
            let what = what.unwrap_or_else(|| panic!("seed {seed}, {how:?}: nothing was spoilt"));
            *found_out.entry(what).or_insert(0) += 1;
        }
    }
    println!("{found_out:?}");
    let kinds: Vec<&str> = found_out.into_keys().collect();
    assert_eq!(kinds, ["a damaged entry", "a damaged snapshot", "a damaged vote"]);
}

#[test]
fn disks_that_lie_are_found_out() {
    // As soon as anything is committed, and not only when a crash has lost it.
    assert_eq!(found(Plant::LyingDisks, 1..=1), "durable quorum");
}

#[test]
fn disks_that_keep_no_votes_are_found_out() {
    assert_eq!(found(Plant::LostVotes, 1..=1), "election");
}

#[test]
fn a_picture_that_a_checkpoint_has_changed_is_found_out() {
    assert_eq!(found(Plant::ForgetfulEngine, 1..=60), "artifact");
}
