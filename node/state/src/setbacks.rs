//! What has delayed an unfinished job without using an attempt, and what the job waits for.
//!
//! A job pays only for its own faults. When its worker or the storage fails, it is *deferred*: it
//! returns to the queue with a backoff. Recorded from feature level 26 on, and limited from 27 on.

use crate::blame::Cause;
use crate::job::{Job, JobId, Phase};
use crate::lease::FencingToken;
use crate::roster::NodeId;
use crate::state::State;
use std::collections::BTreeSet;

/// A job fails at this deferral, with its last error. That takes at least an hour.
pub const DEFERRALS_MAX: u32 = 100;
/// A job that has lost so many leases fails when it loses another: it may be what ends its workers.
pub const LOST_LEASES_MAX: u32 = 32;

/// Bytes of a setback's error. A whole backlog may have one each.
pub(crate) const ERROR_BYTES_MAX: usize = 384;

/// The setbacks of one job.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Setbacks {
    /// The leases whose worker fell silent, was restarted or was removed, or whose engine was killed.
    pub lost_leases: u32,
    /// How often it was deferred.
    pub deferrals: u32,
    /// The workers that have deferred it.
    pub workers: BTreeSet<NodeId>,
    /// The cause of its last deferral or decline; `None` if an attempt has failed since.
    pub cause: Option<Cause>,
    /// The error of that.
    pub error: String,
    /// The time of that, in milliseconds.
    pub failed_ms: u64,
    /// The size of its result, if an attempt has claimed space for it. From feature level 27 on.
    pub result_bytes: u64,
    /// The lease that has reserved that space, which it holds until it ends.
    pub reserved_by: Option<FencingToken>,
}

/// Why a queued job cannot start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum WaitingReason {
    /// The queue is paused.
    Paused,
    /// No worker that can run it is ready.
    NoWorker,
    /// There is no space for its result, or one of its files cannot be read.
    Storage,
    /// The workers that can run it fail their jobs.
    UnhealthyWorker,
}

impl WaitingReason {
    /// Returns the word that the APIs use.
    pub fn code(self) -> &'static str {
        match self {
            WaitingReason::Paused => "paused",
            WaitingReason::NoWorker => "no_worker",
            WaitingReason::Storage => "storage",
            WaitingReason::UnhealthyWorker => "unhealthy_worker",
        }
    }
}

impl State {
    /// Returns the setbacks of an unfinished job, if it has had any.
    pub fn setbacks(&self, job: JobId) -> Option<&Setbacks> {
        self.setbacks.get(&job)
    }

    /// Returns why a job cannot start; `None` if it only waits for its turn, or is not queued.
    pub fn waiting_reason(&self, job: &Job) -> Option<WaitingReason> {
        if job.phase != Phase::Queued {
            return None;
        }
        if self.paused() {
            return Some(WaitingReason::Paused);
        }

        let avoided = self.avoided_by(job);
        let workers = self.ready_workers(job.submit.queue.as_deref()).map(|(id, _)| id);
        let mut able = workers.filter(|id| avoided.is_none_or(|it| !it.contains(id))).peekable();
        if able.peek().is_none() {
            return Some(WaitingReason::NoWorker);
        }

        let cause = self.setbacks(job.id()).and_then(|it| it.cause).filter(|_| job.is_delayed());
        if cause == Some(Cause::Storage) || self.free_space().holds_back(job) {
            return Some(WaitingReason::Storage);
        }
        let is_unhealthy = able.all(|id| self.regions.worker(id).breaker_open);
        (is_unhealthy || cause == Some(Cause::Worker)).then_some(WaitingReason::UnhealthyWorker)
    }

    /// Returns the record in which a job's setbacks are noted; `None` if it has none by its kind or
    /// by the feature level.
    pub(crate) fn setbacks_mut(&mut self, job: JobId) -> Option<&mut Setbacks> {
        let is_recorded = self.is_resilient() && !self.indexed(&job).submit.is_transient();
        is_recorded.then(|| self.setbacks.entry(job).or_default())
    }
}
