//! Ephemeral workers, usage and the limits of API keys, from feature level 17 on.

use crate::story::{apply_audited, check, command};
use atelier_state::auth::{ApiKey, AuthChange, Caller, Role};
use atelier_state::fleet::FleetChange;
use atelier_state::usage::{
    CHARGED_MAX, Charge, Consumption, DAY_MS, DAY_TENANTS_MAX, DAYS_MAX, KeyLimit, OTHER_TENANTS,
    Totals,
};
use atelier_state::{
    Author, Cancel, CancelCause, ChangeAuth, Command, Digest, JobId, LogIndex, NodeId,
    PartialResult, Refusal, Reply, State,
};

fn apply(state: &mut State, command: &Command) -> Reply {
    apply_audited(state, LogIndex(state.applied().0 + 1), command)
}

fn join(nonce: u64) -> Command {
    let (address, region) = ("http://worker:7861".to_owned(), "north".to_owned());
    Command::ChangeFleet(FleetChange::Join { address, region, nonce })
}

fn completion(job: usize, token: u64, day: u64) -> Command {
    let ask = format!("complete j{job} token={token} artifacts=a,b");
    let Command::Complete(mut complete) = command(&ask) else { unreachable!() };
    complete.finished_ms = day * DAY_MS;
    Command::Metered(Consumption::new(100, 20, 3), Box::new(Command::Complete(complete)))
}

/// Runs a job to its end. It skips the audit, whose time grows with the state.
fn run(state: &mut State, job: usize, tenant: &str, day: u64) {
    let mut apply = |command| state.apply(LogIndex(state.applied().0 + 1), &command);
    apply(command(&format!("submit j{job} tenant={tenant}")));
    let Reply::Assigned { token } = apply(command(&format!("assign j{job} n1"))) else { panic!() };
    assert_eq!(apply(completion(job, token.0, day)), Reply::Done);
}

/// A cluster whose key `app` has a limit.
fn limited(limit: &str) -> State {
    let mut state = check("raise 17 -> done");
    let set = command(&format!("set v0 {limit}"));
    assert!(matches!(apply(&mut state, &set), Reply::Refused(Refusal::Invalid(_))), "no such key");
    let (name, tenant, hash) = ("app".to_owned(), "default".to_owned(), Digest([1; 32]));
    let key = ApiKey { id: 1, name, role: Role::Admin, tenant, created_ms: 1, expires_ms: 0, hash };
    let create = ChangeAuth { change: AuthChange::Create(key), author: Author::default() };
    apply(&mut state, &Command::ChangeAuth(Box::new(create)));
    assert_eq!(apply(&mut state, &set), Reply::Done);
    state
}

/// Submits with the key, and returns the limit and the wait of a refusal.
fn submit(state: &mut State, ask: &str) -> Option<(KeyLimit, u64)> {
    let submit = Box::new(command(&format!("submit {ask}")));
    match apply(state, &Command::OnBehalfOf(Caller::Key(1), submit)) {
        Reply::Submitted { .. } => None,
        Reply::Refused(Refusal::KeyLimitReached { kind, retry_after_s, .. }) => {
            Some((kind, retry_after_s))
        }
        reply => panic!("{reply:?}"),
    }
}

#[test]
fn a_repeated_join_gets_the_same_id_and_another_process_a_new_one() {
    let refused = apply(&mut check("raise 16 -> done"), &join(1));
    assert_eq!(refused, Reply::Refused(Refusal::Unsupported(16)));
    let mut state = check("raise 17 -> done\nregister n1 -> done");
    let replies = [1, 1, 2].map(|nonce| apply(&mut state, &join(nonce)));
    assert_eq!(replies, [3, 3, 5].map(|id| Reply::NodeAllocated { node: NodeId(id) }));
    apply(&mut state, &command("remove n3"));
    assert_eq!([1, 3, 5].map(|id| state.is_ephemeral(NodeId(id))), [false, false, true]);
    assert_eq!(state.trail().count(), 1, "only the raise is in the audit log");
}

#[test]
fn a_job_counts_once_and_its_usage_outlives_it() {
    let mut state = check(
        "raise 17 -> done
         register n1 -> done
         submit j1 tenant=a -> accepted j1 at 3
         assign j1 n1 -> token 4
         revoke j1 token=4 -> done
         assign j1 n1 -> token 6",
    );
    for command in [completion(1, 4, 9), completion(1, 6, 9), completion(1, 6, 10)] {
        apply(&mut state, &command);
    }
    apply(&mut state, &command("forget j1"));
    let usage = state.usage();
    assert_eq!(usage.days[&9]["a"], Totals::new(1, 2, Consumption::new(100, 20, 3)));
    assert_eq!(usage.rows(), 1);
    assert_eq!(usage.speed.pixel_steps, 0, "a second attempt may have resumed");
}

fn interruption(job: u128, partial: PartialResult) -> Command {
    let reason = CancelCause::Interrupted(partial).to_stored(18);
    let cancel = Command::Cancel(Cancel { job: JobId(job), reason, finished_ms: 9 * DAY_MS });
    Command::Metered(Consumption::new(50, 10, 0), Box::new(cancel))
}

fn charge(job: u128) -> Command {
    Command::Charge(Charge::new(JobId(job), "a".into(), Consumption::new(0, 4, 80), 9 * DAY_MS))
}

#[test]
fn output_of_unsuccessful_jobs_counts_from_level_18_on() {
    let mut state = check("raise 17 -> done\nsubmit j1 tenant=a -> accepted j1 at 2");
    for command in [charge(2), interruption(1, PartialResult::Images(vec![Digest([1; 32])]))] {
        assert_eq!(apply(&mut state, &command), Reply::Refused(Refusal::Unsupported(17)));
    }
}

#[test]
fn either_the_interruption_or_the_completion_of_a_job_counts() {
    let stop = interruption(1, PartialResult::Images(vec![Digest([1; 32])]));
    let preview = interruption(1, PartialResult::Preview(Digest([1; 32])));
    let done = completion(1, 4, 9);
    for (first, expected) in [
        (&stop, Some(Totals::new(1, 1, Consumption::new(50, 10, 0)))),
        (&done, Some(Totals::new(1, 2, Consumption::new(100, 20, 3)))),
        (&preview, None),
    ] {
        let mut state = check(
            "raise 18 -> done
             register n1 -> done
             submit j1 tenant=a -> accepted j1 at 3
             assign j1 n1 -> token 4",
        );
        for command in [first, &stop, &done] {
            apply(&mut state, command);
        }
        assert_eq!(state.usage().days.get(&9).map(|tenants| tenants["a"]), expected);
    }
}

#[test]
fn a_request_is_charged_once_after_its_end_even_if_it_was_deleted() {
    let mut state = check("raise 18 -> done");
    for ask in ["submit j1 tenant=a queue=chat", "submit j2 tenant=a queue=chat"] {
        apply(&mut state, &command(ask));
    }
    assert!(matches!(apply(&mut state, &charge(1)), Reply::Refused(Refusal::Invalid(_))));
    for ask in ["cancel j1", "cancel j2", "forget j2", "submit j2 tenant=a"] {
        apply(&mut state, &command(ask));
    }
    for command in [charge(1), charge(2), charge(1), command("forget j1"), charge(1)] {
        assert_eq!(apply(&mut state, &command), Reply::Done);
    }
    assert_eq!(state.usage().days[&9]["a"], Totals::new(2, 0, Consumption::new(0, 8, 160)));
}

#[test]
fn a_request_that_has_succeeded_is_not_charged() {
    let mut state = check(
        "raise 18 -> done
         register n1 serves=chat -> done
         submit j1 tenant=a queue=chat -> accepted j1 at 3
         assign j1 n1 -> token 4",
    );
    let Command::Complete(mut complete) = command("complete j1 token=4") else { unreachable!() };
    complete.artifacts.clear();
    assert_eq!(apply(&mut state, &Command::Complete(complete)), Reply::Done);
    assert_eq!(apply(&mut state, &charge(1)), Reply::Refused(Refusal::Terminal));
}

#[test]
fn only_the_latest_charges_are_remembered() {
    let mut state = check("raise 18 -> done");
    for job in 1..=CHARGED_MAX as u128 + 1 {
        state.apply(LogIndex(2), &charge(job));
    }
    let charged = &state.usage().charged;
    assert_eq!((charged.len(), charged.front()), (CHARGED_MAX, Some(&JobId(2))));
}

#[test]
fn days_and_tenants_are_bounded() {
    let mut state = check("raise 17 -> done\nregister n1 -> done");
    (1..=DAYS_MAX + 2).for_each(|day| run(&mut state, day, "a", day as u64));
    assert_eq!((state.usage().days.len(), state.usage().days.keys().next()), (DAYS_MAX, Some(&3)));
    (0..DAY_TENANTS_MAX + 5).for_each(|it| run(&mut state, 1_000 + it, &format!("t{it}"), 500));
    let day = &state.usage().days[&500];
    assert_eq!((day.len(), day[OTHER_TENANTS].jobs), (DAY_TENANTS_MAX + 1, 5));
}

#[test]
fn a_key_submits_its_jobs_of_a_minute_and_repeats_are_free() {
    let mut state = limited("limits.jobs_per_minute.app=2");
    let asks = [
        ("j1 ms=60000 key=k", None),
        ("j2 ms=61000", None),
        ("j3 ms=61500", Some((KeyLimit::JobsPerMinute, 59))),
        ("j2 ms=61000", None),
        ("j4 ms=62000 key=k", None),
        ("j3 ms=120000", None),
        // From a node whose clock is behind: it does not start the count again.
        ("j5 ms=119999", None),
        ("j6 ms=120001", Some((KeyLimit::JobsPerMinute, 60))),
    ];
    for (ask, refusal) in asks {
        assert_eq!(submit(&mut state, ask), refusal, "{ask}");
    }
}

#[test]
fn a_key_requests_its_images_of_a_day_and_refused_jobs_do_not_count() {
    let mut state = limited("limits.images_per_day.app=5");
    let until_midnight = Some((KeyLimit::ImagesPerDay, 86_399));
    assert_eq!(submit(&mut state, "j1 cost=4"), None);
    assert_eq!(submit(&mut state, "j2 cost=2"), until_midnight);
    assert_eq!(submit(&mut state, "j3 cost=1"), None);
    assert_eq!(submit(&mut state, "j4 cost=1"), until_midnight);
    assert_eq!(submit(&mut state, &format!("j4 cost=5 ms={DAY_MS}")), None);
}
