//! Tells a new cluster that is about to get its first model from one that has none.
//!
//! A configured model becomes active in four steps: an engine loads it, its node links the files
//! and reports it, and the leader activates it. An ephemeral worker first copies it to permanent
//! nodes. Until the last step, the state names no model files.

use atelier_engine::port::{Engine, EngineState};
use atelier_state::registry::LABEL_DIGITS;
use atelier_state::roster::Node;
use atelier_state::{NodeId, State, features};

/// Whether no model is active yet, and this node's `engine` or another node is preparing one.
///
/// `runs_engine` says whether a node is known to run an engine process.
pub fn is_first_model_pending(
    state: &State,
    engine: Option<&dyn Engine>,
    runs_engine: impl Fn(NodeId) -> bool,
) -> bool {
    let registry = state.registry();
    if registry.active.is_some() || state.features() < features::MODEL_REGISTRY {
        return false;
    }
    let has_files = |engine: &EngineState| match engine {
        EngineState::Loading { .. } => true,
        EngineState::Ready(info) => info.files.manifest.is_some(),
        EngineState::Unfit(_) => false,
    };
    let prepares = |id: NodeId, node: &Node| match registry.nodes.get(&id) {
        Some(report) if report.own.is_some() => true,
        // A node reports nothing until its engine has loaded the model, or has failed to.
        None if node.model.is_empty() => state.is_ephemeral(id) || runs_engine(id),
        // Only a model with a manifest has such a label.
        _ => node.model.rsplit_once('@').is_some_and(|(_, id)| id.len() == LABEL_DIGITS),
    };
    engine.is_some_and(|it| it.has_configured_model() && it.engines().iter().any(has_files))
        || state.nodes().any(|(id, node)| node.serves.is_none() && prepares(id, node))
}
