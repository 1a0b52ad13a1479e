//! The queues of served models, from feature level 13 on.

use crate::story::{apply_audited, check, command};
use atelier_state::limits::{SERVED_QUEUE_JOBS_MAX, SERVED_QUEUES_MAX};
use atelier_state::regions::RegionsChange;
use atelier_state::{
    Command, JobId, LogIndex, NodeId, Refusal, Reply, State, place, place_at_once,
};
use std::collections::{BTreeMap, BTreeSet};

/// An image worker, and one node for each of two served models.
fn cluster(script: &str) -> State {
    check(&format!(
        "raise 13 -> done
         register n1 -> done
         register n2 serves=chat slots=2 -> done
         register n3 serves=speech -> done
         {script}"
    ))
}

fn alive() -> BTreeSet<NodeId> {
    (1..=3).map(NodeId).collect()
}

fn placed(state: &State, limit: usize) -> Vec<(u128, u64)> {
    place(state, &alive(), limit).iter().map(|it| (it.job.0, it.node.0)).collect()
}

#[test]
fn served_models_wait_for_their_level() {
    let state = check(
        "raise 12 -> done
         register n1 serves=chat -> refused: Unsupported(12)
         submit j1 queue=chat -> refused: Unsupported(12)
         raise 13 -> done
         register n1 serves=chat slots=0 -> done",
    );
    assert_eq!(state.served_models(), BTreeSet::from(["chat"]));
}

#[test]
fn each_queue_has_its_own_order_fair_share_and_nodes() {
    let state = cluster(
        "submit j1 tenant=a cost=100 -> accepted j1 at 5
         submit j2 tenant=b queue=chat -> accepted j2 at 6
         submit j3 tenant=b queue=chat -> accepted j3 at 7
         submit j4 tenant=a queue=chat -> accepted j4 at 8
         submit j5 queue=speech -> accepted j5 at 9
         queue -> j1
         queue chat -> j2 j4 j3
         position j3 -> Some(2)
         position j5 -> Some(0)",
    );
    assert_eq!(placed(&state, 9), [(1, 1), (2, 2), (5, 3), (4, 2)]);
    assert_eq!(placed(&state, 3), [(1, 1), (2, 2), (5, 3)], "the queues take turns");
    assert_eq!(State::from_snapshot(state.to_snapshot()).as_ref(), Ok(&state));
}

#[test]
fn a_job_is_leased_only_within_its_queue() {
    let mut state =
        cluster("submit j1 -> accepted j1 at 5\nsubmit j2 queue=chat -> accepted j2 at 6");
    for across in ["assign j1 n2", "assign j2 n1", "assign j2 n3"] {
        let reply = apply_audited(&mut state, LogIndex(7), &command(across));
        assert!(matches!(reply, Reply::Refused(Refusal::Invalid(_))), "{across}: {reply:?}");
    }
    apply_audited(&mut state, LogIndex(7), &command("assign j2 n2"));
    assert_eq!((state.leased_count(), state.assigned_count()), (1, 0), "image jobs do not age");
    apply_audited(&mut state, LogIndex(8), &command("register n2 serves=speech"));
    assert_eq!(state.leased_count(), 0, "a node that changes its queue loses its leases");
}

#[test]
fn a_backlog_refuses_and_delays_nothing_in_another_queue() {
    let state = cluster(
        "set v0 queue.jobs_max=2 queue.tenant_jobs_max=1 -> done
         submit j1 tenant=a queue=chat -> accepted j1 at 6
         submit j2 tenant=a queue=chat -> refused: TenantFull(1)
         submit j2 tenant=b queue=chat -> accepted j2 at 8
         submit j3 tenant=c queue=chat -> refused: QueueFull(2)
         submit j3 tenant=a -> accepted j3 at 10",
    );
    let at_once = |queue| place_at_once(&state, queue, &alive(), &BTreeMap::new(), &[JobId(9)]);
    assert_eq!(at_once(Some("chat")), []);
    assert_eq!(at_once(Some("speech"))[0].node, NodeId(3));
}

#[test]
fn rotation_is_judged_among_the_nodes_of_a_model() {
    let mut state = cluster("submit j1 queue=chat -> accepted j1 at 5");
    let out = Command::regions(RegionsChange::SetUnresponsive(NodeId(2), true), 0);
    assert_eq!(apply_audited(&mut state, LogIndex(6), &out), Reply::Done);
    assert_eq!(placed(&state, 9), [(1, 2)]);
}

#[test]
fn a_request_completes_without_artifacts_and_is_never_kept() {
    let mut state = cluster(
        "set v0 archive.keep.default=true -> done
         submit j1 queue=chat -> accepted j1 at 6
         assign j1 n2 -> token 7",
    );
    for wrong in ["complete j1 token=7", "keep j1", "submit j2 queue=chat keep"] {
        let reply = apply_audited(&mut state, LogIndex(8), &command(wrong));
        assert!(matches!(reply, Reply::Refused(Refusal::Invalid(_))), "{wrong}: {reply:?}");
    }
    let complete = command("complete j1 token=7 artifacts=");
    for index in [8, 9] {
        assert_eq!(apply_audited(&mut state, LogIndex(index), &complete), Reply::Done);
    }
    assert_eq!((state.served_ended_count(), state.succeeded_count()), (1, 0));
    assert_eq!((state.ended_bytes(), state.archive_backlog_count()), (0, 0));
    assert_eq!(state.to_snapshot().served, [], "the empty queue is dropped");
}

#[test]
fn queues_are_limited_in_number_and_length() {
    let full = |limit: usize| Reply::Refused(Refusal::QueueFull(limit as u64));
    let submit = |state: &mut State, job: usize, queue: usize| {
        state.apply(LogIndex(5), &command(&format!("submit j{job} queue=m{queue}")))
    };
    let mut state = cluster("");
    let last =
        (1..=SERVED_QUEUES_MAX + 1).map(|job| submit(&mut state, job, job)).collect::<Vec<_>>();
    assert_eq!(last.last(), Some(&full(SERVED_QUEUES_MAX)));
    let last =
        (0..SERVED_QUEUE_JOBS_MAX).map(|job| submit(&mut state, 100 + job, 1)).collect::<Vec<_>>();
    assert_eq!(last.last(), Some(&full(SERVED_QUEUE_JOBS_MAX)));
    assert_eq!(state.queued_count(), SERVED_QUEUES_MAX + SERVED_QUEUE_JOBS_MAX - 1);
}

#[test]
fn a_declined_node_is_passed_over_until_an_attempt_has_run() {
    let mut state = cluster(
        "register n3 serves=chat -> done
         submit j1 queue=chat -> accepted j1 at 6
         assign j1 n2 -> token 7
         decline j1 token=7 -> refused: Unsupported(13)
         raise 16 -> done
         decline j1 token=7 -> done
         decline j1 token=7 -> done",
    );
    assert_eq!(placed(&state, 9), [(1, 3)]);
    assert_eq!(State::from_snapshot(state.to_snapshot()).as_ref(), Ok(&state));
    apply_audited(&mut state, LogIndex(20), &command("assign j1 n3"));
    let mut both = state.clone();
    apply_audited(&mut both, LogIndex(21), &command("decline j1 token=20"));
    assert_eq!(placed(&both, 9), []);
    apply_audited(&mut state, LogIndex(21), &command("revoke j1 token=20"));
    assert_eq!(placed(&state, 9), [(1, 2)]);
}

#[test]
fn the_reference_model_changes_only_when_all_workers_have_changed() {
    let mut state = check("raise 16 -> done");
    for (line, expected) in [
        ("register n3 serves=embed model= slots=0", None),
        ("register n3 serves=embed model=a", Some("a")),
        ("register n1 serves=embed model=b", Some("a")),
        ("register n2 serves=embed model=b", Some("a")),
        ("register n3 serves=embed model= slots=0 incarnation=2", Some("a")),
        ("register n3 serves=embed model=typo incarnation=2", Some("a")),
        ("register n3 serves=embed model=b incarnation=2", Some("b")),
        ("register n1 serves=embed model=c", Some("b")),
        ("remove n2", Some("b")),
        ("remove n3", Some("c")),
        ("register n1 model=c", None),
    ] {
        assert_eq!(apply_audited(&mut state, LogIndex(2), &command(line)), Reply::Done);
        assert_eq!(state.reference_model("embed"), expected, "{line}");
    }
}

#[test]
fn the_first_fingerprint_joins_the_reference_and_is_then_required() {
    let state = check(
        "raise 16 -> done
         register n1 serves=embed model=m@a -> done
         register n3 serves=embed model=m@a-ffff -> done
         register n2 serves=embed model=m@a-0 -> done",
    );
    let admitted = ["m@a", "m@a-0", "m@a-fffe"].map(|it| state.is_reference_model("embed", it));
    assert_eq!(admitted, [false, false, true].map(Some));
}

#[test]
fn the_last_attempt_of_a_request_waits_for_a_worker_where_it_has_not_failed() {
    let state = cluster(
        "register n3 serves=chat -> done
         submit j1 queue=chat -> accepted j1 at 6
         assign j1 n3 -> token 7
         submit j2 queue=chat attempts=2 -> accepted j2 at 8
         assign j2 n2 -> token 9
         fail j2 token=9 -> done
         release j2 -> done",
    );
    assert_eq!(placed(&state, 9), []);
    assert_eq!(place(&state, &BTreeSet::from([NodeId(2)]), 9).len(), 1, "no other one is alive");
}
