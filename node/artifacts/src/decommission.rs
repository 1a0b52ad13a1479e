//! Copies the artifacts that only this node holds to other nodes before it is decommissioned.

use super::Artifacts;
use super::copies::Goal;
use atelier_engine::text_to_image::pictures_of;
use atelier_ports::blob_store::ShelfError;
use atelier_ports::tasks;
use atelier_state::Job;
use atelier_state::job::Digest;
use atelier_state::roster::NodeId;
use std::collections::BTreeSet;

/// This peer and another one; those who stay see to further copies.
const COPIES: usize = 2;

impl Artifacts {
    /// Sends to another member whatever lies here and, as far as is known, at none of those who stay: results, and what
    /// unfinished jobs begin from. Returns how many are left that nobody took. A repeat goes on where an earlier call was
    /// broken off.
    ///
    /// # Errors
    /// When the shelf cannot be listed.
    pub async fn entrust(&self, staying: &BTreeSet<NodeId>) -> Result<usize, ShelfError> {
        let status = self.parts.status.borrow().clone();
        let begun_from = self.begun_from().await;
        let goal = Goal { copies: COPIES, ..Goal::default() };
        let mut alone = 0;
        for (digest, _) in self.parts.shelf.list().await? {
            if self.is_archived(digest) && !begun_from.contains(&digest) {
                continue;
            }
            let holders = match self.holders(digest, &status) {
                Some(holders) => holders,
                None if begun_from.contains(&digest) => self.sent(digest),
                None => continue,
            };
            if holders.iter().any(|node| *node != status.node && staying.contains(node)) {
                continue;
            }
            let bytes = match self.parts.shelf.get(digest).await {
                Ok(Some(bytes)) => bytes,
                // What has rotted here is of no use elsewhere.
                Ok(None) | Err(ShelfError::Corrupt(_)) => continue,
                Err(_) => {
                    alone += 1;
                    continue;
                }
            };
            let mut holders = vec![status.node];
            self.copy(digest, &bytes, &status, &goal, &mut holders).await;
            alone += usize::from(holders.len() < COPIES);
            self.replaced().entry(digest).or_default().extend(&holders[1..]);
        }
        Ok(alone)
    }

    /// Whom this peer has sent a copy.
    fn sent(&self, digest: Digest) -> Vec<NodeId> {
        self.replaced().get(&digest).into_iter().flatten().copied().collect()
    }

    /// The pictures that unfinished jobs begin from.
    async fn begun_from(&self) -> BTreeSet<Digest> {
        let state = self.parts.view.borrow().state.clone();
        let pictures = |job: &Job| pictures_of(&job.submit.kind, &job.submit.parameters);
        // Beside the runtime: a walk over a million jobs takes a while.
        let walk = move || {
            let unfinished = state.jobs().filter(|(_, job)| !job.phase.is_terminal());
            unfinished.flat_map(|(_, job)| pictures(job)).collect()
        };
        tasks::blocking(walk).await.expect("a walk does not panic")
    }
}
