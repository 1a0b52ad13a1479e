//! The model registry: manifests, the active version, refusals, pinned jobs and snapshots.

pub(crate) mod rig;
mod rollout;
pub(crate) mod variants;

use crate::story::command;
use atelier_state::limits::{
    MANIFEST_FILES_MAX, MANIFEST_PATH_BYTES_MAX, REGISTERED_LORAS_MAX, SOAK_S_MAX, VERSIONS_MAX,
};
use atelier_state::registry::RegistryChange::{Follow, Remove, SetLora, Start};
use atelier_state::registry::{
    LoraFiles, Manifest, ManifestError, Registry, RegistryChange, RegistryRefusal as Why,
    RolloutPlan, RolloutStep,
};
use atelier_state::{Command, Invariant, LogIndex, NodeId, Refusal, Reply, SnapshotError, State};
use rig::{CANARY, CANDIDATE, ODD, Rig, STABLE, add, blob, manifest, plan, refused, report};
use std::collections::BTreeSet;
use std::sync::Arc;

fn of_paths(paths: &[&str]) -> Result<Manifest, ManifestError> {
    Manifest::new("z-image", paths.iter().map(|path| ((*path).to_owned(), blob(1))))
}

fn lora(name: &str, content: u8) -> RegistryChange {
    SetLora(name.to_owned(), Some(LoraFiles { weights: blob(content), config: None }))
}

#[test]
fn manifest_refuses_paths_outside_the_model_and_duplicates() {
    for path in ["", "/etc/a", "../a", "a/../b", "./a", "a//b", "a/", "a\\b", "a\0b", "a\nb"] {
        assert_eq!(of_paths(&[path]), Err(ManifestError::Path(path.to_owned())));
    }
    assert!(of_paths(&[&"x".repeat(MANIFEST_PATH_BYTES_MAX)]).is_ok());
    assert!(matches!(of_paths(&[&"€".repeat(67)]), Err(ManifestError::Path(_))));
    for paths in [["a", "a"], ["a/b", "a"]] {
        assert_eq!(of_paths(&paths), Err(ManifestError::Duplicate("a".to_owned())));
    }
    for count in [0, MANIFEST_FILES_MAX + 1] {
        let files = (0..count).map(|number| (number.to_string(), blob(1)));
        assert_eq!(Manifest::new("z-image", files), Err(ManifestError::Count(count)));
    }
    for family in ["", "Z-Image", "z@image"] {
        assert_eq!(Manifest::new(family, [("a".to_owned(), blob(1))]), Err(ManifestError::Family));
    }
}

/// Ids are stored in logs and shown to clients, so this value never changes.
#[test]
fn version_id_is_the_golden_value() {
    let id = "0cdbb10e7c38ba273537125362345d0096334af678b3b10389b52abecb9de237";
    let manifest = manifest(STABLE);
    assert_eq!(manifest.id().to_string(), id);
    assert_eq!(**manifest.label(), format!("z-image-turbo@{}", &id[..12]));
    assert_eq!(manifest.family(), "z-image-turbo");
}

#[test]
fn version_id_depends_on_family_paths_and_contents_but_not_on_order() {
    let id = |family, files: [(&str, u8); 2]| {
        let files = files.map(|(path, content)| (path.to_owned(), blob(content)));
        Manifest::new(family, files).expect("the paths are valid").id()
    };
    let usual = id("f", [("a", 1), ("b", 2)]);
    assert_eq!(id("f", [("b", 2), ("a", 1)]), usual);
    assert_ne!(id("g", [("a", 1), ("b", 2)]), usual);
    assert_ne!(id("f", [("a", 1), ("c", 2)]), usual);
    assert_ne!(id("f", [("a", 2), ("b", 1)]), usual);
}

#[test]
fn first_report_activates_and_an_unpinned_version_follows() {
    let mut rig = Rig::at_level(8);
    rig.accept(report(1, ODD));
    rig.accept(report(2, STABLE));
    assert!(rig.is_active(ODD));
    assert_eq!(rig.change(Follow(manifest(CANDIDATE).id())), refused(Why::UnknownVersion));
    rig.accept(Follow(manifest(STABLE).id()));
    assert!(rig.is_active(STABLE) && !rig.state.registry().pinned);
    assert_eq!(rig.state.registry().versions.len(), 1, "the unnamed version is dropped");
    assert_eq!(rig.change(report(9, STABLE)), Reply::Refused(Refusal::UnknownNode));
    rig.run("remove n1");
    assert_eq!(Vec::from_iter(rig.state.registry().nodes.keys()), [&NodeId(2)]);
}

#[test]
fn adopting_or_starting_a_rollout_pins_the_version() {
    for pins in [add("old", STABLE, true), Start(plan(CANDIDATE, 10))] {
        let mut rig = Rig::serving();
        rig.accept(pins);
        rig.accept(report(1, ODD));
        assert_eq!(rig.change(Follow(manifest(ODD).id())), refused(Why::Pinned));
        let active = rig.state.registry().active_version().expect("one is active");
        assert!(active.manifest == manifest(STABLE) && !active.name.is_empty());
    }
}

#[test]
fn node_with_another_version_gets_jobs_only_if_mixing_is_allowed() {
    let mut rig = Rig::serving();
    rig.load(1, ODD);
    rig.run("submit j1");
    assert_eq!(rig.placed(&[1]), []);
    assert_eq!(rig.assign(1, 1), refused(Why::WrongVersion));
    rig.run("set v0 models.allow_mixed=true");
    assert_eq!(rig.placed(&[1]), [(1, 1)]);
    rig.run("assign j1 n1");
    assert_eq!(rig.change(Start(plan(CANDIDATE, 10))), refused(Why::Mixed));
}

#[test]
fn pinned_job_gets_no_other_version_even_if_mixing_is_allowed() {
    let mut rig = Rig::serving();
    rig.load(1, ODD);
    rig.run("set v0 models.allow_mixed=true");
    rig.submit_for(1, STABLE);

    assert_eq!(rig.placed(&[1]), []);
    assert_eq!(rig.assign(1, 1), refused(Why::WrongVersion));
    assert_eq!(rig.placed(&[1, 2]), [(1, 2)]);
}

#[test]
fn pinned_job_runs_only_on_its_version_and_blocks_no_other_job() {
    let mut rig = Rig::canary(100);
    rig.submit_for(1, STABLE);
    rig.run("submit j2");
    assert_eq!(rig.assign(1, CANARY), refused(Why::WrongVersion));
    assert_eq!(rig.placed(&[CANARY]), [(2, CANARY)]);
    assert_eq!(rig.placed(&[1, CANARY]), [(1, 1), (2, CANARY)]);
    let conflict = rig.submit_for(1, CANDIDATE);
    assert!(matches!(conflict, Reply::Refused(Refusal::IdempotencyConflict(_))), "{conflict:?}");

    assert!(rig.state.serves_model(manifest(STABLE).label()));
    rig.step(RolloutStep::Promote);
    rig.step(RolloutStep::Finish);
    assert!(!rig.state.serves_model(manifest(STABLE).label()));
}

#[test]
fn changes_that_conflict_with_the_registry_are_refused() {
    let mut rig = Rig::at_level(8);
    rig.accept(add("new", CANDIDATE, false));
    assert_eq!(rig.change(Start(plan(CANDIDATE, 10))), refused(Why::NoActiveVersion));
    rig.accept(add("old", STABLE, true));
    assert_eq!(rig.change(add("new", ODD, false)), refused(Why::NameTaken));
    assert_eq!(rig.change(add("other", CANDIDATE, false)), refused(Why::AlreadyRegistered));
    assert_eq!(rig.change(Remove("old".to_owned())), refused(Why::InUse));
    assert_eq!(rig.change(Start(plan(STABLE, 10))), refused(Why::InUse));
    assert_eq!(rig.change(Start(plan(ODD, 10))), refused(Why::UnknownVersion));

    rig.accept(Start(plan(CANDIDATE, 10)));
    let another = RolloutPlan { request_id: 2, ..plan(CANDIDATE, 10) };
    assert_eq!(rig.change(Start(another)), refused(Why::RolloutInProgress));
    assert_eq!(rig.change(add("odd", ODD, true)), refused(Why::RolloutInProgress));
    assert_eq!(rig.change(Remove("new".to_owned())), refused(Why::InUse));
    assert_eq!(rig.advance(RolloutStep::Promote), refused(Why::WrongPhase));
    assert_eq!(rig.advance(RolloutStep::Finish), refused(Why::WrongPhase));
    let of_another_rollout = RegistryChange::Advance(LogIndex(1), rig::abort());
    assert_eq!(rig.change(of_another_rollout), refused(Why::WrongPhase));
}

#[test]
fn bad_names_and_numbers_are_invalid() {
    let mut rig = Rig::serving();
    let names = ["", "-a", "a b", "a/b", "é", &"x".repeat(65)].map(|name| add(name, ODD, false));
    let loras = ["", "a:b", "<a>", "a\n", &"x".repeat(129)].map(|name| lora(name, 1));
    let long = RolloutPlan { soak_s: SOAK_S_MAX + 1, ..plan(CANDIDATE, 10) };
    for change in names.into_iter().chain(loras).chain([plan(CANDIDATE, 101), long].map(Start)) {
        let reply = rig.change(change.clone());
        assert!(matches!(reply, Reply::Refused(Refusal::Invalid(_))), "{change:?}: {reply:?}");
    }
}

#[test]
fn full_registry_refuses_new_names_but_replaces_a_lora() {
    let mut rig = Rig::at_level(8);
    (10..).take(VERSIONS_MAX).for_each(|it| rig.accept(add(&format!("v{it}"), it, false)));
    assert_eq!(rig.change(add("new", CANDIDATE, false)), refused(Why::VersionsFull));
    rig.accept(Remove("v10".to_owned()));
    rig.accept(add("new", CANDIDATE, false));

    let index = rig.state.applied();
    for number in 0..REGISTERED_LORAS_MAX {
        rig.state.apply(index, &Command::registry(lora(&number.to_string(), 1), 7));
    }
    assert_eq!(rig.change(lora("another", 1)), refused(Why::LorasFull));
    rig.accept(lora("0", 2));
    assert_eq!(rig.state.registry().loras["0"].weights, blob(2));
    rig.accept(SetLora("0".to_owned(), None));
    rig.accept(lora("another", 1));
}

#[test]
fn a_controlnet_needs_its_level_and_is_no_lora() {
    let union = RegistryChange::set_controlnet("union", Some(blob(2)));
    assert!(matches!(Rig::at_level(14).change(union.clone()), Reply::Refused(_)));
    let mut rig = Rig::at_level(15);
    let others = [lora("a", 1), lora("union", 1), lora("z", 1)];
    others.into_iter().chain([union]).for_each(|change| rig.accept(change));
    let registry = rig.state.registry();
    assert_eq!(Vec::from_iter(registry.controlnets()), [("union", blob(2))]);
    assert_eq!(Vec::from_iter(registry.named_loras().map(|it| it.0)), ["a", "union", "z"]);
    assert_eq!(registry.lora("controlnet:union"), None);
    rig.accept(RegistryChange::set_controlnet("union", None));
    assert_eq!(rig.state.registry().controlnets().count(), 0);
    assert!(rig.state.registry().lora("union").is_some());
}

#[test]
fn retried_changes_succeed_and_change_nothing() {
    let mut rig = Rig::canary(10);
    rig.accept(lora("ink", 1));
    let seen = |rig: &Rig| (rig.state.registry().clone(), rig.state.trail().count());
    let before = seen(&rig);
    rig.accept(add("new", CANDIDATE, false));
    rig.accept(Start(plan(CANDIDATE, 10)));
    rig.accept(Remove("unknown".to_owned()));
    rig.accept(lora("ink", 1));
    rig.step(RolloutStep::ChooseCanary(NodeId(CANARY)));
    assert_eq!(seen(&rig), before);
}

#[test]
fn level_7_refuses_the_registry_pinned_jobs_and_model_settings() {
    let mut rig = Rig::at_level(7);
    let unsupported = Reply::Refused(Refusal::Unsupported(7));
    assert_eq!(rig.change(report(1, STABLE)), unsupported);
    assert_eq!(rig.submit_for(1, STABLE), unsupported);
    for change in ["allow_mixed=true", "transfer_mb_per_s=1", "slowdown_percent_max=1"] {
        let set = command(&format!("set v0 queue.paused=true models.{change}"));
        assert_eq!(rig.apply(&set), unsupported);
    }
    rig.run("set v0 queue.paused=true");
}

/// A rollout in its canary phase, with a value in every kind of record.
fn busy() -> Rig {
    let mut rig = Rig::canary(50);
    rig.accept(lora("ink", 1));
    rig.submit_for(1, STABLE);
    rig.run("submit j2");
    rig.attempt(2, CANARY, "fail", "");
    rig
}

#[test]
fn snapshot_restores_the_registry() {
    let state = busy().state;
    let restored = State::from_snapshot(state.to_snapshot()).expect("it was made here");
    assert_eq!((&restored, restored.digest()), (&state, state.digest()));

    let mut dangling = state.to_snapshot();
    Arc::make_mut(&mut dangling.registry).versions.clear();
    let Err(SnapshotError::Violation(found)) = State::from_snapshot(dangling) else {
        panic!("the active version is not registered");
    };
    assert_eq!(found.invariant, Invariant::S10);
}

#[test]
fn digest_covers_the_registry() {
    fn rollout(registry: &mut Registry) -> &mut atelier_state::registry::Rollout {
        registry.rollout.as_mut().expect("one was started")
    }
    let changes: [fn(&mut Registry); 13] = [
        |_| {},
        |it| it.versions[0].name.push('x'),
        |it| it.previous = Some(manifest(CANDIDATE).id()),
        |it| it.loras.clear(),
        |it| it.nodes.get_mut(&NodeId(1)).expect("reported").own = Some(manifest(ODD)),
        |it| it.nodes.get_mut(&NodeId(1)).expect("reported").stored.extend([manifest(ODD).id()]),
        |it| rollout(it).plan.manual = true,
        |it| rollout(it).switched.clear(),
        |it| rollout(it).leases += 1,
        |it| rollout(it).candidate_leases += 1,
        |it| rollout(it).failed.clear(),
        |it| rollout(it).strikes += 1,
        |it| rollout(it).stable_probes = None,
    ];
    let state = busy().state;
    let digests = changes.map(|change| {
        let mut snapshot = state.to_snapshot();
        change(Arc::make_mut(&mut snapshot.registry));
        State::from_snapshot(snapshot).expect("the change is sound").digest()
    });
    assert_eq!(BTreeSet::from(digests).len(), changes.len());
}
