//! The check of the webhooks that await delivery.

use atelier_health::thresholds::WEBHOOK_WARN_S;
use atelier_health::{passed, text, warning};
use atelier_proto::client::v1 as wire;
use atelier_state::settings::WEBHOOKS_ALLOW;
use atelier_state::{LogIndex, State};

/// Returns nothing for a cluster that does not use webhooks.
pub(crate) fn check(state: &State, now_ms: u64) -> Option<wire::Finding> {
    let check = text::check_webhooks();
    let Some((job, oldest)) = state.webhook_backlog(LogIndex(0)).next() else {
        let is_used = !state.settings().list(WEBHOOKS_ALLOW).is_empty();
        return is_used.then(|| passed(check, text::webhooks_current()));
    };
    let (age_s, origin) = (state.webhook_backlog_age_s(now_ms), oldest.target.origin());
    let mut found = vec![text::webhook_backlog(state.webhook_backlog_count(), age_s / 60)];
    let failure = oldest.delivery.failure();
    found.extend(failure.map(|it| text::webhook_attempt_failed(job.id(), origin, it)));
    Some(match age_s > WEBHOOK_WARN_S {
        true => warning(check, found, text::fix_webhooks()),
        false => passed(check, found),
    })
}
