//! The settings of webhooks.

use super::{Field, Settings, number};
use crate::limits::WEBHOOKS_PENDING_MAX;

/// The setting that lists the URLs under which webhooks may lie.
pub const WEBHOOKS_ALLOW: &str = "webhooks.allow";
/// The setting with the base of the links in a delivery.
pub const WEBHOOKS_PUBLIC_URL: &str = "webhooks.public_url";
pub(super) const SECRET_VERSIONS_PREFIX: &str = "webhooks.secret_versions.";

pub(super) static TENANT_PENDING_MAX: Field = number(
    "webhooks.tenant_pending_max",
    10_000,
    (1, WEBHOOKS_PENDING_MAX),
    "jobs",
    "jobs of one tenant, finished or not, whose webhook is still to be delivered",
);

/// Whether a text has a scheme, a host and a path, and nothing else. As a prefix, it then fixes the
/// host and the port.
pub(super) fn is_base_url(text: &str) -> bool {
    let rest = text.strip_prefix("https://").or(text.strip_prefix("http://"));
    let host = rest.and_then(|rest| rest.split_once('/')).map_or("", |(host, _)| host);
    !host.is_empty() && !host.contains('@') && !text.contains(['?', '#', '*'])
}

impl Settings {
    /// Whether a normalised URL lies under an entry of `webhooks.allow`, by whole path segments.
    pub fn allows_webhook(&self, url: &str) -> bool {
        self.list(WEBHOOKS_ALLOW).into_iter().any(|entry| {
            let rest = url.strip_prefix(entry.strip_suffix('/').unwrap_or(entry));
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['/', '?']))
        })
    }

    /// Returns `webhooks.public_url` without a trailing slash; empty if it is not set.
    pub fn webhooks_public_url(&self) -> &str {
        self.list(WEBHOOKS_PUBLIC_URL).first().map_or("", |url| url.trim_end_matches('/'))
    }

    /// Returns the versions of a tenant's secret that sign its webhooks, newest first.
    pub fn webhook_secret_versions(&self, tenant: &str) -> Vec<u16> {
        let items = self.list(&format!("{SECRET_VERSIONS_PREFIX}{tenant}"));
        let mut versions = Vec::from_iter(items.iter().filter_map(|item| item.parse::<u16>().ok()));
        versions.sort_by(|a, b| b.cmp(a));
        if versions.is_empty() { vec![1] } else { versions }
    }

    pub(crate) fn webhooks_tenant_pending_max(&self) -> u64 {
        self.number(&TENANT_PENDING_MAX)
    }
}
