//! The invariants of the queues of served models and pools.

use super::{Invariant, LEASES_MAX, Violation, WORKER_LEASES_MAX, ensure};
use crate::ageing::Ages;
use crate::archive::Archive;
use crate::features;
use crate::job::Job;
use crate::limits::{
    NAME_BYTES_MAX, NODES_MAX, POOLS_MAX, QUEUE_JOBS_MAX, SERVED_QUEUE_JOBS_MAX, SERVED_QUEUES_MAX,
    WORKERS_MAX,
};
use crate::pools::is_pool_name;
use crate::state::State;

pub(super) fn check(state: &State) -> Result<(), Violation> {
    let count = state.transient_queues().count();
    ensure(count <= SERVED_QUEUES_MAX, Invariant::S6, || format!("{count} queues"))?;
    for (name, queue) in state.served.iter() {
        let jobs = queue.queue.len() + queue.leased;
        let most = match state.pool(name) {
            Some(_) => QUEUE_JOBS_MAX + LEASES_MAX + WORKER_LEASES_MAX,
            None => SERVED_QUEUE_JOBS_MAX + LEASES_MAX,
        };
        ensure((1..=most).contains(&jobs), Invariant::S6, || {
            format!("queue {name} has {jobs} jobs")
        })?;
    }
    check_pools(state)?;
    for (name, queue) in state.queues() {
        let leased: usize = queue.fair.tenants.values().map(|tenant| tenant.leased).sum();
        ensure(queue.leased == leased && queue.queue.is_consistent(), Invariant::S7, || {
            format!("queue {name:?} counts wrongly")
        })?;
        ensure(state.is_resilient() || queue.ages == Ages::default(), Invariant::S9, || {
            format!("queue {name:?} has ages below feature level 26")
        })?;
    }
    let mut names = state.served_models().into_iter();
    ensure(names.all(|name| is_name(state, name)), Invariant::S6, || {
        "a node serves a model with an invalid name, or below feature level 13".to_owned()
    })?;
    check_routing(state)?;
    let has_upstream = |node| state.node(node).is_some_and(|node| node.serves.is_some());
    ensure(!state.registry.nodes.keys().copied().any(has_upstream), Invariant::S10, || {
        "a node with an upstream is in the model registry".to_owned()
    })
}

fn check_pools(state: &State) -> Result<(), Violation> {
    let most = if state.features.0 >= features::POOLS { POOLS_MAX } else { 0 };
    let count = state.pools.len();
    ensure(count <= most, Invariant::S6, || format!("{count} pools"))?;
    for (name, pool) in state.pools() {
        let fits = is_pool_name(name)
            && pool.catalogs.len() <= NODES_MAX + WORKERS_MAX + crate::pools::AWAITED_MAX;
        ensure(fits, Invariant::S6, || format!("pool {name:?} is outside its limits"))?;
        let is_worker = |id| state.node(id).is_some_and(|it| it.serves.as_deref() == Some(name));
        let is_expected = |id: &_| is_worker(*id) || pool.awaited.contains_key(id);
        let is_current = pool.catalogs.len() <= 1 || pool.catalogs.keys().all(is_expected);
        ensure(is_current && state.reference_model(name).is_none(), Invariant::S7, || {
            format!("pool {name:?} has a departed worker's catalog, or a reference model")
        })?;
    }
    Ok(())
}

fn check_routing(state: &State) -> Result<(), Violation> {
    let has_level = state.features.0 >= features::SERVED_ROUTING;
    for (id, nodes) in state.declined.iter() {
        let has_causes = state.features.0 >= features::CAUSES;
        let is_open =
            |job: &Job| (has_causes || job.submit.queue.is_some()) && !job.phase.is_terminal();
        let is_valid =
            state.job(*id).is_some_and(is_open) && nodes.len() <= NODES_MAX + WORKERS_MAX + 1;
        ensure(has_level && is_valid, Invariant::S6, || format!("job {id} has declined nodes"))?;
    }
    for served in state.reference_models.keys() {
        ensure(has_level && state.nodes_of(Some(served)).next().is_some(), Invariant::S6, || {
            format!("{served} has a reference model and no node")
        })?;
    }
    Ok(())
}

/// Checks that a job runs in its own queue, and that a request has nothing of an image job.
pub(super) fn check_job(state: &State, job: &Job) -> Result<(), Violation> {
    let (id, submit) = (job.id(), &job.submit);
    let node = job.lease().and_then(|lease| state.node(lease.node));
    ensure(node.is_none_or(|node| node.serves == submit.queue), Invariant::S3, || {
        format!("job {id} is leased to a node of another queue")
    })?;
    let Some(name) = &submit.queue else { return Ok(()) };
    let protocol = state.pool(name).map(|pool| pool.protocol);
    ensure(job.phase.is_terminal() || protocol == submit.protocol(), Invariant::S3, || {
        format!("job {id} waits in {name:?}, which cannot run its kind")
    })?;
    let is_archived = job.archive != Archive::NotKept && submit.is_transient();
    let is_plain = !is_archived && job.model.is_none() && submit.model.is_none();
    ensure(is_plain && is_name(state, name), Invariant::S7, || {
        format!("job {id} cannot be in the queue {name:?}")
    })
}

fn is_name(state: &State, name: &str) -> bool {
    state.features.0 >= features::SERVED_MODELS && (1..=NAME_BYTES_MAX).contains(&name.len())
}
