//! Asks the permanent members which of the needed blobs they have, a batch at a time.
//!
//! The holders that the log names are asked first, and the others only about what is then short of
//! copies. A healthy cluster so checks each copy once, whatever its size.

use super::service::DIGESTS_MAX;
use super::{Care, Need, Owner, needs};
use crate::Artifacts;
use crate::copies::Goal;
use crate::models::blocking;
use atelier_state::limits::HOLDERS_MAX;
use atelier_state::{Digest, NodeId, State};
use futures_util::future::join_all;
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

/// A survey in progress.
pub(crate) struct Survey<'a> {
    artifacts: &'a Artifacts,
    goal: &'a Goal,
    /// For one request.
    pub(crate) timeout: Duration,
    /// Files before images.
    pub(crate) left: VecDeque<Need>,
    members: BTreeSet<NodeId>,
    /// The members that have not answered about images, and about files. They are not asked again.
    silent: [BTreeSet<NodeId>; 2],
}

impl Artifacts {
    /// Prepares a survey of what a permanent node must hold: of everything, or `only` of the
    /// registry and some other owners.
    pub(crate) async fn survey<'a>(
        &'a self,
        only: Option<BTreeSet<Owner>>,
        goal: &'a Goal,
    ) -> Survey<'a> {
        let (state, status) = (self.state(), self.parts.status.borrow().clone());
        let members: BTreeSet<_> = status.addresses.keys().copied().chain([status.node]).collect();
        let mut silent = &self.unresponsive() & &members;
        silent.remove(&status.node);
        let has_files = self.models.is_some();
        let walk = move || {
            let mut seen = BTreeSet::new();
            let is_wanted = |need: &Need| {
                let is_file = need.file.is_some();
                // Each name in the registry gets its own answer, even if it shares a file.
                (need.care >= Care::Held && (has_files || !is_file))
                    && (seen.insert((is_file, need.digest)) || need.owner.is_registered())
            };
            let mut left: Vec<Need> = match &only {
                Some(owners) => needs::of_owners(&state, owners).filter(is_wanted).collect(),
                None => needs(&state).filter(is_wanted).collect(),
            };
            left.sort_by_key(|need| need.file.is_none());
            left.into()
        };
        let (left, silent) = (blocking(walk).await, [silent.clone(), silent]);
        Survey { artifacts: self, goal, timeout: self.settings.call, left, members, silent }
    }
}

impl Survey<'_> {
    /// Returns the next needs, each with the members that have confirmed it: in the log's order, and
    /// then by id. An image that has all its copies may have more holders.
    pub(crate) async fn next(&mut self) -> Option<Vec<(Need, Vec<NodeId>)>> {
        let is_file = self.left.front()?.file.is_some();
        let alike =
            self.left.iter().take(DIGESTS_MAX).take_while(|it| it.file.is_some() == is_file);
        let count = alike.count();
        let mut batch: Vec<_> = self.left.drain(..count).map(|need| (need, Vec::new())).collect();
        let (state, goal) = (self.artifacts.state(), self.goal);
        let is_likely = |need: &Need, node| is_file || named(&state, need.digest).contains(&node);
        self.ask(&mut batch, |need, _, node| is_likely(need, node)).await;
        self.ask(&mut batch, |need, holders, node| !goal.is_met(holders) && !is_likely(need, node))
            .await;
        for (need, holders) in &mut batch {
            let named = named(&state, need.digest);
            holders.sort_by_key(|node| (named.iter().take_while(|it| *it != node).count(), *node));
        }
        let state = self.artifacts.state();
        batch.retain(|(need, holders)| !holders.is_empty() || !need.has_lapsed(&state));
        Some(batch)
    }

    async fn ask(
        &mut self,
        batch: &mut [(Need, Vec<NodeId>)],
        is_asked: impl Fn(&Need, &[NodeId], NodeId) -> bool,
    ) {
        let store = usize::from(batch[0].0.file.is_some());
        let mut questions = Vec::new();
        for node in self.members.difference(&self.silent[store]) {
            let asked = (0..batch.len()).filter(|at| is_asked(&batch[*at].0, &batch[*at].1, *node));
            let asked: Vec<usize> = asked.collect();
            let needs = Vec::from_iter(asked.iter().map(|at| batch[*at].0.clone()));
            let (artifacts, node, timeout) = (self.artifacts, *node, self.timeout);
            questions
                .push(async move { (node, asked, artifacts.holds(node, &needs, timeout).await) });
        }
        for (node, asked, answer) in join_all(questions).await {
            self.silent[store].extend(answer.is_none().then_some(node));
            for (at, is_held) in asked.into_iter().zip(answer.unwrap_or_default()) {
                batch[at].1.extend(is_held.then_some(node));
            }
        }
    }

    /// Returns the members that may have a blob without having said so.
    pub(crate) fn silent_about(&self, need: &Need) -> &BTreeSet<NodeId> {
        &self.silent[usize::from(need.file.is_some())]
    }

    /// Returns the members that have left any question unanswered.
    pub(crate) fn silent(&self) -> BTreeSet<NodeId> {
        &self.silent[0] | &self.silent[1]
    }

    /// Returns the silent members that the log names as holders.
    pub(crate) fn presumed(&self, need: &Need) -> BTreeSet<NodeId> {
        &BTreeSet::from_iter(named(&self.artifacts.state(), need.digest)) & self.silent_about(need)
    }

    /// Whether the log names all of these holders.
    pub(crate) fn is_named(&self, need: &Need, holders: &[NodeId]) -> bool {
        let named = named(&self.artifacts.state(), need.digest);
        holders.iter().all(|node| named.contains(node))
    }
}

fn named(state: &State, digest: Digest) -> Vec<NodeId> {
    state.artifact_refs(&digest).take(HOLDERS_MAX).flat_map(|it| &it.holders).copied().collect()
}
