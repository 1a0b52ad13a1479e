//! Replaces the copies of blobs that were lost or never made.
//!
//! The log keeps naming an image's original holders. A fetch asks them first and then every other
//! node, so it finds a later copy too. A member that is down is presumed to keep what it had until it
//! is removed, so that a restart copies nothing.

use super::copies::Goal;
use super::inventory::{Care, Need, Owner, Scope};
use super::models::blocking;
use super::{Artifacts, FetchError, until};
use atelier_ports::RaftStatus;
use atelier_ports::blob_store::ShelfError;
use atelier_ports::model_store::ModelStore;
use atelier_state::job::Digest;
use atelier_state::mutants::FeatureBug;
use atelier_state::roster::NodeId;
use parking_lot::MutexGuard;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Between two checks whether a region has come back or a label has changed.
pub(crate) const CHECK_EVERY: Duration = Duration::from_secs(2);

/// Why a blob does not have its copies.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CopyError {
    #[error(transparent)]
    Fetch(#[from] FetchError),
    #[error("no other node has taken a copy{0}")]
    NotTaken(String),
}

/// The goal and the unresponsive nodes when a repair began.
type Conditions = (Goal, BTreeSet<NodeId>);

impl Artifacts {
    /// Returns how many artifacts lack a copy in a second region.
    ///
    /// Each is counted by the node that repairs it, so the cluster's figure is the sum.
    pub fn in_one_region(&self) -> u64 {
        self.exposed().len() as u64
    }

    /// Makes the missing copies of this node's blobs, and returns how many it made.
    ///
    /// Of a blob's holders, the first that responds does this.
    ///
    /// # Errors
    /// When the local store fails.
    pub async fn replace_lost(&self) -> Result<usize, ShelfError> {
        let status = self.parts.status.borrow().clone();
        if !status.follows_closely() {
            return Ok(0);
        }
        let goal = self.goal(&status);
        let mut short = self.find_short(&status, &goal).await?;
        // A model takes minutes, and must not hold up the images.
        short.sort_by_key(|(need, _)| need.file.map(|file| file.bytes));
        let (mut sent, mut takes_images) = (0, true);
        for (need, mut holders) in short {
            let (is_image, before) = (need.file.is_none(), holders.len());
            if is_image && !takes_images {
                continue;
            }
            let copied =
                self.copy_blob(&need, &status, &goal.for_care(need.care), &mut holders).await;
            if holders.len() == before {
                // If no peer takes an image now, the rest waits for the next repair.
                takes_images &= !matches!(copied, Err(CopyError::NotTaken(_)));
                continue;
            }
            sent += holders.len() - before;
            if is_image {
                self.note_regions(need.digest, &goal, &holders);
            }
            self.located.lock().insert(need.digest, holders);
        }
        Ok(sent)
    }

    /// Copies a blob from any node until `holders` meet the goal.
    pub(crate) async fn copy_blob(
        &self,
        need: &Need,
        status: &RaftStatus,
        goal: &Goal,
        holders: &mut Vec<NodeId>,
    ) -> Result<(), CopyError> {
        let is_own_turn = |holders: &[NodeId]| {
            let may_store = !goal.excluded.contains(&status.node);
            may_store && !holders.contains(&status.node) && !goal.is_met(holders)
        };
        let (mut failure, mut stored_here) = (None, None);
        if let (Some(file), Some(models)) = (need.file, &self.models) {
            failure = models.copy_to_peers(&[file].into(), goal, holders).await;
            if is_own_turn(holders) {
                stored_here = Some(models.fetch([file].into()).await.map_err(|it| it.detail));
            }
        } else {
            let bytes = self.fetch(need.digest).await?;
            self.copy(need.digest, &bytes, status, goal, holders).await;
            if is_own_turn(holders) {
                stored_here =
                    Some(self.store(need.digest, bytes).await.map_err(|it| it.to_string()));
            }
        }
        match stored_here {
            Some(Ok(())) => holders.push(status.node),
            Some(Err(error)) => failure = Some(format!("node {}: {error}", status.node)),
            None => {}
        }
        let detail = failure.map(|failure| format!(" ({failure})")).unwrap_or_default();
        if goal.is_met(holders) { Ok(()) } else { Err(CopyError::NotTaken(detail)) }
    }

    /// Lists the blobs that this node must repair, with their holders, and recounts the images in
    /// one region.
    async fn find_short(
        &self,
        status: &RaftStatus,
        goal: &Goal,
    ) -> Result<Vec<(Need, Vec<NodeId>)>, ShelfError> {
        // Read before the listing, so that an artifact which is stored meanwhile stays counted.
        let (exposed, known) = (self.exposed().clone(), self.located.lock().clone());
        let (here, mut survey) =
            (self.parts.shelf.list().await?, self.survey(Scope::All, goal).await);
        let (mut left, mut uploads) = (std::mem::take(&mut survey.left), exposed.clone());
        let state = self.state();
        let select = move || {
            let here = BTreeSet::from_iter(here.into_iter().map(|(digest, _)| digest));
            left.iter().for_each(|need| drop(uploads.remove(&need.digest)));
            let uploads = uploads.into_keys().filter(|digest| !state.is_archived(digest));
            left.extend(uploads.map(|digest| Need::image(digest, Owner::Upload, Care::Replicated)));
            let has_files = !FeatureBug::HandOverSkipsFiles.is_on();
            left.retain(|need| need.file.map_or(here.contains(&need.digest), |_| has_files));
            left
        };
        survey.left = blocking(select).await;
        let (mut short, mut located) = (Vec::new(), BTreeMap::new());
        while let Some(batch) = survey.next().await {
            for (need, confirmed) in batch {
                let (silent, mut holders) = (survey.silent_about(&need), survey.presumed(&need));
                let before = [&known, &exposed].into_iter().filter_map(|it| it.get(&need.digest));
                holders.extend(before.flatten().filter(|node| silent.contains(node)));
                let holders = Vec::from_iter(confirmed.iter().copied().chain(holders));
                if !survey.is_named(&need, &holders) {
                    located.insert(need.digest, holders.clone());
                }
                // A file that no member has may be in the bucket.
                let is_own = match confirmed.first() {
                    Some(first) => *first == status.node || need.owner == Owner::Upload,
                    None => status.is_leader && silent.is_empty(),
                };
                // The other holders of an input or a catalog do not know that it is in one region.
                let is_input = matches!(need.owner, Owner::Input(_) | Owner::Catalog(_));
                let is_own = is_own || is_input && exposed.contains_key(&need.digest);
                if is_own && !goal.for_care(need.care).is_met(&holders) {
                    short.push((need, holders));
                }
            }
        }
        *self.located.lock() = located;
        self.exposed().retain(|digest, _| !exposed.contains_key(digest));
        for (need, holders) in short.iter().filter(|(need, _)| need.file.is_none()) {
            self.note_regions(need.digest, goal, holders);
        }
        Ok(short)
    }

    /// Repairs after a change of members, labels or responsive nodes, and at every collection
    /// interval. A change of members cannot wait: the next one to leave may have the last copy.
    pub(crate) async fn run_repairs(&self) {
        let mut status = self.parts.status.clone();
        let mut known = status.borrow().clone();
        let mut conditions = Conditions::default();
        loop {
            // Votes count as well: there are no more copies than voters.
            let has_changed =
                |now: &RaftStatus| now.addresses != known.addresses || now.voters != known.voters;
            tokio::select! {
                biased;
                () = until(&mut status, has_changed) => self.verified.lock().clear(),
                () = self.regions_need_repair(&conditions) => {}
                () = self.parts.clock.sleep(self.settings.collect_every) => {}
            }
            until(&mut status, RaftStatus::follows_closely).await;
            known = status.borrow().clone();
            conditions = (self.goal(&known), self.unresponsive());
            match self.replace_lost().await {
                Ok(0) => {}
                Ok(sent) => tracing::info!(sent, "lost copies were replaced"),
                Err(error) => tracing::warn!(%error, "lost copies of artifacts were not replaced"),
            }
        }
    }

    /// Returns when a repair may achieve more across regions than the last one did.
    async fn regions_need_repair(&self, (before, unresponsive): &Conditions) {
        loop {
            self.parts.clock.sleep(CHECK_EVERY).await;
            let status = self.parts.status.borrow().clone();
            let goal = self.goal(&status);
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

    /// Records whether an artifact is in one region only.
    pub(crate) fn note_regions(&self, digest: Digest, goal: &Goal, holders: &[NodeId]) {
        match goal.lacks_region(holders) {
            true => self.exposed().insert(digest, holders.to_vec()),
            false => self.exposed().remove(&digest),
        };
    }

    pub(crate) fn unresponsive(&self) -> BTreeSet<NodeId> {
        let state = self.state();
        let mut nodes = self.peers.unresponsive(self.parts.clock.now(), &state);
        nodes.retain(|node| !state.is_ephemeral(*node));
        nodes
    }

    fn exposed(&self) -> MutexGuard<'_, BTreeMap<Digest, Vec<NodeId>>> {
        self.exposed.lock()
    }
}
