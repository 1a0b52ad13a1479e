//! Makes the staying nodes hold every needed blob before a member is removed.
//!
//! One copy is enough here. Repair makes the others as soon as the membership has changed.

use super::copies::Goal;
use super::inventory::{NAMES_MAX, Need, Owner};
use super::repair::CopyError;
use super::reserve::stores_no_images;
use super::{Artifacts, FetchError};
use atelier_ports::blob_store::ShelfError;
use atelier_ports::tasks;
use atelier_state::mutants::FeatureBug;
use atelier_state::roster::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Blobs arrive during a long copy, so a pass that has copied any is followed by another.
const PASSES_MAX: usize = 4;
/// Images that a member reads for one request.
const VERIFIED_AT_ONCE: usize = 32;
/// An outcome that nobody has fetched is outdated after this time.
const OUTCOME_KEPT: Duration = Duration::from_secs(10);

/// How far a hand-over is.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum HandOver {
    /// The staying nodes hold everything that the leaving one may have.
    Done,
    /// It continues in the background.
    Copying {
        /// The blobs that have been verified, or in the next phase copied.
        done: u64,
        /// The blobs of this phase.
        total: u64,
        /// What is being copied; empty while the members are asked.
        name: String,
    },
    /// The removal would lose data.
    Refused {
        /// The owners that would lose a blob.
        count: u64,
        /// The first 100 of them.
        names: Vec<Owner>,
        /// Why a copy failed; `None` if the leaving node does not respond.
        cause: Option<String>,
    },
}

/// The hand-over of each leaving node: who stays, and its progress. Dropping an entry ends its task.
pub(crate) type HandOvers = BTreeMap<NodeId, (BTreeSet<NodeId>, watch::Receiver<HandOver>)>;

impl Artifacts {
    /// Starts or joins a hand-over, and returns its outcome, or its progress after `within`.
    pub async fn hand_over(
        self: &Arc<Self>,
        leaves: NodeId,
        staying: BTreeSet<NodeId>,
        within: Duration,
    ) -> HandOver {
        let mut progress = self.join_hand_over(leaves, staying);
        let has_ended = |it: &HandOver| !matches!(it, HandOver::Copying { .. });
        self.parts.clock.timeout(within, progress.wait_for(has_ended)).await;

        let now = progress.borrow().clone();
        self.hand_overs
            .lock()
            .retain(|_, (_, it)| !(has_ended(&now) && it.same_channel(&progress)));
        now
    }

    /// Whether a new image stays on the node that made it, which must then finish its jobs before a
    /// hand-over.
    pub fn keeps_single_copies(&self) -> bool {
        let status = self.parts.status.borrow().clone();
        let goal = self.goal(&status);
        goal.copies == 1 && goal.regions.is_empty()
    }

    fn join_hand_over(
        self: &Arc<Self>,
        leaves: NodeId,
        staying: BTreeSet<NodeId>,
    ) -> watch::Receiver<HandOver> {
        let mut running = self.hand_overs.lock();
        running.retain(|_, (_, progress)| progress.has_changed().is_ok());
        if let Some((_, progress)) = running.get(&leaves).filter(|(stay, _)| *stay == staying) {
            return progress.clone();
        }
        let checking = HandOver::Copying { done: 0, total: 0, name: String::new() };
        let (this, (sender, progress)) = (self.clone(), watch::channel(checking));
        running.insert(leaves, (staying.clone(), progress.clone()));
        tasks::spawn(async move {
            let work = async {
                let outcome = this.copy_to_staying(leaves, &staying, &sender).await;
                sender.send_replace(outcome);
                this.parts.clock.sleep(OUTCOME_KEPT).await;
            };
            tokio::select! {
                biased;
                () = sender.closed() => {}
                () = work => {}
            }
        });
        progress
    }

    /// Hands over for this node, as older members request it. Returns how many owners would lose a
    /// blob.
    ///
    /// # Errors
    /// None: a store that fails counts as holding what no other node has.
    pub async fn entrust(&self, staying: &BTreeSet<NodeId>) -> Result<usize, ShelfError> {
        let (node, progress) =
            (self.parts.status.borrow().node, watch::Sender::new(HandOver::Done));
        match self.copy_to_staying(node, staying, &progress).await {
            HandOver::Refused { count, .. } => Ok(count as usize),
            _ => Ok(0),
        }
    }

    /// Lists the blobs that only the leaving node may have, with their holders.
    async fn find_at_risk(
        &self,
        leaves: NodeId,
        goal: &Goal,
        progress: &watch::Sender<HandOver>,
    ) -> Vec<(Need, Vec<NodeId>)> {
        // A witness has images only from before it became one.
        let is_likely_holder = !stores_no_images(&self.state(), leaves);
        let two = Goal { copies: 2, ..goal.clone() };
        let (mut survey, mut at_risk) = (self.survey(None, &two).await, Vec::new());
        survey.left.retain(|it| it.file.is_none() || !FeatureBug::HandOverSkipsFiles.is_on());
        let mut last_copies = BTreeMap::<NodeId, Vec<Need>>::new();
        while let Some(batch) = survey.next().await {
            for (need, holders) in batch {
                let is_held = holders.contains(&leaves);
                let may_hold = is_likely_holder && survey.silent_about(&need).contains(&leaves);
                match holders.iter().find(|node| !goal.excluded.contains(node)).copied() {
                    None if is_held || may_hold => at_risk.push((need, holders)),
                    Some(node) if is_held && need.file.is_none() && !two.is_met(&holders) => {
                        last_copies.entry(node).or_default().push(need);
                    }
                    _ => {}
                }
            }
        }
        // An image that will have one copy is read there, while an intact one can still be had.
        let (mut done, total) = (0, last_copies.values().map(|it| it.len() as u64).sum());
        for (node, mut needs) in last_copies {
            needs.retain(|need| !self.verified.lock().contains(&(node, need.digest)));
            for batch in needs.chunks(VERIFIED_AT_ONCE) {
                progress.send_replace(HandOver::Copying { done, total, name: String::new() });
                let digests = Vec::from_iter(batch.iter().map(|need| need.digest));
                let intact = self.intact_on(node, &digests).await;
                let damaged = batch.iter().filter(|need| !intact.contains(&need.digest));
                at_risk.extend(damaged.map(|need| (need.clone(), vec![leaves])));
                self.verified.lock().extend(intact.into_iter().map(|digest| (node, digest)));
                done += batch.len() as u64;
            }
        }
        at_risk
    }

    async fn copy_to_staying(
        &self,
        leaves: NodeId,
        staying: &BTreeSet<NodeId>,
        progress: &watch::Sender<HandOver>,
    ) -> HandOver {
        let (mut done, mut lost, mut cause) = (0, BTreeSet::new(), None);
        for _ in 0..PASSES_MAX {
            let status = self.parts.status.borrow().clone();
            let mut excluded = self.goal(&status).excluded;
            let members = status.addresses.keys().chain([&status.node]);
            excluded.extend(members.filter(|node| **node == leaves || !staying.contains(node)));
            let goal = Goal { copies: 1, excluded, ..Goal::default() };
            let at_risk = self.find_at_risk(leaves, &goal, progress).await;
            let (before, total, mut is_unreachable) = (done, done + at_risk.len() as u64, false);
            for (need, mut holders) in at_risk {
                let (name, is_confirmed) = (need.owner.to_string(), !holders.is_empty());
                progress.send_replace(HandOver::Copying { done, total, name });
                // Each try would wait for the same silent node.
                if is_unreachable && !is_confirmed {
                    lost.insert(need.owner);
                    continue;
                }
                match self.copy_blob(&need, &status, &goal, &mut holders).await {
                    Ok(()) => done += 1,
                    // Every node has answered, so it is lost or collected already.
                    Err(CopyError::Fetch(FetchError::NotFound(_)))
                        if !is_confirmed || need.has_lapsed(&self.state()) => {}
                    Err(error) => {
                        is_unreachable |= !is_confirmed && matches!(error, CopyError::Fetch(_));
                        cause = cause.or(is_confirmed.then(|| error.to_string()));
                        lost.insert(need.owner);
                    }
                }
            }
            if done == before || !lost.is_empty() {
                break;
            }
        }
        let (count, names) = (lost.len() as u64, lost.into_iter().take(NAMES_MAX).collect());
        if count == 0 { HandOver::Done } else { HandOver::Refused { count, names, cause } }
    }
}
