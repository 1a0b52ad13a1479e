//! The ephemeral workers, usage and limits of feature level 17: golden bytes and snapshots.

use super::level::{author, check_format, state_after};
use super::*;
use atelier_state::auth::{ApiKey, AuthChange, Caller, Role};
use atelier_state::fleet::{FleetChange, ModelDefaults};
use atelier_state::registry::{Blob, Manifest, RegistryChange};
use atelier_state::usage::{Charge, Consumption};
use atelier_state::{
    ChangeAuth, ChangeRegistry, Digest, RaiseFeatures, SetSettings, SettingChange, SettingValue,
};

const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/entry17.txt");
const WORKER: NodeId = NodeId(2);

/// In an order in which each is accepted.
fn commands() -> Vec<(&'static str, Command)> {
    let (address, region) = ("http://10.0.0.6:7861".to_owned(), "north".to_owned());
    let files = [("model.gguf".to_owned(), Blob { digest: Digest([1; 32]), bytes: 1_000 })];
    let manifest = Manifest::new("z-image-turbo", files).expect("the path is valid");
    let label = manifest.label().to_string();
    let register = RegisterNode {
        node: WORKER,
        address: address.clone(),
        incarnation: 3,
        slots: 1,
        class: String::new(),
        model: label.clone(),
        witness: false,
        serves: None,
    };
    let change = RegistryChange::Add { name: "first".into(), manifest, activates: true };
    let add = Command::ChangeRegistry(Box::new(ChangeRegistry { change, author: author() }));
    let (name, tenant, hash) = ("app".to_owned(), "studio".to_owned(), Digest([2; 32]));
    let key = ApiKey { id: 2, name, role: Role::Admin, tenant, created_ms: 1, expires_ms: 0, hash };
    let create = ChangeAuth { change: AuthChange::Create(key), author: author() };
    let changes = ["limits.jobs_per_minute.app", "limits.images_per_day.app", "scaling.drain_s"]
        .map(|key| SettingChange { key: key.to_owned(), value: Some(SettingValue::Number(9)) });
    let set = SetSettings { expected_version: 0, changes: changes.into(), author: author() };
    let (job, token, finished_ms) = (JobId(0x17), FencingToken(9), 1_763_755_260_000);
    let (digest, media_type, holders) = (Digest([3; 32]), "image/png".to_owned(), vec![WORKER]);
    let (artifacts, warnings) =
        (vec![ArtifactRef { digest, bytes: 9, media_type, holders }], Vec::new());
    let complete = Command::Complete(Complete { job, token, artifacts, warnings, finished_ms });
    let defaults = ModelDefaults::new(1024, 768, 8, true);
    vec![
        ("raise to 17", Command::RaiseFeatures(RaiseFeatures { level: 17 })),
        ("join", Command::ChangeFleet(FleetChange::Join { address, region, nonce: 77 })),
        ("register", Command::RegisterNode(register)),
        ("add a version", add),
        ("defaults", Command::ChangeFleet(FleetChange::SetDefaults(label, defaults))),
        ("create a key", Command::ChangeAuth(Box::new(create))),
        ("set limits", Command::SetSettings(set)),
        ("submit", Command::OnBehalfOf(Caller::Key(2), Box::new(Command::Submit(submit(job.0))))),
        ("assign", Command::Assign(Assign { job, node: WORKER, incarnation: 3 })),
        ("complete", Command::Metered(Consumption::new(8_388_608, 2_000, 5), Box::new(complete))),
    ]
}

#[test]
fn bytes_of_format_17_are_those_of_the_golden_file() {
    let state = check_format(GOLDEN, &[], &commands());
    assert!(state.is_ephemeral(WORKER));
    assert_eq!(state.active_defaults(), Some(ModelDefaults::new(1024, 768, 8, true)));
    let usage = state.usage();
    assert_eq!((usage.rows(), usage.keys[&2].jobs.count, usage.speed.engine_us), (1, 1, 2_000));
}

#[test]
fn commands_of_format_17_are_refused_in_an_earlier_format() {
    let new: Vec<_> = commands().into_iter().filter(|(_, it)| it.features() == 17).collect();
    assert_eq!(new.len(), 4);
    for (name, command) in new {
        let early = pb::Command { format: 16, ..command_to_proto(&command) };
        assert_eq!(command_from_proto(early).expect_err(name).what, "command.format");
    }
}

#[test]
fn charges_need_format_18_and_survive_a_snapshot() {
    let consumed = Consumption::new(1, 2, 3);
    let charge = Command::Charge(Charge::new(JobId(0x18), "studio".into(), consumed, 9));
    let cancel = Cancel { job: JobId(0x19), reason: String::new(), finished_ms: 9 };
    for command in [charge.clone(), Command::Metered(consumed, Box::new(Command::Cancel(cancel)))] {
        let proto = command_to_proto(&command);
        let early = pb::Command { format: 17, ..proto.clone() };
        assert_eq!(command_from_proto(early).expect_err("too early").what, "command.format");
        assert_eq!(command_from_proto(proto), Ok(command));
    }
    let raise = Command::RaiseFeatures(RaiseFeatures { level: 18 });
    let (meta, state) = state_after(&[("raise", raise), ("charge", charge)]);
    let (_, back) = decode_snapshot(vec![snapshot_bytes(&meta, &state)]).expect("decode");
    assert_eq!((back.usage().charged.len(), back.digest()), (1, state.digest()));
}
