//! Ephemeral workers as clients, from feature level 20 on: keys, ids, and what a worker may do.

mod confinement;
mod part;

use crate::registry::rig::{Rig, STABLE, manifest};
use crate::story::{apply_audited, command};
use atelier_state::auth::{ApiKey, AuthChange, Caller, Role};
use atelier_state::fleet::{Admission, Enrollment, Fleet, FleetChange, WorkerKey};
use atelier_state::limits::{NODES_MAX, WORKERS_MAX};
use atelier_state::{
    Author, ChangeAuth, Command, Digest, Invariant, LogIndex, NodeId, Phase, Refusal, Reply,
    Snapshot, State, audit,
};
use std::sync::Arc;

pub(crate) const ADDRESS: &str = "worker://gpu-1";

pub(crate) fn create_key(id: u8, name: &str) -> Command {
    let key = WorkerKey::new(id.into(), name.to_owned(), 1, 0, Digest([id; 32]));
    Command::ChangeFleet(FleetChange::CreateKey(key, Author::default()))
}

pub(crate) fn create_pool_key(id: u8, name: &str, pool: &str) -> Command {
    let mut key = WorkerKey::new(id.into(), name.to_owned(), 1, 0, Digest([id; 32]));
    key.pool = Some(pool.to_owned());
    Command::ChangeFleet(FleetChange::CreateKey(key, Author::default()))
}

pub(crate) fn revoke_key(id: u64) -> Command {
    Command::ChangeFleet(FleetChange::RevokeKey(id, Author::default()))
}

pub(crate) fn enroll(key: Option<u64>, nonce: u64) -> Command {
    enroll_from("gpu-1", key, nonce)
}

fn enroll_from(host: &str, key: Option<u64>, nonce: u64) -> Command {
    let admission = Admission::new(key, [9; 32]);
    let enrollment = Enrollment::new(admission, nonce, host.to_owned(), "north".to_owned());
    Command::ChangeFleet(FleetChange::Enroll(enrollment))
}

fn create_api_key(id: u8, name: &str) -> Command {
    let (name, tenant, hash) = (name.to_owned(), String::new(), Digest([100 + id; 32]));
    let id = u64::from(id);
    let key = ApiKey { id, name, role: Role::Admin, tenant, created_ms: 1, expires_ms: 0, hash };
    let create = ChangeAuth { change: AuthChange::Create(key), author: Author::default() };
    Command::ChangeAuth(Box::new(create))
}

pub(crate) fn by(worker: NodeId, command: Command) -> Command {
    Command::OnBehalfOf(Caller::Worker(worker), Box::new(command))
}

pub(crate) fn id_of(reply: Reply) -> NodeId {
    let Reply::NodeAllocated { node } = reply else { panic!("expected an id, got {reply:?}") };
    node
}

fn register(worker: NodeId, options: &str) -> Command {
    let model = manifest(STABLE).label().clone();
    command(&format!("register n{worker} {options} address={ADDRESS} slots=4 model={model}"))
}

/// The members 1 to 3, and the worker keys 1 and 2.
fn cluster() -> Rig {
    let mut rig = Rig::at_level(20);
    for key in [create_key(1, "rented"), create_key(2, "spot")] {
        assert_eq!(rig.apply(&key), Reply::Done);
    }
    rig
}

/// Enrolls and registers a worker, and leases it a new job of the tenant `tenant-JOB`.
fn busy_worker(rig: &mut Rig, key: Option<u64>, job: u64) -> NodeId {
    let worker = id_of(rig.apply(&enroll(key, job)));
    assert_eq!(rig.apply(&by(worker, register(worker, ""))), Reply::Done);
    rig.run(&format!("submit j{job} tenant=tenant-{job} body=prompt-{job}"));
    rig.run(&format!("assign j{job} n{worker}"));
    worker
}

pub(crate) fn is_invalid(reply: &Reply) -> bool {
    matches!(reply, Reply::Refused(Refusal::Invalid(_)))
}

#[test]
fn level_19_refuses_keys_enrollments_and_commands_of_workers() {
    let mut rig = Rig::at_level(19);
    let leave = by(NodeId(1), command("remove n1"));
    for command in [create_key(1, "rented"), revoke_key(1), enroll(None, 1), leave] {
        assert_eq!(rig.apply(&command), Reply::Refused(Refusal::Unsupported(19)), "{command:?}");
    }
}

#[test]
fn a_repeat_gets_the_same_id_and_another_process_or_key_a_new_one() {
    let mut rig = cluster();
    let asks = [(Some(1), 5), (Some(1), 5), (Some(1), 6), (Some(2), 5), (None, 5)];
    let ids = asks.map(|(key, nonce)| id_of(rig.apply(&enroll(key, nonce))));
    assert_eq!(ids, [7, 7, 9, 10, 11].map(NodeId));
    let node = rig.state.node(NodeId(7)).expect("it has enrolled");
    assert_eq!((node.address.as_str(), node.region()), (ADDRESS, Some("north")));
    assert_eq!(rig.apply(&enroll(Some(3), 5)), Reply::Refused(Refusal::AccessRevoked));
}

#[test]
fn a_host_name_that_could_mislead_is_refused() {
    let mut rig = cluster();
    for host in ["", "a:1", "a/b", "a\nb", &"a".repeat(64)] {
        assert!(is_invalid(&rig.apply(&enroll_from(host, None, 1))), "{host:?}");
    }
}

#[test]
fn workers_that_share_an_entry_get_ids_that_are_never_given_again() {
    let mut rig = cluster();
    rig.run("register n13");
    let mut in_entry = |nonce| apply_audited(&mut rig.state, LogIndex(8), &enroll(None, nonce));
    assert_eq!([1, 2, 3, 4, 5].map(|it| id_of(in_entry(it)).0), [8, 9, 10, 11, 12]);
    rig.run("remove n12");
    let member = id_of(rig.apply(&command("allocate address=http://host:7861")));
    assert_eq!(member, NodeId(14), "an operator has chosen 13");
    assert_eq!(id_of(rig.apply(&enroll(None, 5))), NodeId(15));
}

#[test]
fn members_and_workers_have_separate_limits() {
    let mut rig = cluster();
    // Without the audit, whose time grows with the state.
    for nonce in 1..WORKERS_MAX as u64 {
        id_of(rig.state.apply(LogIndex(7), &enroll(Some(1), nonce)));
    }
    let allocate = command("allocate address=http://host:7861");
    for _ in 3..NODES_MAX {
        id_of(rig.state.apply(LogIndex(8), &allocate));
    }
    assert_eq!(rig.apply(&allocate), Reply::Refused(Refusal::RosterFull));
    let last = id_of(rig.apply(&enroll(None, 0)));
    assert_eq!(rig.apply(&by(last, register(last, ""))), Reply::Done);
    assert_eq!(rig.apply(&enroll(Some(2), 0)), Reply::Refused(Refusal::RosterFull));
    assert_eq!(id_of(rig.apply(&enroll(None, 0))), last, "a repeat needs no place");
    assert_eq!(rig.state.nodes().count(), NODES_MAX + WORKERS_MAX);
    let restored = State::from_snapshot(rig.state.to_snapshot()).expect("it was made here");
    assert_eq!(restored.digest(), rig.state.digest());
}

#[test]
fn names_and_ids_are_unique_across_both_kinds_of_key() {
    let mut rig = cluster();
    assert_eq!(rig.apply(&create_api_key(3, "app")), Reply::Done);
    let acts = rig.state.trail().count();
    let taken = [(4, "rented"), (1, "other"), (4, "app"), (3, "other")];
    for (id, name) in taken {
        assert!(is_invalid(&rig.apply(&create_key(id, name))), "{id} {name}");
        assert!(is_invalid(&rig.apply(&create_api_key(id, name))), "{id} {name}");
    }
    assert!(is_invalid(&rig.apply(&create_key(4, "no spaces"))));
    assert_eq!(rig.apply(&create_key(1, "rented")), Reply::Done);
    assert_eq!(rig.state.trail().count(), acts, "a repeat is not in the audit log");
}

#[test]
fn a_worker_key_is_no_api_key() {
    let mut rig = cluster();
    rig.apply(&create_api_key(3, "app"));
    let submit = Command::OnBehalfOf(Caller::Key(1), Box::new(command("submit j1")));
    assert_eq!(rig.apply(&submit), Reply::Refused(Refusal::AccessRevoked));
}

#[test]
fn a_revocation_removes_its_workers_and_returns_their_jobs() {
    let mut rig = cluster();
    let keys = [(Some(1), 1), (Some(1), 2), (Some(2), 3), (None, 4)];
    let workers = keys.map(|(key, job)| busy_worker(&mut rig, key, job));
    let token = rig.job(1).last_token.expect("it is leased");
    let acts = rig.state.trail().count();
    for _ in 0..2 {
        assert_eq!(rig.apply(&revoke_key(1)), Reply::Done);
    }
    assert_eq!(workers.map(|it| rig.state.node(it).is_some()), [false, false, true, true]);
    assert_eq!(
        [1, 2, 3, 4].map(|it| rig.job(it).phase == Phase::Queued),
        [true, true, false, false]
    );
    assert!(rig.job(1).attempts.is_empty(), "it is not the job's fault");
    let noted = Vec::from_iter(rig.state.trail().skip(acts).map(|it| it.act.clone()));
    assert_eq!(noted, ["revoke key rented"]);
    let complete = by(workers[0], command(&format!("complete j1 token={token}")));
    for command in [complete, by(workers[0], register(workers[0], "")), enroll(Some(1), 1)] {
        assert_eq!(rig.apply(&command), Reply::Refused(Refusal::AccessRevoked), "{command:?}");
    }
}

#[test]
fn the_digest_covers_keys_admissions_and_the_last_id() {
    let mut rig = cluster();
    let worker = busy_worker(&mut rig, Some(1), 1);
    let changes: [&dyn Fn(&mut Fleet); 4] = [
        &|fleet| fleet.last_id += 1,
        &|fleet| fleet.admissions[&worker].key = Some(2),
        &|fleet| fleet.admissions[&worker].receipt_key[0] += 1,
        &|fleet| Arc::make_mut(&mut fleet.keys[&2_u64]).expires_ms = 5,
    ];
    for change in changes {
        let mut snapshot = rig.state.to_snapshot();
        change(Arc::make_mut(&mut snapshot.fleet));
        let changed = State::from_snapshot(snapshot).expect("the change is sound");
        assert_ne!(changed.digest(), rig.state.digest());
    }
}

#[test]
fn a_snapshot_with_a_worker_whose_key_is_gone_is_refused() {
    let mut rig = cluster();
    busy_worker(&mut rig, Some(1), 1);
    let mut snapshot = rig.state.to_snapshot();
    Arc::make_mut(&mut snapshot.fleet).keys.remove(&1);
    let refused = State::from_snapshot(snapshot).expect_err("it was planted").to_string();
    assert!(refused.contains("has a key that does not exist"), "{refused}");
}

/// Plants the effect of one command as that of another.
#[track_caller]
pub(crate) fn found(
    before: &State,
    claimed: &Command,
    real: &Command,
    plant: fn(&mut Snapshot),
) -> Invariant {
    let mut after = before.clone();
    let reply = after.apply(LogIndex(before.applied().0 + 1), real);
    assert!(!matches!(reply, Reply::Refused(_)), "{reply:?}");
    let mut snapshot = after.to_snapshot();
    plant(&mut snapshot);
    let after = State::from_snapshot(snapshot).expect("each state is sound, the step is not");
    audit::check_step(before, claimed, &reply, &after).expect_err("it was planted").invariant
}

#[test]
fn the_audit_finds_a_worker_that_exceeds_its_rights() {
    let mut rig = cluster();
    let [worker, other] = [1, 2].map(|job| busy_worker(&mut rig, Some(1), job));
    let token = rig.job(2).last_token.expect("it is leased");
    for (caller, ask, invariant) in [
        (worker, format!("complete j2 token={token}"), Invariant::S4),
        (worker, "cancel j1".to_owned(), Invariant::S4),
        (worker, "remove n1".to_owned(), Invariant::S3),
        (worker, format!("set-node n{worker} drain"), Invariant::S3),
        (worker, "set v0 queue.paused=true".to_owned(), Invariant::S8),
        (NodeId(other.0 + 100), "release j1".to_owned(), Invariant::S8),
    ] {
        let real = command(&ask);
        assert_eq!(found(&rig.state, &by(caller, real.clone()), &real, |_| {}), invariant, "{ask}");
    }
}

#[test]
fn the_audit_finds_a_wrong_revocation_and_a_reused_id() {
    let mut rig = cluster();
    busy_worker(&mut rig, Some(1), 1);
    let (state, enrollment) = (&rig.state, enroll(None, 2));
    assert_eq!(found(state, &revoke_key(2), &revoke_key(1), |_| {}), Invariant::S4);
    assert_eq!(found(state, &revoke_key(1), &revoke_key(9), |_| {}), Invariant::S3);
    let skips = |it: &mut Snapshot| Arc::make_mut(&mut it.fleet).last_id += 1;
    assert_eq!(found(state, &enrollment, &enrollment, skips), Invariant::S3);

    let mut later = state.to_snapshot();
    Arc::make_mut(&mut later.fleet).last_id = 100;
    let (later, mut after) = (State::from_snapshot(later).expect("it is sound"), state.clone());
    let reply = after.apply(LogIndex(state.applied().0 + 1), &enrollment);
    let reused = audit::check_step(&later, &enrollment, &reply, &after).expect_err("below 100");
    assert_eq!(reused.invariant, Invariant::S3);
}
