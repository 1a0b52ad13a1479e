//! Reads the URLs of webhooks, and shows their deliveries.

use atelier_proto::client::v1 as wire;
use atelier_state::limits::WEBHOOK_URL_BYTES_MAX;
use atelier_state::webhooks::Delivery;
use atelier_state::{Job, State};
use url::Url;

/// Normalises a URL with the HTTP client's parser, so that the checked URL is the one it calls.
///
/// # Errors
/// The text names the field, and does not repeat the URL, which may hold a secret.
pub(super) fn normalize_url(field: &str, text: &str) -> Result<String, String> {
    let check_length = |text: &str| match text.len() {
        ..=WEBHOOK_URL_BYTES_MAX => Ok(()),
        got => Err(format!(
            "{field}: expected at most {WEBHOOK_URL_BYTES_MAX} bytes when percent-encoded, got {got}"
        )),
    };
    check_length(text)?;
    let url = Url::parse(text)
        .map_err(|error| format!("{field}: expected a URL with a scheme and a host ({error})"))?;
    check_length(url.as_str())?;
    // A receiver that decodes these could leave the allowed path.
    let path = url.path().to_ascii_lowercase().replace("%2e", ".");
    let expected = if !["http", "https"].contains(&url.scheme()) {
        "a URL that begins with https:// or http://"
    } else if !url.username().is_empty() || url.password().is_some() {
        "a URL without credentials; the signature authenticates a delivery"
    } else if url.fragment().is_some() || text.trim().contains(char::is_control) {
        "a URL without a fragment or a control character"
    } else if ["%2f", "%5c", "%25", "/.."].iter().any(|it| path.contains(it)) {
        "a path without %2F, %5C, %25 or /..; put such data into the query"
    } else {
        return Ok(url.into());
    };
    Err(format!("{field}: expected {expected}"))
}

/// Adds the webhook of a job in the state to what clients see of it.
pub(crate) fn with_webhook(state: &State, found: &Job, job: wire::Job) -> wire::Job {
    let Some(webhook) = state.webhook(found.id()) else { return job };
    let webhook_state = match webhook.delivery {
        _ if !found.phase.is_terminal() => "waiting",
        Delivery::Delivered => "delivered",
        Delivery::Failed(_) => "failed",
        _ => "pending",
    };
    wire::Job {
        webhook: webhook.target.url.to_string(),
        webhook_state: webhook_state.to_owned(),
        webhook_error: webhook.delivery.failure().map(|it| it.to_string()).unwrap_or_default(),
        ..job
    }
}
