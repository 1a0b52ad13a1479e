//! Deletes the images that neither the state nor a running backup needs.

use super::inventory::{Care, needs};
use super::models::blocking;
use super::{Artifacts, until};
use atelier_ports::blob_store::ShelfError;
use atelier_state::job::Digest;
use atelier_state::mutants::FeatureBug;
use atelier_state::{FencingToken, JobId, State};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How much longer the files are kept that a running job may have stored. A result is named only
/// when its last file has arrived, which takes long on a slow link.
pub const RUNNING_JOB_GRACE: Duration = Duration::from_secs(6 * 60 * 60);

/// The age of an erased file from which this node knows the lease that may have stored it again.
const ERASED_AGE_MIN: Duration = Duration::from_secs(5);

/// When the running leases began, as far as collections have seen it.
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
        self.delete_unneeded(self.settings.unnamed_kept, |_| true).await
    }

    /// Deletes those files of erased jobs that nothing else needs, without the usual delay. Returns
    /// the ones that must wait, because a running job or backup may need them.
    ///
    /// # Errors
    /// When the local store fails.
    pub async fn erase(&self, files: BTreeSet<Digest>) -> Result<BTreeSet<Digest>, ShelfError> {
        if files.is_empty() || !self.parts.status.borrow().follows_closely() {
            return Ok(files);
        }
        if FeatureBug::ErasureTakesSharedFiles.is_on() {
            for file in &files {
                self.parts.shelf.remove(*file).await?;
            }
        }

        self.delete_unneeded(ERASED_AGE_MIN, |digest| files.contains(digest)).await?;
        let left = &files & &self.old_images(Duration::ZERO).await?;
        Ok(self.without_needed(left, Care::Retained).await)
    }

    /// Deletes the selected images that are unneeded, and older by `delay` than every lease.
    async fn delete_unneeded(
        &self,
        delay: Duration,
        is_selected: impl Fn(&Digest) -> bool,
    ) -> Result<usize, ShelfError> {
        let oldest_lease = self.lease_ages.lock().oldest(&self.state(), self.parts.clock.now());
        let age_min = delay + oldest_lease;

        let mut unused = self.old_images(age_min).await?;
        unused.retain(is_selected);
        let unused = self.without_needed(unused, Care::Retained).await;
        if unused.is_empty() {
            return Ok(0);
        }
        let unused = &unused - &self.pinned(&unused).await;
        // Asking took time, in which a job may have been accepted or an image stored again.
        let unused = self.without_needed(unused, Care::Retained).await;
        let mut deleted = 0;
        for digest in &unused & &self.old_images(age_min).await? {
            if self.state().artifact_holders(&digest).is_none() {
                self.parts.shelf.remove(digest).await?;
                deleted += 1;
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
