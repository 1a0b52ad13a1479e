//! Findings about authentication: an exposed open cluster, keys without TLS, and expiring keys.

use atelier_client::{
    AnonymousAccess, Client, Denial, FindingLevel, KeyInfo, KeyRole, NodeId, Survey, WhoAmI,
};
use futures_util::future::join_all;

use super::check::check;
use crate::cli::connection::context::{Context, PATIENCE_ASK};
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::json::cluster::CheckView;
use crate::cli::output::text::{named, rfc3339};

/// How long before its expiry a key is reported.
const EXPIRY_WARN_MS: u64 = 14 * 24 * 3_600_000;

/// Refuses a caller that no node would examine itself for, instead of reporting failed nodes.
pub(super) async fn require_view(client: &Client) -> Result<(), Failure> {
    if client.who_am_i().await.is_ok_and(|caller| caller.role == Some(KeyRole::Generate)) {
        let what = "permission denied: doctor needs the role view, operate or admin".to_owned();
        return Err(Failure {
            exit: Exit::Usage,
            ..Failure::denied(Denial::PermissionDenied, what)
        });
    }
    Ok(())
}

/// Returns no findings if no node supports API keys.
pub(super) async fn diagnose(
    context: &Context,
    client: &Client,
    survey: &Survey,
    now_ms: u64,
) -> Vec<CheckView> {
    let asked = survey.answers.iter().map(async |answer| {
        let node = answer.status.as_ref().ok()?.node;
        let client = context.client_of(&answer.address, PATIENCE_ASK).ok()?;
        Some((node, client.who_am_i().await.ok()?))
    });
    let (nodes, list) = tokio::join!(join_all(asked), client.keys());
    let mut nodes: Vec<(NodeId, WhoAmI)> = nodes.into_iter().flatten().collect();
    nodes.sort_by_key(|(node, _)| *node);
    nodes.dedup_by_key(|(node, _)| *node);
    let Some((_, caller)) = nodes.first() else { return Vec::new() };
    // Only an admin may list the keys; other callers check their own.
    let (anonymous, keys) = match list {
        Ok(list) => (list.anonymous, list.keys),
        Err(_) => (caller.anonymous, caller.key.iter().cloned().collect()),
    };
    let exposed = || nodes.iter().filter(|(_, node)| node.exposed);
    let plain: Vec<_> = exposed().filter(|(_, node)| !node.tls).map(|(id, _)| *id).collect();
    let mut checks = vec![openness(anonymous, &exposed().map(|(id, _)| *id).collect::<Vec<_>>())];
    if !plain.is_empty() && (anonymous != AnonymousAccess::Admin || !keys.is_empty()) {
        let found = format!("API keys travel unencrypted to {}", named(&plain));
        let fix = "set `tls.certificate` and `tls.key` on the nodes; see docs/security.md";
        checks.push(check(None, "encryption", FindingLevel::Warn, found, fix));
    }
    checks.extend(keys.iter().filter_map(|key| expiring(key, now_ms)));
    checks
}

fn openness(anonymous: AnonymousAccess, exposed: &[NodeId]) -> CheckView {
    let ok = |found: String| check(None, "access", FindingLevel::Ok, found, "");
    match (anonymous, exposed) {
        (AnonymousAccess::Admin, []) => ok("no API key is needed; loopback only".to_owned()),
        (AnonymousAccess::Admin, nodes) => {
            let found = format!(
                "the API is unauthenticated: anyone who can reach {} has full control",
                named(nodes)
            );
            let fix = "run `atelier key create NAME --role admin`, then with that key \
                 `atelier auth anonymous none`";
            check(None, "access", FindingLevel::Warn, found, fix)
        }
        (level, _) => ok(format!("anonymous access is {level}")),
    }
}

fn expiring(key: &KeyInfo, now_ms: u64) -> Option<CheckView> {
    let expires_ms = key.expires_ms.filter(|at| at.saturating_sub(now_ms) < EXPIRY_WARN_MS)?;
    let verb = if expires_ms > now_ms { "expires" } else { "expired" };
    let found = format!("key {} {verb} at {}", key.name, rfc3339(expires_ms));
    let fix = format!("create a replacement, then run `atelier key revoke {}`", key.name);
    Some(check(None, "keys", FindingLevel::Warn, found, &fix))
}
