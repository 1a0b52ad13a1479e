//! Refuses to store an erased file again.
//!
//! An erasure waits for the transfers that a node knows of. But a repair learns a file's owners only
//! with its bytes, and a copy that its sender has abandoned may still be in the network. Either can
//! outlast the erasure, so a node remembers that for a while. A restart ends both.

use crate::Artifacts;
use crate::owners::{FileOwner, Transfer};
use atelier_ports::blob_store::ShelfError;
use atelier_state::erasure::{Erasure, Scope};
use atelier_state::{Digest, LogIndex, State, features};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Linux stops resending a TCP segment after about 15 minutes.
const REMEMBERED_FOR: Duration = Duration::from_secs(30 * 60);

#[derive(Default)]
pub(crate) struct RecentErasures(Mutex<BTreeMap<Scope, LastSeen>>);

/// An erasure as this node last saw it in progress.
struct LastSeen {
    erasure: Erasure,
    applied: LogIndex,
    at: Duration,
}

impl RecentErasures {
    pub(super) fn update(&self, state: &State, now: Duration) {
        let mut recent = self.0.lock();
        recent.retain(|_, seen| now.saturating_sub(seen.at) < REMEMBERED_FOR);
        for (scope, erasure) in &state.cluster().erasures {
            let seen = LastSeen { erasure: erasure.clone(), applied: state.applied(), at: now };
            recent.insert(scope.clone(), seen);
        }
    }

    fn covers(&self, state: &State, file: Digest, owner: &FileOwner) -> bool {
        let recent = self.0.lock();
        let from_first = recent.range(Scope::new(owner.tenant.clone(), None)..);
        let mut of_tenant = from_first.take_while(|(scope, _)| scope.tenant == owner.tenant);
        of_tenant.any(|(scope, it)| owner.is_covered(state, file, scope, &it.erasure, it.applied))
    }

    fn lists(&self, file: Digest) -> bool {
        self.0.lock().values().any(|seen| seen.erasure.files.contains(&file))
    }
}

impl Artifacts {
    /// Fails if a file has owners, and erasures cover all of them.
    pub(crate) fn refuse_erased(&self, transfer: &Transfer) -> Result<(), ShelfError> {
        let (state, file, owners) = (self.state(), transfer.digest, &transfer.owners);
        let is_erased = |owner: &FileOwner| {
            owner.is_erased(&state, file) || self.recent_erasures.covers(&state, file, owner)
        };
        if !owners.is_empty() && owners.iter().all(is_erased) { Err(refusal(file)) } else { Ok(()) }
    }

    /// Begins the transfer of a file that a node has already.
    ///
    /// # Errors
    /// As [`Artifacts::begin_transfer`], and for an unneeded file without owners that an erasure lists.
    pub(crate) async fn begin_copy(
        &self,
        file: Digest,
        owners: Vec<FileOwner>,
    ) -> Result<Arc<Transfer>, ShelfError> {
        let transfer = self.begin_transfer(file, owners, None)?;
        let is_erased =
            transfer.owners.is_empty() && self.is_listed(file) && !self.is_needed(file).await;
        if is_erased { Err(refusal(file)) } else { Ok(transfer) }
    }

    fn is_listed(&self, file: Digest) -> bool {
        let state = self.state();
        // A node of an earlier release may generate the same image again, and sends no owners.
        state.cluster().erasures.values().any(|erasure| erasure.files.contains(&file))
            || state.features() >= features::RECORDED_FACTS && self.recent_erasures.lists(file)
    }
}

fn refusal(file: Digest) -> ShelfError {
    ShelfError::Medium {
        what: format!("cannot store {file}"),
        error: "it is being erased".to_owned(),
    }
}
