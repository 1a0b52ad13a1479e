//! JSON output for members and the cluster's status.

use std::collections::BTreeMap;

use atelier_client::{Member, Status};
use serde::Serialize;

use super::model::RolloutView;
use super::pool::PoolView;
use super::region::RegionsView;
use crate::cli::output::text::{dash, filled};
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

/// One peer: what the cluster says of it, and what it says itself.
#[derive(Debug, Serialize)]
pub(crate) struct PeerView {
    #[serde(flatten)]
    pub(crate) member: MemberView,
    pub(crate) answered: bool,
    pub(crate) why: Option<String>,
    pub(crate) term: Option<u64>,
    pub(crate) last_log_index: Option<u64>,
    pub(crate) commit_index: Option<u64>,
    pub(crate) applied_index: Option<u64>,
    pub(crate) version: Option<String>,
    pub(crate) state_digest: Option<String>,
}

#[derive(Debug, Serialize)]
pub(crate) struct MemberView {
    pub(crate) node: Option<u64>,
    pub(crate) address: String,
    pub(crate) role: Option<&'static str>,
    pub(crate) leader: bool,
    pub(crate) alive: Option<bool>,
    pub(crate) slots: Option<u32>,
    pub(crate) leases: Option<u32>,
    pub(crate) engine: Option<String>,
    pub(crate) model: Option<String>,
    matched_index: Option<u64>,
    witness: Option<bool>,
    pub(crate) draining: Option<bool>,
    pub(crate) labels: BTreeMap<String, String>,
    features: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    serves: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) ephemeral: bool,
}

#[derive(Debug, Serialize)]
pub(crate) struct VotersView {
    pub(crate) voters: usize,
    pub(crate) alive: usize,
    pub(crate) quorum: usize,
    pub(crate) tolerates: usize,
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

#[derive(Debug, Serialize)]
pub(crate) struct LostItemView {
    pub(crate) kind: String,
    pub(crate) name: String,
    pub(crate) description: String,
}

impl From<&Member> for MemberView {
    fn from(member: &Member) -> Self {
        Self {
            node: Some(member.node),
            address: member.address.clone(),
            role: Some(member.role.word()),
            leader: member.leader,
            alive: Some(member.alive),
            slots: Some(member.slots),
            leases: Some(member.leases),
            engine: filled(&member.engine),
            model: filled(&member.model),
            matched_index: member.matched_index,
            witness: Some(member.witness),
            draining: Some(member.draining),
            labels: member.labels.clone(),
            features: (member.features > 0).then_some(member.features),
            serves: member.served_model().map(str::to_owned),
            ephemeral: member.is_ephemeral(),
        }
    }
}

impl From<Voters> for VotersView {
    fn from(voters: Voters) -> Self {
        Self {
            voters: voters.total,
            alive: voters.alive,
            quorum: voters.quorum(),
            tolerates: voters.tolerates(),
        }
    }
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
        dash(filled(&all))
    }

    /// An address that is no member's, or not known to be.
    pub(crate) fn stranger(address: &str, node: Option<u64>) -> Self {
        Self {
            node,
            address: address.to_owned(),
            role: None,
            leader: false,
            alive: None,
            slots: None,
            leases: None,
            engine: None,
            model: None,
            matched_index: None,
            witness: None,
            draining: None,
            labels: BTreeMap::new(),
            features: None,
            serves: None,
            ephemeral: false,
        }
    }
}

impl PeerView {
    pub(crate) fn new(member: MemberView, status: Option<&Status>, why: Option<String>) -> Self {
        Self {
            member,
            answered: status.is_some(),
            why,
            term: status.map(|status| status.term),
            last_log_index: status.map(|status| status.last_log_index),
            commit_index: status.map(|status| status.commit_index),
            applied_index: status.map(|status| status.applied_index),
            version: status.and_then(|status| filled(&status.version)),
            state_digest: status.and_then(|status| filled(&status.state_digest)),
        }
    }
}
