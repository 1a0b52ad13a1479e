//! Ends a lease that has no result.
//!
//! | Ending | The job |
//! |---|---|
//! | `Failed` | loses an attempt, unless the table in [`crate::blame`] charges a rollout's candidate |
//! | `TooLarge` | waits for another worker, and fails if there is none |
//! | `Deferred` | waits for a backoff, and fails at [`DEFERRALS_MAX`] |
//! | `Lost` | the same, and fails beyond [`LOST_LEASES_MAX`] |
//! | `Declined` | goes to another worker |
//! | `Revoked` | returns to the queue |

use super::{cut, repeat_or_over};
use crate::blame::{Cause, Penalty, Retry};
use crate::capacity::AWAITED_WORKER;
use crate::command::{Fail, Revoke};
use crate::ending::Ending;
use crate::history::LeaseEnd;
use crate::job::{Attempt, Job, JobId, Phase};
use crate::lease::{FencingToken, Lease, RevokeReason};
use crate::limits::WORKERS_MAX;
use crate::mutants::{self, Mutant};
use crate::reply::{LogIndex, Refusal, Reply};
use crate::roster::NodeId;
use crate::setbacks::{self, DEFERRALS_MAX, LOST_LEASES_MAX};
use crate::state::State;
use std::collections::BTreeSet;

/// A deferred job's backoff stops doubling at this round, so that the job starts soon after a repair.
const DEFERRAL_ROUNDS_MAX: u32 = 5;
/// Its least backoff, whatever the settings.
const DEFERRAL_MS_MIN: u64 = 250;
/// The least backoff also grows with the square of the deferrals, by this factor.
const DEFERRAL_GROWTH_MS: u64 = 11;

// The squares below n add up to (n - 1) n (2n - 1) / 6, so a job waits an hour before it is given up.
const _: () = {
    let n = DEFERRALS_MAX as u64;
    assert!(DEFERRAL_GROWTH_MS * (n - 1) * n * (2 * n - 1) / 6 >= 3_600_000);
};

impl State {
    pub(super) fn end_lease(&mut self, index: LogIndex, ending: &Ending) -> Result<Reply, Refusal> {
        let (id, _) = ending.lease();
        let was_leased = self.job(id).and_then(Job::lease).is_some();

        let reply = match ending {
            Ending::Failed(fail, cause) => self.fail(index, fail, *cause, 0),
            Ending::TooLarge(fail, missing) => self.fail(index, fail, Cause::Capacity, *missing),
            Ending::Deferred(fail, cause) => self.defer(index, fail, *cause, false),
            Ending::Lost(fail) => self.defer(index, fail, Cause::Worker, true),
            Ending::Declined(job, token) => self.decline(*job, *token),
            Ending::Revoked(revoke) => self.revoke(revoke),
        }?;

        if was_leased {
            let ended_ms = ending.failure().map_or(0, |(fail, _)| fail.finished_ms);
            self.explain_lease_end(id, LeaseEnd::of(ending), ended_ms);
        }
        Ok(reply)
    }

    /// `missing_bytes` is the memory that the job lacked, or 0 if that is not known.
    fn fail(
        &mut self,
        index: LogIndex,
        fail: &Fail,
        cause: Cause,
        missing_bytes: u64,
    ) -> Result<Reply, Refusal> {
        let job = self.job_of_token(fail.job, fail.token)?;
        let consequences = self.consequences(fail.job, cause);
        let is_decline = consequences.retry == Retry::Decline;
        let error = match is_decline && job.submit.queue.is_none() {
            true => self.fits_nowhere(job, &fail.error),
            false => fail.error.clone(),
        };
        let error = cut(&error);

        let Some(lease) = job.lease().copied() else {
            let is_declined = is_decline && job.phase == Phase::Queued;
            return repeat_or_over(job, is_declined || has_failed_with(job, fail.token, error));
        };
        if is_decline && self.pass_on(fail, lease.node, missing_bytes) {
            return Ok(Reply::Done);
        }

        let goes_to_stable = match consequences.strike {
            Penalty::Never => false,
            // The candidate is at fault, and the job must run there again. A lost lease has a limit.
            Penalty::Always if self.records_facts() && self.fits_no_stable_worker(fail.job) => {
                return self.defer(index, fail, Cause::Worker, true);
            }
            _ if self.fits_no_stable_worker(fail.job) => false,
            Penalty::IfJobSucceeds => self.has_room_to_compare(),
            Penalty::Always => true,
        };
        if goes_to_stable {
            self.change(fail.job, |job| job.phase = Phase::Queued);
            self.count_candidate_failure(index, fail.job, fail.finished_ms);
        } else {
            let failed = self.attempt(Some(lease), error, fail.finished_ms);
            self.count_attempt(index, fail, failed, fail.permanent || is_decline);
        }
        Ok(Reply::Done)
    }

    /// Queues a job that `worker` cannot run for the others. Returns false if there is none.
    fn pass_on(&mut self, fail: &Fail, worker: NodeId, missing_bytes: u64) -> bool {
        let job = self.indexed(&fail.job);
        let mut nodes = self.declined_with(fail.job, worker);
        if job.submit.queue.is_none() {
            nodes.extend(self.as_small_as(worker, missing_bytes));
        }
        if !self.may_run_elsewhere(job, &nodes) {
            return false;
        }

        self.requeue_without(fail.job, nodes);
        self.note_setback(fail, Cause::Capacity);
        self.undo_service(fail.job);

        // It must return to the candidate, or it would hold up the rollout until its deadline.
        if self.fits_no_stable_worker(fail.job) {
            self.untrack_in_rollout(fail.job);
        }
        true
    }

    /// Returns a job to the queue with a backoff and counts no attempt, unless it has reached a limit.
    fn defer(
        &mut self,
        index: LogIndex,
        fail: &Fail,
        cause: Cause,
        is_lost: bool,
    ) -> Result<Reply, Refusal> {
        let job = self.job_of_token(fail.job, fail.token)?;
        if job.submit.is_transient() {
            let text = "job: expected one that can wait, got a request to a served model";
            return Err(Refusal::Invalid(text.to_owned()));
        }
        let Some(lease) = job.lease().copied() else {
            return repeat_or_over(job, job.phase == Phase::Queued);
        };

        self.note_setback(fail, cause);
        let setbacks = self.setbacks.get_mut(&fail.job).expect("it was just noted");
        setbacks.deferrals = setbacks.deferrals.saturating_add(1);
        setbacks.lost_leases = setbacks.lost_leases.saturating_add(is_lost.into());
        setbacks.workers.retain(|node| self.nodes.contains_key(node));
        setbacks.workers.insert(lease.node);

        let deferrals = setbacks.deferrals;
        let is_lost_too_often = is_lost && setbacks.lost_leases > LOST_LEASES_MAX;
        if self.records_facts() && (deferrals >= DEFERRALS_MAX || is_lost_too_often) {
            let failed = self.attempt(Some(lease), cut(&fail.error), fail.finished_ms);
            self.count_attempt(index, fail, failed, true);
            return Ok(Reply::Done);
        }

        let delay_ms = self.deferral_ms(fail.job, deferrals);
        self.change(fail.job, |job| {
            job.phase = Phase::Queued;
            job.retry_at_ms = fail.finished_ms.saturating_add(delay_ms);
        });
        Ok(Reply::Done)
    }

    fn deferral_ms(&self, job: JobId, deferrals: u32) -> u64 {
        let backoff_ms = self.backoff_ms(job, deferrals.min(DEFERRAL_ROUNDS_MAX));
        let growth_ms = if self.records_facts() { DEFERRAL_GROWTH_MS } else { 0 };
        backoff_ms.max(DEFERRAL_MS_MIN).max(growth_ms * u64::from(deferrals).pow(2))
    }

    fn revoke(&mut self, revoke: &Revoke) -> Result<Reply, Refusal> {
        let job = match mutants::is(Mutant::RevokeWithOldToken) {
            true => self.job(revoke.job).ok_or(Refusal::UnknownJob)?,
            false => self.job_of_token(revoke.job, revoke.token)?,
        };
        if job.lease().is_none() {
            // Whichever command has queued the job, the lease has ended as requested.
            return repeat_or_over(job, job.phase == Phase::Queued);
        }

        match revoke.reason {
            RevokeReason::Drained => self.change(revoke.job, |job| job.phase = Phase::Queued),
            RevokeReason::Silent | RevokeReason::Restarted => self.lose_lease(revoke.job),
        }
        Ok(Reply::Done)
    }

    /// Returns a job to the queue whose worker has not given it back.
    pub(super) fn lose_lease(&mut self, job: JobId) {
        self.change(job, |job| job.phase = Phase::Queued);
        if let Some(setbacks) = self.setbacks_mut(job) {
            setbacks.lost_leases = setbacks.lost_leases.saturating_add(1);
        }
    }

    fn note_setback(&mut self, fail: &Fail, cause: Cause) {
        let Some(setbacks) = self.setbacks_mut(fail.job) else { return };
        let error = &fail.error[..fail.error.floor_char_boundary(setbacks::ERROR_BYTES_MAX)];
        setbacks.cause = Some(cause);
        setbacks.error = error.to_owned();
        setbacks.failed_ms = fail.finished_ms;
    }

    /// Declines the worker of a request, for the node that holds the client's connection.
    fn decline(&mut self, id: JobId, token: FencingToken) -> Result<Reply, Refusal> {
        let job = self.job_of_token(id, token)?;
        if !job.submit.is_transient() {
            let text = "job: expected a request for a served model, got an image job";
            return Err(Refusal::Invalid(text.to_owned()));
        }
        let Some(node) = job.lease().map(|lease| lease.node) else {
            return repeat_or_over(job, job.phase == Phase::Queued);
        };
        self.requeue_without(id, self.declined_with(id, node));
        Ok(Reply::Done)
    }

    /// Creates the record of a failed attempt. Feature level 1 keeps only its error.
    pub(super) fn attempt(&self, lease: Option<Lease>, error: &str, failed_ms: u64) -> Attempt {
        let lease = lease.filter(|_| self.has_level_2());
        Attempt {
            token: lease.map_or(FencingToken(0), |lease| lease.token),
            node: lease.map_or(NodeId(0), |lease| lease.node),
            error: error.to_owned(),
            failed_ms: if self.has_level_2() { failed_ms } else { 0 },
        }
    }

    /// Returns the error of a job that is too large for every worker, from the figures of its trial.
    fn fits_nowhere(&self, job: &Job, figures: &str) -> String {
        let text = format!("no worker has enough memory: {figures}");
        match job.last_node.map_or(0, |node| self.lead_of_largest(node)) / 1_000_000 {
            0..10 => text,
            megabytes => format!("{text} (the largest worker has {megabytes} MB more)"),
        }
    }

    fn declined_with(&self, job: JobId, node: NodeId) -> BTreeSet<NodeId> {
        let earlier = self.declined.get(&job).into_iter().flatten().copied();
        let exists = |node: &NodeId| *node == AWAITED_WORKER || self.nodes.contains_key(node);
        // A pool's job does not wait for a departed worker that has declined it.
        let keeps_all =
            self.indexed(&job).submit.pool().is_some() && self.declined_count(job) < WORKERS_MAX;
        earlier.filter(|node| keeps_all || exists(node)).chain([node]).collect()
    }

    fn requeue_without(&mut self, job: JobId, nodes: BTreeSet<NodeId>) {
        // The end of a request's lease clears its set.
        self.change(job, |job| job.phase = Phase::Queued);
        self.set_declined(job, nodes);
        if self.is_resilient() {
            self.undo_ageing(job);
        }
    }

    fn undo_ageing(&mut self, job: JobId) {
        let submit = &self.indexed(&job).submit;
        let priority = submit.priority;
        let name = submit.queue.clone();
        let ageing_jobs = self.settings.queue_ageing_jobs();

        let own = self.queue_mut(name.as_ref());
        own.ages.decline(priority, own.queue.counts(), ageing_jobs);
    }

    /// Takes back the virtual time that a durable job's trial has advanced. A small worker would
    /// otherwise run through one tenant's large jobs, and put all of them before every later job.
    fn undo_service(&mut self, job: JobId) {
        let submit = &self.indexed(&job).submit;
        let (priority, name) = (submit.priority, submit.queue.clone());
        let own = self.queue_of(name.as_deref()).filter(|_| !submit.is_transient());
        if let Some(tag) = own.and_then(|own| own.queue.first_tag(&submit.tenant, priority)) {
            self.queue_mut(name.as_ref()).fair.rewind(priority, tag);
        }
    }

    fn count_attempt(&mut self, index: LogIndex, fail: &Fail, failed: Attempt, is_final: bool) {
        let job = self.indexed(&fail.job);
        let attempts = u32::try_from(job.attempts.len() + 1).expect("attempts are bounded");
        assert!(attempts <= job.submit.attempts_max);
        let is_last = is_final || attempts == job.submit.attempts_max;
        let delay_ms = if self.has_level_2() { self.backoff_ms(fail.job, attempts) } else { 0 };

        if let Some(setbacks) = self.setbacks.get_mut(&fail.job) {
            setbacks.cause = None;
            setbacks.error.clear();
        }
        self.change(fail.job, |job| {
            job.attempts.push(failed);
            if is_last {
                job.finish(Phase::Failed, index, fail.finished_ms);
            } else {
                job.phase = Phase::Queued;
                let retry_at_ms = fail.finished_ms.saturating_add(delay_ms);
                job.retry_at_ms = if delay_ms > 0 { retry_at_ms } else { 0 };
            }
        });
    }

    /// Returns the wait after a job's failed attempt, counted from 1. It doubles with each attempt. A
    /// jitter of up to a fifth keeps jobs that failed together from returning together.
    fn backoff_ms(&self, job: JobId, attempt: u32) -> u64 {
        let base = self.settings.jobs_backoff_ms_base();
        let doubled = base.saturating_mul(1 << attempt.saturating_sub(1).min(32));
        let wait = doubled.min(self.settings.jobs_backoff_ms_max());

        let mut seed = [0; 20];
        seed[..16].copy_from_slice(&job.to_bytes());
        seed[16..].copy_from_slice(&attempt.to_be_bytes());
        let hash = blake3::hash(&seed);
        let random = u16::from_be_bytes([hash.as_bytes()[0], hash.as_bytes()[1]]);
        let per_mille = 800 + u64::from(random) % 401;

        let wait = wait.saturating_mul(per_mille) / 1_000;
        assert!(wait <= self.settings.jobs_backoff_ms_max() * 12 / 10);
        if base == 0 { 0 } else { wait.max(1) }
    }
}

/// Whether a job's last lease has ended with this error, rather than by a revocation or a cancellation.
fn has_failed_with(job: &Job, token: FencingToken, error: &str) -> bool {
    let Some(last) = job.attempts.last() else { return false };
    let is_of_lease = last.token == FencingToken(0) || last.token == token;
    matches!(job.phase, Phase::Queued | Phase::Failed) && is_of_lease && last.error == error
}
