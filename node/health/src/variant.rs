//! Reports a model version whose variant is only a guess.

use crate::models::rollout_in_progress;
use crate::{text, warning};
use atelier_proto::client::v1::{Finding, ModelsReply};

/// Returns the finding for a version's label and the variant that was guessed.
pub fn guessed(model: &str, variant: &str) -> Finding {
    warning(text::check_model_variant(), text::variant_guessed(model, variant), text::fix_variant())
}

/// Checks the versions that run jobs: the active one, and the candidate of a rollout.
pub(crate) fn check(models: &ModelsReply) -> Vec<Finding> {
    let candidate = rollout_in_progress(models).map(|rollout| &rollout.to);
    let serves = |id: &String| *id == models.active || Some(id) == candidate;

    let serving = models.versions.iter().filter(|version| serves(&version.id));
    let doubtful = serving.filter(|version| version.variant_origin == "guess");
    doubtful.map(|version| guessed(&version.model, &version.variant)).collect()
}
