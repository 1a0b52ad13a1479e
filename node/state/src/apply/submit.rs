//! Accepting jobs: repeats first, then bounds, then the place in the order.

use crate::command::{Submit, TenantKey};
use crate::job::{Job, JobId};
use crate::keys::request_digest;
use crate::limits;
use crate::pools::PoolRefusal;
use crate::reply::{LogIndex, Refusal, Reply};
use crate::state::State;
use std::sync::Arc;

impl State {
    /// Returns what `apply` replies at `index` to a submission whose id or idempotency key is known;
    /// `None` for a new job.
    pub fn reply_to_repeat(
        &self,
        index: LogIndex,
        submit: &Submit,
    ) -> Option<Result<Reply, Refusal>> {
        if let Some(first) = self.job(submit.job) {
            let is_same = is_same_submit(&first.submit, submit);
            return Some(repeated(first.id(), first.accepted, is_same));
        }
        let key = TenantKey::of(submit)?;
        if let Some(first) = self.keys.owner(&key) {
            let first = self.job(first).expect("a key leads to a job that exists");
            assert_eq!(first.submit.idempotency_key, submit.idempotency_key);
            let is_same = is_same_request(&first.submit, submit);
            return Some(repeated(first.id(), first.accepted, is_same));
        }
        // Where it was accepted is forgotten; whoever waits for this entry sees no less.
        let first = self.keys.forgotten(&key)?;
        Some(repeated(first.job, index, first.request == request_digest(submit)))
    }

    pub(super) fn submit(&mut self, index: LogIndex, submit: &Submit) -> Result<Reply, Refusal> {
        if let Some(reply) = self.reply_to_repeat(index, submit) {
            return reply;
        }
        self.check_queue(submit)?;
        self.check_room(submit)?;
        let archive = self.archive_of(submit)?;
        self.submit_sequence += 1;
        let own = self.with_shared_texts(submit.clone());
        let mut job = Job { archive, ..Job::accept(own, index, self.submit_sequence) };
        if self.has_level_2() {
            let weight = self.settings.queue_weight(&submit.tenant);
            let (tenant, priority) = (&submit.tenant, submit.priority);
            let own = self.queue_mut(submit.queue.as_ref());
            job.tag = own.fair.accept(tenant, priority, submit.cost, weight);
            job.stamp = own.assigned;
        }
        self.insert(job);
        // Leased jobs may have returned to a full image queue, which stops no other queue.
        assert!(submit.queue.is_some() || self.images.queue.len() <= limits::QUEUE_JOBS_MAX);
        assert!(self.jobs_count() <= limits::JOBS_MAX);
        Ok(Reply::Submitted { job: submit.job, duplicate: false, log_index: index })
    }

    /// Lets a job have the texts of the newest one where they are the same, as most are. Each of a million jobs would have
    /// its own copies otherwise.
    fn with_shared_texts(&self, mut submit: Submit) -> Submit {
        if let Some((_, newest)) = self.jobs.get_max() {
            for (own, other) in [
                (&mut submit.tenant, &newest.submit.tenant),
                (&mut submit.kind, &newest.submit.kind),
            ] {
                if own == other {
                    *own = Arc::clone(other);
                }
            }
        }
        submit
    }

    /// Checks that a pool takes the job, and that a request to a served model names no pool.
    fn check_queue(&self, submit: &Submit) -> Result<(), PoolRefusal> {
        match (submit.queue.as_deref(), submit.protocol()) {
            (Some(name), Some(protocol)) => self.check_pool(name, protocol, &submit.tenant),
            (Some(name), None) if self.pool(name).is_some() => Err(PoolRefusal::Protocol),
            _ => Ok(()),
        }
    }

    fn check_room(&self, submit: &Submit) -> Result<(), Refusal> {
        let name = submit.queue.as_deref();
        let own = self.queue_of(name);
        if submit.is_transient() {
            if own.is_none() && self.transient_queues().count() >= limits::SERVED_QUEUES_MAX {
                return Err(Refusal::QueueFull(number(limits::SERVED_QUEUES_MAX)));
            }
        } else if !self.pools.is_empty() {
            let waiting: usize = self.durable_queues().map(|it| it.queue.len()).sum();
            if waiting >= limits::QUEUE_JOBS_MAX {
                return Err(Refusal::QueueFull(number(limits::QUEUE_JOBS_MAX)));
            }
        }
        let (queue_max, memory_max) = if self.has_level_2() {
            (self.queue_jobs_max(name), limits::JOBS_MAX)
        } else {
            (limits::QUEUE_JOBS_MAX_FIRST, limits::JOBS_MAX_FIRST)
        };
        if own.is_some_and(|own| own.queue.len() >= queue_max) {
            return Err(Refusal::QueueFull(number(queue_max)));
        }
        if self.jobs_count() >= memory_max {
            return Err(Refusal::QueueFull(number(memory_max)));
        }
        let Some(own) = own.filter(|_| self.has_level_2()) else { return Ok(()) };
        let tenant_max = self.settings.queue_tenant_jobs_max();
        if tenant_max > 0 && own.jobs_of(&submit.tenant) >= tenant_max {
            return Err(Refusal::TenantFull(number(tenant_max)));
        }
        if !own.fair.has_room(&submit.tenant) {
            return Err(Refusal::TenantsFull(number(limits::TENANTS_MAX)));
        }
        Ok(())
    }
}

fn number(count: usize) -> u64 {
    u64::try_from(count).expect("a usize fits")
}

fn repeated(first: JobId, accepted: LogIndex, is_same: bool) -> Result<Reply, Refusal> {
    if is_same {
        Ok(Reply::Submitted { job: first, duplicate: true, log_index: accepted })
    } else {
        Err(Refusal::IdempotencyConflict(first))
    }
}

/// Says whether a submit repeats the one of the same job. What the accepting peer adds by itself
/// (trace, clock, attempts, deadline, cost) differs when the client asks another peer, and does not
/// count.
fn is_same_submit(first: &Submit, second: &Submit) -> bool {
    assert_eq!(first.job, second.job);
    first.tenant == second.tenant
        && first.idempotency_key == second.idempotency_key
        && first.priority == second.priority
        && is_same_request(first, second)
}

fn is_same_request(first: &Submit, second: &Submit) -> bool {
    first.kind == second.kind
        && first.parameters == second.parameters
        && first.model == second.model
        && first.queue == second.queue
}
