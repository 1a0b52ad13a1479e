//! The invariants of the model registry (S10).

use super::{Invariant, Violation, ensure};
use crate::features;
use crate::job::{Job, JobId};
use crate::limits;
use crate::registry::{Registry, RolloutPhase};
use crate::state::State;
use imbl::OrdSet;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Checks the registry's references and limits, and the index of pinned jobs.
pub(super) fn check(state: &State) -> Result<(), Violation> {
    let registry = state.registry();
    let holds = |holds: bool, what: &str| ensure(holds, Invariant::S10, || what.to_owned());
    let has_level = state.features.0 >= features::MODEL_REGISTRY;
    holds(has_level || *registry == Registry::default(), "a registry below feature level 8")?;
    let own = registry.nodes.values().filter_map(|models| models.own.as_ref());
    let mut manifests = registry.versions.iter().map(|it| &it.manifest).chain(own);
    let may_have_origins = state.features.0 >= features::RECORDED_FACTS;
    holds(
        may_have_origins || manifests.all(|it| it.variant_origin().is_none()),
        "the origin of a variant below feature level 27",
    )?;
    let known: BTreeSet<_> = registry.versions.iter().map(|it| it.manifest.id()).collect();
    let names: BTreeSet<_> = registry.versions.iter().map(|it| &it.name).collect();
    let count = registry.versions.len();
    holds(known.len() == count && names.len() == count, "a version or a name is there twice")?;
    // One more for an active version without a name.
    holds(count <= limits::VERSIONS_MAX + 1, "too many versions")?;
    holds(registry.loras.len() <= limits::REGISTERED_LORAS_MAX, "too many LoRAs")?;
    let mut named = registry.active.iter().chain(&registry.previous);
    holds(named.all(|id| known.contains(id)), "the active or previous version is unknown")?;
    let mut reporters = registry.nodes.keys();
    holds(reporters.all(|node| state.node(*node).is_some()), "a report of an unknown node")?;
    if let Some(rollout) = registry.rollout_in_progress() {
        let is_sound = registry.pinned
            && registry.active == Some(rollout.from)
            && known.contains(&rollout.plan.to);
        holds(is_sound, "a rollout does not lead from the active version to a known one")?;
        let is_unfinished = |job: &JobId| state.job(*job).is_some_and(|it| !it.phase.is_terminal());
        holds(rollout.failed.iter().all(is_unfinished), "a rollout tracks a job that has ended")?;
    }
    let unfinished = state.jobs().filter(|(_, job)| !job.phase.is_terminal());
    let pinned: OrdSet<(Arc<str>, JobId)> =
        unfinished.filter_map(|(id, job)| Some((job.submit.model.clone()?, *id))).collect();
    ensure(state.pinned == pinned, Invariant::S7, || "the index of pinned jobs is wrong".to_owned())
}

/// Checks the version that a job was just leased to.
pub(super) fn check_lease(before: &State, job: &Job) -> Result<(), Violation> {
    let (registry, model) = (before.registry(), job.model.as_ref());
    let rollout = registry.rollout.as_ref().filter(|it| it.is_in_progress());
    let is_stable = registry.active_version().is_none_or(|it| model == Some(it.manifest.label()));
    let is_candidate = rollout.is_some_and(|rollout| {
        matches!(rollout.phase, RolloutPhase::Canary | RolloutPhase::Switching)
            && model == Some(&rollout.candidate)
            && !rollout.failed.contains(&job.id())
    });
    let is_mixed = rollout.is_none() && before.settings.models_allow_mixed();
    let is_named = job.submit.model.is_none() || job.submit.model.as_ref() == model;
    ensure((is_stable || is_candidate || is_mixed) && is_named, Invariant::S10, || {
        format!("job {} was leased to the model {model:?}", job.id())
    })
}

/// Whether a job runs on a candidate that has not become the active version.
pub(super) fn ran_on_candidate(before: &State, job: &Job) -> bool {
    before.registry().rollout.as_ref().is_some_and(|rollout| {
        rollout.phase != RolloutPhase::Succeeded && job.model.as_ref() == Some(&rollout.candidate)
    })
}
