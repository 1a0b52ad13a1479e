//! Copies blobs so that a large or bad one delays no other.
//!
//! Blobs of similar size share a lane, which copies one at a time. Lanes run concurrently.

use super::Short;
use crate::Artifacts;
use crate::peers::Candidate;
use crate::stall::Probe;
use crate::wire::CHUNK_BYTES;
use atelier_state::{Digest, NodeId};
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};

/// The ratio between the size limits of neighbouring lanes.
const SIZE_RATIO: u64 = 8;
/// Failures in a row that end a lane. A peer with a full disk would else be sent every blob.
const FAILURES_MAX: usize = 3;

/// The blobs that wait for one another.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Lane {
    pub(super) has_model_files: bool,
    /// `None` below one chunk.
    size_class: Option<u32>,
}

impl Artifacts {
    /// Assigns blobs to lanes. In each, the most recent failures come last.
    pub(super) async fn sort_into_lanes(
        &self,
        mut short: Vec<Short>,
    ) -> BTreeMap<Lane, Vec<Short>> {
        {
            let digests = BTreeSet::from_iter(short.iter().map(|(need, _)| need.digest));
            let mut failed_at = self.repair_failed_at.lock();
            failed_at.retain(|digest, _| digests.contains(digest));
            short.sort_by_key(|(need, _)| failed_at.get(&need.digest).copied());
        }

        let mut lanes = BTreeMap::<Lane, Vec<Short>>::new();
        for (need, holders) in short {
            let bytes = match need.file {
                Some(file) => file.bytes,
                None => self.length(need.digest).await.unwrap_or(0),
            };
            let size_class = (bytes / CHUNK_BYTES as u64).checked_ilog(SIZE_RATIO);
            let lane = Lane { has_model_files: need.file.is_some(), size_class };
            lanes.entry(lane).or_default().push((need, holders));
        }
        lanes
    }

    /// Copies the blobs of one lane, and returns how many copies it made.
    pub(super) async fn repair_lane(&self, blobs: Vec<Short>) -> usize {
        let status = self.parts.status.borrow().clone();
        let goal = self.goal(&status);
        let mut peers = self.candidates_for_copies(&status, 0);
        let mut silent = BTreeSet::new();
        let (mut made, mut failures) = (0, 0);

        for (need, mut holders) in blobs {
            let mut reachable = goal.for_care(need.care).into_owned();
            reachable.excluded.extend(silent.iter().filter(|node| !holders.contains(node)));
            if holders.contains(&status.node) && reachable.next(&holders, &peers).is_none() {
                continue;
            }

            let before = holders.len();
            if self.copy_blob(&need, &status, &reachable, &mut holders).await.is_err() {
                silent.extend(self.find_silent(&peers, need.digest).await);
                peers.retain(|peer| !silent.contains(&peer.node));
            }

            if holders.len() == before {
                failures += 1;
                self.repair_failed_at.lock().insert(need.digest, self.parts.clock.now());
            } else {
                failures = 0;
                made += holders.len() - before;
                if need.file.is_none() {
                    self.note_holders(need.digest, &goal, &holders);
                }
                self.located.lock().insert(need.digest, holders);
            }

            let is_outdated = self.parts.status.borrow().addresses != status.addresses;
            if failures == FAILURES_MAX || is_outdated {
                break;
            }
        }
        made
    }

    /// Returns the peers that do not respond. Each would cost a timeout for every blob.
    async fn find_silent(&self, peers: &[Candidate], digest: Digest) -> Vec<NodeId> {
        let probes = Vec::from_iter(peers.iter().map(|peer| self.probe(peer, digest)));
        let answers = join_all(probes.iter().map(Probe::is_answered)).await;
        let silent = peers.iter().zip(answers).filter(|(_, is_answered)| !is_answered);
        silent.map(|(peer, _)| peer.node).collect()
    }
}
