//! Asks the leader which members are alive.

use super::Replica;
use crate::convert::MemberLiveness;
use crate::members::Roster;
use atelier_state::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The CLI takes a node for down if its status takes 2 s.
const PROBED_WAIT_MAX: Duration = Duration::from_millis(1_500);

impl Replica {
    /// Returns the live nodes; only this one if no leader responds.
    pub(crate) async fn presumed_alive(&self) -> BTreeSet<NodeId> {
        let opinions = self.opinions().await;
        opinions.into_iter().filter_map(|(node, it)| it.alive.then_some(node)).collect()
    }

    /// Returns what the leader knows of each member; without a leader, only that this node is alive.
    pub(crate) async fn opinions(&self) -> BTreeMap<NodeId, MemberLiveness> {
        self.opinions_of(Roster::All).await
    }

    pub(crate) async fn opinions_of(&self, roster: Roster) -> BTreeMap<NodeId, MemberLiveness> {
        self.opinions_within(roster, self.opinions_max).await
    }

    /// As [`Replica::opinions_of`], but soon enough for a client that probes this node's status.
    pub(crate) async fn prompt_opinions_of(
        &self,
        roster: Roster,
    ) -> BTreeMap<NodeId, MemberLiveness> {
        self.opinions_within(roster, self.opinions_max.min(PROBED_WAIT_MAX)).await
    }

    async fn opinions_within(
        &self,
        roster: Roster,
        within: Duration,
    ) -> BTreeMap<NodeId, MemberLiveness> {
        let own = || {
            BTreeMap::from([(
                self.raft_status().node,
                MemberLiveness {
                    alive: true,
                    features: self.leader.liveness.own_features(),
                    ..MemberLiveness::default()
                },
            )])
        };
        self.leader.opinions_of(roster, within).await.unwrap_or_else(|_| own())
    }
}
