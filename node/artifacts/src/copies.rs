//! Chooses the peers that get a copy of an artifact, and sends it to them.
//!
//! Requests are hedged: when one is overdue the next candidate is asked as well, so a node that has
//! just died costs the hedge delay instead of the whole timeout.

use super::Artifacts;
use super::owners::Transfer;
use super::peers::Candidate;
use crate::reserve::stores_no_images;
use atelier_ports::RaftStatus;
use atelier_state::State;
use atelier_state::limits::HOLDERS_MAX;
use atelier_state::mutants::{self, FeatureBug, Mutant};
use atelier_state::roster::NodeId;
use bytes::Bytes;
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::atomic::Ordering;

/// Copies that survive the loss of one machine. Below this, even unresponsive peers are waited for.
const COPIES_SAFE: usize = 2;

/// Where an artifact should be stored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Goal {
    pub(crate) copies: usize,
    /// The region of each labelled member; empty unless the labels name at least two regions.
    pub(crate) regions: BTreeMap<NodeId, String>,
    /// The witnesses. They get no copies, and those that they have do not count.
    pub(crate) excluded: BTreeSet<NodeId>,
}

impl Goal {
    pub(crate) fn new(copies: usize, status: &RaftStatus, state: &State) -> Goal {
        let (excluded, others): (BTreeSet<_>, BTreeSet<_>) =
            status.addresses.keys().partition(|node| stores_no_images(state, **node));
        let labelled = |node: &NodeId| Some((*node, state.region_of(*node)?.to_owned()));
        let mut regions: BTreeMap<_, _> = others.iter().filter_map(labelled).collect();
        if BTreeSet::from_iter(regions.values()).len() < 2 || mutants::is(Mutant::CopyInSameRegion)
        {
            regions.clear();
        }
        Goal { copies: copies.min(others.len().max(1)).min(HOLDERS_MAX), regions, excluded }
    }

    fn count(&self, holders: &[NodeId]) -> usize {
        holders.iter().filter(|node| !self.excluded.contains(node)).count()
    }

    pub(crate) fn is_met(&self, holders: &[NodeId]) -> bool {
        self.count(holders) >= self.copies && !self.lacks_region(holders)
    }

    /// Whether the loss of one region could take every copy. A node without a label may be anywhere.
    pub(crate) fn lacks_region(&self, holders: &[NodeId]) -> bool {
        !self.regions.is_empty() && self.regions_of(holders).len() < 2
    }

    fn regions_of(&self, holders: &[NodeId]) -> BTreeSet<&String> {
        holders.iter().filter_map(|node| self.regions.get(node)).collect()
    }

    fn is_safe(&self, holders: &[NodeId]) -> bool {
        self.count(holders) >= self.copies.min(COPIES_SAFE)
    }

    /// Returns the index of the first candidate that brings `holders` closer to the goal.
    pub(crate) fn next(&self, holders: &[NodeId], candidates: &[Candidate]) -> Option<usize> {
        let covered = self.regions_of(holders);
        let is_open = |it: &Candidate| !holders.contains(&it.node);
        let is_down = |it: &Candidate| it.is_unresponsive && it.has_failed;
        let adds_region = |it: &Candidate| {
            let region = self.regions.get(&it.node);
            covered.len() < 2 && !is_down(it) && region.is_some_and(|it| !covered.contains(it))
        };
        let adds_copy = |it: &Candidate| {
            self.count(holders) < self.copies
                && is_open(it)
                && !(is_down(it) && self.is_safe(holders))
        };
        candidates.iter().position(adds_region).or_else(|| candidates.iter().position(adds_copy))
    }
}

impl Artifacts {
    /// Whether these holders are as many, and in as many regions, as an image should have.
    pub fn has_enough_copies(&self, holders: &[NodeId]) -> bool {
        let status = self.parts.status.borrow().clone();
        self.goal(&status).is_met(holders)
    }

    pub(crate) fn goal(&self, status: &RaftStatus) -> Goal {
        let mut copies = self.settings.copies;
        if FeatureBug::CopiesCountVoters.is_on() {
            copies = copies.min(status.voters.len().max(1));
        }
        Goal::new(copies, status, &self.state())
    }

    /// Sends copies until the goal is met or no candidate is left, and adds each to `holders`.
    ///
    /// It also returns at `deadline`, but not before there is a holder.
    pub(crate) async fn copy(
        &self,
        transfer: &Transfer,
        bytes: &Bytes,
        status: &RaftStatus,
        goal: &Goal,
        holders: &mut Vec<NodeId>,
        deadline: impl Future<Output = ()>,
    ) {
        let mut deadline = pin!(deadline);
        let turn = self.rotation.fetch_add(1, Ordering::Relaxed);
        let mut candidates = self.candidates_for_copies(status, turn);
        candidates.retain(|it| !goal.excluded.contains(&it.node));
        let mut requests = FuturesUnordered::new();
        // Of the requests in flight, those that are expected to succeed and those that are late.
        let (mut expected, mut overdue) = (Vec::<Candidate>::new(), Vec::<Candidate>::new());
        while !goal.is_met(holders) {
            let mut assumed = holders.clone();
            assumed.extend(expected.iter().map(|it| it.node));
            if let Some(index) = goal.next(&assumed, &candidates) {
                let to = candidates.remove(index);
                expected.push(to.clone());
                requests.push(async move { (to.node, self.send(&to, transfer, bytes).await) });
                continue;
            }
            // While a site is down, waiting for it would slow every job.
            let is_awaited = |it: &Candidate| {
                !it.is_unresponsive
                    || holders.is_empty()
                    || !goal.is_safe(holders) && !it.has_failed
            };
            if expected.is_empty() && !overdue.iter().any(is_awaited) {
                break;
            }
            let hedge = self.parts.clock.sleep(self.hedge_delay(bytes.len() as u64));
            tokio::select! {
                biased;
                Some((node, sent)) = requests.next() => {
                    expected.retain(|it| it.node != node);
                    overdue.retain(|it| it.node != node);
                    match sent {
                        Ok(()) => holders.push(node),
                        Err(error) => self.note_failure(node, "copy", &error),
                    }
                }
                () = &mut deadline, if !holders.is_empty() => break,
                () = hedge => overdue.append(&mut expected),
            }
        }
        for candidate in overdue {
            self.peers.note_failure(self.parts.clock.now(), candidate.node);
        }
    }

    /// Lists the other members that store images: voters, then learners, and last those that may not
    /// respond. Each `turn` starts at another one, so that copies spread.
    pub(crate) fn candidates_for_copies(&self, status: &RaftStatus, turn: usize) -> Vec<Candidate> {
        let state = self.state();
        let stores = |node: &NodeId| !stores_no_images(&state, *node);
        let mut nodes = Vec::new();
        for group in [&status.voters, &status.learners] {
            let others = group.iter().filter(|node| **node != status.node && stores(node));
            let others: Vec<NodeId> = others.copied().collect();
            nodes.extend((0..others.len()).map(|place| others[(place + turn) % others.len()]));
        }
        self.peers.rank(self.parts.clock.now(), (status, &state), nodes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes 1 and 2 are in the north, 3 is in the south, and 4 has no label.
    fn goal(copies: usize) -> Goal {
        let regions = [(1, "north"), (2, "north"), (3, "south")];
        let regions = regions.map(|(id, name)| (NodeId(id), name.to_owned())).into();
        Goal { copies, regions, ..Goal::default() }
    }

    fn next(goal: &Goal, holders: &[u64], down: &[u64]) -> Option<u64> {
        let candidate = |id| Candidate {
            node: NodeId(id),
            address: String::new(),
            is_witness: false,
            is_unresponsive: down.contains(&id),
            has_failed: down.contains(&id),
        };
        let candidates = [2, 4, 3].map(candidate);
        let holders: Vec<NodeId> = holders.iter().copied().map(NodeId).collect();
        goal.next(&holders, &candidates).map(|index| candidates[index].node.0)
    }

    #[test]
    fn another_region_comes_first_whatever_the_number_of_copies() {
        assert_eq!(next(&goal(2), &[1], &[]), Some(3));
        assert_eq!(next(&goal(1), &[1], &[]), Some(3));
        assert_eq!(next(&goal(2), &[1, 2, 4], &[]), Some(3));
        assert_eq!(next(&goal(2), &[1, 3], &[]), None);
        assert_eq!(next(&goal(3), &[1, 3], &[]), Some(2));
    }

    #[test]
    fn a_node_that_is_down_is_asked_only_for_the_second_copy() {
        assert_eq!(next(&goal(2), &[1], &[3]), Some(2));
        assert_eq!(next(&goal(4), &[1, 2, 4], &[3]), None);
        assert_eq!(next(&goal(2), &[1], &[2, 3, 4]), Some(2));
    }
}
