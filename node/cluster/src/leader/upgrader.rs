//! Raises the feature level once every member understands the next, and gives the cluster its id.
//!
//! A level is raised by the log and never lowered. A member that has not been heard of holds it
//! back: an old process would stop at a command that it does not know.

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

/// Returns a RaiseFeatures when all members, learners too, understand a higher level than the
/// cluster has.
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
    let understood: Option<Vec<u32>> =
        members.iter().map(|node| liveness.features(now, *node)).collect();
    let understood = understood?.into_iter();
    let level = match mutants::is(Mutant::LevelRaisedEarly) {
        true => understood.max(),
        false => understood.min(),
    };
    let level = level?.min(FEATURES);
    (level > present).then_some(Command::RaiseFeatures(RaiseFeatures { level }))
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
