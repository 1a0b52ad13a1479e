//! Gives a caller that is confined to a tenant the figures of that tenant instead of the cluster's.

use crate::convert;
use atelier_proto::client::v1 as wire;
use atelier_state::lists::PhaseKind;
use atelier_state::{Job, JobId, NodeId, State};
use std::collections::BTreeMap;

/// How many jobs at the head of the queue are searched for a position. A job behind them is
/// reported as its tenant's last, so that one read never walks a long queue.
const SEARCHED_JOBS_MAX: usize = 1_024;

/// Replaces the positions of a tenant's jobs by those among its own jobs in the same queue.
pub(crate) fn own_positions(state: &State, tenant: Option<&str>, jobs: &mut [wire::Job]) {
    let Some(tenant) = tenant else { return };
    let mut queues: BTreeMap<String, Vec<&mut wire::Job>> = BTreeMap::new();
    for job in jobs.iter_mut().filter(|job| job.position > 0) {
        let queue = if job.pool.is_empty() { &job.served_model } else { &job.pool };
        queues.entry(queue.clone()).or_default().push(job);
    }
    for (queue, jobs) in queues {
        own_positions_in(state, Some(queue.as_str()).filter(|it| !it.is_empty()), tenant, jobs);
    }
}

fn own_positions_in(state: &State, queue: Option<&str>, tenant: &str, jobs: Vec<&mut wire::Job>) {
    let queued = own_queued(state, queue, tenant);
    if queued == state.queue_counts(queue).queued {
        return;
    }
    let head = state.queued_in(queue).take(SEARCHED_JOBS_MAX);
    let own = head.filter(|(_, job)| *job.submit.tenant == *tenant).map(|(id, _)| *id);
    // The last one needs no search.
    let positions: BTreeMap<JobId, u64> = own.take(queued.saturating_sub(1)).zip(1..).collect();
    for job in jobs {
        let found = job.job_id.parse().ok().and_then(|id: JobId| positions.get(&id).copied());
        job.position = found.unwrap_or(queued.max(1) as u64);
    }
}

/// Returns a job with its position, which is among the jobs of `tenant` if one is given.
pub(crate) fn positioned(state: &State, job: &Job, tenant: Option<&str>) -> wire::Job {
    let mut job = convert::job_in(state, job, convert::position(state, job.id()));
    own_positions(state, tenant, std::slice::from_mut(&mut job));
    job
}

/// Counts a tenant's jobs that wait in a queue.
pub(crate) fn own_queued(state: &State, queue: Option<&str>, tenant: &str) -> usize {
    let in_pool = |pool| state.select_pool(pool, Some(tenant), [PhaseKind::Queued].into()).count();
    let listed = || state.select(queue, Some(tenant), [PhaseKind::Queued].into()).count();
    match queue {
        Some(name) if state.pool(name).is_some() => in_pool(name),
        Some(_) => listed(),
        // The list of image jobs has those of the pools too.
        None => listed() - state.pools().map(|(name, _)| in_pool(name)).sum::<usize>(),
    }
}

/// Counts only a tenant's image jobs in a status.
pub(crate) fn confine_status(state: &State, tenant: &str, status: &mut wire::StatusReply) {
    let count = |phases: &[PhaseKind]| {
        state.select(None, Some(tenant), phases.iter().copied().collect()).count() as u64
    };
    status.queued = count(&[PhaseKind::Queued]);
    status.leased = count(&[PhaseKind::Leased]);
    status.terminal = count(&[PhaseKind::Succeeded, PhaseKind::Failed, PhaseKind::Cancelled]);
    confine_members(state, tenant, &mut status.members);
}

/// Counts only a tenant's leases on each member, and leaves out the workers' keys and faults.
pub(crate) fn confine_members(state: &State, tenant: &str, members: &mut [wire::Member]) {
    for member in members {
        member.worker = None;
        if let Some(fallback) = &mut member.cpu_fallback {
            // It may name paths of the machine.
            fallback.message.clear();
        }

        let jobs = state.leases_of(NodeId(member.node));
        let jobs = jobs.filter_map(|(job, _)| state.job(job));
        member.leases = jobs.filter(|job| *job.submit.tenant == *tenant).count() as u32;
    }
}
