//! What a worker learns of the state.

use super::{busy_worker, cluster};
use crate::registry::rig::{CANDIDATE, ODD, STABLE, add, blob, manifest, plan, report};
use atelier_state::part::Outcome;
use atelier_state::registry::{LoraFiles, RegistryChange, RolloutStep};
use atelier_state::{JobId, NodeId};
use std::collections::BTreeSet;

#[test]
fn a_part_holds_nothing_of_other_jobs_tenants_or_workers() {
    let mut rig = cluster();
    let [worker, other] = [1, 2].map(|job| busy_worker(&mut rig, Some(1), job));
    for node in [1, worker.0, other.0] {
        rig.accept(report(node, STABLE));
    }
    rig.accept(add("new", CANDIDATE, false));
    rig.accept(add("unused", ODD, false));
    let lora = LoraFiles { weights: blob(5), config: None };
    rig.accept(RegistryChange::SetLora("private".to_owned(), Some(lora)));
    rig.accept(RegistryChange::Start(plan(CANDIDATE, 50)));
    rig.step(RolloutStep::ChooseCanary(other));

    let part = rig.state.part(worker, [JobId(2)]);
    let text = format!("{part:?}");
    assert!(text.contains("prompt-1") && text.contains(&format!("{worker:?}")), "{text}");
    let nodes = [other, NodeId(1)].map(|node| format!("{node:?}"));
    for secret in ["prompt-2", "tenant-", "unused", "private", "rented", &nodes[0], &nodes[1]] {
        assert!(!text.contains(secret), "{secret} is in {text}");
    }
    assert_eq!(part.outcomes[&JobId(2)], Outcome::Unknown);
    assert_eq!((part.target, part.may_add_model), (Some(manifest(STABLE).id()), false));
    let canary = rig.state.part(other, []);
    assert_eq!(canary.target_version().map(|it| &it.manifest), Some(&manifest(CANDIDATE)));
    assert_eq!(*rig.state.part(NodeId(1), []).registry, *rig.state.registry(), "a member's");
}

#[test]
fn the_jobs_of_others_do_not_change_a_part() {
    let mut rig = cluster();
    let worker = busy_worker(&mut rig, Some(1), 1);
    let before = rig.state.clone();
    let other = busy_worker(&mut rig, Some(1), 2);
    assert_eq!(rig.state.changed_leaseholders(&before), BTreeSet::from([other]));
    rig.end(2, "complete", "");
    let mut part = rig.state.part(worker, []);
    part.applied = before.applied();
    assert_eq!(part, before.part(worker, []));
}

#[test]
fn a_worker_learns_the_outcome_of_the_jobs_that_it_has_held() {
    let mut rig = cluster();
    rig.run("set v0 jobs.backoff_ms_base=0");
    let worker = busy_worker(&mut rig, Some(1), 1);
    for job in 2..=5 {
        rig.run(&format!("submit j{job}"));
    }
    rig.attempt(2, worker.0, "complete", "");
    rig.attempt(3, worker.0, "fail", "");
    rig.attempt(3, 1, "complete", "");
    rig.attempt(4, worker.0, "fail", "permanent");
    rig.attempt(5, 1, "complete", "");
    let token = rig.job(2).last_token.expect("it was leased");
    let outcomes = rig.state.part(worker, (1..=6).map(JobId)).outcomes;
    let expected = [
        Outcome::Unfinished,
        Outcome::SucceededHere(token),
        Outcome::SucceededElsewhere,
        Outcome::Ended,
        Outcome::Unknown,
        Outcome::Unknown,
    ];
    assert_eq!(Vec::from_iter(outcomes.into_values()), expected);
}
