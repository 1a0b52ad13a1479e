//! Webhooks and the settings of labels, from feature level 25 on.

use crate::story::{apply_audited, check, command};
use atelier_state::cluster::ClusterChange;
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

fn resilient() -> State {
    check("raise 26 -> done\nlist v0 webhooks.allow +https://app/hooks -> done")
}

/// Returns the id of a job's event, which a snapshot must preserve.
fn event_id(state: &State, job: u128) -> String {
    let copy = State::from_snapshot(state.to_snapshot()).expect("it was made here");
    assert_eq!(copy.digest(), state.digest());
    let found = copy.job(JobId(job)).expect("the job exists");
    copy.webhook(JobId(job)).expect("it has a webhook").event_id(found)
}

fn first_id(job: u128) -> String {
    format!("evt_{}", JobId(job))
}

#[test]
fn a_reused_job_id_gets_another_event_id_and_a_redelivery_keeps_it() {
    let (mut state, mut ids) = (resilient(), Vec::new());
    for is_deleted in [true, false, true] {
        submit(&mut state, "submit j1", URL).expect("accepted");
        let accepted = state.applied().0;
        run(&mut state, &["cancel j1"]);
        let id = event_id(&state, 1);
        assert!(!ids.contains(&id) && !id.contains('.'), "{id} after {ids:?}");

        set(&mut state, accepted, Delivery::Requested).expect("a new round");
        assert_eq!(event_id(&state, 1), id);
        ids.push(id);

        if is_deleted {
            run(&mut state, &[&format!("delete j1@{accepted}")]);
        } else {
            let round = state.applied().0;
            set(&mut state, round, Delivery::Delivered).expect("recorded");
            run(&mut state, &["forget j1"]);
        }
    }
    assert_eq!(ids[0], first_id(1));
}

#[test]
fn a_restore_changes_the_ids_of_the_events_that_it_may_have_lost() {
    let mut state = resilient();
    for line in ["submit j1", "submit j2"] {
        submit(&mut state, line, URL).expect("accepted");
    }
    run(&mut state, &["cancel j1"]);
    apply(&mut state, &Command::ChangeCluster(ClusterChange::Restore(1_000))).expect("recorded");

    // An id begins with its time, so the first was made before the restore.
    let [lost, new] = [999 << 80, 1_001 << 80];
    for job in [lost, new] {
        let job =
            Submit { tenant: "a".into(), ..Submit::new(JobId(job), "k", bytes::Bytes::new()) };
        let command = Command::WithWebhook(Target::new(URL, None), Command::Submit(job).into());
        apply(&mut state, &command).expect("accepted");
    }
    let is_first = [1, 2, lost, new].map(|job| event_id(&state, job) == first_id(job));
    assert_eq!(is_first, [true, false, false, true]);
}

#[test]
fn an_id_that_is_no_longer_remembered_still_counts_as_reused() {
    let mut snapshot = resilient().to_snapshot();
    snapshot.webhook_ids = (1..=100_000).map(|id| JobId(2 * id)).collect();
    let mut state = State::from_snapshot(snapshot).expect("valid");
    submit(&mut state, "submit j5", URL).expect("accepted");
    assert_eq!(event_id(&state, 5), first_id(5));

    run(&mut state, &["cancel j5", "delete j5@3"]);
    assert_eq!(state.to_snapshot().webhook_ids[..2], [JobId(4), JobId(5)]);
    submit(&mut state, "submit j2", URL).expect("accepted");
    assert_ne!(event_id(&state, 2), first_id(2));
}

#[test]
fn the_settings_of_privacy_need_level_26() {
    check(
        "raise 25 -> done
         set v0 images.hide_prompts=true -> refused: Unsupported(25)
         list v0 loras.tenants.ink +acme -> refused: Unsupported(25)
         list v0 webhooks.secret_versions.acme +2 -> refused: Unsupported(25)",
    );
}

#[test]
fn a_tenant_has_its_own_versions_of_its_secret() {
    let state = check("raise 26 -> done\nlist v0 webhooks.secret_versions.acme +9 +10 -> done");
    let settings = state.settings();
    assert_eq!(settings.webhook_secret_versions("acme"), [10, 9]);
    assert_eq!(settings.webhook_secret_versions("acm"), [1]);
    for item in ["0", "new", "65536", "-1"] {
        let refusal = settings.list_changes("webhooks.secret_versions.acme", &[item]);
        assert!(refusal.expect_err(item).contains("a version from 1 to 65535"));
    }
}
