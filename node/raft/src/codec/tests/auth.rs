//! The API keys of feature level 11: golden bytes, round trips, and snapshots.

use super::level::{author, check_format};
use super::*;
use atelier_state::auth::{Anonymous, ApiKey, AuthChange, Role};
use atelier_state::{ChangeAuth, Digest, RaiseFeatures};

/// The bytes of format 11, and a snapshot with a key of every role.
const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/entry11.txt");

fn key(id: u8, role: Role, tenant: &str, expires_ms: u64) -> ApiKey {
    let (name, tenant, hash) = (format!("key-{id}"), tenant.to_owned(), Digest([id; 32]));
    ApiKey { id: id.into(), name, role, tenant, created_ms: 1_763_755_200_000, expires_ms, hash }
}

/// In an order in which each is accepted.
fn changes() -> Vec<(&'static str, Command)> {
    let change = |change| Command::ChangeAuth(Box::new(ChangeAuth { change, author: author() }));
    let create = |key| change(AuthChange::Create(key));
    vec![
        ("raise to 11", Command::RaiseFeatures(RaiseFeatures { level: 11 })),
        ("init", change(AuthChange::Init(key(1, Role::Admin, "", 0)))),
        ("create generate", create(key(2, Role::Generate, "studio", 1_800_000_000_000))),
        ("create view", create(key(3, Role::View, "", 0))),
        ("create operate", create(key(4, Role::Operate, "ops", 0))),
        ("create admin", create(key(5, Role::Admin, "", 0))),
        ("revoke", change(AuthChange::Revoke(1))),
        ("open", change(AuthChange::SetAnonymous(Anonymous::Admin))),
        ("close", change(AuthChange::SetAnonymous(Anonymous::None))),
        ("allow generating", change(AuthChange::SetAnonymous(Anonymous::Generate))),
    ]
}

#[test]
fn bytes_of_format_11_are_those_of_the_golden_file() {
    let state = check_format(GOLDEN, &[], &changes());
    let auth = state.auth();
    assert_eq!((auth.anonymous, auth.is_configured), (Anonymous::Generate, true));
    assert_eq!(Vec::from_iter(auth.keys.keys().copied()), [2, 3, 4, 5]);
    assert_eq!(*auth.keys[&2], key(2, Role::Generate, "studio", 1_800_000_000_000));
}

#[test]
fn commands_of_format_11_are_refused_in_an_earlier_format() {
    for (name, command) in changes().into_iter().skip(1) {
        let early = pb::Command { format: 10, ..command_to_proto(&command) };
        assert_eq!(command_from_proto(early).expect_err(name).what, "command.format");
    }
}
