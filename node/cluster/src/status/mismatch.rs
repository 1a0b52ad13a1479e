//! Compares the model that a node has loaded with the one that it should have.

use atelier_state::registry::{Manifest, Version};
use atelier_state::{NodeId, State};

/// A node that gets no jobs because of its model version.
#[non_exhaustive]
pub struct Mismatch<'a> {
    /// The label of what it has loaded.
    pub loaded: &'a str,
    /// The version that it needs.
    pub active: &'a Version,
    /// The paths that differ; empty if the loaded files are unknown.
    pub files: Vec<&'a str>,
}

/// Returns a node's mismatch. A node that is switching to a rollout's candidate has none.
pub fn of(state: &State, node: NodeId) -> Option<Mismatch<'_>> {
    let registry = state.registry();
    if registry.rollout_in_progress().is_some_and(|rollout| rollout.switched.contains(&node)) {
        return None;
    }
    let (active, loaded) = (state.target_version(node)?, &state.node(node)?.model);
    if loaded.is_empty() || loaded == active.manifest.label() {
        return None;
    }
    let registered = || registry.find(loaded).map(|version| &version.manifest);
    let manifest = loaded_own(state, node).or_else(registered);
    let files = manifest.map(|it| it.differences(&active.manifest)).unwrap_or_default();
    Some(Mismatch { loaded, active, files })
}

/// Returns a node's configured model, if that is what it has loaded.
pub fn loaded_own(state: &State, node: NodeId) -> Option<&Manifest> {
    let own = state.registry().nodes.get(&node)?.own.as_ref()?;
    (state.node(node)?.model == *own.label()).then_some(own)
}
