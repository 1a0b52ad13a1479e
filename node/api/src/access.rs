//! Admits requests: runs the authenticator, and catches up with the leader when it needs that.

use crate::context::DEADLINE_DEFAULT;
use crate::error::unavailable;
use crate::messages::errors;
use crate::{Gateway, Principal, RequestContext};
use atelier_auth::{Attempt, Authenticator, Denial, Identity, Permission};
use std::time::Duration;
use tonic::{Code, Status};

/// How often a node of a closed cluster confirms that its policy is current.
const CONFIRM_INTERVAL: Duration = Duration::from_secs(5);
/// Between two attempts of a node that has not caught up since its start.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

impl Gateway {
    /// Returns the node's authenticator.
    pub fn authenticator(&self) -> &Authenticator {
        &self.authenticator
    }

    /// Identifies the sender of a request and checks its permission, within a `grpc-timeout`.
    ///
    /// # Errors
    /// UNAUTHENTICATED or PERMISSION_DENIED; UNAVAILABLE if only a leader could decide.
    pub async fn admit(
        &self,
        attempt: &Attempt<'_>,
        timeout: Option<&str>,
    ) -> Result<Identity, Status> {
        let admitted = match self.authenticator.check(attempt) {
            Err(denial @ (Denial::UnknownKey | Denial::NotCaughtUp | Denial::CutOff)) => {
                // Boxed, because every request would otherwise carry this large future.
                Box::pin(self.check_when_current(attempt, denial, timeout)).await
            }
            checked => checked.map_err(denied),
        };
        let outcome = match &admitted {
            Ok(Identity::Anonymous(_)) => "anonymous",
            Ok(_) => "ok",
            Err(status) if status.code() == Code::PermissionDenied => "denied",
            Err(status) if status.code() == Code::Unauthenticated => "unauthenticated",
            Err(_) => "unavailable",
        };
        // Probes and Raft would hide the clients.
        if admitted.is_err() || !attempt.rule.ignores_keys() {
            self.metrics.authenticated(outcome);
        }
        admitted
    }

    async fn check_when_current(
        &self,
        attempt: &Attempt<'_>,
        denial: Denial,
        timeout: Option<&str>,
    ) -> Result<Identity, Status> {
        let timeout = timeout.and_then(crate::grpc::timeout_of).unwrap_or(DEADLINE_DEFAULT);
        let deadline = RequestContext::new(Principal::default()).with_timeout(timeout).deadline;
        let is_current = tokio::select! {
            biased;
            () = self.first_catch_up(), if denial == Denial::NotCaughtUp => true,
            is_current = self.confirm_policy(), if denial != Denial::NotCaughtUp => is_current,
            () = self.clock.sleep(deadline) => false,
        };
        self.authenticator.check(attempt).map_err(|denial| match denial {
            // The key may be valid, and a client gives up after UNAUTHENTICATED.
            Denial::UnknownKey if !is_current => denied(Denial::NotCaughtUp),
            denial => denied(denial),
        })
    }

    /// Keeps the authenticator informed that this node's state is current; never returns.
    ///
    /// # Cancel safety
    /// Safe. Requests then contact the leader themselves.
    pub async fn keep_policy_current(&self) {
        self.first_catch_up().await;
        loop {
            self.clock.sleep(CONFIRM_INTERVAL).await;
            if self.authenticator.policy().is_closed() {
                self.confirm_policy().await;
            }
        }
    }

    async fn first_catch_up(&self) {
        while !self.authenticator.has_caught_up() && !self.confirm_policy().await {
            self.clock.sleep(RETRY_INTERVAL).await;
        }
    }

    /// Catches up with the leader; concurrent callers share one read index.
    async fn confirm_policy(&self) -> bool {
        let is_current = self.freshen(&RequestContext::new(Principal::default())).await.is_ok();
        if is_current {
            self.authenticator.note_caught_up();
        }
        is_current
    }
}

impl RequestContext {
    /// Checks a permission that depends on the request's message, beyond that of its route.
    pub(crate) fn require(&self, permission: Permission) -> Result<(), Status> {
        match &self.principal.identity {
            identity if identity.may(permission) => Ok(()),
            Identity::Key(key) => Err(denied(Denial::Forbidden(key.role, permission))),
            _ => Err(denied(Denial::KeyRequired)),
        }
    }
}

/// Converts a denial to the status that a client gets.
pub fn denied(denial: Denial) -> Status {
    let message = match denial {
        Denial::KeyRequired => errors::api_key_required(),
        Denial::WrongKey | Denial::UnknownKey => errors::api_key_invalid(),
        Denial::ExpiredKey => errors::api_key_expired(),
        Denial::BadSignature => errors::signature_invalid(),
        Denial::NotANode => errors::node_credential_invalid(),
        Denial::Forbidden(role, needed) => {
            return errors::role_forbids(role.code(), needed.code()).status(Code::PermissionDenied);
        }
        Denial::NotCaughtUp | Denial::CutOff => {
            return unavailable(errors::policy_unconfirmed(), None);
        }
    };
    message.status(Code::Unauthenticated)
}
