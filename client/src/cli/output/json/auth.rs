//! JSON views of API keys and anonymous access.

use atelier_client::{AnonymousCaller, AnonymousChange, KeyInfo, KeyRole, WhoAmI};
use serde::Serialize;

use crate::cli::output::text::rfc3339;

#[derive(Debug, Serialize)]
pub(crate) struct KeyView {
    id: String,
    name: String,
    role: &'static str,
    tenant: Option<String>,
    created: String,
    expires: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pool: Option<String>,
    /// Left out if they were not read.
    #[serde(flatten)]
    limits: Option<LimitsView>,
}

/// The limits of a key; null for none.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct LimitsView {
    pub(crate) jobs_per_minute: Option<u64>,
    pub(crate) images_per_day: Option<u64>,
}

#[derive(Debug, Serialize)]
pub(crate) struct WhoamiView {
    key: Option<KeyView>,
    role: Option<&'static str>,
    tenant: Option<String>,
    anonymous: &'static str,
    tls: bool,
    exposed: bool,
}

#[derive(Debug, Serialize)]
pub(crate) struct AnonymousView {
    before: &'static str,
    anonymous: &'static str,
    dry_run: bool,
    callers: Vec<CallerView>,
    obstacles: Vec<String>,
}

#[derive(Debug, Serialize)]
struct CallerView {
    node: u64,
    address: String,
    user_agent: String,
    permission: String,
    route: String,
    requests: u64,
    last: String,
    refused: bool,
}

impl KeyView {
    pub(crate) fn new(key: KeyInfo, limits: Option<LimitsView>) -> Self {
        Self { limits, ..key.into() }
    }
}

impl From<KeyInfo> for KeyView {
    fn from(key: KeyInfo) -> Self {
        Self {
            id: key.id,
            name: key.name,
            role: key.role.as_str(),
            tenant: key.tenant,
            created: rfc3339(key.created_ms),
            expires: key.expires_ms.map(rfc3339),
            pool: key.pool,
            limits: None,
        }
    }
}

impl From<WhoAmI> for WhoamiView {
    fn from(caller: WhoAmI) -> Self {
        Self {
            key: caller.key.map(KeyView::from),
            role: caller.role.map(KeyRole::as_str),
            tenant: caller.tenant,
            anonymous: caller.anonymous.as_str(),
            tls: caller.tls,
            exposed: caller.exposed,
        }
    }
}

impl AnonymousView {
    pub(crate) fn new(change: AnonymousChange, dry_run: bool) -> Self {
        let caller = |caller: AnonymousCaller| CallerView {
            node: caller.node,
            address: caller.address,
            user_agent: caller.user_agent,
            permission: caller.permission,
            route: caller.route,
            requests: caller.requests,
            last: rfc3339(caller.last_ms),
            refused: caller.refused,
        };
        Self {
            before: change.before.as_str(),
            anonymous: change.after.as_str(),
            dry_run,
            callers: change.callers.into_iter().map(caller).collect(),
            obstacles: change.obstacles,
        }
    }
}
