//! Admits requests: runs the authenticator, and catches up with the leader when it needs that.

use super::Access;
use crate::context::DEADLINE_DEFAULT;
use crate::error::unavailable;
use crate::messages::errors;
use crate::{Principal, RequestContext};
use atelier_auth::{Attempt, Denial, Identity, Permission};
use atelier_proto::client::v1::{ListKeysRequest, WhoAmIRequest};
use atelier_proto::credentials::parse_id;
use atelier_state::auth::Anonymous;
use futures_util::future::join_all;
use std::collections::BTreeSet;
use std::time::Duration;
use tonic::{Code, Response, Status};

/// How often a node of a cluster with keys confirms that its policy is current.
const CONFIRM_INTERVAL: Duration = Duration::from_secs(5);
/// Between two attempts of a node that has not caught up since its start.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// How long a diagnosis waits for this node to catch up, and a peer has to say if it is closed.
const BRIEF_WAIT: Duration = Duration::from_secs(1);

impl Access {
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
            Ok(Identity::Key(_)) if self.can_catch_up() => {
                Box::pin(self.check_after_brief_wait(attempt)).await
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
        let is_current = if denial == Denial::NotCaughtUp {
            self.clock.timeout(deadline, self.first_catch_up(attempt)).await.is_some()
        } else {
            self.clock.timeout(deadline, self.confirm_policy()).await == Some(true)
        };
        self.authenticator.check(attempt).map_err(|denial| match denial {
            // The key may be valid, and a client gives up after UNAUTHENTICATED.
            Denial::UnknownKey if !is_current => denied(Denial::NotCaughtUp),
            denial => denied(denial),
        })
    }

    /// Whether the policy may be outdated although a leader could confirm it.
    fn can_catch_up(&self) -> bool {
        self.authenticator.check_current().is_err() && self.replica.log.status().borrow().is_led()
    }

    /// For requests that work without a quorum: where there is one, a revoked key must fail.
    async fn check_after_brief_wait(&self, attempt: &Attempt<'_>) -> Result<Identity, Status> {
        self.clock.timeout(BRIEF_WAIT, self.confirm_policy()).await;
        self.authenticator.check(attempt).map_err(denied)
    }

    /// Keeps the authenticator informed that this node's state is current; never returns. Until it
    /// first is, asks the members and the configured `peers` whether the cluster is closed.
    ///
    /// # Cancel safety
    /// Safe. Requests then contact the leader themselves.
    pub async fn track_policy(&self, peers: &[String]) {
        let confirm = async {
            while !self.confirm_policy().await {
                self.clock.sleep(RETRY_INTERVAL).await;
            }
        };
        let ask = async {
            loop {
                self.authenticator.note_peers_asked(self.is_closed_on_a_peer(peers).await);
                self.clock.sleep(BRIEF_WAIT).await;
            }
        };
        tokio::select! {
            biased;
            () = confirm => {}
            never = ask => never,
        }
        loop {
            self.clock.sleep(CONFIRM_INTERVAL).await;
            if self.authenticator.needs_confirmation() {
                self.confirm_policy().await;
            } else {
                // Without keys there is nothing to miss, and the first key starts from now.
                self.authenticator.note_caught_up();
            }
        }
    }

    async fn is_closed_on_a_peer(&self, configured: &[String]) -> bool {
        let raft = self.replica.raft_status();
        let members = raft.addresses.iter().filter(|(node, _)| **node != raft.node);
        let addresses: BTreeSet<&String> = members.map(|(_, at)| at).chain(configured).collect();
        let ask = |address: &String| {
            let peer = self.replica.leader.lines.auth(address);
            async {
                let mut peer = peer.ok()?;
                let level = self.briefly(peer.who_am_i(WhoAmIRequest {})).await?.anonymous;
                if self.authenticator.relies_on_configuration()
                    && let Some(reply) = self.briefly(peer.list_keys(ListKeysRequest {})).await
                {
                    let ids: Vec<u64> =
                        reply.keys.iter().filter_map(|it| parse_id(&it.id)).collect();
                    self.authenticator.note_keys_of_a_peer(&ids);
                }
                Some(level)
            }
        };
        let levels = join_all(addresses.into_iter().map(ask)).await;
        levels.into_iter().flatten().any(|level| level != Anonymous::Admin.code())
    }

    async fn briefly<T>(
        &self,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Option<T> {
        self.clock.timeout(BRIEF_WAIT / 2, call).await?.ok().map(Response::into_inner)
    }

    /// Waits until a request no longer depends on this node's first catch-up.
    async fn first_catch_up(&self, attempt: &Attempt<'_>) {
        let is_decided = async {
            while self.authenticator.check(attempt) == Err(Denial::NotCaughtUp) {
                self.clock.sleep(RETRY_INTERVAL / 4).await;
            }
        };
        let confirm = async {
            while !self.confirm_policy().await {
                self.clock.sleep(RETRY_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            () = confirm => {}
            () = is_decided => {}
        }
    }

    /// Returns the reasons, beyond those of [`Health`](atelier_metrics::health::Health),
    /// why clients that come
    /// here are not served.
    pub fn unready_reasons(&self) -> Vec<String> {
        let now_s = i64::try_from(self.clock.own_wall_ms() / 1_000).unwrap_or(i64::MAX);
        let endings = self.examined.tls.iter().flat_map(|tls| tls.endings());
        let expired = endings.filter(|ending| ending.unix_s < now_s && ending.setting != "tls.ca");
        let mut reasons: Vec<String> = expired
            .map(|ending| format!("{} has expired; replace the file", ending.setting))
            .collect();
        if !self.authenticator.has_caught_up()
            && self.replica.log.status().borrow().leader.is_some()
        {
            reasons.push("this node has not caught up with the leader since its start".to_owned());
        }
        reasons
    }

    /// Catches up with the leader; concurrent callers share one read index.
    async fn confirm_policy(&self) -> bool {
        let is_current =
            self.replica.freshen(&RequestContext::new(Principal::default())).await.is_ok();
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
