//! Follows the files that running attempts have stored on this node.
//!
//! A pool's attempt that ends without a result leaves parts that nothing will name, and they may be
//! what fills the disk. So they are deleted at once. After a restart, the collection finds them.

use crate::Artifacts;
use crate::owners::{FileOwner, Holder, Transfer};
use atelier_state::{Digest, JobId, Phase, State, features};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Between two searches for attempts that have ended.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The size of each file, by the lease that has stored it.
#[derive(Default)]
pub(crate) struct LeaseFiles(Mutex<BTreeMap<FileOwner, BTreeMap<Digest, u64>>>);

impl LeaseFiles {
    pub(crate) fn note(&self, transfer: &Transfer, bytes: u64) {
        for owner in transfer.owners.iter().filter(|owner| job_of(owner).is_some()) {
            self.0.lock().entry(owner.clone()).or_default().insert(transfer.digest, bytes);
        }
    }

    /// Returns how much of the reserved space is already in use here.
    pub(crate) fn reserved_bytes(&self, state: &State) -> u64 {
        let in_use = |(owner, files): (&FileOwner, &BTreeMap<Digest, u64>)| {
            let job = job_of(owner).filter(|_| owner.is_running(state))?;
            Some(state.reserved_bytes(job).min(files.values().sum()))
        };
        self.0.lock().iter().filter_map(in_use).sum()
    }

    /// Forgets the leases that have ended, and returns the files of those without a result.
    fn take_abandoned(&self, state: &State) -> BTreeSet<Digest> {
        let mut leases = self.0.lock();
        let ended = leases.extract_if(.., |owner, _| !owner.is_running(state));

        // The images of the built-in engine stay, since a checkpoint or a cancellation may name them.
        let is_abandoned = |owner: &FileOwner| {
            let job = job_of(owner).and_then(|job| state.job(job));
            job.is_some_and(|job| job.submit.pool().is_some() && job.phase != Phase::Succeeded)
        };
        let abandoned = ended.filter(|(owner, _)| is_abandoned(owner));
        abandoned.flat_map(|(_, files)| files.into_keys()).collect()
    }
}

impl Artifacts {
    /// Deletes the parts of attempts that end without a result. Never returns.
    pub(crate) async fn delete_abandoned_parts(&self) {
        loop {
            self.parts.clock.sleep(CHECK_EVERY).await;
            if !self.parts.status.borrow().follows_closely() {
                continue;
            }

            let state = self.state();
            let parts = self.lease_files.take_abandoned(&state);
            // An older node names no owner when it stores the same bytes for another attempt.
            if parts.is_empty() || state.features() < features::RECORDED_FACTS {
                continue;
            }
            drop(state);

            let is_free = |_: &State, _, owner: &FileOwner| job_of(owner).is_some();
            if let Err(error) = self.delete_unneeded(parts, Duration::ZERO, is_free).await {
                tracing::warn!(%error, "cannot delete the parts of an attempt");
            }
        }
    }
}

fn job_of(owner: &FileOwner) -> Option<JobId> {
    match owner.holder {
        Holder::Lease(job, _) => Some(job),
        _ => None,
    }
}
