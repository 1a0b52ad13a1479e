//! Replaces the copies of blobs that were lost or never made.
//!
//! The log keeps naming an image's original holders. A fetch asks them first and then every other
//! node, so it finds a later copy too. A member that is down is presumed to keep what it had until it
//! is removed, so that a restart copies nothing.

mod lanes;
mod schedule;

use super::copies::Goal;
use super::fetch::Fetched;
use super::inventory::{Care, Need, Owner};
use super::models::blocking;
use super::owners::{FileOwner, Holder, decoded};
use super::{Artifacts, FetchError};
use atelier_ports::RaftStatus;
use atelier_ports::blob_store::ShelfError;
use atelier_ports::model_store::ModelStore;
use atelier_state::job::Digest;
use atelier_state::mutants::FeatureBug;
use atelier_state::roster::NodeId;
use futures_util::future::join_all;
use parking_lot::MutexGuard;
use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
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

/// A blob that lacks a copy, and its holders.
type Short = (Need, Vec<NodeId>);

impl Artifacts {
    /// Returns how many artifacts lack a copy in a second region.
    ///
    /// Each is counted by the node that repairs it, so the cluster's figure is the sum.
    pub fn in_one_region(&self) -> u64 {
        let status = self.parts.status.borrow().clone();
        let goal = self.goal(&status);
        let counts =
            |holders: &&Vec<NodeId>| goal.lacks_region(holders) && holders.contains(&status.node);
        self.exposed().values().filter(counts).count() as u64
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

        let short = self.find_short(&status, &self.goal(&status)).await?;
        let lanes = self.sort_into_lanes(short).await.into_values();
        Ok(join_all(lanes.map(|blobs| self.repair_lane(blobs))).await.into_iter().sum())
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
            let not_taken = |error: ShelfError| CopyError::NotTaken(format!(" ({error})"));
            let mut owners = self.owners_for(need).await.map_err(not_taken)?;
            let Fetched { bytes, owners: recorded } = self.fetch_with_owners(need.digest).await?;
            owners.extend(recorded);
            let transfer = self.begin_copy(need.digest, owners).await.map_err(not_taken)?;
            self.copy(&transfer, &bytes, status, goal, holders, pending()).await;
            if is_own_turn(holders) {
                stored_here = Some(self.store(&transfer, bytes).await.map_err(|it| it.to_string()));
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

    /// Returns a blob's recorded owners, and the job that needs it. So the copy of an earlier
    /// release's file has an owner too.
    async fn owners_for(&self, need: &Need) -> Result<Vec<FileOwner>, ShelfError> {
        let mut owners = Vec::from_iter(decoded(&self.records_for_copy(need.digest).await?));
        let state = self.state();
        let job = need.owner.job().and_then(|job| state.job(job));
        owners.extend(job.map(|job| FileOwner::of_job(job, Holder::Job(job.id(), job.accepted))));
        Ok(owners)
    }

    /// Lists the blobs that this node must repair, with their holders, and recounts the images that
    /// lack a copy.
    async fn find_short(&self, status: &RaftStatus, goal: &Goal) -> Result<Vec<Short>, ShelfError> {
        // Read before the listing, so that an artifact which is stored meanwhile stays counted.
        let (exposed, known) = (self.exposed().clone(), self.located.lock().clone());
        let (here, mut survey) = (self.parts.shelf.list().await?, self.survey(None, goal).await);
        let (mut left, mut uploads) = (std::mem::take(&mut survey.left), exposed.clone());
        let state = self.state();
        let all_respond = self.unresponsive().is_empty();
        let select = move || {
            let mut here = BTreeSet::from_iter(here.into_iter().map(|(digest, _)| digest));
            // What this node has only passed on is left to its holders if a member is down, because
            // they check their blobs when it returns.
            here.extend(uploads.keys().filter(|_| all_respond));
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
                    None => need.file.is_some() && status.is_leader && silent.is_empty(),
                };
                // The holders of an input, a catalog or what was passed on do not know what it lacks.
                let is_input = matches!(need.owner, Owner::Input(_) | Owner::Catalog(_));
                let is_unnoticed =
                    !confirmed.is_empty() && (is_input || !confirmed.contains(&status.node));
                let is_own = is_own || is_unnoticed && exposed.contains_key(&need.digest);
                if is_own && !goal.for_care(need.care).is_met(&holders) {
                    short.push((need, holders));
                }
            }
        }
        *self.located.lock() = located;
        self.exposed().retain(|digest, _| !exposed.contains_key(digest));
        for (need, holders) in short.iter().filter(|(need, _)| need.file.is_none()) {
            self.note_holders(need.digest, goal, holders);
        }
        Ok(short)
    }

    /// Records whether an artifact lacks a copy or a region.
    pub(crate) fn note_holders(&self, digest: Digest, goal: &Goal, holders: &[NodeId]) {
        match goal.is_met(holders) {
            true => self.exposed().remove(&digest),
            false => self.exposed().insert(digest, holders.to_vec()),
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
