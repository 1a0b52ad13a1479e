//! Checks the ephemeral workers and the usage.

use super::{Invariant, Violation, ensure};
use crate::auth::API_KEYS_MAX;
use crate::capacity::AWAITED_WORKER;
use crate::features;
use crate::fleet::Fleet;
use crate::limits::{VERSIONS_MAX, WORKERS_MAX};
use crate::state::State;
use crate::usage::{CHARGED_MAX, DAY_TENANTS_MAX, DAYS_MAX, ROWS_MAX, Usage};

pub(super) fn check(state: &State) -> Result<(), Violation> {
    let (fleet, usage) = (state.fleet(), state.usage());
    let is_empty = *fleet == Fleet::default() && *usage == Usage::default();
    ensure(state.features.0 >= features::FLEET || is_empty, Invariant::S7, || {
        "ephemeral workers or usage below feature level 17".to_owned()
    })?;
    ensure(
        state.features.0 >= features::CAUSES || usage.charged.is_empty(),
        Invariant::S7,
        || "charges below feature level 18".to_owned(),
    )?;
    let is_sound = fleet.ephemeral.keys().all(|node| state.node(*node).is_some())
        && fleet.memory.keys().all(|id| *id == AWAITED_WORKER || state.node(*id).is_some())
        && (state.features.0 >= features::CAUSES || fleet.memory.is_empty())
        && (fleet.is_used || fleet.ephemeral.is_empty())
        && fleet.defaults.len() <= VERSIONS_MAX + 1;
    ensure(is_sound, Invariant::S6, || format!("the workers are {:?}", fleet.ephemeral.keys()))?;
    let is_admitted = fleet.admissions.len() <= WORKERS_MAX
        && fleet.admissions.keys().all(|id| state.is_ephemeral(*id) && id.0 <= fleet.last_id)
        && fleet.keys.len() <= API_KEYS_MAX
        && (state.features.0 >= features::WORKER_CLIENTS
            || fleet.keys.is_empty() && fleet.admissions.is_empty() && fleet.last_id == 0);
    ensure(is_admitted, Invariant::S6, || "the workers' admissions are unsound".to_owned())?;
    for (node, admission) in &fleet.admissions {
        let exists = admission.key.is_none_or(|key| fleet.keys.contains_key(&key));
        ensure(exists, Invariant::S6, || format!("worker {node} has a key that does not exist"))?;
        let pool = admission.key.and_then(|key| fleet.keys[&key].pool.as_deref());
        let record = state.node(*node).filter(|it| it.is_registered() && pool.is_some());
        ensure(record.is_none_or(|it| it.serves.as_deref() == pool), Invariant::S3, || {
            format!("worker {node} serves another queue than its key allows")
        })?;
    }
    let is_plain = fleet.keys.values().all(|key| key.pool.is_none());
    ensure(state.features.0 >= features::POOLS || is_plain, Invariant::S7, || {
        "a key for a pool below feature level 21".to_owned()
    })?;
    let is_bounded = usage.days.len() <= DAYS_MAX
        && usage.rows() <= ROWS_MAX
        && usage.charged.len() <= CHARGED_MAX
        && usage.days.values().all(|tenants| tenants.len() <= DAY_TENANTS_MAX + 1)
        && usage.keys.keys().all(|key| state.auth.keys.contains_key(key));
    ensure(is_bounded, Invariant::S6, || "the usage exceeds its limits".to_owned())
}
