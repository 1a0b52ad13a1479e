//! Metrics of webhooks.

use super::{Metrics, Observed, Outcome, Scrape};

pub(super) const OUTCOMES: [&str; 3] = ["delivered", "retried", "failed"];

impl Metrics {
    /// Counts an attempt to deliver a webhook.
    pub fn webhook_attempted(&self, outcome: &'static str) {
        self.webhook_attempts.get_or_create(&Outcome { outcome }).inc();
    }

    pub(super) fn report_webhooks(
        &self,
        scrape: &mut Scrape,
        &Observed { state, now_ms, .. }: &Observed<'_>,
    ) {
        scrape.gauge(
            "webhook_backlog_jobs",
            "Finished jobs whose webhook is still to be delivered",
            state.webhook_backlog_count(),
        );
        scrape.gauge(
            "webhook_oldest_age_seconds",
            "Time for which the oldest of those webhooks has been due; 0 if there is none",
            state.webhook_backlog_age_s(now_ms),
        );
        scrape.add(
            "webhook_attempts",
            "Attempts of this node to deliver a webhook, by outcome: delivered, retried or failed",
            self.webhook_attempts.clone(),
        );
    }
}
