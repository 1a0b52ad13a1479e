//! Deletes the images that neither the state nor a running backup needs.

use super::inventory::{Care, needs};
use super::models::blocking;
use super::owners::FileOwner;
use super::{Artifacts, until};
use atelier_ports::blob_store::ShelfError;
use atelier_state::job::Digest;
use atelier_state::{FencingToken, JobId, State, features};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How much longer a file without an owner is kept while a job runs, which may have stored it. A
/// result is named only when its last file has arrived, which takes long on a slow link.
pub const RUNNING_JOB_GRACE: Duration = Duration::from_secs(6 * 60 * 60);

/// When the running leases began, as far as collections have seen it. Earlier releases record no
/// owners, so only this protects the files that their nodes store.
#[derive(Debug, Default)]
pub(crate) struct LeaseAges {
    observed_at: Option<Duration>,
    /// The last time at which each did not exist yet; `None` if it is older than this process.
    absent_at: BTreeMap<(JobId, FencingToken), Option<Duration>>,
}

impl LeaseAges {
    /// Returns an upper bound for the age of the oldest lease, or [`RUNNING_JOB_GRACE`] if less.
    fn oldest(&mut self, state: &State, now: Duration) -> Duration {
        let before = self.observed_at.replace(now);
        let leases = state.leases().map(|(job, lease)| (job, lease.token));
        let absent_at = |lease| (lease, self.absent_at.get(&lease).copied().unwrap_or(before));
        self.absent_at = leases.map(absent_at).collect();

        let age = |at: &Option<Duration>| at.map_or(Duration::MAX, |at| now.saturating_sub(at));
        self.absent_at.values().map(age).max().unwrap_or_default().min(RUNNING_JOB_GRACE)
    }
}

impl Artifacts {
    /// Deletes the unneeded images that are old enough, and returns how many. It does nothing while
    /// this node's state may be behind.
    ///
    /// # Errors
    /// When the local store fails.
    pub async fn collect(&self) -> Result<usize, ShelfError> {
        if !self.parts.status.borrow().follows_closely() {
            return Ok(0);
        }
        let delay = self.settings.unnamed_kept;
        let old = self.old_images(delay).await?;
        Ok(self.delete_unneeded(old, delay, |_, _, _| true).await?.len())
    }

    /// Deletes those of some files that are unneeded, have the age `delay`, and belong to no running
    /// attempt. Each of a file's owners must be `is_free`. Returns the deleted files.
    pub(crate) async fn delete_unneeded(
        &self,
        files: BTreeSet<Digest>,
        delay: Duration,
        is_free: impl Fn(&State, Digest, &FileOwner) -> bool,
    ) -> Result<BTreeSet<Digest>, ShelfError> {
        let oldest_lease = self.lease_ages.lock().oldest(&self.state(), self.parts.clock.now());
        let mut deleted = BTreeSet::new();

        let unused = self.without_needed(files, Care::Retained).await;
        if unused.is_empty() {
            return Ok(deleted);
        }
        let unused = &unused - &self.pinned(&unused).await;
        // Asking took time, in which a job may have been accepted or an image stored again.
        let unused = self.without_needed(unused, Care::Retained).await;

        let stored = self.parts.shelf.list().await?;
        for (file, age) in stored.into_iter().filter(|(file, _)| unused.contains(file)) {
            let _lock = self.traffic.lock(file).await;
            let owners = self.owners_here(file).await?;
            let state = self.state();

            let knows_owners = !owners.is_empty() && state.features() >= features::RECORDED_FACTS;
            let age_min = if knows_owners { delay } else { delay + oldest_lease };
            let is_held = state.artifact_holders(&file).is_some()
                || owners.iter().any(|it| it.is_running(&state) || !is_free(&state, file, it));
            drop(state);

            if age >= age_min && !is_held {
                self.parts.shelf.remove(file).await?;
                deleted.insert(file);
            }
        }
        Ok(deleted)
    }

    pub(crate) async fn old_images(
        &self,
        age_min: Duration,
    ) -> Result<BTreeSet<Digest>, ShelfError> {
        let stored = self.parts.shelf.list().await?.into_iter();
        Ok(stored.filter(|(_, age)| *age >= age_min).map(|it| it.0).collect())
    }

    /// Removes from a set what the state needs with at least this care.
    pub(crate) async fn without_needed(
        &self,
        mut digests: BTreeSet<Digest>,
        care: Care,
    ) -> BTreeSet<Digest> {
        let state = self.state();
        blocking(move || {
            let mut needs = needs(&state).filter(|need| need.care >= care);
            while !digests.is_empty()
                && let Some(need) = needs.next()
            {
                digests.remove(&need.digest);
            }
            digests
        })
        .await
    }

    /// Collects after each interval in which a leader was known throughout. Without one, a result
    /// that is old by now may still be on its way into the log.
    pub(crate) async fn run_collections(&self) {
        let mut status = self.parts.status.clone();
        loop {
            tokio::select! {
                biased;
                () = until(&mut status, |status| status.leader.is_none()) => {
                    self.has_stable_leader.store(false, Ordering::Relaxed);
                    until(&mut status, |status| status.leader.is_some()).await;
                    continue;
                }
                () = self.parts.clock.sleep(self.settings.collect_every) => {}
            }
            self.has_stable_leader.store(true, Ordering::Relaxed);
            match self.collect().await {
                Ok(0) => {}
                Ok(dropped) => tracing::info!(dropped, "artifacts were collected"),
                Err(error) => tracing::warn!(%error, "artifacts were not collected"),
            }
            self.recount_collected_uploads().await;
        }
    }
}
