//! Reads the names by which each API's clients select a model version or a pool, and tells them
//! from the names of other products' models.

use super::Models;
use crate::RequestContext;
use crate::messages::{warning, warnings};
use atelier_engine::port::EngineState;
use atelier_prompt::label::{BASE, DISTILLED, name_of};
use atelier_proto::client::v1 as wire;
use atelier_state::NodeId;
use atelier_state::pools::{Protocol, is_pool_name};
use std::collections::BTreeMap;

/// The fewest digits of an id that name a version.
const DIGITS_MIN: usize = 8;
/// The digits in a stable-diffusion-webui title, `z-image-turbo [0123456789]`.
const TITLE_DIGITS: usize = 10;
/// Titles of other checkpoints have the same form, so only the family identifies ours.
const FAMILIES: [&str; 2] = [DISTILLED, BASE];

impl Models {
    /// Returns the active version's label; empty until a node has loaded a model.
    pub fn active_model(&self) -> String {
        let active = Some(self.newest_model()).filter(|model| !model.is_empty());
        let own = || match &*self.examined.engine.as_ref()?.ready().borrow() {
            EngineState::Ready(info) => info.images.map(|_| info.model.clone()),
            _ => None,
        };
        active.or_else(own).unwrap_or_default()
    }

    /// Returns the active version's family; empty until a node has loaded a model.
    pub fn model_name(&self) -> String {
        name_of(&self.active_model()).to_owned()
    }

    /// Returns the name of each registered version, by its label.
    pub fn version_names(&self) -> BTreeMap<String, String> {
        let state = self.replica.state();
        let named = state.registry().versions.iter().filter(|version| !version.name.is_empty());
        named.map(|it| (it.manifest.label().to_string(), it.name.clone())).collect()
    }

    /// Lists the image model's family, its versions' labels and registered names, and served models.
    pub fn model_names(&self) -> Vec<String> {
        let (labels, family, state) =
            (self.served_versions(), self.model_name(), self.replica.state());
        let versions = labels.iter().filter_map(|label| state.registry().find(label));
        let named = versions.map(|it| it.name.clone()).filter(|name| *name != family).collect();
        let names = [vec![family], labels, named, self.served_models()];
        names.concat().into_iter().filter(|name| !name.is_empty()).collect()
    }

    /// As [`Models::model_names`], with the `openai-images` pools that admit a tenant.
    pub fn model_names_for(&self, tenant: &str) -> Vec<String> {
        let (mut names, state) = (self.model_names(), self.replica.state());
        for (name, _) in state.pools() {
            let is_usable = self.pool_named(name) == Some(Protocol::OpenAiImages);
            if is_usable && state.pool_admits(name, tenant) && !names.iter().any(|it| it == name) {
                names.push(name.to_owned());
            }
        }
        names
    }

    /// Returns the protocol of the pool that a model's name selects.
    ///
    /// A version of exactly this name comes first. So does the active family before a ComfyUI pool,
    /// which could only refuse the request.
    pub fn pool_named(&self, name: &str) -> Option<Protocol> {
        let state = self.replica.state();
        let protocol = state.pool(name)?.protocol;
        let is_taken = state.registry().versions.iter().any(|version| version.name == name)
            || protocol == Protocol::ComfyUi && name == self.model_name();
        (!is_taken).then_some(protocol)
    }

    /// As [`Models::pool_named`], but first catches up with the leader if this node does not know
    /// the name. Without a leader, the job's proposal reports the failure.
    pub async fn find_pool(&self, context: &RequestContext, name: &str) -> Option<Protocol> {
        if is_pool_name(name) && self.pool_named(name).is_none() && !self.is_built_in(name) {
            let _ = context.run(Box::pin(self.replica.freshen(context))).await;
        }
        self.pool_named(name)
    }

    /// Returns the warning for a request that names another model, and gets the built-in one.
    pub fn other_model_warning(&self, field: &str, name: &str) -> Option<wire::Warning> {
        let is_other = !name.is_empty() && !self.is_built_in(name);
        is_other.then(|| warning(field, warnings::model_replaced(name.escape_debug())))
    }

    /// Whether a name is that of a version, or of the active family, also as a hub's id. Until a
    /// node has loaded a model, either family may become the active one.
    fn is_built_in(&self, name: &str) -> bool {
        let last = name.rsplit('/').next().unwrap_or(name);
        let is_family = match self.model_name().as_str() {
            "" => FAMILIES.iter().any(|family| family.eq_ignore_ascii_case(last)),
            family => family.eq_ignore_ascii_case(last),
        };
        is_family || !self.pin_if_version(name).is_empty()
    }

    /// Returns the label of the version that ran a job, or will run it, or the name of its pool.
    ///
    /// A job that ran below feature level 6 does not record it, and gets its worker's current one.
    pub fn model_of(&self, job: &wire::Job) -> String {
        if !job.pool.is_empty() {
            return job.pool.clone();
        }
        if !job.model.is_empty() {
            return job.model.clone();
        }
        let state = self.replica.state();
        let stored = job.job_id.parse().ok().and_then(|id| state.job(id));
        let pinned = stored.and_then(|job| job.submit.model.as_deref());
        let worker = state.node(NodeId(job.node)).map(|node| &*node.model);
        let known = pinned.or(worker).filter(|model| !model.is_empty());
        known.map_or_else(|| self.active_model(), str::to_owned)
    }

    /// Lists the labels that a request may name: the active version, then any others that
    /// `models.allow_mixed` lets nodes serve.
    pub fn served_versions(&self) -> Vec<String> {
        let mut labels = vec![self.active_model()];
        let state = self.replica.state();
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
    pub fn served_version(&self, text: &str) -> Option<String> {
        let state = self.replica.state();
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

    /// Returns `SubmitRequest.model_version` for a request that names a version or a pool.
    pub fn version_named(&self, text: &str) -> String {
        let version = self.served_version(text).filter(|_| self.pool_named(text).is_none());
        version.unwrap_or_else(|| text.to_owned())
    }

    /// As [`Models::version_named`], for a field that may also hold any other name, such as `dall-e-3`.
    ///
    /// The family's name always means the active version, even if a version has the same name.
    pub fn pin_if_version(&self, text: &str) -> String {
        let text = digits_of_title(text).map_or_else(|| self.version_name(text), Some);
        text.map(|text| self.version_named(text)).unwrap_or_default()
    }

    fn version_name<'a>(&self, text: &'a str) -> Option<&'a str> {
        let is_version = self.is_version_name(text) || self.served_version(text).is_some();
        (is_version && text != name_of(&self.active_model())).then_some(text)
    }

    /// Lists the served models in this node's state.
    pub fn served_models(&self) -> Vec<String> {
        self.replica.state().served_models().into_iter().map(str::to_owned).collect()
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
