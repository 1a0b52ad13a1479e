//! Resolves the model version that a request names.
//!
//! The gateway decides whether a job may name a version. This module only translates each API's
//! spelling, and tells the cluster's versions from the names of other products' models.

use super::Front;
use super::infotext::name_of;
use atelier_proto::client::v1 as wire;
use atelier_state::NodeId;

/// The fewest digits of an id that name a version.
const DIGITS_MIN: usize = 8;
/// The digits in a stable-diffusion-webui title, `z-image-turbo [0123456789]`.
const TITLE_DIGITS: usize = 10;
/// Titles of other checkpoints have the same form, so only the family identifies ours.
const FAMILIES: [&str; 2] = ["z-image-turbo", "z-image"];

impl Front {
    /// Returns the active version's label; empty until a node has loaded a model.
    pub(super) fn model(&self) -> String {
        let active = Some(self.gateway.newest_model()).filter(|model| !model.is_empty());
        active.or_else(|| self.engine().map(|info| info.model)).unwrap_or_default()
    }

    /// Returns the label of the version that ran a job, or will run it.
    ///
    /// A job that ran below feature level 6 does not record it, and gets its worker's current one.
    pub(super) fn model_of(&self, job: &wire::Job) -> String {
        if !job.model.is_empty() {
            return job.model.clone();
        }
        let state = self.gateway.view().state;
        let stored = job.job_id.parse().ok().and_then(|id| state.job(id));
        let pinned = stored.and_then(|job| job.submit.model.as_deref());
        let worker = state.node(NodeId(job.node)).map(|node| &*node.model);
        let known = pinned.or(worker).filter(|model| !model.is_empty());
        known.map_or_else(|| self.model(), str::to_owned)
    }

    /// Lists the labels that a request may name: the active version, then any others that
    /// `models.allow_mixed` lets nodes serve.
    pub(super) fn served_versions(&self) -> Vec<String> {
        let mut labels = vec![self.model()];
        let state = self.gateway.view().state;
        if state.allows_mixed_versions() {
            for (_, node) in state.nodes_of(None) {
                if !labels.iter().any(|label| **label == *node.model) {
                    labels.push(node.model.to_string());
                }
            }
        }
        labels.retain(|label| !label.is_empty());
        labels
    }

    /// Returns the label of the served version with this name, label or start of an id.
    pub(super) fn served_version(&self, text: &str) -> Option<String> {
        let state = self.gateway.view().state;
        let registered = state.registry().find(text).map(|version| version.manifest.label());
        let text = text.to_ascii_lowercase();
        self.served_versions().into_iter().find(|label| match registered {
            Some(registered) => **registered == **label,
            None => {
                let digits = label.rsplit_once('@').map_or("", |(_, digits)| digits);
                *label == text || text.len() >= DIGITS_MIN && digits.starts_with(&text)
            }
        })
    }

    /// Returns `SubmitRequest.model_version` for a request that names a version.
    pub(super) fn pin(&self, text: &str) -> String {
        self.served_version(text).unwrap_or_else(|| text.to_owned())
    }

    /// As [`Front::pin`], for a field that may also hold any other name, such as `dall-e-3`.
    ///
    /// The family's name always means the active version, even if a version has the same name.
    pub(super) fn pin_if_version(&self, text: &str) -> String {
        let text = digits_of_title(text).map_or_else(|| self.version_name(text), Some);
        text.map(|text| self.pin(text)).unwrap_or_default()
    }

    fn version_name<'a>(&self, text: &'a str) -> Option<&'a str> {
        let is_version = self.gateway.is_version_name(text) || self.served_version(text).is_some();
        (is_version && text != name_of(&self.model())).then_some(text)
    }
}

/// Returns the digits of one of our titles.
fn digits_of_title(title: &str) -> Option<&str> {
    let (family, digits) = title.strip_suffix(']')?.split_once(" [")?;
    let is_ours = FAMILIES.iter().any(|ours| ours.eq_ignore_ascii_case(family))
        && digits.len() == TITLE_DIGITS
        && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
    is_ours.then_some(digits)
}
