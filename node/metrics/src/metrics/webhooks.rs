//! Metrics of webhooks.

use super::{Metrics, Observed, Outcome};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};

#[derive(Default)]
pub(super) struct Webhooks {
    backlog: Gauge,
    oldest_age: Gauge,
    attempts: Family<Outcome, Counter>,
}

impl Webhooks {
    pub(super) fn register(&self, registry: &mut Registry) {
        let help = "Finished jobs whose webhook is still to be delivered";
        registry.register("webhook_backlog_jobs", help, self.backlog.clone());
        let help = "Time for which the oldest of those webhooks has been due; 0 if there is none";
        let age = self.oldest_age.clone();
        registry.register_with_unit("webhook_oldest_age", help, Unit::Seconds, age);
        let help =
            "Attempts of this node to deliver a webhook, by outcome: delivered, retried or failed";
        registry.register("webhook_attempts", help, self.attempts.clone());
        for outcome in ["delivered", "retried", "failed"] {
            drop(self.attempts.get_or_create(&Outcome { outcome }));
        }
    }

    pub(super) fn scrape(&self, &Observed { state, now_ms, .. }: &Observed<'_>) {
        self.backlog.set(state.webhook_backlog_count() as i64);
        self.oldest_age.set(state.webhook_backlog_age_s(now_ms) as i64);
    }
}

impl Metrics {
    /// Counts an attempt to deliver a webhook.
    pub fn webhook_attempted(&self, outcome: &'static str) {
        self.scraped.webhooks.attempts.get_or_create(&Outcome { outcome }).inc();
    }
}
