//! Requests about model versions, rollouts and LoRAs. Those that send files are in `upload`.

use std::time::Duration;

use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::models_client::ModelsClient;
use atelier_proto::line::Line;
use tokio::time::{Instant, sleep};

use crate::budget::Kind;
use crate::client::Client;
use crate::convert;
use crate::error::Error;
use crate::service::{MESSAGE_BYTES_MAX, Service, TooOld};
use crate::types::{Author, LoraEntry, Models, RolloutRequest};

/// The feature level from which a cluster has the model registry.
pub const MODEL_REGISTRY_LEVEL: u32 = 8;
/// The level of a cluster whose first leader has not raised it yet.
const NEW_CLUSTER_LEVEL: u32 = 1;
/// As long as a new cluster's nodes wait for the level before they report ready.
const FIRST_RAISE_WAIT: Duration = Duration::from_secs(15);
const FIRST_RAISE_POLL: Duration = Duration::from_millis(100);
const VERSION_NAME_BYTES_MAX: usize = 64;
const LORA_NAME_BYTES_MAX: usize = 128;

pub(crate) const MODELS: Service<ModelsClient<Line>> =
    Service::new(|line| ModelsClient::new(line).max_decoding_message_size(MESSAGE_BYTES_MAX))
        .if_missing(TooOld::Registry);

impl Client {
    /// Reads the model versions, the rollout, and what each node has.
    ///
    /// # Errors
    /// - [`Error::Conflict`]: the node is too old to have a model registry; upgrade it.
    /// - [`Error::Unavailable`] and [`Error::Deadline`]: no node responds.
    ///
    /// # Cancel safety
    /// Changes nothing.
    pub async fn models(&self) -> Result<Models, Error> {
        let request = wire::GetModelsRequest {};
        self.call(Kind::Read, &MODELS, ModelsClient::get_models, request).await.map(convert::models)
    }

    /// Returns the cluster's feature level. A new cluster is given time to raise it.
    pub(crate) async fn feature_level(&self) -> Result<u32, Error> {
        let deadline = Instant::now() + FIRST_RAISE_WAIT;
        loop {
            let send = async |rpc: &mut ModelsClient<Line>, request| {
                rpc.get_models(crate::client::without_workers(request)).await
            };
            let models = self.call(Kind::Read, &MODELS, send, wire::GetModelsRequest {}).await?;
            if models.features != NEW_CLUSTER_LEVEL || Instant::now() >= deadline {
                return Ok(models.features);
            }
            sleep(FIRST_RAISE_POLL).await;
        }
    }

    /// Returns a level that a node has reported, or the one that replaces a new cluster's.
    pub(crate) async fn settled_level(&self, reported: u32) -> Result<u32, Error> {
        if reported == NEW_CLUSTER_LEVEL { self.feature_level().await } else { Ok(reported) }
    }

    /// Names and pins the version that the nodes have loaded, without a copy or a restart.
    ///
    /// # Errors
    /// - [`Error::Invalid`]: see [`check_version_name`].
    /// - [`Error::Conflict`], [`Error::AlreadyExists`]: the registry refuses it.
    /// - [`Error::UnknownChange`]: retry it.
    ///
    /// # Cancel safety
    /// When dropped the outcome is unknown: retry it.
    pub async fn adopt_model(&self, name: &str, author: &Author) -> Result<Models, Error> {
        check_version_name(name)?;
        let author = Some(convert::author_to_wire(author));
        let request = wire::AdoptModelRequest { name: name.to_owned(), author };
        let kind = Kind::Repeatable("adopt the model");
        self.call(kind, &MODELS, ModelsClient::adopt_model, request).await.map(convert::models)
    }

    /// Removes a version from the registry. The nodes then delete the files that only it uses.
    ///
    /// # Errors
    /// - [`Error::Conflict`]: it is active, or is the candidate of a rollout.
    /// - [`Error::UnknownChange`]: retry it.
    ///
    /// # Cancel safety
    /// When dropped the outcome is unknown: retry it.
    pub async fn remove_model(&self, name: &str, author: &Author) -> Result<Models, Error> {
        let author = Some(convert::author_to_wire(author));
        let request = wire::RemoveModelRequest { name: name.to_owned(), author };
        let kind = Kind::Repeatable("remove the model");
        self.call(kind, &MODELS, ModelsClient::remove_model, request).await.map(convert::models)
    }

    /// Starts a rollout, at most once however often the request is retried.
    ///
    /// Returns at once; poll [`Client::models`] to follow it.
    ///
    /// # Errors
    /// - [`Error::NotFound`]: no such version.
    /// - [`Error::Conflict`]: the version is active, or another rollout is in progress.
    /// - [`Error::UnknownChange`]: read [`Client::models`] before starting it again.
    ///
    /// # Cancel safety
    /// When dropped the outcome is unknown: read [`Client::models`].
    pub async fn start_rollout(
        &self,
        rollout: &RolloutRequest,
        author: &Author,
    ) -> Result<Models, Error> {
        let request = wire::StartRolloutRequest {
            name: rollout.name.clone(),
            share_percent: rollout.share_percent,
            soak_s: rollout.soak_s,
            manual: rollout.manual,
            dry_run: rollout.dry_run,
            request_id: self.request_id(),
            author: Some(convert::author_to_wire(author)),
        };
        let kind = if rollout.dry_run { Kind::Read } else { Kind::Repeatable("start the rollout") };
        self.call(kind, &MODELS, ModelsClient::start_rollout, request).await.map(convert::models)
    }

    /// Ends the canary phase of the rollout with this number, and switches the other nodes.
    ///
    /// # Errors
    /// - [`Error::Conflict`]: that rollout is not in its canary phase.
    /// - [`Error::UnknownChange`]: read [`Client::models`].
    ///
    /// # Cancel safety
    /// When dropped the outcome is unknown: read [`Client::models`].
    pub async fn promote_rollout(&self, rollout: u64, author: &Author) -> Result<Models, Error> {
        let author = Some(convert::author_to_wire(author));
        let request = wire::PromoteRolloutRequest { rollout, author };
        let kind = Kind::Repeatable("promote the rollout");
        self.call(kind, &MODELS, ModelsClient::promote_rollout, request).await.map(convert::models)
    }

    /// Aborts the rollout with this number. If it has succeeded, starts one that reverts it.
    ///
    /// # Errors
    /// - [`Error::Conflict`]: it is not the current or last rollout.
    /// - [`Error::UnknownChange`]: read [`Client::models`].
    ///
    /// # Cancel safety
    /// When dropped the outcome is unknown: read [`Client::models`].
    pub async fn roll_back(&self, rollout: u64, author: &Author) -> Result<Models, Error> {
        let author = Some(convert::author_to_wire(author));
        let request = wire::RollBackRequest { rollout, request_id: self.request_id(), author };
        let kind = Kind::Repeatable("roll back");
        self.call(kind, &MODELS, ModelsClient::roll_back, request).await.map(convert::models)
    }

    /// Lists the registered LoRAs and those in the nodes' `loras/` folders, by name.
    ///
    /// With `refresh`, every node lists its folder again.
    ///
    /// # Errors
    /// As [`Client::models`].
    ///
    /// # Cancel safety
    /// Changes nothing.
    pub async fn loras(&self, refresh: bool) -> Result<Vec<LoraEntry>, Error> {
        let request = wire::ListLorasRequest { refresh };
        self.call(Kind::Read, &MODELS, ModelsClient::list_loras, request).await.map(convert::loras)
    }

    /// Removes a LoRA from the registry, and returns the remaining ones. Accepted jobs keep it.
    ///
    /// # Errors
    /// [`Error::UnknownChange`]: retry it.
    ///
    /// # Cancel safety
    /// When dropped the outcome is unknown: retry it.
    pub async fn remove_lora(&self, name: &str, author: &Author) -> Result<Vec<LoraEntry>, Error> {
        let author = Some(convert::author_to_wire(author));
        let request = wire::RemoveLoraRequest { name: name.to_owned(), author };
        let kind = Kind::Repeatable("remove the LoRA");
        self.call(kind, &MODELS, ModelsClient::remove_lora, request).await.map(convert::loras)
    }

    /// Never 0, which is what a request without an id has.
    fn request_id(&self) -> u64 {
        self.options().entropy.draw().max(1)
    }
}

/// Checks the name of a new version: 1 to 64 of `A-Z a-z 0-9 . _ -`, the first alphanumeric.
///
/// # Errors
/// [`Error::Invalid`] states the rule.
pub fn check_version_name(name: &str) -> Result<(), Error> {
    let is_valid = name.len() <= VERSION_NAME_BYTES_MAX
        && name.starts_with(|letter: char| letter.is_ascii_alphanumeric())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    is_valid.then_some(()).ok_or_else(|| Error::Invalid {
        message: format!(
            "a version name has 1 to {VERSION_NAME_BYTES_MAX} ASCII letters, digits, `.`, `_` or \
             `-`, and starts with a letter or digit"
        ),
    })
}

/// Checks the name of a new LoRA: 1 to 128 bytes, without control characters or any of `<>:`.
///
/// # Errors
/// [`Error::Invalid`] states the rule.
pub fn check_lora_name(name: &str) -> Result<(), Error> {
    let is_valid = (1..=LORA_NAME_BYTES_MAX).contains(&name.len())
        && !name.contains(|letter: char| letter.is_control() || "<>:".contains(letter));
    is_valid.then_some(()).ok_or_else(|| Error::Invalid {
        message: format!(
            "a LoRA name has 1 to {LORA_NAME_BYTES_MAX} bytes, without control characters, `<`, \
             `>` or `:`"
        ),
    })
}

/// Refuses a cluster that is below the registry's feature level.
pub(crate) fn check_level(features: u32) -> Result<(), Error> {
    crate::service::check_level("the model registry needs", MODEL_REGISTRY_LEVEL, features)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_checked_as_the_cluster_checks_them() {
        for name in ["v2", "2026.1_rc-1", &"a".repeat(64)] {
            assert!(check_version_name(name).is_ok(), "{name}");
        }
        for name in ["", "-v", ".v", "a b", "a/b", "é", &"a".repeat(65)] {
            assert!(check_version_name(name).is_err(), "{name}");
        }
        assert!(check_lora_name("styles/水墨 v2").is_ok());
        for name in ["", "ink:1", "<ink>", "a\n", &"a".repeat(129)] {
            assert!(check_lora_name(name).is_err(), "{name}");
        }
    }
}
