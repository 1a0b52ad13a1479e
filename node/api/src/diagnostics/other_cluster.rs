//! Detects a machine that is in another cluster of the same name, as after a voter's disk was emptied.

use super::{Diagnostics, GREET_MAX};
use atelier_health::cluster_ids;
use atelier_ports::lineage::base_of;
use atelier_ports::{Purpose, RaftStatus};
use atelier_proto::client::v1::Finding;
use atelier_proto::peer::v1::{GreetReply, GreetRequest};
use futures_util::future::join_all;

impl Diagnostics {
    /// Checks the configured learners that are not members.
    pub(super) async fn check_learners(&self, status: &RaftStatus) -> Vec<Finding> {
        let is_member = |address: &String| status.addresses.values().any(|it| it == address);
        let strangers = self.configured_learners.iter().filter(|address| !is_member(address));
        let findings = join_all(strangers.map(|address| self.check_learner(address))).await;
        findings.into_iter().flatten().collect()
    }

    async fn check_learner(&self, address: &str) -> Option<Finding> {
        let mut peer = self.replica.leader.lines.peer(address, Purpose::Control).ok()?;
        let request = GreetRequest { cluster: self.replica.cluster(), node: 0 };
        let reply = self.clock.timeout(GREET_MAX, peer.greet(request)).await?.ok()?.into_inner();
        let has_our_name = base_of(&reply.cluster) == base_of(&self.replica.cluster());
        self.compare_cluster(address, &reply).filter(|_| has_our_name)
    }

    pub(super) fn compare_cluster(&self, address: &str, reply: &GreetReply) -> Option<Finding> {
        let own = format!("node {}", self.replica.raft_status().node);
        let ids =
            [(own, self.replica.state().cluster().id), (address.to_owned(), reply.cluster_id)];
        cluster_ids::check(&ids)
    }
}
