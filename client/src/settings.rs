//! Calls about the settings of the cluster and the trail of administrative acts.

use atelier_proto::client::v1 as wire;

use crate::budget::Kind;
use crate::client::Client;
use crate::convert;
use crate::error::Error;
use crate::service::{ATELIER, AtelierClient};
use crate::types::{Author, SettingChange, Settings, SettingsVersion, TrailRecord};

impl Client {
    /// Reads all settings, as the responding node knows them.
    ///
    /// # Errors
    /// [`Error::Unavailable`] and [`Error::Deadline`] when no node responds.
    ///
    /// # Cancel safety
    /// Changes nothing.
    pub async fn settings(&self) -> Result<Settings, Error> {
        Ok(self.settings_and_lists().await?.0)
    }

    /// Changes settings atomically, and returns all settings. The change takes effect on each node
    /// as soon as that node applies it, without a restart.
    ///
    /// With an expected version the change is made only if the settings still have that version.
    ///
    /// # Errors
    /// - [`Error::Invalid`]: no such setting, or a value it does not take.
    /// - [`Error::Conflict`]: the version has changed; read the settings again.
    /// - [`Error::UnknownChange`]: read the settings before changing them again.
    ///
    /// # Cancel safety
    /// When dropped the outcome is unknown: read the settings.
    pub async fn set_settings(
        &self,
        expected_version: Option<u64>,
        changes: &[SettingChange],
        author: &Author,
    ) -> Result<Settings, Error> {
        Ok(self.set_settings_and_lists(expected_version, changes, &[], author).await?.0)
    }

    /// Reads the last changes of the settings, newest first.
    ///
    /// # Errors
    /// As [`Client::settings`].
    ///
    /// # Cancel safety
    /// Changes nothing.
    pub async fn settings_history(&self) -> Result<Vec<SettingsVersion>, Error> {
        let request = wire::SettingsHistoryRequest {};
        let reply =
            self.call(Kind::Read, &ATELIER, AtelierClient::settings_history, request).await?;
        convert::history(reply)
    }

    /// Reads the audit log, newest first. A limit of 0 returns all records.
    ///
    /// # Errors
    /// As [`Client::settings`].
    ///
    /// # Cancel safety
    /// Changes nothing.
    pub async fn trail(&self, limit: u32) -> Result<Vec<TrailRecord>, Error> {
        let request = wire::TrailRequest { limit };
        let reply = self.call(Kind::Read, &ATELIER, AtelierClient::trail, request).await?;
        Ok(convert::trail(reply))
    }
}
