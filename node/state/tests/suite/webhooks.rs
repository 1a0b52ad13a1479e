//! Webhooks and the settings of labels, from feature level 25 on.

use crate::story::{apply_audited, check, command};
use atelier_state::purge::{self, Excess};
use atelier_state::webhooks::{Delivery, Failure, SetDelivery, Target, WebhookRefusal};
use atelier_state::{Command, JobId, LogIndex, Refusal, Reply, State, Submit};

const URL: &str = "https://app/hooks/1";

fn apply(state: &mut State, command: &Command) -> Result<(), Refusal> {
    match apply_audited(state, LogIndex(state.applied().0 + 1), command) {
        Reply::Refused(refusal) => Err(refusal),
        _ => Ok(()),
    }
}

fn run(state: &mut State, lines: &[&str]) {
    lines.iter().for_each(|line| apply(state, &command(line)).expect("accepted"));
}

fn submit(state: &mut State, line: &str, url: &str) -> Result<(), Refusal> {
    apply(state, &Command::WithWebhook(Target::new(url, None), command(line).into()))
}

fn set(state: &mut State, round: u64, delivery: Delivery) -> Result<(), Refusal> {
    apply(state, &Command::SetDelivery(SetDelivery::new(JobId(1), LogIndex(round), delivery, 9)))
}

/// Job 1 was accepted at index 3, and was cancelled at 4.
fn pending() -> State {
    let mut state = check("raise 25 -> done\nlist v0 webhooks.allow +https://app/hooks -> done");
    submit(&mut state, "submit j1", URL).expect("accepted");
    run(&mut state, &["cancel j1"]);
    state
}

#[test]
fn a_job_is_purged_only_after_its_last_attempt() {
    for last in [Delivery::Delivered, Delivery::Failed(Failure::Status(410))] {
        let mut state = pending();
        set(&mut state, 3, Delivery::Retrying(Failure::Timeout)).expect("recorded");
        run(&mut state, &["submit j2", "cancel j2", "forget j1"]);
        assert_eq!(purge::slice(&state, Excess::Jobs(2), state.applied()), [JobId(2)]);
        assert_eq!((state.protected_count(), state.webhook_backlog_count()), (1, 1));
        set(&mut state, 3, last).expect("recorded");
        run(&mut state, &["forget j1 j2"]);
        assert_eq!((state.jobs_count(), state.webhook_bytes()), (0, 0));
    }
}

#[test]
fn a_late_outcome_ends_neither_a_later_round_nor_a_job_that_reuses_the_id() {
    let mut state = pending();
    set(&mut state, 3, Delivery::Requested).expect("a new round");
    set(&mut state, 3, Delivery::Delivered).expect("ignored");
    assert_eq!(state.webhook_backlog_count(), 1);
    run(&mut state, &["delete j1@3"]);
    assert_eq!(state.webhook_backlog_count(), 0);
    submit(&mut state, "submit j1", URL).expect("accepted");
    run(&mut state, &["cancel j1"]);
    assert_eq!(set(&mut state, 5, Delivery::Delivered), Err(Refusal::UnknownJob));
}

#[test]
fn a_repeat_succeeds_at_any_limit_but_cannot_change_or_add_a_webhook() {
    let mut state = pending();
    let limits =
        ["set v1 webhooks.tenant_pending_max=1", "list v2 webhooks.allow -https://app/hooks"];
    run(&mut state, &[limits[0], limits[1], "submit j2"]);
    assert_eq!(submit(&mut state, "submit j1", URL), Ok(()));
    for job in [1, 2] {
        let refused = submit(&mut state, &format!("submit j{job}"), "https://app/hooks/2");
        assert_eq!(refused, Err(Refusal::IdempotencyConflict(JobId(job))));
    }
}

#[test]
fn a_tenant_at_its_limit_stops_only_its_own_webhooks() {
    let (mut state, full) = (pending(), Err(WebhookRefusal::TenantFull.into()));
    run(&mut state, &["set v1 webhooks.tenant_pending_max=1", "submit j2"]);
    assert_eq!(submit(&mut state, "submit j3", URL), full);
    assert_eq!(submit(&mut state, "submit j4 tenant=beta", URL), Ok(()));
    set(&mut state, 3, Delivery::Delivered).expect("recorded");
    assert_eq!(submit(&mut state, "submit j3", URL), Ok(()));
    assert_eq!(set(&mut state, 3, Delivery::Requested), full);
}

#[test]
fn webhooks_and_labels_need_level_25_and_a_producer_needs_the_label() {
    let mut state = check(
        "raise 24 -> done
         list v0 webhooks.allow +https://app/hooks -> refused: Unsupported(24)
         set v0 labels.generated=true -> refused: Unsupported(24)",
    );
    assert_eq!(submit(&mut state, "submit j1", URL), Err(Refusal::Unsupported(24)));
    check(
        "raise 25 -> done
         list v0 labels.producer +acme -> refused: a producer needs labels; also set labels.generated=true, or labels.producer=default
         set v0 labels.generated=true -> done
         list v1 labels.producer +acme +beta -> refused: labels.producer: expected one name, got 2
         list v1 labels.producer +acme -> done",
    );
}

#[test]
fn pending_webhooks_take_at_most_half_of_the_bytes_for_finished_jobs() {
    let (mut state, parameters) = (pending(), bytes::Bytes::from(vec![0; 16_000]));
    run(&mut state, &["set v1 webhooks.tenant_pending_max=100000"]);
    let refusal = (2..40_000).find_map(|job| {
        let submit =
            Submit { tenant: "a".into(), ..Submit::new(JobId(job), "k", parameters.clone()) };
        let command = Command::WithWebhook(Target::new(URL, None), Command::Submit(submit).into());
        Some(state.apply(LogIndex(9), &command)).filter(|it| matches!(it, Reply::Refused(_)))
    });
    assert_eq!(refusal, Some(Reply::Refused(WebhookRefusal::ClusterFull.into())));
    assert_eq!(state.jobs_count() / 1_000, 33);
}
