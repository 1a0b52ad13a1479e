//! Jobs with a webhook. They are the greedy tenant's, so retention purges them as soon as it may.

mod receiver;

pub(super) use receiver::Receiver;

use super::caller::Caller;
use super::clients::{Reach, job_id};
use super::context::{Context, retry};
use super::diary::number_in_state;
use super::engine::REFUSED_JOB;
use super::features::{Feature, Key};
use super::greedy::FloodKind;
use super::plan::{ActKind, Plan};
use super::rest::{Broken, id_in_state};
use crate::checkers::webhooks::{Deliveries, Received};
use crate::world::Rng;
use atelier_client::Line;
use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::atelier_client::AtelierClient;
use atelier_proto::client::v1::jobs_client::JobsClient;
use atelier_state::{JobId, LogIndex, State, features};
use futures_util::future::join_all;
use std::ops::Range;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tonic::{Code, Response, Status};

/// The entry of `webhooks.allow`.
const BASE_URL: &str = "http://receiver.invalid/hooks/";
/// How long a client waits for one node.
const REQUEST_MAX: Duration = Duration::from_secs(5);

/// What the tenant and its receiver have seen.
#[derive(Default)]
pub(super) struct Record {
    secret: String,
    accepted: Vec<JobId>,
    received: Vec<Received>,
}

/// Adds webhooks to half of the plans with a tight retention, after any upgrade.
pub(super) fn draw(rng: &mut Rng, mut plan: Plan) -> Plan {
    let heal_ms = plan.shape.heal_ms;
    if plan.features().contains(&Feature::TightRetention) && rng.chance(50) {
        let upgrades = plan.acts.iter().filter(|act| matches!(act.kind, ActKind::Upgrade { .. }));
        let first_ms = upgrades.map(|act| act.at_ms).fold(heal_ms / 40, u64::max);
        for latest_ms in [heal_ms / 4, heal_ms / 2, heal_ms] {
            let at_ms = rng.between(first_ms..=latest_ms.max(first_ms));
            plan.add_flood(at_ms, rng.between(4..=8), FloodKind::Webhooks);
        }
    }
    plan
}

/// Allows the receiver, reads the secret and runs the jobs. Each step is given up after a minute.
pub(super) async fn submit(context: &Context, numbers: Range<u64>) -> Option<()> {
    let upgraded =
        |_| async { context.newest().filter(|it| it.state.features() >= features::WEBHOOKS) };
    retry(upgraded).await?;
    let allow = |line| async move {
        let (key, items) = ("webhooks.allow".to_owned(), vec![BASE_URL.to_owned()]);
        let lists = vec![wire::ListSetting { key, items, ..Default::default() }];
        let request = wire::SetSettingsRequest { lists, ..Default::default() };
        AtelierClient::new(line).set_settings(request).await
    };
    call(context, &context.operator, 0, allow).await?;
    let read = |line| async move {
        let request = wire::GetWebhookSecretRequest { tenant: Key::Greedy.name().to_owned() };
        JobsClient::new(line).get_webhook_secret(request).await
    };
    let tenant = context.tenant(Key::Greedy);
    let secret = call(context, &tenant, numbers.start, read).await?.secret;
    context.ledger().webhooks.secret = secret;
    join_all(numbers.map(|number| run_job(context, &tenant, number))).await;
    Some(())
}

/// Submits a job, and then cancels, deletes or redelivers it, depending on its number.
async fn run_job(context: &Context, tenant: &Caller, number: u64) -> Option<()> {
    let submit = |line| async move { AtelierClient::new(line).submit(request(number)).await };
    call(context, tenant, number, submit).await?;
    context.ledger().webhooks.accepted.push(id_in_state(number));
    let (id, client) = (job_id(number), context.client(tenant, &format!("application-{number}")));
    // The checker reads from the log whether a cancellation or a deletion took effect.
    if number % 4 == 1 {
        let _ = timeout(REQUEST_MAX, client.cancel(id)).await;
    }
    let pause_ms = Rng::of(context.plan.shape.seed ^ number, "webhook pause").below(15_000);
    sleep(Duration::from_millis(pause_ms)).await;
    if is_deleted(number) {
        let _ = timeout(REQUEST_MAX, client.delete_jobs(&[id])).await;
    } else if number % 7 == 4 {
        let redeliver = |line| async move {
            let request = wire::RedeliverWebhookRequest { job_id: id.to_string() };
            JobsClient::new(line).redeliver_webhook(request).await
        };
        call(context, tenant, number, redeliver).await?;
    }
    Some(())
}

/// Whether the tenant tries to delete a job.
pub(super) fn is_deleted(number: u64) -> bool {
    number % 7 == 1
}

fn request(number: u64) -> wire::SubmitRequest {
    let subject = if number % 4 == 2 { REFUSED_JOB } else { "thumbnail" };
    let prompt = format!("{subject} {number}");
    let image = wire::TextToImage { prompt, seed: number, ..Default::default() };
    wire::SubmitRequest {
        job_id: job_id(number).to_string(),
        tenant: Key::Greedy.name().to_owned(),
        idempotency_key: format!("webhook {number}"),
        parameters: Some(wire::submit_request::Parameters::TextToImage(image)),
        webhook: url(number),
        ..Default::default()
    }
}

fn url(number: u64) -> String {
    format!("{BASE_URL}{number}")
}

/// Sends a request to the nodes in turn, until it succeeds or its job is gone.
async fn call<T, F: Future<Output = Result<Response<T>, Status>>>(
    context: &Context,
    caller: &Caller,
    first: u64,
    send: impl Fn(Line) -> F + Copy,
) -> Option<T> {
    let attempt = |attempt| async move {
        let machine = 1 + (first + attempt) % context.plan.shape.endpoints();
        let line = caller.line("application", &caller.address(machine)).ok()?;
        match timeout(REQUEST_MAX, send(line)).await.ok()? {
            Ok(response) => Some(Some(response.into_inner())),
            Err(status) => (status.code() == Code::NotFound).then_some(None),
        }
    };
    retry(attempt).await?
}

/// Says which webhook is still pending.
pub(super) fn rests(context: &Context) -> Result<(), String> {
    let Some(view) = context.newest() else { return Ok(()) };
    let is_pending =
        |id: &JobId| view.state.webhook(*id).is_some_and(|it| it.delivery.is_pending());
    let pending = view.state.jobs().map(|(id, _)| *id).find(is_pending).map(number_in_state);
    pending.map_or(Ok(()), |job| Err(format!("the webhook of job {job} is not delivered")))
}

/// Replays the log of a plan with webhooks through their checker.
pub(super) fn judge(context: &Context) -> Result<(), Broken> {
    let Some(view) = context.newest().filter(|_| context.plan.webhook_jobs().next().is_some())
    else {
        return Ok(());
    };
    let mut deliveries = Deliveries::new(context.ledger().webhooks.received.clone());
    let (mut state, mut leader, broken) = (State::new(), None, |detail| ("webhooks", detail));
    for (index, entry) in (1..).zip(context.onlooker.log(view.applied)) {
        if leader.replace(entry.leader) != Some(entry.leader) && state.webhook_backlog_count() > 0 {
            context.count("a pending webhook outlasts its leader");
        }
        for command in &entry.commands {
            let reply = state.apply(LogIndex(index), command);
            if let Some(event) = deliveries.see((command, &reply), &state).map_err(broken)? {
                context.count(&event);
            }
        }
        state.mark_applied(LogIndex(index));
    }
    deliveries.finish(&context.ledger().webhooks.accepted).map_err(broken)
}
