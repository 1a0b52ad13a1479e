//! Checks the configuration that all nodes must share: that it is the same everywhere, and that its
//! Raft timing allows for the round trips between the nodes.

use super::{GREET_MAX, failure, ms, warning};
use crate::Gateway;
use crate::messages::findings as text;
use atelier_ports::{Purpose, RaftStatus};
use atelier_proto::client::v1 as wire;
use atelier_proto::peer::v1::GreetRequest;
use atelier_state::NodeId;
use futures_util::future::join_all;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;
use tonic::Request;

/// The fastest of this many round trips counts: the first one connects, and any can meet a busy CPU.
const SAMPLES: usize = 3;

type Values = BTreeMap<String, String>;

/// A node's values of the keys that must be the same on every node.
#[derive(Clone, Debug, Default)]
pub struct SharedConfig {
    /// The values by key.
    pub values: Values,
    /// The timeout of a Raft heartbeat that follows from them; zero without Raft.
    pub heartbeat_timeout: Duration,
}

impl Gateway {
    /// Returns a finding for each key in which this node differs, and for each member too far away.
    pub(super) async fn check_shared_config(&self, status: &RaftStatus) -> Vec<wire::Finding> {
        let own = &self.parts.examined.shared_config;
        if own.values.is_empty() {
            return Vec::new();
        }
        let others = status.addresses.iter().filter(|(node, _)| **node != status.node);
        let replies = join_all(others.map(|(node, at)| self.sample(status.node, *node, at))).await;
        let mut members = BTreeMap::from([(status.node, own.values.clone())]);
        let mut findings = Vec::new();
        for (node, values, round_trip) in replies.into_iter().flatten() {
            findings.extend(timing(node, round_trip, own.heartbeat_timeout));
            members.insert(node, values);
        }
        findings.extend(differences(status.node, &members));
        findings
    }

    /// Returns a member's values and its round trip. Another check reports a member that is down.
    async fn sample(
        &self,
        own: NodeId,
        node: NodeId,
        address: &str,
    ) -> Option<(NodeId, Values, Duration)> {
        let mut peer = self.parts.leader.lines.peer(address, Purpose::Control).ok()?;
        let (mut values, mut fastest) = (Values::new(), Duration::MAX);
        for _ in 0..SAMPLES {
            let mut request = Request::new(GreetRequest { cluster: self.cluster(), node: own.0 });
            request.set_timeout(GREET_MAX);
            let start = self.parts.clock.now();
            let reply = peer.greet(request).await.ok()?.into_inner();
            if reply.node != node.0 || reply.cluster != self.cluster() {
                return None;
            }
            fastest = fastest.min(self.parts.clock.now().saturating_sub(start));
            values = reply.shared_config.into_iter().collect();
        }
        Some((node, values, fastest))
    }
}

/// Fails a round trip above the heartbeat timeout, and warns from three quarters of it.
fn timing(node: NodeId, round_trip: Duration, timeout: Duration) -> Option<wire::Finding> {
    if round_trip <= timeout * 3 / 4 {
        return None;
    }
    // The ratios of the defaults, which suit 100 ms. `atelier cluster init` uses the same.
    let planned_ms = round_trip.as_millis().next_multiple_of(20).max(100);
    let (heartbeat, min, max) = (planned_ms * 3 / 4, planned_ms * 5 / 2, planned_ms * 9 / 2);
    let fix = text::fix_raft_timing(heartbeat, min, max, (planned_ms * 10).max(3_000));
    let found = text::round_trip_too_long(node, ms(round_trip), timeout.as_millis());
    Some(match round_trip > timeout {
        true => failure(text::check_timing(), found, fix),
        false => warning(text::check_timing(), found, fix),
    })
}

/// Reports the keys in which a node differs from the most common value; the lowest id breaks a tie.
/// So only the node that is wrong has a finding. Earlier versions report no values.
fn differences(own: NodeId, members: &BTreeMap<NodeId, Values>) -> Vec<wire::Finding> {
    let difference = |(key, value): (&String, &String)| {
        let holders = || members.iter().filter_map(|(node, values)| Some((node, values.get(key)?)));
        let count = |wanted: &String| holders().filter(|(_, other)| *other == wanted).count();
        let (node, common) = holders().max_by_key(|(node, it)| (count(it), Reverse(**node)))?;
        (common != value).then(|| {
            let found = text::config_differs(key, value, common, node);
            warning(text::check_configuration(), found, text::fix_config_differs(key))
        })
    };
    members[&own].iter().filter_map(difference).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_node_that_differs_names_the_key() {
        let lease = |value: &str| Values::from([("jobs.lease_ms".to_owned(), value.to_owned())]);
        let values = [lease("9000"), lease("3000"), lease("3000"), Values::new()];
        let members = (1..).map(NodeId).zip(values).collect();
        let found = |node| Vec::from_iter(differences(NodeId(node), &members));
        assert_eq!(found(1)[0].found, "jobs.lease_ms is 9000 here, but 3000 on node 2");
        assert_eq!([2, 3, 4].map(|node| found(node).len()), [0; 3]);
    }

    #[test]
    fn a_long_round_trip_is_reported_with_a_timing_that_fits() {
        let at = |ms| timing(NodeId(2), Duration::from_millis(ms), Duration::from_millis(166));
        assert_eq!(at(100), None);
        assert_eq!(at(140).map(|it| it.level()), Some(wire::FindingLevel::Warn));
        let far = at(195).expect("a finding");
        assert_eq!(far.level(), wire::FindingLevel::Fail);
        assert!(far.fix.contains("raft.election_ms_min = 500"), "{}", far.fix);
    }
}
