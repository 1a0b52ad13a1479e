//! Settings whose value is a list of names, such as the tenants of a pool.

use atelier_proto::client::v1 as wire;

use crate::budget::Kind;
use crate::client::Client;
use crate::convert;
use crate::error::Error;
use crate::pools::POOLS_LEVEL;
use crate::service::{ATELIER, AtelierClient, TooOld};
use crate::types::{Author, SettingChange, Settings};

const NO_LISTS: TooOld = TooOld::Level("support list settings", POOLS_LEVEL);

/// A setting whose value is a list of names.
///
/// [`Client::settings_history`] shows each of its items as a flag with the key `KEY=ITEM`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ListSetting {
    /// Its name, such as `pools.tenants.studio`.
    pub key: String,
    /// Empty for the default.
    pub items: Vec<String>,
    /// What it does.
    pub about: String,
    /// The newest version that added one of its items.
    pub version: Option<u64>,
}

impl ListSetting {
    /// Describes a list to set. No items restore its default.
    pub fn new(key: impl Into<String>, items: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let items = items.into_iter().map(Into::into).collect();
        Self { key: key.into(), items, about: String::new(), version: None }
    }
}

impl Client {
    /// As [`Client::settings`], with its errors, and with the list settings by key.
    ///
    /// A pool's tenants are included only if they are set. An older cluster has none.
    pub async fn settings_and_lists(&self) -> Result<(Settings, Vec<ListSetting>), Error> {
        let request = wire::GetSettingsRequest {};
        with_lists(self.call(Kind::Read, &ATELIER, AtelierClient::get_settings, request).await?)
    }

    /// As [`Client::set_settings`], and replaces the items of `lists` in the same change.
    ///
    /// # Errors
    /// As [`Client::set_settings`]; also [`Error::Conflict`] if there are `lists` and the cluster
    /// is below [`POOLS_LEVEL`](crate::POOLS_LEVEL).
    ///
    /// # Cancel safety
    /// When dropped the outcome is unknown: read the settings.
    pub async fn set_settings_and_lists(
        &self,
        expected_version: Option<u64>,
        changes: &[SettingChange],
        lists: &[ListSetting],
        author: &Author,
    ) -> Result<(Settings, Vec<ListSetting>), Error> {
        // An older node would apply the other changes alone.
        if !lists.is_empty() && self.settings_and_lists().await?.1.is_empty() {
            return Err(NO_LISTS.into());
        }
        let list = |it: &ListSetting| wire::ListSetting {
            key: it.key.clone(),
            items: it.items.clone(),
            ..Default::default()
        };
        let request = wire::SetSettingsRequest {
            expected_version,
            changes: changes.iter().map(convert::change_to_wire).collect(),
            author: Some(convert::author_to_wire(author)),
            lists: lists.iter().map(list).collect(),
        };
        let kind = Kind::Change("change the settings");
        let reply = self.call(kind, &ATELIER, AtelierClient::set_settings, request).await?;
        // During an upgrade, the change may have reached another node than the check.
        if !lists.is_empty() && reply.lists.is_empty() {
            let message = format!("only the settings that are no lists were changed: {NO_LISTS}");
            return Err(Error::Conflict { message, leader: None });
        }
        with_lists(reply)
    }
}

fn with_lists(mut reply: wire::SettingsReply) -> Result<(Settings, Vec<ListSetting>), Error> {
    let list = |wire::ListSetting { key, items, about, version }| ListSetting {
        key,
        items,
        about,
        version: (version > 0).then_some(version),
    };
    let lists = std::mem::take(&mut reply.lists).into_iter().map(list).collect();
    Ok((convert::settings(reply)?, lists))
}
