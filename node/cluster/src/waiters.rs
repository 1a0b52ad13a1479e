//! Tracks which jobs this node's clients wait for, so that a job is cancelled when the last one
//! disconnects.
//!
//! Owns the counting. When a job is cancelled the gateway decides; before it does, it has other peers' clients
//! inherit the job by [`crate::peer_service`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Jobs that somebody asked for alone after others, and which end with nobody. At the brim the oldest is forgotten; it may
/// then end with a client that leaves.
const KEPT_MAX: usize = 16_384;

/// The jobs that calls at this peer have.
#[derive(Debug, Default)]
pub struct AwaitedJobs(Mutex<Calls>);

#[derive(Debug, Default)]
/// The waiting requests of each job.
pub struct Calls {
    /// As many as there are open calls, which are bounded.
    pub(crate) waiting: BTreeMap<String, Waiting>,
    /// Jobs whose last call has left, by the number of its leaving: they end soon, unless another call comes.
    left: BTreeMap<String, u64>,
    leavings: u64,
    /// The keys of open requests, and of those that were answered in the last minute.
    claims: BTreeMap<String, usize>,
    /// Only for the `legacy` module.
    pub(crate) given: BTreeMap<String, u32>,
    /// Jobs that somebody asked for alone.
    kept: BTreeSet<String>,
}

/// The calls that wait for a job.
#[derive(Debug, Default)]
pub(crate) struct Waiting {
    calls: usize,
    /// The job ends with the last of them.
    cancels: bool,
}

impl AwaitedJobs {
    /// Locks the table.
    pub fn lock(&self) -> MutexGuard<'_, Calls> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether any call waits for a job.
    pub fn has_calls(&self) -> bool {
        !self.lock().waiting.is_empty()
    }

    /// Notes that somebody asked for a job alone, and waits for nothing.
    pub fn keep(&self, job_id: &str) {
        let kept = &mut self.lock().kept;
        kept.insert(job_id.to_owned());
        if kept.len() > KEPT_MAX {
            kept.pop_first();
        }
    }

    /// Has a job whose other clients have left end with those that wait for it here. Returns whether it is anybody's.
    pub fn inherit(&self, job_id: &str) -> bool {
        let mut calls = self.lock();
        if calls.kept.contains(job_id) {
            return true;
        }
        if let Some(waiting) = calls.waiting.get_mut(job_id) {
            waiting.cancels = true;
            return true;
        }
        // It is this peer that ends it then, unless they come back.
        calls.left.contains_key(job_id)
    }
}

impl Calls {
    /// One call more.
    pub fn enter(&mut self, job_id: &str, cancels: bool) {
        let inherits = self.left.remove(job_id).is_some();
        let waiting = self.waiting.entry(job_id.to_owned()).or_default();
        waiting.calls += 1;
        waiting.cancels |= cancels || inherits;
    }

    /// One call less; `told` says that its client had its answer. Where it was the last one and takes the job along, returns
    /// the number of its leaving.
    pub fn leave(&mut self, job_id: &str, told: bool) -> Option<u64> {
        let waiting = self.waiting.get_mut(job_id)?;
        waiting.calls -= 1;
        if waiting.calls > 0 {
            return None;
        }
        let cancels = self.waiting.remove(job_id)?.cancels;
        (cancels && !told).then(|| {
            self.leavings += 1;
            self.left.insert(job_id.to_owned(), self.leavings);
            self.leavings
        })
    }

    /// Whether nobody has come since a leaving. It is forgotten then.
    pub fn is_over(&mut self, job_id: &str, leaving: u64) -> bool {
        let is_over = self.left.get(job_id) == Some(&leaving);
        if is_over {
            self.left.remove(job_id);
        }
        is_over
    }

    /// Returns how many requests claim an idempotency key.
    pub fn claims(&self, key: &str) -> usize {
        self.claims.get(key).copied().unwrap_or(0)
    }

    /// Adds a claim on a key.
    pub fn claim(&mut self, key: &str) {
        *self.claims.entry(key.to_owned()).or_default() += 1;
    }

    /// Removes a claim on a key.
    pub fn release(&mut self, key: &str) {
        match self.claims(key) {
            0 | 1 => self.claims.remove(key),
            claims => self.claims.insert(key.to_owned(), claims - 1),
        };
    }
}
