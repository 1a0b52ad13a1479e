//! Replaces the copies of artifacts that were lost or never made.
//!
//! The log keeps naming the original holders. A fetch asks them first and then every other node, so
//! it finds a later copy too.

use super::copies::Goal;
use super::{Artifacts, until};
use atelier_ports::RaftStatus;
use atelier_ports::blob_store::ShelfError;
use atelier_ports::tasks;
use atelier_state::LogIndex;
use atelier_state::job::{ArtifactRef, Digest};
use atelier_state::limits::HOLDERS_MAX;
use atelier_state::roster::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{MutexGuard, PoisonError};
use std::time::Duration;

/// Between two checks whether a region has come back or a label has changed.
const CHECK_EVERY: Duration = Duration::from_secs(2);

/// The goal and the unresponsive nodes when a repair began.
type Conditions = (Goal, BTreeSet<NodeId>);

impl Artifacts {
    /// Returns how many artifacts lack a copy in a second region.
    ///
    /// Each is counted by the node that repairs it, so the cluster's figure is the sum.
    pub fn in_one_region(&self) -> u64 {
        self.exposed().len() as u64
    }

    /// Sends the missing copies of this node's artifacts, and returns how many it sent.
    ///
    /// Of an artifact's holders, the first that responds does this.
    ///
    /// # Errors
    /// When the local store fails.
    pub async fn replace_lost(&self) -> Result<usize, ShelfError> {
        let status = self.parts.status.borrow().clone();
        if !status.follows_closely() {
            return Ok(0);
        }
        let goal = self.goal(&status);
        let mut sent = 0;
        for (digest, mut holders) in self.find_short(&status, &goal).await? {
            let bytes = match self.parts.shelf.get(digest).await {
                Ok(Some(bytes)) => bytes,
                Ok(None) | Err(ShelfError::Corrupt(_)) => continue,
                Err(error) => return Err(error),
            };
            let before = holders.len();
            self.copy(digest, &bytes, &status, &goal, &mut holders).await;
            if holders.len() == before {
                // No peer takes a copy now, so the rest waits for the next repair.
                break;
            }
            sent += holders.len() - before;
            self.replaced().entry(digest).or_default().extend(&holders[before..]);
            self.note_regions(digest, &goal, &holders);
        }
        Ok(sent)
    }

    /// Lists the artifacts that this node must repair, with their holders, and recounts those in one
    /// region.
    async fn find_short(
        &self,
        status: &RaftStatus,
        goal: &Goal,
    ) -> Result<Vec<(Digest, Vec<NodeId>)>, ShelfError> {
        // Read before the listing, so that an artifact which is stored meanwhile stays counted.
        let exposed = self.exposed().clone();
        let here = self.parts.shelf.list().await?;
        let index = move || BTreeSet::from_iter(here.into_iter().map(|(digest, _)| digest));
        let here = tasks::blocking(index).await.expect("a walk does not panic");
        self.replaced().retain(|digest, _| here.contains(digest));
        let inputs = self.inputs_among(here.clone()).await;
        self.locate(&Vec::from_iter(inputs.iter().copied()), status).await;
        self.exposed().retain(|digest, _| !exposed.contains_key(digest));
        let unresponsive = self.unresponsive();
        let mut short = Vec::new();
        for digest in here {
            tokio::task::coop::consume_budget().await;
            let holders = match inputs.contains(&digest) {
                true => Some(self.located(digest, status)),
                false if self.is_archived(digest) => None,
                // An upload has no job yet.
                false => self.holders(digest, status).or_else(|| exposed.get(&digest).cloned()),
            };
            let Some(mut holders) = holders else { continue };
            if holders.is_empty() {
                // Every named holder has left, and this node does not know of other later copies.
                holders.push(status.node);
            }
            let responds = |node: &&NodeId| **node == status.node || !unresponsive.contains(node);
            if !goal.is_met(&holders) && holders.iter().find(responds) == Some(&status.node) {
                self.note_regions(digest, goal, &holders);
                short.push((digest, holders));
            }
        }
        Ok(short)
    }

    /// Repairs after a change of members, labels or responsive nodes, and at every collection
    /// interval. A change of members cannot wait: the next one to leave may have the last copy.
    pub(crate) async fn run_repairs(&self) {
        let mut status = self.parts.status.clone();
        let mut known = status.borrow().clone();
        let mut conditions = Conditions::default();
        let mut checked = self.parts.view.borrow().applied;
        loop {
            // One that has left by the next change is no longer in the state.
            let ephemeral = self.parts.view.borrow().state.fleet().ephemeral.clone();
            // Votes count as well: there are no more copies than voters.
            let has_changed = |now: &RaftStatus| {
                let is_permanent = |(node, _): &(&NodeId, &String)| {
                    !ephemeral.contains_key(node)
                        && !self.parts.view.borrow().state.is_ephemeral(**node)
                };
                let (now_at, known_at) = (now.addresses.iter(), known.addresses.iter());
                now_at.filter(is_permanent).ne(known_at.filter(is_permanent))
                    || now.voters != known.voters
            };
            tokio::select! {
                biased;
                () = until(&mut status, has_changed) => {}
                () = self.regions_need_repair(&conditions, &mut checked) => {}
                () = self.parts.clock.sleep(self.settings.collect_every) => {}
            }
            until(&mut status, RaftStatus::follows_closely).await;
            known = status.borrow().clone();
            conditions = (self.goal(&known), self.unresponsive());
            match self.replace_lost().await {
                Ok(0) => {}
                Ok(sent) => tracing::info!(sent, "lost copies of artifacts were replaced"),
                Err(error) => tracing::warn!(%error, "lost copies of artifacts were not replaced"),
            }
        }
    }

    /// Returns when a repair may achieve more across regions than the last one did.
    async fn regions_need_repair(
        &self,
        (before, unresponsive): &Conditions,
        checked: &mut LogIndex,
    ) {
        loop {
            self.parts.clock.sleep(CHECK_EVERY).await;
            let status = self.parts.status.borrow().clone();
            let goal = self.goal(&status);
            self.note_new_results(checked, &status, &goal);
            let mut candidates = self.candidates_for_copies(&status, 0);
            candidates.retain(|it| !it.is_unresponsive && !it.has_failed);
            let has_target = |holders: &Vec<NodeId>| goal.next(holders, &candidates).is_some();
            if goal.regions != before.regions
                || (!goal.regions.is_empty() && self.unresponsive() != *unresponsive)
                || self.exposed().values().next().is_some_and(has_target)
            {
                return;
            }
        }
    }

    /// Takes charge of the results since `checked` that an ephemeral worker has left in this region only.
    fn note_new_results(&self, checked: &mut LogIndex, status: &RaftStatus, goal: &Goal) {
        let state = self.parts.view.borrow().state.clone();
        let since = std::mem::replace(checked, state.applied());
        let jobs = state.succeeded().rev().take_while(|(_, job)| job.finished > since);
        for (_, job) in jobs.filter(|(_, job)| job.last_node != Some(status.node)) {
            let own = job.artifacts.iter().filter(|it| it.holders[0] == status.node);
            for ArtifactRef { digest, .. } in own.filter(|it| goal.lacks_region(&it.holders)) {
                self.note_regions(
                    *digest,
                    goal,
                    &self.holders(*digest, status).unwrap_or_default(),
                );
            }
        }
    }

    /// Records whether an artifact is in one region only.
    pub(crate) fn note_regions(&self, digest: Digest, goal: &Goal, holders: &[NodeId]) {
        match goal.lacks_region(holders) {
            true => self.exposed().insert(digest, holders.to_vec()),
            false => self.exposed().remove(&digest),
        };
    }

    /// Returns the members that hold an artifact, in the order in which its jobs name them; `None`
    /// if no job does.
    pub(crate) fn holders(&self, digest: Digest, status: &RaftStatus) -> Option<Vec<NodeId>> {
        let state = self.parts.view.borrow().state.clone();
        state.artifact_holders(&digest)?;
        let named = state.artifact_refs(&digest).take(HOLDERS_MAX).flat_map(|a| &a.holders);
        let replaced = self.replaced().get(&digest).cloned().unwrap_or_default();
        let mut holders = Vec::new();
        for node in named.chain(&replaced) {
            if status.addresses.contains_key(node) && !holders.contains(node) {
                holders.push(*node);
            }
        }
        Some(holders)
    }

    /// Returns this node and the members that it has found or given an artifact, by id.
    pub(crate) fn located(&self, digest: Digest, status: &RaftStatus) -> Vec<NodeId> {
        let mut holders = self.replaced().get(&digest).cloned().unwrap_or_default();
        holders.retain(|node| status.addresses.contains_key(node));
        holders.insert(status.node);
        holders.into_iter().collect()
    }

    /// Returns those of some artifacts that a job has as its input image or mask.
    pub(crate) async fn inputs_among(&self, mut digests: BTreeSet<Digest>) -> BTreeSet<Digest> {
        let others = self.without_inputs(digests.clone()).await;
        let select = move || {
            digests.retain(|digest| !others.contains(digest));
            digests
        };
        tasks::blocking(select).await.expect("a walk does not panic")
    }

    fn unresponsive(&self) -> BTreeSet<NodeId> {
        let state = self.parts.view.borrow().state.clone();
        let mut nodes = self.peers.unresponsive(self.parts.clock.now(), &state);
        nodes.retain(|node| !state.is_ephemeral(*node));
        nodes
    }

    pub(crate) fn replaced(&self) -> MutexGuard<'_, BTreeMap<Digest, BTreeSet<NodeId>>> {
        self.replaced.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn exposed(&self) -> MutexGuard<'_, BTreeMap<Digest, Vec<NodeId>>> {
        self.exposed.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
