//! API keys and anonymous access.

use atelier_state::auth::{Anonymous, ApiKey, AuthChange, Caller, Role};
use atelier_state::command::{ChangeAuth, NoteAct, RaiseFeatures};
use atelier_state::limits::TRAIL_MAX;
use atelier_state::{Author, Command, Digest, LogIndex, Refusal, Reply, State, features};

fn key(id: u8, name: &str, role: Role) -> ApiKey {
    let (name, tenant, hash) = (name.to_owned(), "studio".to_owned(), Digest([id; 32]));
    ApiKey { id: id.into(), name, role, tenant, created_ms: 1, expires_ms: 0, hash }
}

fn at_level(level: u32) -> State {
    let mut state = State::new();
    state.apply(LogIndex(1), &Command::RaiseFeatures(RaiseFeatures { level }));
    state
}

fn apply(state: &mut State, change: AuthChange) -> Reply {
    let command = Command::ChangeAuth(Box::new(ChangeAuth { change, author: Author::default() }));
    state.apply(LogIndex(state.applied().0 + 1), &command)
}

fn is_refused(state: &mut State, change: AuthChange) -> bool {
    let before = state.auth().clone();
    matches!(apply(state, change), Reply::Refused(_)) && *state.auth() == before
}

#[test]
fn keys_need_their_feature_level() {
    let mut state = at_level(features::API_KEYS - 1);
    let reply = apply(&mut state, AuthChange::Create(key(1, "root", Role::Admin)));
    assert_eq!(reply, Reply::Refused(Refusal::Unsupported(features::API_KEYS - 1)));
}

#[test]
fn a_closed_cluster_always_has_a_permanent_admin_key() {
    let mut state = at_level(features::API_KEYS);
    let expiring = ApiKey { expires_ms: 9, ..key(1, "temporary", Role::Admin) };
    apply(&mut state, AuthChange::Create(expiring));
    apply(&mut state, AuthChange::Create(key(2, "oncall", Role::Operate)));
    assert!(is_refused(&mut state, AuthChange::SetAnonymous(Anonymous::Generate)));

    apply(&mut state, AuthChange::Create(key(3, "root", Role::Admin)));
    assert_eq!(apply(&mut state, AuthChange::SetAnonymous(Anonymous::None)), Reply::Done);
    assert!(is_refused(&mut state, AuthChange::Revoke(3)));

    apply(&mut state, AuthChange::Create(key(4, "next", Role::Admin)));
    assert_eq!(apply(&mut state, AuthChange::Revoke(3)), Reply::Done);
    assert!(state.auth().key_named("root").is_none());
}

#[test]
fn a_write_is_refused_if_its_caller_has_lost_access_before_it_is_applied() {
    let mut state = at_level(features::CLUSTER_ID);
    apply(&mut state, AuthChange::Create(key(1, "root", Role::Admin)));
    apply(&mut state, AuthChange::Create(key(2, "former", Role::Admin)));
    apply(&mut state, AuthChange::Revoke(2));
    apply(&mut state, AuthChange::SetAnonymous(Anonymous::None));
    let revoked = Reply::Refused(Refusal::AccessRevoked);
    for (caller, reply) in [
        (Caller::Key(2), revoked.clone()),
        (Caller::Anonymous(Anonymous::Admin), revoked),
        (Caller::Key(1), Reply::Done),
    ] {
        let change = AuthChange::Create(key(3, "new", Role::Admin));
        let create =
            Command::ChangeAuth(Box::new(ChangeAuth { change, author: Author::default() }));
        let index = LogIndex(state.applied().0 + 1);
        assert_eq!(state.apply(index, &Command::OnBehalfOf(caller, Box::new(create))), reply);
        assert_eq!(state.auth().key_named("new").is_some(), reply == Reply::Done);
    }
}

#[test]
fn a_key_below_admin_pushes_out_only_the_records_of_its_kind() {
    let mut state = at_level(26);
    apply(&mut state, AuthChange::Init(key(1, "admin", Role::Admin)));
    apply(&mut state, AuthChange::Create(key(2, "shift", Role::Operate)));
    state.apply(LogIndex(9), &Command::RaiseFeatures(RaiseFeatures { level: 27 }));
    let note = |state: &mut State, id, count| {
        let note = NoteAct { act: format!("by {id}"), author: Author::default() };
        let note = Command::OnBehalfOf(Caller::Key(id), Box::new(Command::NoteAct(note)));
        // The commands of one entry share an index.
        (0..count).for_each(|_| assert_eq!(state.apply(LogIndex(10), &note), Reply::Done));
    };
    let count = |state: &State, act| state.trail().filter(|it| it.act.contains(act)).count();

    note(&mut state, 1, 1);
    note(&mut state, 2, 2 * TRAIL_MAX);
    assert_eq!(["create key shift", "by 1", "by 2"].map(|it| count(&state, it)), [1, 1, TRAIL_MAX]);
    assert_eq!(State::from_snapshot(state.to_snapshot()).as_ref(), Ok(&state));

    note(&mut state, 1, TRAIL_MAX);
    assert_eq!(["create", "by 1", "by 2"].map(|it| count(&state, it)), [0, TRAIL_MAX, TRAIL_MAX]);
}

#[test]
fn a_name_is_unique_and_a_repeat_is_harmless() {
    let mut state = at_level(features::API_KEYS);
    for _ in 0..2 {
        let reply = apply(&mut state, AuthChange::Create(key(1, "shop", Role::Generate)));
        assert_eq!(reply, Reply::Done);
    }
    assert_eq!(state.trail().filter(|record| record.act.contains("shop")).count(), 1);
    assert!(is_refused(&mut state, AuthChange::Create(key(2, "shop", Role::Admin))));
    assert!(is_refused(&mut state, AuthChange::Create(key(2, "two words", Role::View))));
}

#[test]
fn the_first_key_of_a_configuration_stays_revoked() {
    let mut state = at_level(features::API_KEYS);
    apply(&mut state, AuthChange::Init(key(1, "admin", Role::Admin)));
    assert_eq!(state.auth().anonymous, Anonymous::None);
    apply(&mut state, AuthChange::Create(key(2, "next", Role::Admin)));
    apply(&mut state, AuthChange::Revoke(1));
    apply(&mut state, AuthChange::Init(key(1, "admin", Role::Admin)));
    assert_eq!(state.auth().keys.keys().collect::<Vec<_>>(), [&2]);
}
