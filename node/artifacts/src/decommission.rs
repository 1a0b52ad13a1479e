//! Copies the artifacts that only this node holds to other nodes before it is decommissioned.

use super::Artifacts;
use super::copies::Goal;
use atelier_ports::blob_store::ShelfError;
use atelier_state::job::Digest;
use atelier_state::roster::NodeId;
use std::collections::BTreeSet;

/// This peer and another one; those who stay see to further copies.
const COPIES: usize = 2;

impl Artifacts {
    /// Sends to another member whatever lies here and, as far as is known, at none of those who stay: results, and the
    /// input images of jobs. Returns how many are left that nobody took. A repeat goes on where an earlier call was
    /// broken off.
    ///
    /// # Errors
    /// When the shelf cannot be listed.
    pub async fn entrust(&self, staying: &BTreeSet<NodeId>) -> Result<usize, ShelfError> {
        let status = self.parts.status.borrow().clone();
        let here = self.parts.shelf.list().await?;
        let here: BTreeSet<Digest> = here.into_iter().map(|(digest, _)| digest).collect();
        let inputs = self.inputs_among(here.clone()).await;
        self.locate(&Vec::from_iter(inputs.iter().copied()), &status).await;
        let (goal, excluded) =
            (Goal { copies: COPIES, ..Goal::default() }, self.goal(&status).excluded);
        let stays = |node: &NodeId| {
            *node != status.node && staying.contains(node) && !excluded.contains(node)
        };
        let mut alone = 0;
        for digest in here {
            tokio::task::coop::consume_budget().await;
            let holders = match inputs.contains(&digest) {
                true => Some(self.located(digest, &status)),
                false => self.holders(digest, &status).filter(|_| !self.is_archived(digest)),
            };
            if holders.is_none_or(|holders| holders.iter().any(stays)) {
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
}
