//! Raises the feature level once every member understands the next, and gives the cluster its id.
//!
//! A level is raised by the log and never lowered. A member that has not been heard of holds it
//! back: an old process would stop at a command that it does not know. Of the ephemeral workers,
//! only those that are alive count.

use crate::liveness::Liveness;
use atelier_ports::view::View;
use atelier_state::cluster::ClusterChange;
use atelier_state::command::{Command, RaiseFeatures};
use atelier_state::limits::FEATURES;
use atelier_state::mutants::{self, Mutant};
use atelier_state::roster::NodeId;
use atelier_state::{State, features};
use std::collections::BTreeSet;
use std::time::Duration;

/// Returns a RaiseFeatures when all members, learners too, and all live workers understand a higher
/// level than the cluster has.
pub fn raise(
    now: Duration,
    view: &View,
    liveness: &Liveness,
    members: &BTreeSet<NodeId>,
) -> Option<Command> {
    let present = view.state.features();
    if present >= FEATURES || members.is_empty() {
        return None;
    }
    let level = understood(now, &view.state, liveness, members)?.min(FEATURES);
    (level > present).then_some(Command::RaiseFeatures(RaiseFeatures { level }))
}

/// Whether a founding member has yet to register. The first level must last until then: workers
/// can enrol after it, and one could get that member's id, which the state does not know yet.
pub(super) fn awaits_founding_member(state: &State, members: &BTreeSet<NodeId>) -> bool {
    state.features() == features::FIRST && members.iter().any(|id| state.node(*id).is_none())
}

/// Returns the highest level that all understand; `None` while that is not known.
pub(super) fn understood(
    now: Duration,
    state: &State,
    liveness: &Liveness,
    members: &BTreeSet<NodeId>,
) -> Option<u32> {
    let of_members = members.iter().map(|node| liveness.features(now, *node));
    let mut levels: Vec<u32> = of_members.collect::<Option<_>>()?;
    for id in state.fleet().ephemeral.keys().copied() {
        let has_run = state.node(id).is_some_and(|node| node.is_registered());
        // A learner of 0.2.0 is about to be removed.
        if state.admission(id).is_none() || (has_run && liveness.awaits_worker(now, id)) {
            return None;
        }
        levels.extend(liveness.features(now, id));
    }
    match mutants::is(Mutant::LevelRaisedEarly) {
        true => levels.into_iter().max(),
        false => levels.into_iter().min(),
    }
}

/// Returns the command that sets the cluster's id. It shares an entry with the `raise` that allows
/// it, so no node sees that level without an id.
pub(super) fn identify(state: &State, raise: Option<&Command>, id: u64) -> Option<Command> {
    let level = match raise {
        Some(Command::RaiseFeatures(raise)) => raise.level,
        _ => state.features(),
    };
    // A new cluster rises from the first level in one step.
    let is_upgraded = state.features() > features::FIRST;
    (id != 0 && state.cluster().id == 0 && level >= features::CLUSTER_ID)
        .then_some(Command::ChangeCluster(ClusterChange::Identify { id, is_upgraded }))
}
