//! What decided a version's variant: recorded once, and replaced only by the setting.

use super::rig::{CANDIDATE, Rig, STABLE, blob, manifest, plan};
use atelier_state::registry::VariantOrigin::{self, FileName, Guess, Setting};
use atelier_state::registry::{Manifest, NodeModels, RegistryChange, RolloutPlan, RolloutStep};
use atelier_state::{NodeId, Refusal, Reply, features};

pub(crate) fn report(node: u64, version: u8, origin: Option<VariantOrigin>) -> RegistryChange {
    let own = Some(manifest(version).with_variant_origin(origin));
    RegistryChange::Report(NodeId(node), Some(NodeModels { own, ..NodeModels::default() }))
}

fn add(origin: VariantOrigin) -> RegistryChange {
    let manifest = manifest(CANDIDATE).with_variant_origin(Some(origin));
    RegistryChange::Add { name: "new".to_owned(), manifest, activates: false }
}

fn origin(rig: &Rig, version: u8) -> Option<VariantOrigin> {
    let mut manifests = rig.state.registry().versions.iter().map(|it| &it.manifest);
    manifests.find(|it| **it == manifest(version)).expect("it is known").variant_origin()
}

#[test]
fn an_origin_waits_for_its_level_and_then_fills_what_an_older_release_left_open() {
    let mut rig = Rig::at_level(features::RESILIENCE);
    rig.accept(report(1, STABLE, None));
    for change in [report(1, STABLE, Some(Guess)), add(Guess)] {
        assert!(matches!(rig.change(change), Reply::Refused(Refusal::Unsupported(_))));
    }

    rig.run(&format!("raise {}", features::RECORDED_FACTS));
    rig.accept(report(1, STABLE, Some(Guess)));

    assert_eq!(origin(&rig, STABLE), Some(Guess));
}

#[test]
fn only_the_setting_replaces_a_guess_and_nothing_replaces_the_setting() {
    let mut rig = Rig::at_level(features::RECORDED_FACTS);
    for (told, recorded) in
        [(Guess, Guess), (FileName, Guess), (Setting, Setting), (Guess, Setting)]
    {
        rig.accept(report(1, STABLE, Some(told)));
        rig.accept(add(told));

        assert_eq!([STABLE, CANDIDATE].map(|it| origin(&rig, it)), [Some(recorded); 2], "{told:?}");
    }
}

#[test]
fn a_job_that_waited_through_a_change_of_the_variant_is_warned_of() {
    for (level, family, is_warned) in [
        (features::RECORDED_FACTS, "z-image", true),
        (features::RECORDED_FACTS, "z-image-turbo", false),
        (features::RESILIENCE, "z-image", false),
    ] {
        let manifest = Manifest::new(family, [("weights".to_owned(), blob(9))]).expect("a path");
        let (to, label) = (manifest.id(), manifest.label().clone());
        let mut rig = Rig::at_level(level);
        rig.accept(report(1, STABLE, None));
        rig.accept(RegistryChange::Add { name: "next".to_owned(), manifest, activates: false });
        rig.accept(RegistryChange::Start(RolloutPlan { to, reverts: true, ..plan(STABLE, 0) }));
        rig.step(RolloutStep::Promote);
        rig.step(RolloutStep::Switch(NodeId(1)));
        rig.run(&format!("register n1 slots=4 model={label}"));

        // The rollout ends at 7 ms.
        rig.run("submit j1 ms=6");
        rig.step(RolloutStep::Finish);
        rig.run("submit j2 ms=8");
        [1, 2].into_iter().for_each(|job| rig.attempt(job, 1, "complete", ""));

        let warned = |job| rig.job(job).warnings().any(|it| it.code == "variant_changed");
        assert_eq!([warned(1), warned(2)], [is_warned, false], "{family} at level {level}");
    }
}
