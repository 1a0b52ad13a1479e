//! The rules for what a node measures on its own machine and its connections.

use crate::thresholds::{
    CERTIFICATE_FAIL_DAYS, CERTIFICATE_WARN_DAYS, DISK_FAIL_BYTES, DISK_WARN_BYTES, FSYNC_FAIL,
    FSYNC_WARN, SKEW_WARN_MS,
};
use crate::{failure, passed, text, warning};
use atelier_proto::client::v1::Finding;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

const DAY_S: i64 = 86_400;

type Values = BTreeMap<String, String>;

/// Checks the slowest of `count` durable writes.
pub fn fsync(count: usize, slowest: Duration) -> Finding {
    let (check, found) = (text::check_fsync(), text::fsync_latency(count, ms(slowest)));
    match slowest {
        _ if slowest > FSYNC_FAIL => failure(check, found, text::fix_slow_disk()),
        _ if slowest > FSYNC_WARN => warning(check, found, text::fix_slow_disk()),
        _ => passed(check, found),
    }
}

/// Checks the free space of the data directory.
pub fn disk_space(free_bytes: u64) -> Finding {
    let found = text::disk_free(format!("{:.1}", free_bytes as f64 / f64::from(1 << 30)));
    match free_bytes {
        ..DISK_FAIL_BYTES => failure(text::check_disk(), found, text::fix_disk_space()),
        DISK_FAIL_BYTES..DISK_WARN_BYTES => {
            warning(text::check_disk(), found, text::fix_disk_space())
        }
        _ => passed(text::check_disk(), found),
    }
}

/// Checks the image store, which refuses new jobs while it is full.
pub fn image_store(bytes: u64, bytes_max: u64, is_full: bool) -> Finding {
    let found = text::image_store_used(bytes / 1_000_000, bytes_max / 1_000_000);
    match is_full {
        true => failure(text::check_image_store(), found, text::fix_image_store_full()),
        false => passed(text::check_image_store(), found),
    }
}

/// Checks the certificate that a configuration key names.
pub fn certificate(setting: &str, left_s: i64) -> Finding {
    let found = match left_s {
        ..=0 => text::certificate_expired(setting),
        _ => text::certificate_expires(setting, format!("{:.1}", left_s as f64 / DAY_S as f64)),
    };
    let (check, fix) = (text::check_certificate(), text::fix_renew_certificate());
    match left_s {
        _ if left_s < CERTIFICATE_FAIL_DAYS * DAY_S => failure(check, found, fix),
        _ if left_s < CERTIFICATE_WARN_DAYS * DAY_S => warning(check, found, fix),
        _ => passed(check, found),
    }
}

/// Checks a working connection to a member. Beyond `skew_max`, the cluster ignores a clock.
pub fn connection(node: u64, round_trip: Duration, skew_ms: u64, skew_max: Duration) -> Finding {
    let (check, found) =
        (text::check_connection(node), text::peer_latency(ms(round_trip), skew_ms));
    if Duration::from_millis(skew_ms) > skew_max {
        failure(check, vec![found, text::peer_clock_ignored()], text::fix_clock())
    } else if skew_ms > SKEW_WARN_MS {
        warning(check, found, text::fix_clock())
    } else {
        passed(check, found)
    }
}

/// Formats a duration as milliseconds.
pub(crate) fn ms(time: Duration) -> String {
    format!("{:.1}", time.as_secs_f64() * 1e3)
}

/// Fails a round trip above the heartbeat timeout, and warns from three quarters of it.
pub fn timing(node: u64, round_trip: Duration, timeout: Duration) -> Option<Finding> {
    if round_trip <= timeout * 3 / 4 {
        return None;
    }
    let [heartbeat, min, max, lease] = timers_for(round_trip);
    let fix = text::fix_raft_timing(heartbeat, min, max, lease);
    let found = text::round_trip_too_long(node, ms(round_trip), timeout.as_millis());
    Some(match round_trip > timeout {
        true => failure(text::check_timing(), found, fix),
        false => warning(text::check_timing(), found, fix),
    })
}

/// Returns `raft.heartbeat_ms`, `raft.election_ms_min`, `raft.election_ms_max` and the least
/// `jobs.lease_ms` for a round trip.
pub fn timers_for(round_trip: Duration) -> [u128; 4] {
    // The ratios of the defaults, which suit 100 ms. `atelier cluster init` uses the same.
    let planned_ms = round_trip.as_millis().next_multiple_of(20).max(100);
    [planned_ms * 3 / 4, planned_ms * 5 / 2, planned_ms * 9 / 2, (planned_ms * 10).max(3_000)]
}

/// Gives every finding about timing the longest of their timers, since all nodes need the same.
pub fn unify_timing<'a>(findings: impl IntoIterator<Item = &'a mut Finding>) {
    let check = text::check_timing().to_string();
    let mut timings: Vec<_> = findings.into_iter().filter(|it| it.check == check).collect();
    let heartbeat_ms = |finding: &Finding| -> Option<u64> {
        finding.fix_details.first()?.args.get("heartbeat_ms")?.parse().ok()
    };
    let Some(longest) = timings.iter().max_by_key(|it| heartbeat_ms(it)) else { return };

    let (fix, fix_details) = (longest.fix.clone(), longest.fix_details.clone());
    for finding in &mut timings {
        (finding.fix, finding.fix_details) = (fix.clone(), fix_details.clone());
    }
}

/// Reports the keys in which a node differs from the most common value; the lowest id breaks a tie.
/// So only the node that is wrong has a finding. Earlier versions report no values.
pub fn differences(own: u64, members: &BTreeMap<u64, Values>) -> Vec<Finding> {
    let difference = |(key, value): (&String, &String)| {
        let holders = || members.iter().filter_map(|(node, values)| Some((node, values.get(key)?)));
        let count = |wanted: &String| holders().filter(|(_, other)| *other == wanted).count();
        let (node, common) = holders().max_by_key(|(node, it)| (count(it), Reverse(**node)))?;
        (common != value).then(|| {
            let found = text::config_differs(key, value, common, node);
            warning(text::check_configuration(), found, text::fix_config_differs(key))
        })
    };
    members.get(&own).into_iter().flatten().filter_map(difference).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use atelier_proto::client::v1::FindingLevel;

    #[test]
    fn only_the_node_that_differs_names_the_key() {
        let lease = |value: &str| Values::from([("jobs.lease_ms".to_owned(), value.to_owned())]);
        let values = [lease("9000"), lease("3000"), lease("3000"), Values::new()];
        let members = (1..).zip(values).collect();
        let found = |node| differences(node, &members);
        assert_eq!(found(1)[0].found, "jobs.lease_ms is 9000 here, but 3000 on node 2");
        assert_eq!([2, 3, 4].map(|node| found(node).len()), [0; 3]);
    }

    #[test]
    fn a_long_round_trip_is_reported_with_a_timing_that_fits() {
        let at = |ms| timing(2, Duration::from_millis(ms), Duration::from_millis(166));
        assert_eq!(at(100), None);
        assert_eq!(at(140).map(|it| it.level()), Some(FindingLevel::Warn));
        let far = at(195).expect("a finding");
        assert_eq!(far.level(), FindingLevel::Fail);
        assert!(far.fix.contains("raft.election_ms_min = 500"), "{}", far.fix);
    }

    #[test]
    fn a_certificate_is_reported_before_it_expires() {
        let at = |days: i64| {
            let finding = certificate("tls.ca", days * DAY_S);
            (finding.level(), finding.found, finding.fix.is_empty())
        };
        let expires = |days: i64| format!("tls.ca expires in {days}.0 days");
        assert_eq!(at(80), (FindingLevel::Ok, expires(80), true));
        assert_eq!(at(13), (FindingLevel::Warn, expires(13), false));
        assert_eq!(at(1), (FindingLevel::Fail, expires(1), false));
        assert_eq!(at(0), (FindingLevel::Fail, "tls.ca has expired".to_owned(), false));
    }
}
