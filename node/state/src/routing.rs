//! Which workers of a served model may run a request, from feature level 16 on.
//!
//! Each served name has a *reference model*: the one that was registered first. It changes only when
//! no member has it any more, so neither an outage nor a new worker changes the name's embeddings.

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

fn is_same_model(one: &str, other: &str) -> bool {
    let [(digest, signs), (other_digest, other_signs)] = [one, other].map(|label| {
        let version = label.rsplit('@').next().unwrap_or(label);
        let (digest, signs) = version.split_once('-').unwrap_or((version, ""));
        (digest, u128::from_str_radix(signs, 16).ok())
    });
    let distance = signs.zip(other_signs).map_or(0, |(one, other)| (one ^ other).count_ones());
    digest == other_digest && distance <= FINGERPRINT_NOISE_BITS
}

impl State {
    /// Returns the label of a served name's reference model; `None` until a worker has been ready.
    pub fn reference_model(&self, served: &str) -> Option<&str> {
        self.reference_models.get(served).map(Arc::as_ref)
    }

    /// Whether a label is of a served name's reference model; `None` if the name has none.
    pub fn is_reference_model(&self, served: &str, label: &str) -> Option<bool> {
        Some(is_same_model(self.reference_model(served)?, label))
    }

    /// Whether a worker's upstream has another model than the reference of its served name.
    pub fn has_other_served_model(&self, node: &Node) -> bool {
        let served = node.serves.as_deref().filter(|_| !node.model.is_empty());
        served.and_then(|served| self.is_reference_model(served, &node.model)) == Some(false)
    }

    /// Whether a node was declined for a request since the request's last attempt.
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
            let workers: Vec<&Node> = workers
                .filter(|node| !node.model.is_empty())
                .filter(|node| node.slots > 0 || !FeatureBug::OutageChangesEmbeddings.is_on())
                .collect();
            let is_held =
                |label: &&Arc<str>| workers.iter().any(|it| is_same_model(&it.model, label));
            let kept = self.reference_models.get(served).filter(is_held);
            let label = kept.or(workers.first().map(|node| &node.model))?;
            Some((Arc::clone(served), Arc::clone(label)))
        };
        let names: BTreeSet<_> = self.nodes.values().filter_map(|it| it.serves.as_ref()).collect();
        self.reference_models = names.into_iter().filter_map(reference).collect();
    }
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
