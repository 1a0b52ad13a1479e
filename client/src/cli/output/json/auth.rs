//! JSON views of API keys and anonymous access.

use atelier_client::{AnonymousCaller, AnonymousChange, KeyInfo, KeyRole, WhoAmI};
use atelier_json::{list, views};
use serde::Serialize;

use crate::cli::output::text::rfc3339;

views! {
    KeyView(key: &KeyInfo, limits: Option<LimitsView>) {
        id: String,
        name: String,
        role: &'static str = key.role.as_str(),
        tenant: Option<String>,
        created: String = rfc3339(key.created_ms),
        expires: Option<String> = key.expires_ms.map(rfc3339),
    } optional {
        pool: String,
        /// Left out if they were not read.
        #[serde(flatten)]
        limits: LimitsView = limits,
    };

    WhoamiView(caller: &WhoAmI) {
        key: Option<KeyView> = caller.key.as_ref().map(|key| KeyView::new(key, None)),
        role: Option<&'static str> = caller.role.map(KeyRole::as_str),
        tenant: Option<String>,
        anonymous: &'static str = caller.anonymous.as_str(),
        tls: bool,
        exposed: bool,
    };

    AnonymousView(change: &AnonymousChange, dry_run: bool) {
        before: &'static str = change.before.as_str(),
        anonymous: &'static str = change.after.as_str(),
        dry_run: bool = dry_run,
        callers: Vec<CallerView> = list(&change.callers, CallerView::new),
        obstacles: Vec<String>,
    };

    CallerView(caller: &AnonymousCaller) {
        node: u64,
        address: String,
        user_agent: String,
        permission: String,
        route: String,
        requests: u64,
        last: String = rfc3339(caller.last_ms),
        refused: bool,
    };
}

/// The limits of a key; null for none.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct LimitsView {
    pub(crate) jobs_per_minute: Option<u64>,
    pub(crate) images_per_day: Option<u64>,
}
