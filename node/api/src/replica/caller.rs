//! Checks the caller of the running operation against the replicated access policy.

use super::Replica;
use crate::auth::access::denied;
use crate::context::IDENTITY;
use crate::convert::TENANT_DEFAULT;
use atelier_auth::Identity;
use atelier_state::auth::{Caller, Role};
use atelier_state::{Command, features};
use std::time::Duration;
use tonic::Status;

impl Replica {
    /// Names the running operation's caller in a command, so that `apply` checks its access.
    pub(crate) fn with_caller(&self, command: Command) -> Command {
        let caller = IDENTITY.try_with(Identity::caller).ok().flatten();
        // A cluster cannot be closed while this node has no token.
        let caller =
            caller.filter(|it| matches!(it, Caller::Key(_)) || self.authenticator.has_token());
        match caller {
            Some(caller) if self.state().features() >= features::CLUSTER_ID => {
                Command::OnBehalfOf(caller, Box::new(command))
            }
            _ => command,
        }
    }

    /// Returns the running operation's caller, if the audit log must know that it is no admin.
    pub(super) fn caller_below_admin(&self) -> Option<Caller> {
        let identity = IDENTITY.try_with(Identity::clone).ok()?;
        let is_recorded = self.state().features() >= features::RECORDED_FACTS;
        identity.caller().filter(|_| is_recorded && identity.role() != Some(Role::Admin))
    }

    /// Checks the running operation's caller against this node's state as it is now.
    pub(super) fn recheck_caller(&self) -> Result<(), Status> {
        if atelier_state::mutants::FeatureBug::RevokedKeyWrites.is_on() {
            return Ok(());
        }
        let checked = IDENTITY.try_with(|identity| self.authenticator.recheck(identity));
        checked.unwrap_or(Ok(())).map_err(denied)
    }

    /// Confirms the caller's access before a change of the membership, which `apply` does not see.
    pub(crate) async fn confirm_caller(&self, within: Duration) -> Result<(), Status> {
        match self.authenticator.needs_confirmation() {
            true => self.know_the_newest(within).await,
            false => Ok(()),
        }
    }

    /// Whether some caller is confined to a tenant. For code that knows the job but not its reader.
    pub(crate) fn has_confined_callers(&self, tenant: &str) -> bool {
        let policy = self.authenticator.policy();
        // A job that this node has not applied yet has no tenant, and may be anybody's.
        let matches = |confined: &str| tenant.is_empty() || tenant == confined;
        policy.anonymous.role() == Some(Role::Generate) && matches(TENANT_DEFAULT)
            || policy.keys.values().any(|key| key.role == Role::Generate && matches(&key.tenant))
    }
}
