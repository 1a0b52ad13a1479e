//! What one command may have done to the pools, and to their jobs.

use crate::audit::{Invariant, Violation, ensure};
use crate::blame::Cause;
use crate::command::{Command, Fail, Submit};
use crate::job::{Digest, Phase};
use crate::pools::{Pool, PoolChange, Protocol};
use crate::reply::Reply;
use crate::roster::NodeId;
use crate::state::State;
use imbl::ordmap::DiffItem;

/// `command` has neither a caller nor a consumption.
pub(super) fn check(
    before: &State,
    command: &Command,
    reply: &Reply,
    after: &State,
) -> Result<(), Violation> {
    let change = match command {
        Command::ChangePools(change) => Some(&**change),
        _ => None,
    };
    for item in before.pools.diff(&after.pools) {
        let (name, is_allowed) = match item {
            DiffItem::Add(name, pool) => {
                let is_asked = change.and_then(named_pool) == Some((&**name, pool.protocol));
                let is_free = !before.served.contains_key(name);
                (name, is_asked && is_free && *pool == Pool::new(pool.protocol))
            }
            DiffItem::Remove(name, _) => {
                let is_asked = matches!(change, Some(PoolChange::Remove(it, _)) if **it == **name);
                let is_unused = !before.served.contains_key(name)
                    && !before.nodes.keys().any(|id| works_for(before, *id, name));
                (name, is_asked && is_unused)
            }
            DiffItem::Update { old: (name, old), new: (_, new) } => {
                let is_timed =
                    old.engine_us_mean == new.engine_us_mean || completes_in(before, command, name);
                let is_reported = old.catalogs.diff(&new.catalogs).all(|item| match item {
                    DiffItem::Add(node, digest) | DiffItem::Update { new: (node, digest), .. } => {
                        reported(change) == Some((*node, *digest)) && works_for(after, *node, name)
                    }
                    DiffItem::Remove(node, _) => {
                        !works_for(after, *node, name) && !new.catalogs.is_empty()
                    }
                });
                (name, old.protocol == new.protocol && is_timed && is_reported)
            }
        };
        ensure(is_allowed, Invariant::S8, || format!("pool {name} changed by {command:?}"))?;
    }
    let is_sound = match (command, reply) {
        (_, Reply::Refused(_)) => true,
        (Command::ChangePools(change), _) => came_about(change, before, after),
        (Command::RegisterNode(it), _) => it.serves.iter().all(|it| !after.pools.contains_key(it)),
        (Command::Submit(it), Reply::Submitted { duplicate: false, .. }) => is_admitted(before, it),
        _ => match command.failure() {
            Some((fail, Cause::Capacity)) => is_declined_rightly(before, fail, after),
            _ => true,
        },
    };
    ensure(is_sound, Invariant::S3, || format!("{reply:?} answers {command:?}, against its pool"))
}

/// Checks that a worker has removed no pool, and has reported no other worker's catalog.
pub(super) fn check_confined(
    before: &State,
    worker: NodeId,
    after: &State,
) -> Result<(), Violation> {
    let is_own = before.pools.diff(&after.pools).all(|item| match item {
        DiffItem::Add(name, _) => works_for(after, worker, name),
        DiffItem::Remove(..) => false,
        DiffItem::Update { old, new } => {
            old.1.catalogs.diff(&new.1.catalogs).all(|item| match item {
                DiffItem::Add(node, _) | DiffItem::Update { new: (node, _), .. } => *node == worker,
                DiffItem::Remove(..) => true,
            })
        }
    });
    ensure(is_own, Invariant::S8, || format!("worker {worker} changed a pool for another"))
}

/// Returns the pool that a change creates unless it exists.
fn named_pool(change: &PoolChange) -> Option<(&str, Protocol)> {
    match change {
        PoolChange::Add(name, protocol, _) => Some((name.as_str(), *protocol)),
        PoolChange::Register(register, protocol) => Some((register.serves.as_deref()?, *protocol)),
        _ => None,
    }
}

fn reported(change: Option<&PoolChange>) -> Option<(NodeId, Digest)> {
    match change? {
        PoolChange::ReportCatalog(node, catalog) => Some((*node, catalog.digest)),
        _ => None,
    }
}

fn works_for(state: &State, node: NodeId, pool: &str) -> bool {
    state.node(node).is_some_and(|node| node.serves.as_deref() == Some(pool))
}

fn completes_in(before: &State, command: &Command, pool: &str) -> bool {
    let Command::Complete(complete) = command else { return false };
    let job = before.job(complete.job).filter(|job| job.lease().is_some());
    job.is_some_and(|job| job.submit.queue.as_deref() == Some(pool))
}

fn came_about(change: &PoolChange, before: &State, after: &State) -> bool {
    match change {
        PoolChange::Add(..) | PoolChange::Register(..) => {
            named_pool(change).is_some_and(|(name, protocol)| {
                after.pools.get(name).is_some_and(|pool| pool.protocol == protocol)
            })
        }
        PoolChange::Remove(name, _) => !after.pools.contains_key(name.as_str()),
        PoolChange::ReportCatalog(node, catalog) => {
            let name = after.node(*node).and_then(|node| node.serves.as_ref());
            let pool = name.and_then(|name| after.pools.get(name));
            pool.is_some_and(|pool| pool.catalogs.get(node) == Some(&catalog.digest))
        }
        PoolChange::ReportContents(node, contents) => {
            after.pools.values().any(|pool| pool.contents.get(node) == Some(contents))
        }
        PoolChange::StopAwaiting(node) => {
            // A worker may have left several pools. The leader ends one wait at a time.
            let waits = |state: &State| {
                state.pools.values().filter(|pool| pool.awaited.contains_key(node)).count()
            };
            waits(after) == waits(before).saturating_sub(1)
        }
        PoolChange::NameFile(order) => after.file_names(&order.tenant).is_some(),
        PoolChange::UseName(order) => {
            let file = after.named_file(&order.tenant, &order.name);
            file.is_none_or(|file| file.input != order.input || !file.is_unused)
        }
    }
}

/// Whether a job names no pool, or one that lists its tenant.
fn is_admitted(before: &State, submit: &Submit) -> bool {
    let Some(name) = &submit.queue else { return true };
    let Some(pool) = before.pools.get(name) else { return true };
    let prefix = format!("pools.tenants.{name}=");
    let stored = before.settings.stored();
    let listed = Vec::from_iter(stored.filter_map(|(key, ..)| key.strip_prefix(&prefix)));
    match listed.is_empty() {
        true => pool.protocol != Protocol::ComfyUi || &*submit.tenant == "default",
        false => listed.contains(&"*") || listed.contains(&&*submit.tenant),
    }
}

/// Whether a pool's job waits for another worker of its pool, or has failed because every ready one
/// has declined it.
fn is_declined_rightly(before: &State, fail: &Fail, after: &State) -> bool {
    let Some(job) = before.job(fail.job) else { return true };
    let (Some(pool), Some(lease)) = (job.submit.pool(), job.lease()) else { return true };
    let is_untried = |id: NodeId| id != lease.node && !before.is_declined(fail.job, id);
    let mut untried = before.nodes().filter(|it| is_untried(it.0) && works_for(before, it.0, pool));
    let is_awaited = before.pools[pool].awaited.keys().copied().any(is_untried);
    match after.job(fail.job).is_some_and(|job| job.phase == Phase::Failed) {
        true => !is_awaited && untried.all(|(_, node)| node.slots == 0),
        false => {
            (is_awaited || untried.next().is_some()) && after.is_declined(fail.job, lease.node)
        }
    }
}
