//! Applies changes of the access policy.

use crate::auth::{ApiKey, Auth, AuthChange, AuthRefusal};
use crate::command::ChangeAuth;
use crate::reply::{LogIndex, Refusal, Reply};
use crate::state::State;
use crate::trail::TrailRecord;
use std::sync::Arc;

impl State {
    /// As [`Auth::check`], and also refuses the name or id of a worker key.
    ///
    /// # Errors
    /// The reason for which `apply` would refuse it.
    pub fn check_auth_change(&self, change: &AuthChange) -> Result<(), AuthRefusal> {
        if let AuthChange::Create(key) = change
            && let Some(other) = self.fleet.keys.get(&key.id).or(self.fleet.key_named(&key.name))
        {
            return Err(AuthRefusal::Exists(other.name.clone()));
        }
        self.auth.check(change)
    }

    pub(super) fn change_auth(
        &mut self,
        index: LogIndex,
        command: &ChangeAuth,
    ) -> Result<Reply, Refusal> {
        let checked = self.check_auth_change(&command.change);
        checked.map_err(|refusal| Refusal::Invalid(refusal.to_string()))?;
        let auth = Arc::make_mut(&mut self.auth);
        if let Some(act) = auth.change(&command.change) {
            auth.is_configured = true;
            self.note_act(TrailRecord { index, act, author: command.author.clone() });
        }
        if let AuthChange::Revoke(key) = &command.change {
            self.usage.keys.remove(key);
        }
        Ok(Reply::Done)
    }
}

impl Auth {
    /// Returns the line for the audit log, if anything changed.
    fn change(&mut self, change: &AuthChange) -> Option<String> {
        match change {
            AuthChange::Create(key) if self.keys.contains_key(&key.id) => None,
            AuthChange::Create(key @ ApiKey { id, name, role, .. }) => {
                self.keys.insert(*id, Arc::new(key.clone()));
                Some(format!("create key {name} with role {}", role.code()))
            }
            AuthChange::Revoke(id) => {
                self.keys.remove(id).map(|key| format!("revoke key {}", key.name))
            }
            AuthChange::SetAnonymous(level) => {
                let before = std::mem::replace(&mut self.anonymous, *level);
                (before != *level).then(|| format!("set anonymous access to {}", level.code()))
            }
            AuthChange::Init(_) if self.is_configured => None,
            AuthChange::Init(key) => {
                *self = Auth::closed_with(key.clone());
                Some(format!("close the cluster with admin key {}", key.name))
            }
        }
    }
}
