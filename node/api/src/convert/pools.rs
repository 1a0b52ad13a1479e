//! Describes pools, and the workflows among their jobs.

use atelier_engine::pool::workflow_of;
use atelier_proto::client::v1 as wire;
use atelier_state::lists::PhaseKind;
use atelier_state::{Job, QueueCounts, State};

/// Describes every pool, or with `only` those that admit this tenant.
pub(crate) fn pools(state: &State, only: Option<&str>) -> Vec<wire::Pool> {
    state.pools().filter_map(|(name, _)| pool(state, name, only)).collect()
}

/// Describes a pool. With `only`, it shows nothing of other tenants.
pub(crate) fn pool(state: &State, name: &str, only: Option<&str>) -> Option<wire::Pool> {
    let protocol = state.pool(name)?.protocol;
    let (tenants, counts) = match only {
        None => (state.pool_tenants(name), state.queue_counts(Some(name))),
        Some(tenant) if state.pool_admits(name, tenant) => {
            (vec![tenant], own_counts(state, name, tenant))
        }
        Some(_) => return None,
    };
    Some(wire::Pool {
        name: name.to_owned(),
        protocol: protocol.name().to_owned(),
        tenants: tenants.into_iter().map(str::to_owned).collect(),
        queued: counts.queued as u64,
        delayed: counts.delayed as u64,
        leased: counts.leased as u64,
        oldest_ms: counts.oldest_ms,
        jobs_max: state.queue_jobs_max(Some(name)) as u64,
        workers: state.nodes_of(Some(name)).count() as u32,
        slots: state.ready_workers(Some(name)).map(|(_, node)| node.slots).sum(),
    })
}

fn own_counts(state: &State, pool: &str, tenant: &str) -> QueueCounts {
    let select = |phase| state.select_pool(pool, Some(tenant), [phase].into());
    let queued = select(PhaseKind::Queued);
    let delayed = state.delayed().filter_map(|(id, _)| state.job(id));
    QueueCounts {
        queued: queued.count(),
        delayed: delayed.filter(|job| queued.contains(job)).count(),
        leased: select(PhaseKind::Leased).count(),
        oldest_ms: queued.oldest(1).first().map_or(0, |job| job.submit.submitted_ms),
    }
}

/// Returns `None` for a job that is no workflow.
pub(super) fn workflow(job: &Job) -> Option<wire::Workflow> {
    let parameters = workflow_of(&job.submit.kind, &job.submit.parameters)?;
    let manifest = job.manifest().map(|it| it.digest.to_string()).unwrap_or_default();
    Some(wire::Workflow { manifest, ..parameters })
}
