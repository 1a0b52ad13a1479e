//! Resolves the model version that a job names.

use super::{Models, excerpt, name_of};
use crate::messages::errors;
use crate::replica::level_needed;
use atelier_state::{State, features};
use tonic::{Code, Status};

impl Models {
    /// Whether a text selects a model version: a name or an id that the cluster knows, or anything
    /// of the form `FAMILY@DIGITS`.
    pub fn is_version_name(&self, text: &str) -> bool {
        let is_label = text.split_once('@').is_some_and(|(family, digits)| {
            let is_hex = digits.bytes().all(|byte| byte.is_ascii_hexdigit());
            !family.is_empty() && !digits.is_empty() && is_hex
        });
        is_label || label_of(&self.replica.state(), text).is_some()
    }

    /// Returns the label that a job is pinned to; empty if it is not pinned.
    ///
    /// # Errors
    /// NOT_FOUND for an unknown version, FAILED_PRECONDITION for one that is not active.
    pub(crate) fn pin(&self, state: &State, text: &str) -> Result<String, Status> {
        if text.is_empty() {
            return Ok(String::new());
        }
        let Some(label) = label_of(state, text) else {
            let message = match self.newest_model().as_str() {
                "" => errors::model_none_registered(excerpt(text)),
                active => errors::model_version_unknown(excerpt(text), describe(state, active)),
            };
            return Err(message.status(Code::NotFound));
        };
        // An older cluster cannot store a pin, and needs none while every engine has the version.
        if state.features() < features::MODEL_REGISTRY && loaded(state).all(|it| it == label) {
            return Ok(String::new());
        }
        level_needed(state, features::MODEL_REGISTRY, errors::pin_needs_level)?;
        check_served(state, label)?;
        Ok(label.to_owned())
    }
}

/// Refuses a version that no longer, or not yet, gets jobs.
pub(crate) fn check_served(state: &State, label: &str) -> Result<(), Status> {
    if state.serves_model(label) {
        return Ok(());
    }
    let version = describe(state, label);
    let message = match state.registry().active_version() {
        Some(active) if !state.allows_mixed_versions() => {
            errors::model_version_inactive(version, name_of(active))
        }
        _ => errors::model_version_not_loaded(version),
    };
    Err(message.status(Code::FailedPrecondition))
}

/// Finds a registered version, or a loaded one by its label or the label's digits.
pub(crate) fn label_of<'a>(state: &'a State, text: &str) -> Option<&'a str> {
    let is_named = |label: &&str| {
        let digits = label.rsplit_once('@').map_or(*label, |(_, digits)| digits);
        label.eq_ignore_ascii_case(text) || digits.eq_ignore_ascii_case(text)
    };
    let registered = state.registry().find(text).map(|version| &**version.manifest.label());
    registered.or_else(|| loaded(state).find(is_named))
}

fn loaded(state: &State) -> impl Iterator<Item = &str> {
    state.nodes_of(None).map(|(_, node)| &*node.model).filter(|model| !model.is_empty())
}

fn describe<'a>(state: &'a State, label: &'a str) -> &'a str {
    state.registry().find(label).map_or(label, name_of)
}
