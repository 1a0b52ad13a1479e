//! Checks authentication: an exposed open cluster, keys without TLS, and expiring keys.

use crate::finding::{joined, utc};
use crate::thresholds::{DAY_MS, KEY_WARN_DAYS};
use crate::{Visit, passed, text, warning};
use atelier_proto::client::v1::{Finding, Key, ListKeysReply};

pub(crate) fn check(access: &ListKeysReply, visits: &[Visit], now_ms: u64) -> Vec<Finding> {
    let exposed = || visits.iter().filter(|it| it.responds() && it.reply.exposed);
    let (check, is_open) = (text::check_access(), access.anonymous == "admin");
    let mut findings = vec![match joined(exposed().map(|it| it.node)) {
        _ if !is_open => passed(check, text::anonymous_access(&access.anonymous)),
        nodes if nodes.is_empty() => passed(check, text::open_on_loopback()),
        nodes => warning(check, text::open_and_exposed(nodes), text::fix_close_cluster()),
    }];
    let plain = joined(exposed().filter(|it| !it.reply.tls).map(|it| it.node));
    if !plain.is_empty() && (!is_open || !access.keys.is_empty()) {
        findings.push(warning(
            text::check_encryption(),
            text::keys_unencrypted(plain),
            text::fix_tls(),
        ));
    }
    findings.extend(access.keys.iter().filter_map(|key| expiring(key, now_ms)));
    findings
}

fn expiring(Key { name, expires_ms, .. }: &Key, now_ms: u64) -> Option<Finding> {
    let found = match expires_ms.saturating_sub(now_ms) {
        left_ms if *expires_ms == 0 || left_ms >= KEY_WARN_DAYS * DAY_MS => return None,
        0 => text::key_expired_at(name, utc(*expires_ms)),
        _ => text::key_expires_at(name, utc(*expires_ms)),
    };
    Some(warning(text::check_keys(), found, text::fix_replace_key(name)))
}
