//! Lists and removes ControlNets.

use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::control_nets_client::ControlNetsClient;

use crate::Line;
use crate::budget::Kind;
use crate::client::Client;
use crate::convert;
use crate::error::Error;
use crate::models::check_lora_name;
use crate::service::Service;
use crate::types::Author;

/// The feature level from which a cluster has samplers, ControlNets and upscaling.
pub const JOB_OPTIONS_LEVEL: u32 = atelier_prompt::options::LEVEL;

pub(crate) const CONTROLNETS: Service<ControlNetsClient<Line>> =
    Service::new(ControlNetsClient::new);

/// A registered ControlNet.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ControlNetEntry {
    /// The name by which jobs use it.
    pub name: String,
    /// The BLAKE3 digest of its file.
    pub digest: String,
    /// The size of its file.
    pub bytes: u64,
}

impl Client {
    /// Lists the ControlNets by name.
    ///
    /// # Errors
    /// As [`Client::models`]; [`Error::Conflict`] below [`JOB_OPTIONS_LEVEL`].
    ///
    /// # Cancel safety
    /// Changes nothing.
    pub async fn controlnets(&self) -> Result<Vec<ControlNetEntry>, Error> {
        self.check_options_level(JOB_OPTIONS_LEVEL).await?;
        let request = wire::ListControlNetsRequest {};
        let reply = self
            .call(Kind::Read, &CONTROLNETS, ControlNetsClient::list_control_nets, request)
            .await?;
        Ok(entries(reply))
    }

    /// Removes a ControlNet, and returns the remaining ones. Accepted jobs keep it.
    ///
    /// # Errors
    /// [`Error::UnknownChange`]: retry it.
    ///
    /// # Cancel safety
    /// When dropped the outcome is unknown: retry it.
    pub async fn remove_controlnet(
        &self,
        name: &str,
        author: &Author,
    ) -> Result<Vec<ControlNetEntry>, Error> {
        self.check_options_level(JOB_OPTIONS_LEVEL).await?;
        let author = Some(convert::author_to_wire(author));
        let request = wire::RemoveControlNetRequest { name: name.to_owned(), author };
        let kind = Kind::Repeatable("remove the ControlNet");
        let reply =
            self.call(kind, &CONTROLNETS, ControlNetsClient::remove_control_net, request).await?;
        Ok(entries(reply))
    }
}

/// Checks the name of a new ControlNet, by the rule of [`check_lora_name`].
///
/// # Errors
/// [`Error::Invalid`] states the rule.
pub fn check_controlnet_name(name: &str) -> Result<(), Error> {
    // A job's `NAME:SCALE` is trimmed.
    let is_valid = check_lora_name(name).is_ok() && name.trim() == name;
    let rule = "a ControlNet name has 1 to 128 bytes, without control characters, `<`, `>`, `:` \
                or surrounding spaces";
    is_valid.then_some(()).ok_or_else(|| Error::Invalid { message: rule.to_owned() })
}

pub(crate) fn entries(reply: wire::ControlNetsReply) -> Vec<ControlNetEntry> {
    let entry = |wire::ControlNetEntry { name, file }| {
        let wire::Blob { digest, bytes } = file.unwrap_or_default();
        ControlNetEntry { name, digest, bytes }
    };
    reply.controlnets.into_iter().map(entry).collect()
}
