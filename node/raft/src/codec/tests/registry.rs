//! The model registry of feature level 8: golden bytes, round trips, and snapshots.

use super::level::{author, check_format};
use super::*;
use atelier_state::registry::{
    Blob, LoraFiles, Manifest, NodeModels, PROBE_PROMPTS, ProbeRun, RegistryChange,
    RegistryRefusal, Rollback, RollbackCause, RolloutPhase, RolloutPlan, RolloutStep, StorageFault,
    StorageFaultKind,
};
use atelier_state::{ChangeRegistry, RaiseFeatures};

/// The bytes of format 8, and a snapshot during a rollout.
const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/entry8.txt");
/// The commands that end rollouts, and a snapshot after a rollback.
const GOLDEN_ENDED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/entry8_ended.txt");

const NODE: NodeId = NodeId(6);
/// The index of the first rollout's start.
const ROLLOUT: u64 = 7;

fn blob(content: u8) -> Blob {
    Blob { digest: Digest([content; 32]), bytes: 1_000 * u64::from(content) }
}

fn manifest(version: u8) -> Manifest {
    let files = [("transformer/turbo.gguf", version), ("vae/model.safetensors", 9)];
    let files = files.map(|(path, content)| (path.to_owned(), blob(content)));
    Manifest::new("z-image-turbo", files).expect("the paths are valid")
}

fn change(change: RegistryChange) -> Command {
    Command::ChangeRegistry(Box::new(ChangeRegistry { change, author: author() }))
}

fn step(rollout: u64, step: RolloutStep) -> Command {
    change(RegistryChange::Advance(LogIndex(rollout), step))
}

fn start(version: u8, reverts: bool) -> Command {
    let (to, manual) = (manifest(version).id(), !reverts);
    let plan = RolloutPlan { to, share_percent: 25, soak_s: 300, manual, reverts, request_id: 77 };
    change(RegistryChange::Start(plan))
}

fn probed(version: u8) -> Command {
    let (digest, media_type) = (Digest([0xa0 + version; 32]), "image/png".to_owned());
    let image = ArtifactRef { digest, bytes: 5_000, media_type, holders: vec![NODE] };
    let run = ProbeRun { work: 2_097_152, images: vec![(image, 900); PROBE_PROMPTS.len()] };
    step(ROLLOUT, RolloutStep::Probed(NODE, manifest(version).id(), run))
}

/// In an order in which each is accepted.
fn until_canary() -> Vec<(&'static str, Command)> {
    let register = RegisterNode {
        node: NODE,
        address: "http://10.0.0.6:7861".to_owned(),
        incarnation: 3,
        slots: 2,
        class: String::new(),
        model: manifest(2).label().to_string(),
        witness: false,
        serves: None,
    };
    let (kind, detail) = (StorageFaultKind::Unavailable, "no node responds".to_owned());
    let fault = Some(StorageFault { version: manifest(2).id(), kind, detail });
    let models = NodeModels { own: Some(manifest(1)), stored: [manifest(1).id()].into(), fault };
    let add = RegistryChange::Add { name: "new".into(), manifest: manifest(2), activates: false };
    let lora = LoraFiles { weights: blob(4), config: Some(blob(5)) };
    let (job, token, error) = (JobId(1), FencingToken(12), "fault".to_owned());
    let model = Some(manifest(1).label().clone());
    vec![
        ("raise to 8", Command::RaiseFeatures(RaiseFeatures { level: 8 })),
        ("register", Command::RegisterNode(register)),
        ("report", change(RegistryChange::Report(NODE, Some(models)))),
        ("follow", change(RegistryChange::Follow(manifest(1).id()))),
        ("add", change(add)),
        ("set lora", change(RegistryChange::SetLora("ink".to_owned(), Some(lora)))),
        ("start", start(2, false)),
        ("choose canary", step(ROLLOUT, RolloutStep::ChooseCanary(NODE))),
        ("probed stable", probed(1)),
        ("probed candidate", probed(2)),
        ("submit", Command::Submit(submit(1))),
        ("assign", Command::Assign(Assign { job, node: NODE, incarnation: 3 })),
        ("fail", Command::Fail(Fail { job, token, error, permanent: false, finished_ms: 9 })),
        ("submit pinned", Command::Submit(Submit { idempotency_key: None, model, ..submit(2) })),
    ]
}

fn until_rollback() -> Vec<(&'static str, Command)> {
    let detail = "a tensor is missing".to_owned();
    let rollback = Rollback { cause: RollbackCause::LoadFailed, node: Some(NODE), detail };
    let adopt = RegistryChange::Add { name: "new".into(), manifest: manifest(2), activates: true };
    vec![
        ("promote", step(ROLLOUT, RolloutStep::Promote)),
        ("switch", step(ROLLOUT, RolloutStep::Switch(NODE))),
        ("finish", step(ROLLOUT, RolloutStep::Finish)),
        ("revert", start(1, true)),
        ("abort", step(18, RolloutStep::Abort(rollback))),
        ("adopt", change(adopt)),
        ("remove", change(RegistryChange::Remove("old".to_owned()))),
        ("remove lora", change(RegistryChange::SetLora("ink".to_owned(), None))),
        ("report no engine", change(RegistryChange::Report(NODE, None))),
    ]
}

#[test]
fn bytes_of_format_8_are_those_of_the_golden_files() {
    let state = check_format(GOLDEN, &[], &until_canary());
    let rollout = state.registry().rollout.as_ref().expect("it was started");
    assert_eq!((rollout.phase, rollout.failed.len()), (RolloutPhase::Canary, 1));
    assert!(state.job(JobId(2)).is_some_and(|job| job.submit.model.is_some()));

    let state = check_format(GOLDEN_ENDED, &until_canary(), &until_rollback());
    let registry = state.registry();
    assert_eq!(registry.previous, Some(manifest(1).id()));
    assert_eq!(registry.rollout.as_ref().map(|it| it.phase), Some(RolloutPhase::RolledBack));
}

#[test]
fn commands_of_format_8_are_refused_in_an_earlier_format() {
    let new = until_canary().into_iter().filter(|(_, command)| command.features() == 8);
    for (name, command) in new {
        let early = pb::Command { format: 6, ..command_to_proto(&command) };
        assert_eq!(command_from_proto(early).expect_err(name).what, "command.format");
    }
}

#[test]
fn refusals_of_the_registry_come_back() {
    use RegistryRefusal::*;
    let versions = [UnknownVersion, NameTaken, AlreadyRegistered, VersionsFull, InUse, Pinned];
    let others = [WrongVersion, RolloutInProgress, WrongPhase, Mixed, NoActiveVersion, LorasFull];
    for reply in versions.into_iter().chain(others).map(|why| Reply::Refused(why.into())) {
        assert_eq!(reply_from_proto(reply_to_proto(&reply)), Ok(reply));
    }
}
