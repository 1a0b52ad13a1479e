//! Checks authentication: an exposed open cluster, keys without TLS, and expiring keys.

use crate::finding::{finding, joined, rfc3339};
use crate::thresholds::{DAY_MS, KEY_WARN_DAYS};
use crate::{Visit, passed, text, warning};
use atelier_proto::client::v1::{Finding, FindingLevel, Key, ListKeysReply, Member};

pub(crate) fn check(
    access: &ListKeysReply,
    visits: &[Visit],
    members: &[Member],
    now_ms: u64,
) -> Vec<Finding> {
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
    findings.extend(access.keys.iter().filter_map(|key| expiring(key, members, now_ms)));
    findings
}

fn expiring(key: &Key, members: &[Member], now_ms: u64) -> Option<Finding> {
    let Key { name, role, expires_ms, .. } = key;
    let found = match expires_ms.saturating_sub(now_ms) {
        left_ms if *expires_ms == 0 || left_ms >= KEY_WARN_DAYS * DAY_MS => return None,
        0 => text::key_expired_at(name, rfc3339(*expires_ms)),
        _ => text::key_expires_at(name, rfc3339(*expires_ms)),
    };
    if role != "worker" {
        return Some(warning(text::check_keys(), found, text::fix_replace_key(name)));
    }
    // A worker key is often meant to expire with a rental.
    let reports = members.iter().filter_map(|member| member.worker.as_ref());
    let users = reports.filter(|report| report.key == *name).count();
    let level = if users > 0 { FindingLevel::Warn } else { FindingLevel::Ok };
    let found = vec![found, text::workers_with_key(users)];
    Some(finding(text::check_keys(), level, found, text::fix_replace_worker_key(name)))
}

#[test]
fn an_expiring_worker_key_is_a_warning_while_workers_use_it() {
    use crate::fixtures::{ephemeral, level};
    let (name, role) = ("rented".to_owned(), "worker".to_owned());
    let key = Key { name, role, expires_ms: DAY_MS, ..Key::default() };
    let used = expiring(&key, &[ephemeral(2)], 0).expect("it expires tomorrow");
    assert_eq!(level(&used), "warn");
    assert!(used.fix.contains("atelier worker token"), "{}", used.fix);
    assert_eq!(expiring(&key, &[], 0).as_ref().map(level), Some("ok"));
}
