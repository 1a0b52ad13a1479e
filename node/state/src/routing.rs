//! Which workers of a served model may run a request, from feature level 16 on.
//!
//! Each served name has a *reference model*: the one that was registered first. It changes only when
//! all its workers have changed to one other model, so neither an outage nor a new worker changes the name's embeddings.

use crate::features;
use crate::job::JobId;
use crate::mutants::FeatureBug;
use crate::roster::{Node, NodeId};
use crate::state::State;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The bits in which two fingerprints of one model may differ. Rounding on other hardware flips
/// about 2 of 128, and unrelated models differ in about 64.
const FINGERPRINT_NOISE_BITS: u32 = 10;

/// Returns the label under which a worker registers its upstream's model.
///
/// `weights` is what the server says about its weights, and `fingerprint` holds the signs of one
/// embedding. The name is for display only.
#[must_use]
pub fn model_label(name: &str, weights: &str, fingerprint: Option<u128>) -> String {
    let name = &name[..name.floor_char_boundary(crate::limits::TEXT_BYTES_MAX / 2)];
    let digest = &blake3::hash(weights.as_bytes()).to_hex()[..8];
    match fingerprint {
        Some(signs) => format!("{name}@{digest}-{signs:x}"),
        None => format!("{name}@{digest}"),
    }
}

/// Returns a label's digest and fingerprint.
fn parts_of(label: &str) -> (&str, Option<u128>) {
    let version = label.rsplit('@').next().unwrap_or(label);
    let (digest, signs) = version.split_once('-').unwrap_or((version, ""));
    (digest, u128::from_str_radix(signs, 16).ok())
}

fn has_fingerprint(label: &str) -> bool {
    parts_of(label).1.is_some()
}

/// Whether nothing that is known of two models differs.
fn is_same_model(one: &str, other: &str) -> bool {
    let [(digest, signs), (other_digest, other_signs)] = [one, other].map(parts_of);
    let distance = signs.zip(other_signs).map_or(0, |(one, other)| (one ^ other).count_ones());
    digest == other_digest && distance <= FINGERPRINT_NOISE_BITS
}

impl State {
    /// Returns the label of a served name's reference model; `None` until a worker has been ready.
    pub fn reference_model(&self, served: &str) -> Option<&str> {
        self.reference_models.get(served).map(Arc::as_ref)
    }

    /// Whether a label is proved to be of a name's reference model; `None` if the name has none.
    pub fn is_reference_model(&self, served: &str, label: &str) -> Option<bool> {
        let reference = self.reference_model(served)?;
        Some(
            is_same_model(reference, label) && has_fingerprint(reference) == has_fingerprint(label),
        )
    }

    /// Whether a worker's model is known to differ from the reference of its served name.
    pub fn has_other_served_model(&self, node: &Node) -> bool {
        let served = node.serves.as_deref().filter(|_| !node.model.is_empty());
        let reference = served.and_then(|served| self.reference_model(served));
        reference.is_some_and(|reference| !is_same_model(reference, &node.model))
    }

    /// Whether a node was declined for a request since its last attempt, or ever for any other job.
    pub fn is_declined(&self, job: JobId, node: NodeId) -> bool {
        self.declined.get(&job).is_some_and(|nodes| nodes.contains(&node))
    }

    /// Brings the reference models in line with a changed roster.
    pub(crate) fn settle_reference_models(&mut self) {
        if self.features.0 < features::SERVED_ROUTING {
            return;
        }
        let reference = |served: &Arc<str>| {
            let workers = self.nodes_of(Some(served)).map(|(_, node)| node);
            let labels: Vec<&Arc<str>> = workers
                .filter(|node| !node.model.is_empty())
                .filter(|node| node.slots > 0 || !FeatureBug::OutageChangesEmbeddings.is_on())
                .map(|node| &node.model)
                .collect();
            let label = next_reference(self.reference_models.get(served), &labels)?;
            Some((Arc::clone(served), Arc::clone(label)))
        };
        let names: BTreeSet<_> = self.nodes.values().filter_map(|it| it.serves.as_ref()).collect();
        // A pool's workers may differ, and are too many to compare in pairs.
        let names = names.into_iter().filter(|name| self.pool(name).is_none());
        self.reference_models = names.filter_map(reference).collect();
    }
}

/// Returns a name's reference model, given the current one and the labels of its workers.
fn next_reference<'a>(
    current: Option<&'a Arc<str>>,
    labels: &[&'a Arc<str>],
) -> Option<&'a Arc<str>> {
    let Some(&first) = labels.first() else { return current };
    let all_agree = labels.iter().all(|one| labels.iter().all(|other| is_same_model(one, other)));
    let is_held = |current: &str| labels.iter().any(|label| is_same_model(label, current));
    let chosen = current.filter(|current| !all_agree || is_held(current)).unwrap_or(first);
    // The first fingerprint of that model becomes part of the reference.
    let mut same = [chosen].into_iter().chain(labels.iter().copied());
    same.find(|label| has_fingerprint(label) && is_same_model(label, chosen)).or(Some(chosen))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn models_are_equal_by_their_weights_and_a_fingerprint_with_noise() {
        let label = model_label("a@b-c", "bge", Some(0xff00));
        for (weights, fingerprint, expected) in [
            ("bge", Some(0xff07), true),
            ("bge", None, true),
            ("bge", Some(0x00ff), false),
            ("e5", Some(0xff00), false),
        ] {
            assert_eq!(
                is_same_model(&label, &model_label("alias", weights, fingerprint)),
                expected
            );
        }
    }
}
