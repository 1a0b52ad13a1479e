//! Checks the configuration that all nodes must share: that it is the same everywhere, and that its
//! Raft timing allows for the round trips between the nodes.

use super::{Diagnostics, GREET_MAX};
use atelier_health::node::{differences, timing};
use atelier_ports::{Purpose, RaftStatus};
use atelier_proto::client::v1 as wire;
use atelier_proto::peer::v1::GreetRequest;
use atelier_state::NodeId;
use futures_util::future::join_all;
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

impl Diagnostics {
    /// Returns a finding for each key in which this node differs, and for each member too far away.
    pub(super) async fn check_shared_config(&self, status: &RaftStatus) -> Vec<wire::Finding> {
        let own = &self.examined.shared_config;
        if own.values.is_empty() {
            return Vec::new();
        }
        let others = status.addresses.iter().filter(|(node, _)| **node != status.node);
        let replies = join_all(others.map(|(node, at)| self.sample(status.node, *node, at))).await;
        let mut members = BTreeMap::from([(status.node.0, own.values.clone())]);
        let mut findings = Vec::new();
        for (node, values, round_trip) in replies.into_iter().flatten() {
            findings.extend(timing(node.0, round_trip, own.heartbeat_timeout));
            members.insert(node.0, values);
        }
        findings.extend(differences(status.node.0, &members));
        findings
    }

    /// Returns a member's values and its round trip. Another check reports a member that is down.
    async fn sample(
        &self,
        own: NodeId,
        node: NodeId,
        address: &str,
    ) -> Option<(NodeId, Values, Duration)> {
        let mut peer = self.replica.leader.lines.peer(address, Purpose::Control).ok()?;
        let (mut values, mut fastest) = (Values::new(), Duration::MAX);
        for _ in 0..SAMPLES {
            let mut request =
                Request::new(GreetRequest { cluster: self.replica.cluster(), node: own.0 });
            request.set_timeout(GREET_MAX);
            let start = self.clock.now();
            let reply = peer.greet(request).await.ok()?.into_inner();
            if reply.node != node.0 || reply.cluster != self.replica.cluster() {
                return None;
            }
            fastest = fastest.min(self.clock.now().saturating_sub(start));
            values = reply.shared_config.into_iter().collect();
        }
        Some((node, values, fastest))
    }
}
