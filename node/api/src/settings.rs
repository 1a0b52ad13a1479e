//! Operations on the cluster's settings, their history and the audit log.

pub(crate) mod audit_log;

use super::convert::{self, WantedSettings};
use super::error::{not_proposed, refused};
use super::{CATCH_UP_MAX, Gateway, RequestContext};
use crate::Listed;
use crate::jobs::submit::level_needed;
use crate::messages::errors;
use atelier_ports::view::View;
use atelier_proto::client::v1 as wire;
use atelier_state::features;
use atelier_state::settings::{SettingChange, WEBHOOKS_ALLOW, level_of};
use atelier_state::{Author, Command, NoteAct, Refusal, Reply, SetSettings, validate};
use std::sync::atomic::{AtomicU64, Ordering};
use tonic::{Code, Status};

/// How often a change that expects no version is tried against the newest one. Others would have to
/// change the settings between each reading and writing.
const TRIES_MAX: u32 = 8;

/// When this peer took calls that are recorded, in milliseconds of the wall clock. No two share one, so that a record
/// tells which call made it.
#[derive(Debug, Default)]
pub(crate) struct Stamps(AtomicU64);

impl Stamps {
    fn next(&self, wall_ms: u64) -> u64 {
        let later = |last: u64| wall_ms.max(last + 1);
        let last = self.0.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |it| Some(later(it)));
        last.map_or(wall_ms, later)
    }
}

fn starts_keeping(change: &atelier_state::SettingChange) -> bool {
    change.key.starts_with(atelier_state::settings::KEEP_PREFIX)
        && change.value == Some(atelier_state::SettingValue::Flag(true))
}

impl Gateway {
    /// Reads the cluster's settings.
    pub async fn read_settings(
        &self,
        context: &RequestContext,
    ) -> Result<wire::SettingsReply, Status> {
        self.measured(context, "GetSettings", async {
            self.freshen(context).await?;
            Ok(self.current_settings().await)
        })
        .await
    }

    /// Lists the changes of the settings, newest first.
    pub async fn read_settings_history(
        &self,
        context: &RequestContext,
    ) -> Result<Listed<wire::SettingsHistoryReply>, Status> {
        self.listed(context, "SettingsHistory", async {
            Ok(convert::settings_history(&self.view().state))
        })
        .await
    }

    /// Lists the audit log, newest first; a limit of 0 means all of it.
    pub async fn read_audit_log(
        &self,
        context: &RequestContext,
        limit: u32,
    ) -> Result<Listed<wire::TrailReply>, Status> {
        self.listed(context, "Trail", async { Ok(convert::trail(&self.view().state, limit)) }).await
    }

    pub(super) async fn current_settings(&self) -> wire::SettingsReply {
        self.catch_up_with_own_writes().await;
        convert::settings(&self.view().state)
    }

    /// Changes settings, all or none.
    pub async fn change_settings(
        &self,
        context: &RequestContext,
        request: wire::SetSettingsRequest,
    ) -> Result<wire::SettingsReply, Status> {
        self.measured(context, "SetSettings", async {
            let deadline = context.deadline;
            let author = self.author(context, request.author)?;
            let wanted = WantedSettings::read(request.changes, request.lists)?;
            let is_plain = request.expected_version.is_none() && wanted.lists.is_empty();
            if is_plain && self.are_made(&wanted.changes).await {
                return Ok(convert::settings(&self.view().state));
            }
            self.check_settings(context, &wanted).await?;
            for _ in 0..TRIES_MAX {
                self.catch_up_with_own_writes().await;
                let state = self.view().state;
                let (version, changes) = (state.settings_version(), wanted.changes_from(&state)?);
                let expected = request.expected_version.unwrap_or(version);
                match changes.is_empty() {
                    true if expected == version => return Ok(convert::settings(&state)),
                    true => return Err(refused(&Refusal::StaleVersion(version))),
                    false => drop(state),
                }
                let author = author.clone();
                let set = SetSettings { expected_version: expected, changes, author };
                let command = self.with_caller(Command::SetSettings(set.clone()));
                let index = match self.parts.proposer.propose_within(command, deadline).await {
                    Ok((index, Reply::Refused(refusal))) => {
                        let is_stale = matches!(refusal, Refusal::StaleVersion(_));
                        // A view that does not come that far cannot tell whether an earlier attempt made the change.
                        if is_stale {
                            self.show(index, "changing the settings").await?;
                        }
                        if is_stale && self.is_made(&set) {
                            index
                        } else if is_stale && request.expected_version.is_none() {
                            continue;
                        } else {
                            return Err(refused(&refusal));
                        }
                    }
                    Ok((index, _)) => index,
                    Err(failure) => {
                        let leader = self.parts.leader.address();
                        let what = "changing the settings";
                        return Err(not_proposed(&failure, what, leader.as_deref()));
                    }
                };
                self.acknowledged.fetch_max(index.0, Ordering::Relaxed);
                self.show(index, "changing the settings").await?;
                return Ok(convert::settings(&self.view().state));
            }
            Err(errors::settings_contended().status(Code::FailedPrecondition))
        })
        .await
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
            self.know_the_newest(context.deadline).await?;
            needed = wanted.lists.keys().map(|key| level_of(key)).fold(needed, u32::max);
        }
        // An older node would stop at an entry that it cannot decode.
        if needed > features::SETTINGS.max(self.view().state.features()) {
            self.catch_up_briefly().await;
            level_needed(&self.view().state, needed, errors::setting_needs_level)?;
        }
        if wanted.lists.get(WEBHOOKS_ALLOW).is_some_and(|urls| !urls.is_empty()) {
            self.webhook_signer()?;
        }
        if wanted.changes.iter().any(starts_keeping) {
            self.check_can_archive(&self.view().state)?;
        }
        Ok(())
    }

    /// Says whether the settings are so already, as the leader knows them: then there is nothing to write. Where no
    /// leader answers nobody knows.
    async fn are_made(&self, changes: &[SettingChange]) -> bool {
        let Ok(last) = self.parts.leader.last_index(CATCH_UP_MAX).await else { return false };
        self.catch_up(last).await;
        let View { state, applied } = self.view();
        let is_made = |change: &SettingChange| {
            change.value.is_some() && state.settings().get(&change.key) == change.value
        };
        applied >= last && changes.iter().all(is_made)
    }

    /// Says whether a change was made by an earlier attempt of this very call, whose answer was lost: the proposer
    /// repeats itself. Others that ask the same have another author, or another time.
    fn is_made(&self, set: &SetSettings) -> bool {
        let state = self.view().state;
        let mut made = state.settings_history().rev();
        made.any(|record| {
            record.version == set.expected_version + 1
                && record.after == set.changes
                && record.author == set.author
        })
    }

    /// Returns the author for the audit log: the caller's key, else the one that the request names,
    /// else the principal's address; with this node's time.
    ///
    /// # Errors
    /// INVALID_ARGUMENT for what the trail would refuse: told before anything is done.
    pub(super) fn author(
        &self,
        context: &RequestContext,
        named: Option<wire::Author>,
    ) -> Result<Author, Status> {
        let wire::Author { who, why, at_ms: _ } = named.unwrap_or_default();
        let address = || context.principal.address.clone().unwrap_or_default();
        let who = match context.principal.identity.key() {
            Some(key) => format!("key {}", key.name),
            None if who.is_empty() => address(),
            None => who,
        };
        let author = Author { who, why, at_ms: self.stamps.next(self.parts.clock.wall_ms()) };
        let record = NoteAct { act: "act".to_owned(), author: author.clone() };
        validate::check(&Command::NoteAct(record)).map_err(|refusal| refused(&refusal))?;
        Ok(author)
    }
}
