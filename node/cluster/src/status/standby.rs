//! Compares the standby, which is every worker outside the primary region, with the primary.

use atelier_state::{NodeId, State};
use std::collections::BTreeSet;

/// Returns the slots in which a node may get jobs, provided that it is alive.
pub fn ready_slots(state: &State, id: NodeId) -> u32 {
    let may_serve = state.has_eligible_version(id) && state.regions().is_in_rotation(id);
    state
        .node(id)
        .filter(|node| node.is_open() && may_serve && state.counts_for_region(node))
        .map_or(0, |node| node.slots)
}

/// Returns the standby's ready slots divided by the primary's; `None` if the primary has none.
///
/// Ephemeral workers are left out: a standby starts its own when it needs them.
pub fn capacity_ratio(state: &State, alive: impl Iterator<Item = NodeId>) -> Option<f64> {
    let (mut primary, mut standby) = (0.0, 0.0);
    for node in alive.filter(|node| !state.is_ephemeral(*node)) {
        let sum = if is_primary(state, node) { &mut primary } else { &mut standby };
        *sum += f64::from(ready_slots(state, node));
    }
    (primary > 0.0).then(|| standby / primary)
}

/// Whether the standby has loaded a model that the primary has not, outside a rollout.
pub fn has_other_model(state: &State) -> bool {
    let models = |in_primary: bool| -> BTreeSet<&str> {
        let nodes = state.nodes_of(None).filter(|(id, _)| is_primary(state, *id) == in_primary);
        nodes.filter(|(_, node)| node.slots > 0).map(|(_, node)| &*node.model).collect()
    };
    let primary = models(true);
    let is_rolling_out = state.registry().rollout_in_progress().is_some();
    !is_rolling_out && !primary.is_empty() && !models(false).is_subset(&primary)
}

fn is_primary(state: &State, node: NodeId) -> bool {
    state.region_of(node) == Some(&state.regions().primary)
}
