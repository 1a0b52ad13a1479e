//! Operations on the cluster's settings, their history and the audit log.

use crate::archive::Archive;
use crate::convert::{self, WantedSettings};
use crate::error::refused;
use crate::gateway::Common;
use crate::messages::errors;
use crate::replica::{Replica, level_needed};
use crate::requests::Requests;
use crate::webhooks::Webhooks;
use crate::{CATCH_UP_MAX, Listed, RequestContext};
use atelier_cluster::proposer::Proposer;
use atelier_ports::view::View;
use atelier_proto::client::v1 as wire;
use atelier_proto::rpc;
use atelier_state::settings::{SettingChange, WEBHOOKS_ALLOW, level_of};
use atelier_state::{Command, Refusal, Reply, SetSettings, features};
use std::sync::Arc;
use tonic::{Code, Status};

/// How often a change that expects no version is tried against the newest one. Others would have to
/// change the settings between each reading and writing.
const TRIES_MAX: u32 = 8;
/// Names a change in an error.
const WHAT: &str = "changing the settings";

fn starts_keeping(change: &atelier_state::SettingChange) -> bool {
    change.key.starts_with(atelier_state::settings::KEEP_PREFIX)
        && change.value == Some(atelier_state::SettingValue::Flag(true))
}

/// Reads and changes the cluster's settings, and reads the audit log.
#[non_exhaustive]
pub struct Settings {
    replica: Arc<Replica>,
    requests: Arc<Requests>,
    webhooks: Arc<Webhooks>,
    archive: Arc<Archive>,
    proposer: Proposer,
}

impl Settings {
    pub(crate) fn new(
        common: &Common,
        webhooks: &Arc<Webhooks>,
        archive: &Arc<Archive>,
    ) -> Settings {
        Settings {
            replica: common.replica.clone(),
            requests: common.requests.clone(),
            webhooks: webhooks.clone(),
            archive: archive.clone(),
            proposer: common.parts.proposer.clone(),
        }
    }

    /// Reads the cluster's settings.
    pub async fn read_settings(
        &self,
        context: &RequestContext,
    ) -> Result<wire::SettingsReply, Status> {
        let operation = async {
            self.replica.freshen(context).await?;
            Ok(self.current_settings().await)
        };
        self.requests.measured(context, rpc::GET_SETTINGS, operation).await
    }

    /// Lists the changes of the settings, newest first.
    pub async fn read_settings_history(
        &self,
        context: &RequestContext,
    ) -> Result<Listed<wire::SettingsHistoryReply>, Status> {
        let operation = async { Ok(convert::settings_history(&self.replica.state())) };
        self.requests.listed(context, rpc::SETTINGS_HISTORY, operation).await
    }

    /// Lists the audit log, newest first; a limit of 0 means all of it.
    pub async fn read_audit_log(
        &self,
        context: &RequestContext,
        limit: u32,
    ) -> Result<Listed<wire::TrailReply>, Status> {
        let operation = async { Ok(convert::trail(&self.replica.state(), limit)) };
        self.requests.listed(context, rpc::TRAIL, operation).await
    }

    async fn current_settings(&self) -> wire::SettingsReply {
        self.replica.catch_up_with_own_writes().await;
        convert::settings(&self.replica.state())
    }

    /// Changes settings, all or none.
    pub async fn change_settings(
        &self,
        context: &RequestContext,
        request: wire::SetSettingsRequest,
    ) -> Result<wire::SettingsReply, Status> {
        let operation = async {
            let deadline = context.deadline;
            let author = self.replica.author(context, request.author)?;
            let wanted = WantedSettings::read(request.changes, request.lists)?;
            let is_plain = request.expected_version.is_none() && wanted.lists.is_empty();
            if is_plain && self.are_made(&wanted.changes).await {
                return Ok(convert::settings(&self.replica.state()));
            }
            self.check_settings(context, &wanted).await?;
            for _ in 0..TRIES_MAX {
                self.replica.catch_up_with_own_writes().await;
                let state = self.replica.state();
                let (version, changes) = (state.settings_version(), wanted.changes_from(&state)?);
                let expected = request.expected_version.unwrap_or(version);
                match changes.is_empty() {
                    true if expected == version => return Ok(convert::settings(&state)),
                    true => return Err(refused(&Refusal::StaleVersion(version))),
                    false => drop(state),
                }
                let author = author.clone();
                let set = SetSettings { expected_version: expected, changes, author };
                let command = self.replica.with_caller(Command::SetSettings(set));
                let proposed = self.proposer.propose_within(command, deadline).await;
                if let Ok((index, Reply::Refused(Refusal::StaleVersion(_)))) = proposed
                    && request.expected_version.is_none()
                {
                    self.replica.show(index, WHAT).await?;
                    continue;
                }

                let (index, _) = self.replica.acknowledge(proposed, WHAT)?;
                self.replica.show(index, WHAT).await?;
                return Ok(convert::settings(&self.replica.state()));
            }
            Err(errors::settings_contended().status(Code::FailedPrecondition))
        };
        self.requests.measured(context, rpc::SET_SETTINGS, operation).await
    }

    /// Refuses a change that the cluster cannot make yet.
    async fn check_settings(
        &self,
        context: &RequestContext,
        wanted: &WantedSettings,
    ) -> Result<(), Status> {
        let mut needed = wanted.changes.iter().map(|it| level_of(&it.key)).max().unwrap_or(0);
        if !wanted.lists.is_empty() {
            // A list's changes follow from its present items.
            self.replica.know_the_newest(context.deadline).await?;
            needed = wanted.lists.keys().map(|key| level_of(key)).fold(needed, u32::max);
        }
        // An older node would stop at an entry that it cannot decode.
        if needed > features::SETTINGS.max(self.replica.state().features()) {
            self.replica.catch_up_briefly().await;
            level_needed(&self.replica.state(), needed, errors::setting_needs_level)?;
        }
        if wanted.lists.get(WEBHOOKS_ALLOW).is_some_and(|urls| !urls.is_empty()) {
            self.webhooks.webhook_signer()?;
        }
        if wanted.changes.iter().any(starts_keeping) {
            self.archive.check_can_archive(&self.replica.state())?;
        }
        Ok(())
    }

    /// Says whether the settings are so already, as the leader knows them: then there is nothing to write. Where no
    /// leader answers nobody knows.
    async fn are_made(&self, changes: &[SettingChange]) -> bool {
        let Ok(last) = self.replica.leader.last_index(CATCH_UP_MAX).await else { return false };
        self.replica.catch_up(last).await;
        let View { state, applied } = self.replica.view();
        let is_made = |change: &SettingChange| {
            change.value.is_some() && state.settings().get(&change.key) == change.value
        };
        applied >= last && changes.iter().all(is_made)
    }
}
