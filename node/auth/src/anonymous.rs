//! Counts the requests without a key, so that an operator sees who closing the cluster would affect.

use crate::{Attempt, Permission};
use atelier_proto::peer::v1::AnonymousUse;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// Pairs of address and permission; a further one replaces the least recently seen.
const ENTRIES_MAX: usize = 256;
/// Longer user agents are truncated.
const USER_AGENT_BYTES_MAX: usize = 128;

#[derive(Default)]
pub(crate) struct Tally(BTreeMap<(Option<IpAddr>, Permission), AnonymousUse>);

impl Tally {
    pub(crate) fn record(&mut self, attempt: &Attempt<'_>, now_ms: u64) {
        // The lowest anonymous level that allows `Any` is `generate`.
        let permission = attempt.rule.permission.max(Permission::Generate);
        let key = (attempt.address, permission);
        if self.0.len() >= ENTRIES_MAX && !self.0.contains_key(&key) {
            let oldest = self.0.iter().min_by_key(|(_, entry)| entry.last_ms).map(|(key, _)| *key);
            self.0.retain(|key, _| Some(*key) != oldest);
        }
        let entry = self.0.entry(key).or_insert_with(|| AnonymousUse {
            address: attempt.address.map(|address| address.to_string()).unwrap_or_default(),
            permission: permission.code().to_owned(),
            ..AnonymousUse::default()
        });
        let agent = attempt.user_agent;
        agent[..agent.floor_char_boundary(USER_AGENT_BYTES_MAX)].clone_into(&mut entry.user_agent);
        attempt.rule.route.clone_into(&mut entry.route);
        entry.requests += 1;
        entry.last_ms = now_ms;
    }

    /// Returns the entries, most recent first.
    pub(crate) fn entries(&self) -> Vec<AnonymousUse> {
        let mut entries: Vec<_> = self.0.values().cloned().collect();
        entries.sort_by_key(|entry| Reverse(entry.last_ms));
        entries
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Rule;

    #[test]
    fn the_tally_keeps_the_most_recent_addresses() {
        let (mut tally, rule) =
            (Tally::default(), Rule::of_http("GET", "/metrics").expect("a row"));
        for number in (0..300).chain([299]) {
            let address = Some(IpAddr::V4(number.into()));
            tally.record(&Attempt { address, ..Attempt::new(rule) }, number.into());
        }
        let entries = tally.entries();
        assert_eq!((entries.len(), entries[ENTRIES_MAX - 1].last_ms), (ENTRIES_MAX, 44));
        assert_eq!((entries[0].requests, entries[0].permission.as_str()), (2, "view"));
    }
}
