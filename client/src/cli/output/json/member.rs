//! JSON output for members and the cluster's status.

use std::collections::BTreeMap;

use atelier_client::{InventoryItem, Member, Status};
use atelier_json::{non_empty, views};
use serde::Serialize;

use super::model::RolloutView;
use super::pool::PoolView;
use super::region::RegionsView;
use crate::cli::output::text::dash;
use crate::cli::quorum::Voters;

/// The cluster as all its peers see it.
#[derive(Debug, Serialize)]
pub(crate) struct StatusView {
    pub(crate) leader: Option<u64>,
    /// Null where no two peers stood at the same index.
    pub(crate) consistent: Option<bool>,
    pub(crate) jobs: Option<Counts>,
    pub(crate) peers: Vec<PeerView>,
    /// The cluster's name, with its lineage after a recovery.
    pub(crate) cluster: Option<String>,
    pub(crate) features: Option<u32>,
    pub(crate) paused: Option<bool>,
    pub(crate) voters: VotersView,
    pub(crate) warnings: Vec<String>,
    /// The model rollout in progress.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) rollout: Option<Box<RolloutView>>,
    /// The regions, if one is primary.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) regions: Option<Box<RegionsView>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) pools: Vec<PoolView>,
}

#[derive(Debug, Serialize)]
pub(crate) struct Counts {
    pub(crate) queued: u64,
    pub(crate) leased: u64,
    pub(crate) terminal: u64,
}

views! {
    /// One peer: what the cluster says of it, and what it says itself.
    PeerView(member: MemberView, status: Option<&Status>, why: Option<String>) {
        #[serde(flatten)]
        pub(crate) member: MemberView = member,
        pub(crate) answered: bool = status.is_some(),
        pub(crate) why: Option<String> = why,
        pub(crate) term: Option<u64> = status.map(|status| status.term),
        pub(crate) last_log_index: Option<u64> = status.map(|status| status.last_log_index),
        pub(crate) commit_index: Option<u64> = status.map(|status| status.commit_index),
        pub(crate) applied_index: Option<u64> = status.map(|status| status.applied_index),
        pub(crate) version: Option<String> = status.and_then(|status| non_empty(&status.version)),
        pub(crate) state_digest: Option<String> =
            status.and_then(|status| non_empty(&status.state_digest)),
    };

    #[derive(Default)]
    MemberView(member: &Member) {
        pub(crate) node: Option<u64>,
        pub(crate) address: String,
        pub(crate) role: Option<&'static str> = Some(member.role.word()),
        pub(crate) leader: bool,
        pub(crate) alive: Option<bool>,
        pub(crate) slots: Option<u32>,
        pub(crate) leases: Option<u32>,
        pub(crate) engine: Option<String> = non_empty(&member.engine),
        pub(crate) model: Option<String> = non_empty(&member.model),
        matched_index: Option<u64>,
        witness: Option<bool>,
        pub(crate) draining: Option<bool>,
        pub(crate) labels: BTreeMap<String, String>,
        features: Option<u32> = (member.features > 0).then_some(member.features),
        #[serde(skip_serializing_if = "Option::is_none")]
        serves: Option<String> = member.served_model().map(str::to_owned),
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        pub(crate) ephemeral: bool = member.is_ephemeral(),
    };

    VotersView(voters: Voters) {
        pub(crate) voters: usize = voters.total,
        pub(crate) alive: usize,
        pub(crate) quorum: usize = voters.quorum(),
        pub(crate) tolerates: usize = voters.tolerates(),
    };

    LostItemView(item: &InventoryItem) {
        pub(crate) kind: String,
        pub(crate) name: String,
        pub(crate) description: String,
    };
}

/// What no other responding member stores when one is removed by force.
#[derive(Debug, Default, Serialize)]
pub(crate) struct LossView {
    /// Includes the items that are not listed.
    pub(crate) count: u64,
    pub(crate) items: Vec<LostItemView>,
    /// Other members that did not respond, and may have copies.
    pub(crate) unresponsive: Vec<u64>,
    /// Why more may be lost than is counted.
    pub(crate) incomplete: Option<String>,
}

impl MemberView {
    /// The cells of a table: id, address, role, leader, alive, engine, model, slots, leases, state,
    /// labels.
    pub(crate) fn cells(&self) -> Vec<String> {
        let yes = |value: bool| if value { "yes" } else { "no" };
        vec![
            dash(self.node),
            self.address.clone(),
            dash(self.role),
            yes(self.leader).to_owned(),
            dash(self.alive.map(yes)),
            dash(self.engine.as_ref()),
            dash(self.model.as_ref()),
            dash(self.slots),
            dash(self.leases),
            self.state().to_owned(),
            self.labels(),
        ]
    }

    pub(crate) fn state(&self) -> &'static str {
        match (self.draining, self.witness) {
            (Some(true), _) if self.ephemeral => "ephemeral,draining",
            _ if self.ephemeral => "ephemeral",
            (Some(true), _) => "draining",
            (_, Some(true)) => "witness",
            _ => "-",
        }
    }

    /// The labels on one line; a dash for none.
    pub(crate) fn labels(&self) -> String {
        let all = self.labels.iter().map(|(key, value)| format!("{key}={value}"));
        let all = all.collect::<Vec<_>>().join(",");
        dash(non_empty(&all))
    }

    /// An address that is no member's, or not known to be.
    pub(crate) fn stranger(address: &str, node: Option<u64>) -> Self {
        Self { node, address: address.to_owned(), ..Self::default() }
    }
}
