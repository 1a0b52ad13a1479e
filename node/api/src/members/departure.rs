//! Makes the staying members store everything before a member is removed or replaced.

use super::Members;
use crate::error::unavailable;
use crate::messages::errors;
use atelier_artifacts::inventory::{HandOver, Owner};
use atelier_proto::metadata::{DATA_AT_RISK, HAND_OVER, HAND_OVER_ITEM};
use atelier_state::{Author, Command, Node, NodeId, SetNode, State, features};
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

/// How long a request waits for the copies before it returns their progress.
const PROGRESS_EVERY: Duration = Duration::from_secs(2);
/// How long a member counts as leaving after the deadline of the last request to remove it.
const RETRY_WITHIN: Duration = Duration::from_secs(10);
/// The unit of progress is this part of a blob, so that the transfer of a large file shows too.
const PARTS_PER_BLOB: u64 = 1_000;
/// The items that a refusal names. It must fit into a gRPC header.
const NAMED_MAX: usize = 12;

/// The members that are being removed through this node, and until when they count as such.
///
/// Of two overlapping removals, the later one sees the earlier one here. It therefore copies
/// everything to members that neither of them removes.
#[derive(Default)]
pub(crate) struct Departures {
    leaving: Mutex<BTreeMap<NodeId, Duration>>,
}

/// Marks a member as leaving until it is dropped.
pub(super) struct Departure<'a> {
    departures: &'a Departures,
    node: NodeId,
    /// Keeps the mark for the client's next request.
    expects_retry: bool,
}

impl Departures {
    fn begin(&self, node: NodeId, until: Duration) -> Departure<'_> {
        self.lock().insert(node, until);
        Departure { departures: self, node, expects_retry: false }
    }

    fn at(&self, now: Duration) -> BTreeSet<NodeId> {
        let mut leaving = self.lock();
        leaving.retain(|_, until| *until > now);
        leaving.keys().copied().collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, Duration>> {
        self.leaving.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Departure<'_> {
    fn drop(&mut self) {
        if !self.expects_retry {
            self.departures.lock().remove(&self.node);
        }
    }
}

impl Members {
    /// Marks a member as leaving. Hold the result until the membership has changed.
    pub(super) fn begin_departure(&self, node: NodeId, deadline: Duration) -> Departure<'_> {
        self.departures.begin(node, self.clock.now() + deadline + RETRY_WITHIN)
    }

    /// Returns the staying members once they store everything that the cluster needs.
    ///
    /// # Errors
    /// UNAVAILABLE with the progress while they copy; FAILED_PRECONDITION if they cannot.
    pub(super) async fn hand_over(
        &self,
        departure: &mut Departure<'_>,
        replacement: Option<NodeId>,
        author: &Author,
        deadline: Duration,
    ) -> Result<BTreeSet<NodeId>, Status> {
        let staying = self.copy_everything(departure, replacement, deadline).await?;
        // Only now, so that the node keeps working during a long copy, and after a refusal.
        if self.must_drain(departure.node) {
            self.drain(departure.node, author.clone(), deadline / 2).await?;
            return self.copy_everything(departure, replacement, deadline).await;
        }
        Ok(staying)
    }

    async fn copy_everything(
        &self,
        departure: &mut Departure<'_>,
        replacement: Option<NodeId>,
        deadline: Duration,
    ) -> Result<BTreeSet<NodeId>, Status> {
        let (leaves, within) = (departure.node, deadline / 2);
        self.replica.know_the_newest(within).await?;
        let members = self.replica.raft_status().addresses;
        if !members.contains_key(&leaves) || !may_store(&self.replica.state(), leaves) {
            return Ok(BTreeSet::new());
        }
        let staying = self.staying(leaves, within).await?;
        let awaited = replacement.filter(|node| *node != leaves && members.contains_key(node));
        if let Some(node) = awaited.filter(|_| staying.is_empty()) {
            return Err(unavailable(errors::hand_over_awaits_replacement(node), None));
        }
        let within = within.min(PROGRESS_EVERY);
        let outcome = match self.has_jobs_to_finish(leaves) {
            true => {
                self.clock.sleep(within).await;
                None
            }
            false => Some(self.artifacts.hand_over(leaves, staying.clone(), within).await),
        };
        let copying = match outcome {
            Some(HandOver::Done) => {
                // A removal through another node may have taken one of them meanwhile.
                self.replica.know_the_newest(within).await?;
                let members = self.replica.raft_status().addresses;
                if staying.iter().all(|node| members.contains_key(node)) {
                    return Ok(staying);
                }
                in_progress(leaves, 0, 0, "")
            }
            Some(HandOver::Copying { done, total, name, .. }) => {
                let total = total * PARTS_PER_BLOB;
                let done = done * PARTS_PER_BLOB + self.parts_in_transfer(&staying).await;
                in_progress(leaves, done.min(total), total, &name)
            }
            Some(HandOver::Refused { count, names, cause, .. }) => {
                return Err(refusal(leaves, count, &names, cause.as_deref()));
            }
            _ => in_progress(leaves, 0, 0, ""),
        };
        departure.expects_retry = true;
        Err(copying)
    }

    /// Whether a member can still generate an image that only it would have.
    fn must_drain(&self, node: NodeId) -> bool {
        let state = self.replica.state();
        let generates = |it: &Node| it.is_open() && it.slots > 0 && stores_results(&state, it);
        state.features() >= features::SETTINGS
            && state.node(node).is_some_and(generates)
            && self.artifacts.keeps_single_copies()
    }

    fn has_jobs_to_finish(&self, node: NodeId) -> bool {
        let state = self.replica.state();
        state.node(node).is_some_and(|it| it.draining && stores_results(&state, it))
            && state.leases_of(node).next().is_some()
            && self.artifacts.keeps_single_copies()
    }

    async fn drain(&self, node: NodeId, author: Author, within: Duration) -> Result<(), Status> {
        let (labels_set, labels_removed) = Default::default();
        let set = SetNode { node, draining: Some(true), labels_set, labels_removed, author };
        self.replica.propose(Command::SetNode(set), within, &format!("node {node}")).await.map(drop)
    }

    /// Returns how far the staying members are with the files that they are fetching.
    async fn parts_in_transfer(&self, staying: &BTreeSet<NodeId>) -> u64 {
        let Some(models) = &self.store else { return 0 };
        let transfers = join_all(staying.iter().map(|node| models.transfer_of(*node))).await;
        let parts =
            |(bytes, total): (u64, u64)| bytes.saturating_mul(PARTS_PER_BLOB).checked_div(total);
        transfers.into_iter().filter_map(parts).max().unwrap_or(0)
    }

    /// Returns the members that must store everything when one leaves.
    async fn staying(&self, leaves: NodeId, within: Duration) -> Result<BTreeSet<NodeId>, Status> {
        let opinions = self.replica.leader.opinions(within).await?;
        let (state, leaving) = (self.replica.state(), self.departures.at(self.clock.now()));
        let stays = |node: &NodeId| {
            let is_alive = opinions.get(node).is_some_and(|opinion| opinion.alive);
            let is_witness = state.node(*node).is_some_and(|it| it.witness);
            let stores = may_store(&state, *node) && !is_witness;
            is_alive && stores && *node != leaves && !leaving.contains(node)
        };
        let members = self.replica.raft_status().addresses.into_keys().filter(stays);
        Ok(prefer_undrained(members, |node| state.node(node).is_some_and(|it| it.draining)))
    }
}

/// Whether a member has ever started. A witness may have data from before it became one.
fn may_store(state: &State, node: NodeId) -> bool {
    state.node(node).is_none_or(Node::is_registered)
}

/// A drained member may be the next to leave. If all are drained, that is maintenance, which keeps
/// their disks.
fn prefer_undrained(
    members: impl Iterator<Item = NodeId>,
    is_drained: impl Fn(NodeId) -> bool,
) -> BTreeSet<NodeId> {
    let (drained, others): (BTreeSet<_>, BTreeSet<_>) = members.partition(|node| is_drained(*node));
    if others.is_empty() { drained } else { others }
}

fn in_progress(leaves: NodeId, done: u64, total: u64, item: &str) -> Status {
    let percent = (u128::from(done) * 100).checked_div(u128::from(total)).unwrap_or(0);
    let text =
        vec![errors::hand_over_in_progress(leaves, percent), errors::images_still_copying(leaves)];
    let mut status = unavailable(text, None);
    if let Ok(progress) = MetadataValue::try_from(format!("{done}/{total}")) {
        status.metadata_mut().insert(HAND_OVER, progress);
    }
    status.metadata_mut().insert_bin(HAND_OVER_ITEM, MetadataValue::from_bytes(item.as_bytes()));
    status
}

fn refusal(leaves: NodeId, count: u64, owners: &[Owner], cause: Option<&str>) -> Status {
    let names = Vec::from_iter(owners.iter().take(NAMED_MAX).map(Owner::to_string));
    let mut text = vec![errors::hand_over_incomplete(leaves, names.join(", "))];
    let unnamed = count.saturating_sub(names.len() as u64);
    text.extend((unnamed > 0).then(|| errors::hand_over_more(unnamed)));

    // Images sort after the other owners, so those that are not listed count as images.
    let is_image = |it: &&Owner| matches!(it, Owner::Input(_) | Owner::Result(_) | Owner::Upload);
    let images = count.saturating_sub(owners.iter().filter(|it| !is_image(it)).count() as u64);
    text.extend((images > 0).then(|| match cause {
        Some(_) => errors::images_only_on_node(images, leaves),
        None => errors::images_not_listed(leaves, "timeout"),
    }));
    text.push(match cause {
        Some(cause) => errors::hand_over_failed(cause),
        None => errors::hand_over_node_unresponsive(leaves),
    });
    let mut status = crate::error::status(Code::FailedPrecondition, text, None, None);
    status.metadata_mut().insert(DATA_AT_RISK, MetadataValue::from_static("1"));
    status
}

/// Whether a node's jobs leave artifacts, as those of a served model do not.
fn stores_results(state: &atelier_state::State, node: &Node) -> bool {
    node.serves.is_none() || state.pool_of(node).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drained_members_stay_only_if_there_is_no_other() {
        let members = || [1, 2, 3].map(NodeId).into_iter();
        assert_eq!(prefer_undrained(members(), |node| node.0 < 3), BTreeSet::from([NodeId(3)]));
        assert_eq!(prefer_undrained(members(), |_| true), BTreeSet::from_iter(members()));
    }

    #[test]
    fn a_member_counts_as_leaving_between_the_requests_of_one_removal() {
        let (departures, until) = (Departures::default(), Duration::from_secs(9));
        let (mut copying, refused) =
            (departures.begin(NodeId(1), until), departures.begin(NodeId(2), until));
        assert_eq!(departures.at(Duration::ZERO).len(), 2);
        copying.expects_retry = true;
        drop((copying, refused));
        assert_eq!(departures.at(Duration::ZERO), BTreeSet::from([NodeId(1)]));
        assert!(departures.at(until).is_empty(), "its client has given up");
    }

    #[test]
    fn a_removal_reports_the_codes_of_release_0_2() {
        let has = |status: &Status, code: &str| {
            crate::messages::Messages::of(status).coded().iter().any(|it| it.code == code)
        };
        let owners = [Owner::Lora("ink".to_owned()), Owner::Result(atelier_state::JobId(1))];
        let refused = refusal(NodeId(3), 2, &owners, Some("disk full"));
        assert!(has(&refused, "images_only_on_node") && refused.message().contains("least 1 "));
        assert!(has(&refusal(NodeId(3), 2, &owners, None), "images_not_listed"));
        assert!(has(&in_progress(NodeId(3), 1, 2, ""), "images_still_copying"));
        let only_a_lora = refusal(NodeId(3), 1, &owners[..1], Some("disk full"));
        assert!(!has(&only_a_lora, "images_only_on_node"));
    }

    #[test]
    fn a_refusal_names_some_items_and_counts_the_others() {
        let owners = Vec::from_iter((0..100).map(|at| Owner::Lora(format!("ink-{at}"))));
        let status = refusal(NodeId(3), 500, &owners, Some("node 2: disk full"));
        for part in ["LoRA ink-0, LoRA ink-1,", "488 more", "node 2: disk full", "--force"] {
            assert!(status.message().contains(part), "{part} in {}", status.message());
        }
        assert!(status.metadata().contains_key(DATA_AT_RISK));
    }
}
