//! Verifies credentials against the access policy.
//!
//! The applied policy may be out of date. Once a cluster has keys, a node therefore serves jobs and
//! admin actions only while a leader has recently confirmed its state. A node that has lost its state
//! asks its peers whether the cluster is closed.

use crate::anonymous::Tally;
use crate::signed_url::Signer;
use crate::{Credential, Identity, Permission, Rule, WebhookSigner};
use atelier_ports::Clock;
use atelier_ports::view::{View, ViewHandle};
use atelier_proto::credentials::{Fingerprint, node_credential};
use atelier_proto::peer::v1::AnonymousUse;
use atelier_state::Digest;
use atelier_state::auth::{Anonymous, ApiKey, Auth, Role};
use atelier_state::mutants::FeatureBug;
use parking_lot::Mutex;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;

/// How long a node of a cluster with keys serves jobs and images without hearing of revocations.
const CUT_OFF_AFTER: Duration = Duration::from_secs(60);
/// How often a request in progress is checked again. Waking every stream for every log entry
/// would cost more.
const RECHECK_INTERVAL: Duration = Duration::from_millis(500);

/// What an [`Authenticator`] is built from.
pub struct AuthenticatorParts<'a> {
    /// The applied state.
    pub view: watch::Receiver<View>,
    /// The node's clock.
    pub clock: Arc<dyn Clock>,
    /// Empty if the node has none.
    pub cluster_token: &'a str,
    /// The key that closes the cluster until its policy is configured.
    pub admin_key: Option<Fingerprint>,
}

/// Checks the requests of one node. Clones share their state.
#[derive(Clone)]
pub struct Authenticator(Arc<Shared>);

struct Shared {
    view: ViewHandle,
    clock: Arc<dyn Clock>,
    /// The policy from the node's configuration.
    initial: Option<Arc<Auth>>,
    /// One for each token. They compare in constant time.
    node_credentials: Vec<blake3::Hash>,
    /// The first signs, and each verifies.
    signers: Vec<Signer>,
    webhook_signer: Option<WebhookSigner>,
    /// When the state was last known to be current; `None` until that happens after the start.
    caught_up_at: Mutex<Option<Duration>>,
    started_empty: bool,
    has_asked_peers: AtomicBool,
    is_closed_on_a_peer: AtomicBool,
    /// Whether a peer has shown that the key of `initial` is revoked.
    is_initial_revoked: AtomicBool,
    anonymous: Mutex<Tally>,
}

/// What is known of a request before its body is read.
pub struct Attempt<'a> {
    /// What its route requires.
    pub rule: Rule,
    /// What the client presents.
    pub credential: Credential,
    /// The metadata `atelier-node-credential`; empty if absent.
    pub node_credential: &'a str,
    /// The path that a signature must cover.
    pub path: &'a str,
    /// The client's address.
    pub address: Option<IpAddr>,
    /// The `User-Agent` header; empty if absent.
    pub user_agent: &'a str,
}

/// Why a request is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Denial {
    /// The request needs an API key and has none.
    KeyRequired,
    /// The key is malformed, or its secret is wrong.
    WrongKey,
    /// This node does not know the key: it was revoked, never existed, or is very new.
    UnknownKey,
    /// The key has expired.
    ExpiredKey,
    /// The URL's signature is wrong or has expired.
    BadSignature,
    /// The request needs the node credential.
    NotANode,
    /// The key's role lacks a permission.
    Forbidden(Role, Permission),
    /// The node has not caught up since its start, so the caller may have lost access.
    NotCaughtUp,
    /// The node has had no leader for too long, so the key may be revoked by now.
    CutOff,
}

impl Attempt<'_> {
    /// Creates an attempt without credentials.
    pub fn new(rule: Rule) -> Self {
        let credential = Credential::None;
        Attempt { rule, credential, node_credential: "", path: "", address: None, user_agent: "" }
    }
}

impl Authenticator {
    /// Creates the authenticator of a node that is starting.
    pub fn new(parts: AuthenticatorParts<'_>) -> Authenticator {
        Authenticator::with_secondary_token(parts, "")
    }

    /// As [`Authenticator::new`], and also accepts what derives from a second token, unless it is empty.
    pub fn with_secondary_token(parts: AuthenticatorParts<'_>, secondary: &str) -> Authenticator {
        let AuthenticatorParts { view, clock, cluster_token, admin_key } = parts;
        let secondary = Some(secondary).filter(|token| !token.is_empty());
        let tokens = || [cluster_token].into_iter().chain(secondary);
        let credentials = tokens().filter(|token| !token.is_empty()).map(node_credential);
        let view = ViewHandle::from(view);
        let started_empty = view.state().applied().0 == 0;
        let is_trusted = FeatureBug::RestartReopensCluster.is_on() && !started_empty;
        Authenticator(Arc::new(Shared {
            initial: admin_key.map(|key| Arc::new(Auth::closed_with(first_admin(key)))),
            node_credentials: credentials.flat_map(blake3::Hash::from_hex).collect(),
            signers: tokens().map(Signer::new).collect(),
            webhook_signer: WebhookSigner::new(tokens()),
            caught_up_at: Mutex::new(is_trusted.then(|| clock.now())),
            started_empty,
            has_asked_peers: AtomicBool::new(false),
            is_closed_on_a_peer: AtomicBool::new(false),
            is_initial_revoked: AtomicBool::new(false),
            anonymous: Mutex::default(),
            view,
            clock,
        }))
    }

    /// Returns the policy in effect: the replicated one, or until then the configured one.
    pub fn policy(&self) -> Arc<Auth> {
        let replicated = self.0.view.auth();
        match &self.0.initial {
            Some(initial) if !replicated.is_configured => initial.clone(),
            _ => replicated,
        }
    }

    /// Returns what callers without a key may do. Until this node has caught up, that is nothing if
    /// a peer says that the cluster is closed.
    pub fn anonymous(&self) -> Anonymous {
        let is_outdated = self.0.is_closed_on_a_peer.load(Ordering::Acquire);
        match self.policy().anonymous {
            Anonymous::Admin if is_outdated && !self.has_confirmation() => Anonymous::None,
            level => level,
        }
    }

    /// Returns the identity that [`Authenticator::check`] gave a request. One that was never checked
    /// has no access, unless the cluster is open and so needs no check.
    pub fn or_unchecked(&self, checked: Option<&Identity>) -> Identity {
        let is_open = || self.anonymous() == Anonymous::Admin && self.check_current().is_ok();
        checked.cloned().unwrap_or_else(|| Identity::Anonymous(is_open().then_some(Role::Admin)))
    }

    /// Identifies the sender of a request and checks its permission.
    ///
    /// # Errors
    /// After `UnknownKey`, `NotCaughtUp` and `CutOff`, catch up with the leader and check again.
    pub fn check(&self, attempt: &Attempt<'_>) -> Result<Identity, Denial> {
        if self.is_node_credential(attempt.node_credential) {
            return Ok(Identity::Node);
        }
        let (policy, permission, level) =
            (self.policy(), attempt.rule.permission, self.anonymous());
        let anonymous = Identity::Anonymous(level.role());
        if permission == Permission::Node {
            let is_allowed = level == Anonymous::Admin && !attempt.rule.is_recovery();
            return if is_allowed { Ok(anonymous) } else { Err(Denial::NotANode) };
        }
        if attempt.rule.ignores_keys() {
            return Ok(anonymous);
        }
        let identity = self.key_of(attempt, &policy)?.map_or(anonymous, Identity::Key);
        match &identity {
            Identity::Key(key) if !identity.may(permission) => {
                return Err(Denial::Forbidden(key.role, permission));
            }
            _ if !identity.may(permission) => return Err(Denial::KeyRequired),
            _ => {}
        }
        if !attempt.rule.works_without_quorum() {
            self.check_current()?;
        }
        let has_asked = self.0.has_asked_peers.load(Ordering::Acquire);
        if identity.key().is_some() && self.relies_on_configuration() {
            if self.0.is_initial_revoked.load(Ordering::Acquire) {
                return Err(Denial::WrongKey);
            } else if !has_asked {
                return Err(Denial::NotCaughtUp);
            }
        }
        if identity.key().is_none() && permission != Permission::Open {
            if self.has_token() && !policy.is_closed() && !has_asked && !self.has_confirmation() {
                return Err(Denial::NotCaughtUp);
            }
            let now_ms = self.0.clock.wall_ms();
            self.0.anonymous.lock().record(attempt, now_ms);
        }
        Ok(identity)
    }

    fn key_of(&self, attempt: &Attempt<'_>, policy: &Auth) -> Result<Option<Arc<ApiKey>>, Denial> {
        let id = match &attempt.credential {
            Credential::None => return Ok(None),
            Credential::Malformed => return Err(Denial::WrongKey),
            Credential::Key(fingerprint) => fingerprint.id,
            Credential::Signed(signature) => signature.key,
        };
        let key = policy.keys.get(&id).ok_or(Denial::UnknownKey)?;
        let now_ms = self.0.clock.wall_ms();
        match &attempt.credential {
            Credential::Key(fingerprint) if fingerprint.hash != key.hash.0 => Err(Denial::WrongKey),
            Credential::Signed(signature)
                if !attempt.rule.accepts_signature()
                    || !self
                        .0
                        .signers
                        .iter()
                        .any(|it| it.verify(signature, key, attempt.path, now_ms)) =>
            {
                Err(Denial::BadSignature)
            }
            _ if key.is_expired(now_ms) => Err(Denial::ExpiredKey),
            // The request's stream, and the URLs that are signed for it, end with its signature.
            Credential::Signed(signature) => {
                let until_ms = signature.expires_s.saturating_mul(1_000);
                let expires_ms = if key.is_expired(until_ms) { key.expires_ms } else { until_ms };
                Ok(Some(Arc::new(ApiKey { expires_ms, ..ApiKey::clone(key) })))
            }
            _ => Ok(Some(key.clone())),
        }
    }

    /// Checks that an identity which was admitted still has its access.
    ///
    /// # Errors
    /// The reason why it has not.
    pub fn recheck(&self, identity: &Identity) -> Result<(), Denial> {
        let (policy, level) = (self.policy(), self.anonymous());
        match identity {
            Identity::Anonymous(role) if level != Anonymous::Admin && level.role() != *role => {
                Err(Denial::KeyRequired)
            }
            Identity::Key(key) if key.is_expired(self.0.clock.wall_ms()) => Err(Denial::ExpiredKey),
            Identity::Key(key) => {
                let is_same = |now: &Arc<ApiKey>| now.hash == key.hash && now.role == key.role;
                policy
                    .keys
                    .get(&key.id)
                    .is_some_and(is_same)
                    .then_some(())
                    .ok_or(Denial::UnknownKey)
            }
            Identity::Anonymous(_) | Identity::Node => Ok(()),
        }
    }

    /// Returns the query string, with its `?`, that signs a path; empty for callers without a key.
    pub fn sign(&self, identity: &Identity, path: &str) -> String {
        let sign = |key: &Arc<ApiKey>| self.0.signers[0].sign(key, path, self.0.clock.wall_ms());
        identity.key().map(sign).unwrap_or_default()
    }

    /// Returns the signer of webhooks; `None` if this node has no cluster token.
    pub fn webhook_signer(&self) -> Option<&WebhookSigner> {
        self.0.webhook_signer.as_ref()
    }

    /// Resolves once an identity loses access: by revocation, expiry, or a lower anonymous level.
    /// Also resolves once this node is cut off, unless the request's rule works without a quorum.
    ///
    /// # Cancel safety
    /// Changes nothing.
    pub async fn until_denied(self, identity: Identity, rule: Rule) -> Denial {
        loop {
            self.0.clock.sleep(RECHECK_INTERVAL).await;
            let current =
                || if rule.works_without_quorum() { Ok(()) } else { self.check_current() };
            if let Err(denial) = self.recheck(&identity).and_then(|()| current()) {
                return denial;
            }
        }
    }

    /// Returns the callers that were admitted without a key, most recent first.
    pub fn anonymous_uses(&self) -> Vec<AnonymousUse> {
        self.0.anonymous.lock().entries()
    }

    /// Whether this node has a cluster token.
    pub fn has_token(&self) -> bool {
        !self.0.node_credentials.is_empty()
    }

    /// Whether a text is the credential derived from one of this node's cluster tokens.
    pub fn is_node_credential(&self, text: &str) -> bool {
        blake3::Hash::from_hex(text).is_ok_and(|given| self.0.node_credentials.contains(&given))
    }

    /// Records that the applied state has reached the leader's read index.
    pub fn note_caught_up(&self) {
        *self.0.caught_up_at.lock() = Some(self.0.clock.now());
    }

    /// Records that the peers were asked, and whether one said that the cluster is closed.
    pub fn note_peers_asked(&self, is_closed: bool) {
        self.0.is_closed_on_a_peer.fetch_or(is_closed, Ordering::AcqRel);
        self.0.has_asked_peers.store(true, Ordering::Release);
    }

    /// Whether the only key that this node knows is the one in its configuration.
    pub fn relies_on_configuration(&self) -> bool {
        let is_replicated = self.0.view.auth().is_configured;
        self.0.initial.is_some() && !is_replicated && !self.has_confirmation()
    }

    /// Records the ids of the cluster's keys, as a peer has listed them.
    pub fn note_keys_of_a_peer(&self, ids: &[u64]) {
        let is_revoked = self.0.initial.iter().any(|it| it.keys.keys().any(|id| !ids.contains(id)));
        self.0.is_initial_revoked.fetch_or(is_revoked && !ids.is_empty(), Ordering::AcqRel);
    }

    /// Whether a leader has confirmed this node's state since its start.
    pub fn has_confirmation(&self) -> bool {
        self.0.caught_up_at.lock().is_some()
    }

    /// Whether the node can trust the policy in its state, apart from being cut off.
    pub fn has_caught_up(&self) -> bool {
        self.check_current() != Err(Denial::NotCaughtUp)
    }

    /// Whether access may be taken away while this node does not hear of it.
    ///
    /// Closing a cluster needs every member to have the token and to have applied an admin key.
    pub fn needs_confirmation(&self) -> bool {
        let policy = self.policy();
        policy.is_closed() || self.has_token() && policy.is_configured
    }

    /// Checks that the policy is recent enough to serve jobs and admin actions.
    ///
    /// # Errors
    /// `NotCaughtUp` or `CutOff`.
    pub fn check_current(&self) -> Result<(), Denial> {
        let caught_up_at = *self.0.caught_up_at.lock();
        match caught_up_at.map(|at| self.0.clock.now().saturating_sub(at)) {
            None if self.needs_confirmation() || self.has_token() && self.0.started_empty => {
                Err(Denial::NotCaughtUp)
            }
            Some(age) if age > CUT_OFF_AFTER && self.needs_confirmation() => Err(Denial::CutOff),
            _ => Ok(()),
        }
    }
}

fn first_admin(Fingerprint { id, hash }: Fingerprint) -> ApiKey {
    let (name, tenant, hash) = ("admin".to_owned(), String::new(), Digest(*hash.as_bytes()));
    ApiKey { id, name, role: Role::Admin, tenant, created_ms: 0, expires_ms: 0, hash }
}

#[cfg(test)]
mod tests;
