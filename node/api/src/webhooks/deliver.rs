//! The leader's loop: it sends each pending webhook, and then records the outcome in the log.

use super::Webhooks;
use super::schedule::{Attempt, Schedule};
use crate::{CATCH_UP_MAX, convert};
use atelier_auth::Identity;
use atelier_proto::client::v1 as wire;
use atelier_state::Command;
use atelier_state::mutants::FeatureBug;
use atelier_state::webhooks::{Delivery, Failure, SetDelivery};
use futures_util::future::{BoxFuture, OptionFuture};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

/// From the start of an attempt to the status of its response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
/// The wait after a first failure; it doubles with each further one.
const BACKOFF_FIRST: Duration = Duration::from_secs(5);
/// The longest wait, also if the receiver asks for more.
const BACKOFF_MAX: Duration = Duration::from_secs(3_600);
/// How long a webhook is retried after it has become due.
const RETRY_FOR_MS: u64 = 24 * 3_600 * 1_000;
/// Retries that even an expired webhook gets, as after a long outage or a restore: about an hour.
const RETRIES_MIN: u32 = 10;
/// More retries than fit into `RETRY_FOR_MS`. It ends a webhook whose time lies in the future.
const RETRIES_MAX: u32 = 48;
/// The status with which a receiver ends the retries.
const GONE: u16 = 410;

/// What one attempt announces.
#[non_exhaustive]
pub struct Event {
    /// The header `webhook-id`.
    pub id: String,
    /// The versions of the tenant's secret that sign it.
    pub secret_versions: Vec<u16>,
    /// The webhook's URL.
    pub url: Arc<str>,
    /// The finished job.
    pub job: wire::Job,
    /// For whom links are signed; it has no key if the submitter's was revoked or has expired.
    pub submitter: Identity,
    /// Precedes the path of each link.
    pub public_url: String,
}

/// A failed attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rejection {
    /// Its cause.
    pub failure: Failure,
    /// The wait that the receiver has asked for.
    pub retry_after: Duration,
}

impl From<Failure> for Rejection {
    fn from(failure: Failure) -> Rejection {
        Rejection { failure, retry_after: Duration::ZERO }
    }
}

/// Encodes, signs and sends events.
pub trait Sender: Sync {
    /// Makes one attempt. The future is dropped if it takes too long.
    fn send(&self, event: Event) -> BoxFuture<'_, Result<(), Rejection>>;
}

impl Webhooks {
    /// Delivers webhooks whenever this node leads, until Raft stops.
    ///
    /// # Cancel safety
    /// Safe. The next leader repeats the attempts that were not recorded.
    pub async fn deliver_webhooks(&self, sender: &dyn Sender) {
        let mut status = self.replica.log.status();
        while let Ok(term) = status.wait_for(|it| it.is_leader).await.map(|it| it.term) {
            let deposed = status.wait_for(|it| !it.is_leader || it.term != term);
            tokio::select! {
                biased;
                has_stopped = async { deposed.await.is_err() } => if has_stopped { return },
                () = self.deliver_as_leader(sender) => return,
            }
        }
    }

    async fn deliver_as_leader(&self, sender: &dyn Sender) {
        let (clock, mut view) = (&self.clock, self.replica.watch());
        let (mut schedule, mut running) = (Schedule::default(), FuturesUnordered::new());
        loop {
            schedule.update(&self.replica.state(), clock.now());
            while let Some((lane, attempt)) = schedule.start(clock.now()) {
                running.push(async move {
                    // The job is replicated, so its panic would end one leader after another.
                    let ended =
                        AssertUnwindSafe(self.attempt(sender, attempt)).catch_unwind().await;
                    (lane, attempt, ended.unwrap_or_else(|_| Some(self.backoff(attempt, None))))
                });
            }
            let wait = schedule.next_due().map(|due| clock.sleep(due.saturating_sub(clock.now())));
            let more = async { view.until(|it| schedule.is_behind(&it.state)).await.is_ok() };
            let (lane, attempt, backoff) = tokio::select! {
                biased;
                Some(ended) = running.next() => ended,
                Some(()) = OptionFuture::from(wait) => continue,
                is_running = more => if is_running { continue } else { return },
            };
            schedule.finish(lane, attempt, backoff.map(|backoff| clock.now() + backoff));
        }
    }

    /// Makes an attempt, and returns the wait before the next if one is needed.
    async fn attempt(&self, sender: &dyn Sender, attempt: Attempt) -> Option<Duration> {
        // A new or deposed leader may not know of a revoked key or a removed destination.
        while self.replica.know_the_newest(CATCH_UP_MAX).await.is_err() {
            self.clock.sleep(CATCH_UP_MAX).await;
        }
        let state = self.replica.state();
        let (webhook, job) = (attempt.webhook(&state)?.clone(), state.job(attempt.job)?);
        let (due_ms, target) = (webhook.due_ms(job), &webhook.target);
        let key = target.key.and_then(|id| self.authenticator.policy().keys.get(&id).cloned());
        let key = key.filter(|key| !key.is_expired(self.clock.wall_ms()));
        let event = state.settings().allows_webhook(&target.url).then(|| Event {
            id: webhook.event_id(job),
            secret_versions: state.settings().webhook_secret_versions(&job.submit.tenant),
            url: target.url.clone(),
            job: convert::job_in(&state, job, 0),
            submitter: key.map(Identity::Key).unwrap_or_default(),
            public_url: state.settings().webhooks_public_url().to_owned(),
        });
        drop(state);
        if FeatureBug::WebhookMarkedBeforeDelivery.is_on() {
            self.record_delivery(attempt, Delivery::Delivered).await;
        }
        let sent = match event {
            Some(event) => self.clock.timeout(RESPONSE_TIMEOUT, sender.send(event)).await,
            None => Some(Err(Failure::NotAllowed.into())),
        };
        let rejection = sent.unwrap_or(Err(Failure::Timeout.into())).err();
        let age_ms = self.clock.wall_ms().saturating_sub(due_ms);
        let (delivery, outcome) = judge(rejection, attempt.failures, age_ms);
        self.metrics.webhook_attempted(outcome);
        // A failure that repeats is recorded once, so a dead receiver fills neither log.
        let is_new = delivery != webhook.delivery;
        if let Some(cause) = delivery.failure().filter(|_| is_new) {
            let (job, origin) = (attempt.job, target.origin());
            tracing::warn!(%job, origin, %cause, outcome, "cannot deliver a webhook");
        }
        let is_recorded = !is_new || self.record_delivery(attempt, delivery).await;
        (delivery.is_pending() || !is_recorded).then(|| self.backoff(attempt, rejection))
    }

    async fn record_delivery(&self, attempt: Attempt, delivery: Delivery) -> bool {
        let set = SetDelivery::new(attempt.job, attempt.round, delivery, self.clock.wall_ms());
        self.proposer.propose(Command::SetDelivery(set)).await.is_ok()
    }

    /// Adds up to a quarter at random, so that webhooks which failed together spread out.
    fn backoff(&self, attempt: Attempt, rejection: Option<Rejection>) -> Duration {
        let mut jitter = [0];
        self.entropy.fill(&mut jitter);
        let doubled = BACKOFF_FIRST.saturating_mul(2_u32.saturating_pow(attempt.failures));
        let wait = doubled.max(rejection.map_or(doubled, |it| it.retry_after)).min(BACKOFF_MAX);
        wait + wait * u32::from(jitter[0]) / 1_024
    }
}

/// Returns the state after an attempt, and its name in the metrics.
fn judge(rejection: Option<Rejection>, retries: u32, age_ms: u64) -> (Delivery, &'static str) {
    let is_last = retries >= if age_ms >= RETRY_FOR_MS { RETRIES_MIN } else { RETRIES_MAX };
    match rejection.map(|rejection| rejection.failure) {
        None => (Delivery::Delivered, "delivered"),
        Some(it) if is_last || it == Failure::Status(GONE) => (Delivery::Failed(it), "failed"),
        Some(it) => (Delivery::Retrying(it), "retried"),
    }
}
