//! Indexes of the finished jobs' results, so that a scrape or a page does not walk all jobs.
//!
//! They are derived from the jobs, and are not part of a snapshot or of the digest.

use crate::archive::Archive;
use crate::job::{ArtifactRef, Digest, Job, JobId, Phase};
use crate::roster::NodeId;
use crate::state::State;
use imbl::{OrdMap, OrdSet};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The distinct results for which the log names a node as a holder.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Holding {
    /// Their number.
    pub files: u64,
    /// Their size.
    pub bytes: u64,
}

/// Every node's [`Holding`]; none is empty. Of the jobs that share a result, the one with the
/// largest id counts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Holdings(OrdMap<NodeId, Holding>);

/// The succeeded jobs that are kept, under their tenant and under `None`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct KeptJobs(OrdSet<(Option<Arc<str>>, JobId)>);

impl State {
    /// Returns what a node holds of the retained results, as [`State::artifact_holders`] names it.
    pub fn holding_of(&self, node: NodeId) -> Holding {
        self.holdings.0.get(&node).copied().unwrap_or_default()
    }

    /// Walks the kept, succeeded jobs of a tenant or of all, from the id `highest` down.
    pub fn kept_jobs(&self, tenant: Option<&str>, highest: JobId) -> impl Iterator<Item = &Job> {
        let tenant = tenant.map(Arc::from);
        let ids = self.kept.0.range((tenant.clone(), JobId(0))..=(tenant, highest));
        ids.rev().map(|(_, id)| self.indexed(id))
    }

    pub(crate) fn index_results(&mut self, job: &Job) {
        self.kept.0.extend(kept_entries(job));
        for artifact in &job.artifacts {
            // A job may name a digest twice.
            if self.artifacts.insert((artifact.digest, job.id())).is_none() {
                self.count_account(job.id(), artifact, 1);
            }
        }
    }

    pub(crate) fn unindex_results(&mut self, job: &Job) {
        for entry in kept_entries(job) {
            self.kept.0.remove(&entry);
        }
        for artifact in &job.artifacts {
            if self.artifacts.remove(&(artifact.digest, job.id())).is_some() {
                self.count_account(job.id(), artifact, -1);
            }
        }
    }

    /// Adds a job's account of a result, or subtracts it, and does the opposite with the account
    /// that counts without it.
    fn count_account(&mut self, job: JobId, artifact: &ArtifactRef, sign: i64) {
        let digest = artifact.digest;
        let mut sharers = self.artifacts.range((digest, JobId(0))..=(digest, JobId(u128::MAX)));
        let other = sharers.rfind(|(_, id)| *id != job).map(|(_, id)| *id);
        if other > Some(job) {
            return;
        }

        self.holdings.add(artifact, sign);
        if let Some(other) = other {
            self.holdings.add(account_of(&self.jobs[&other], digest), -sign);
        }
    }
}

impl Holdings {
    /// Counts all results of a state.
    pub(crate) fn of(state: &State) -> Holdings {
        let mut holdings = Holdings::default();
        let mut results = state.artifacts.iter().peekable();
        while let Some((digest, job)) = results.next() {
            if results.peek().is_none_or(|(next, _)| next != digest) {
                holdings.add(account_of(state.indexed(job), *digest), 1);
            }
        }
        holdings
    }

    fn add(&mut self, artifact: &ArtifactRef, sign: i64) {
        for node in BTreeSet::from_iter(&artifact.holders) {
            let holding = self.0.entry(*node).or_default();
            holding.files = holding.files.wrapping_add_signed(sign);
            let bytes = artifact.bytes.cast_signed().wrapping_mul(sign);
            holding.bytes = holding.bytes.wrapping_add_signed(bytes);
            if holding.files == 0 && holding.bytes == 0 {
                self.0.remove(node);
            }
        }
    }
}

impl KeptJobs {
    /// Lists all kept jobs of a state.
    pub(crate) fn of(state: &State) -> KeptJobs {
        KeptJobs(state.jobs().flat_map(|(_, job)| kept_entries(job)).collect())
    }
}

fn kept_entries(job: &Job) -> impl Iterator<Item = (Option<Arc<str>>, JobId)> {
    let is_kept = job.phase == Phase::Succeeded
        && job.archive != Archive::NotKept
        && !job.submit.is_transient();
    let tenants = is_kept.then(|| [None, Some(Arc::clone(&job.submit.tenant))]);
    tenants.into_iter().flatten().map(|tenant| (tenant, job.id()))
}

fn account_of(job: &Job, digest: Digest) -> &ArtifactRef {
    job.artifacts.iter().find(|it| it.digest == digest).expect("the index names its job")
}
