//! The pools, list settings and confined keys of feature level 21: golden bytes and round trips.

use super::level::{author, check_format, state_after};
use super::*;
use atelier_codec::pools::pool_from_proto;
use atelier_state::fleet::{FleetChange, WorkerKey};
use atelier_state::pools::{PoolChange, PoolRefusal, Protocol};
use atelier_state::usage::Consumption;
use atelier_state::{RaiseFeatures, SetSettings, SettingChange, SettingValue};

const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/entry21.txt");
const GOLDEN_DIGEST: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/entry21-digest.txt");
const JOB: JobId = JobId(0x21);

fn json(content: u8) -> ArtifactRef {
    let (media_type, holders) = ("application/json".to_owned(), vec![NodeId(1), NodeId(2)]);
    ArtifactRef { digest: Digest([content; 32]), bytes: 900, media_type, holders }
}

/// In an order in which each is accepted.
fn commands() -> Vec<(&'static str, Command)> {
    let add = |name: &str| PoolChange::Add(name.to_owned(), Protocol::OpenAiImages, author());
    let (node, incarnation, serves) = (NodeId(3), 2, Some("studio".into()));
    let (address, class, model) = ("http://a:1".to_owned(), "comfyui".to_owned(), String::new());
    let register =
        RegisterNode { node, address, incarnation, slots: 1, class, model, witness: false, serves };
    let mut key = WorkerKey::new(1, "rented".to_owned(), 1, 9, Digest([1; 32]));
    key.pool = Some("studio".to_owned());
    let value = Some(SettingValue::Flag(true));
    let changes = vec![SettingChange { key: "pools.tenants.studio=*".to_owned(), value }];
    let list = SetSettings { expected_version: 0, changes, author: author() };
    let (kind, queue) = (Protocol::ComfyUi.kind().into(), Some("studio".into()));
    let (token, artifacts, warnings) = (FencingToken(10), vec![json(5)], Vec::new());
    let complete = Complete { job: JOB, token, artifacts, warnings, finished_ms: 9 };
    let metered =
        Command::Metered(Consumption::new(0, 7_000, 0), Command::Complete(complete).into());
    vec![
        ("raise to 21", Command::RaiseFeatures(RaiseFeatures { level: 21 })),
        ("add a pool", Command::pools(add("sglang"))),
        ("add another", Command::pools(add("spare"))),
        ("remove it", Command::pools(PoolChange::Remove("spare".to_owned(), author()))),
        ("register", Command::pools(PoolChange::Register(register, Protocol::ComfyUi))),
        ("report a catalog", Command::pools(PoolChange::ReportCatalog(node, json(4)))),
        ("create a key", Command::ChangeFleet(FleetChange::CreateKey(key, author()))),
        ("list the tenants", Command::SetSettings(list)),
        ("submit", Command::Submit(Submit { kind, queue, keep: true, ..submit(JOB.0) })),
        ("assign", Command::Assign(Assign { job: JOB, node, incarnation })),
        ("complete", metered),
    ]
}

#[test]
fn bytes_of_format_21_are_those_of_the_golden_file() {
    let state = check_format(GOLDEN, &[], &commands());
    let studio = state.pool("studio").expect("a worker has created it");
    assert_eq!(
        (state.pools().count(), studio.catalogs.len(), studio.engine_us_mean),
        (2, 1, 7_000)
    );
    assert_eq!(state.fleet().keys[&1_u64].pool.as_deref(), Some("studio"));
    assert_eq!(state.pool_tenants("studio"), ["*"]);
}

#[test]
fn the_digest_of_level_21_is_that_of_the_golden_file() {
    check_golden(GOLDEN_DIGEST, &format!("digest: {}\n", state_after(&commands()).1.digest()));
}

#[test]
fn commands_of_format_21_are_refused_in_an_earlier_format() {
    let new: Vec<_> = commands().into_iter().filter(|(_, it)| it.features() == 21).collect();
    assert_eq!(new.len(), 8);
    for (name, command) in new {
        let early = pb::Command { format: 20, ..command_to_proto(&command) };
        assert_eq!(command_from_proto(early).expect_err(name).what, "command.format");
    }
}

#[test]
fn every_refusal_of_a_pool_comes_back() {
    let refusals = Vec::from_iter((0..100).filter_map(PoolRefusal::from_number));
    assert_eq!(refusals.len(), 8);
    for reply in refusals.into_iter().map(|it| Reply::Refused(it.into())) {
        assert_eq!(reply_from_proto(reply_to_proto(&reply)), Ok(reply));
    }
}

#[test]
fn an_unknown_protocol_and_a_missing_or_short_catalog_are_refused() {
    use pb::command::Command::{AddPool, ReportCatalog};
    for (command, what) in [
        (AddPool(pb::AddPool { protocol: 3, ..Default::default() }), "protocol"),
        (ReportCatalog(pb::ReportCatalog { node: 1, catalog: None }), "catalog"),
    ] {
        let error = command_from_proto(pb::Command { format: 21, command: Some(command) });
        assert_eq!(error.expect_err(what).what, what);
    }
    let catalogs = [(1, Bytes::from_static(&[0; 31]))].into();
    let record = pb::PoolRecord { protocol: 1, catalogs, ..Default::default() };
    assert_eq!(pool_from_proto(record).expect_err("31 bytes").what, "pool.catalogs");
}
