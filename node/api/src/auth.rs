//! Creates, lists and revokes API keys and the keys of workers.
//!
//! A change returns only after this node has applied it, so the caller's next request sees it.

pub(crate) mod access;
mod anonymous;
pub(crate) mod join;
pub(crate) mod own_figures;
mod refusals;
pub(crate) mod tenancy;
pub(crate) mod worker_keys;

use crate::convert::{self, Invalid};
use crate::error::{refused, unavailable};
use crate::gateway::Common;
use crate::messages::{errors, pools};
use crate::models::excerpt;
use crate::replica::{Replica, level_needed};
use crate::requests::Requests;
use crate::{Examined, RequestContext};
use atelier_auth::Authenticator;
use atelier_metrics::metrics::Metrics;
use atelier_ports::{Clock, Entropy};
use atelier_proto::client::v1 as wire;
use atelier_proto::credentials::{Fingerprint, KEY_RANDOM_BYTES, new_key};
use atelier_proto::rpc;
use atelier_state::auth::{
    API_KEYS_MAX, ApiKey, AuthChange, AuthRefusal, KEY_NAME_BYTES_MAX, Role, is_key_name,
};
use atelier_state::fleet::FleetChange;
use atelier_state::{Author, ChangeAuth, Command, Digest, State, features, validate};
use std::sync::Arc;
use tonic::{Code, Status};

/// The longest lifetime of a key that expires: 100 years.
const EXPIRES_IN_S_MAX: u64 = 100 * 365 * 86_400;

/// Authenticates requests, and manages API keys and worker keys.
#[non_exhaustive]
pub struct Access {
    replica: Arc<Replica>,
    requests: Arc<Requests>,
    authenticator: Authenticator,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
    examined: Examined,
    metrics: Arc<Metrics>,
    refusals: std::sync::Mutex<refusals::Refusals>,
}

impl Access {
    pub(crate) fn new(common: &Common) -> Arc<Access> {
        Arc::new(Access {
            replica: common.replica.clone(),
            requests: common.requests.clone(),
            authenticator: common.parts.authenticator.clone(),
            clock: common.parts.clock.clone(),
            entropy: common.parts.entropy.clone(),
            examined: common.parts.examined.clone(),
            metrics: common.parts.metrics.clone(),
            refusals: Default::default(),
        })
    }

    /// Returns the caller's key and role, and how this node is protected.
    pub fn read_identity(&self, context: &RequestContext) -> wire::WhoAmIReply {
        let identity = &context.principal.identity;
        let tenant = identity.confined_to().or(identity.key().map(|key| key.tenant.as_str()));
        wire::WhoAmIReply {
            key: identity.key().map(|key| describe(key)),
            role: identity.role().map_or("", Role::code).to_owned(),
            tenant: tenant.unwrap_or_default().to_owned(),
            anonymous: self.authenticator.anonymous().code().to_owned(),
            tls: self.examined.tls.is_some(),
            exposed: self.examined.is_exposed,
        }
    }

    /// Lists the keys by name, including expired ones and those of workers.
    ///
    /// # Errors
    /// UNAVAILABLE without a leader, unless the context allows stale reads.
    pub async fn read_keys(&self, context: &RequestContext) -> Result<wire::ListKeysReply, Status> {
        let read = async {
            self.replica.freshen(context).await?;
            let policy = self.authenticator.policy();
            let mut keys: Vec<_> = policy.keys.values().map(|key| describe(key)).collect();
            let state = self.replica.state();
            keys.extend(state.fleet().keys.values().map(|key| worker_keys::describe(key)));
            keys.sort_unstable_by(|a, b| a.name.cmp(&b.name));
            Ok(wire::ListKeysReply { keys, anonymous: policy.anonymous.code().to_owned() })
        };
        self.requests.measured(context, rpc::LIST_KEYS, read).await
    }

    /// Generates a key on this node and adds it. Returns its description and the key itself.
    ///
    /// # Errors
    /// INVALID_ARGUMENT for a bad field, ALREADY_EXISTS if the name is taken, and
    /// FAILED_PRECONDITION if the feature level is too low or there are too many keys.
    pub async fn generate_key(
        &self,
        context: &RequestContext,
        request: wire::CreateKeyRequest,
    ) -> Result<(wire::Key, String), Status> {
        let mut random = [0; KEY_RANDOM_BYTES];
        self.entropy.fill(&mut random);
        self.add_generated_key(context, request, &random).await
    }

    async fn add_generated_key(
        &self,
        context: &RequestContext,
        request: wire::CreateKeyRequest,
        random: &[u8; KEY_RANDOM_BYTES],
    ) -> Result<(wire::Key, String), Status> {
        let secret = new_key(random);
        let fingerprint = Fingerprint::of_key(&secret).expect("a new key is valid").to_string();
        let key = self.add_key(context, wire::CreateKeyRequest { fingerprint, ..request }).await?;
        Ok((key, secret))
    }

    /// Adds a key that the client has generated. Repeating the request is harmless.
    pub(crate) async fn add_key(
        &self,
        context: &RequestContext,
        request: wire::CreateKeyRequest,
    ) -> Result<wire::Key, Status> {
        self.requests.measured(context, rpc::CREATE_KEY, self.store_key(context, request)).await
    }

    /// Adds an admin key for a caller that knows the cluster token.
    pub(crate) async fn recover_admin_key(
        &self,
        context: &RequestContext,
        node_credential: &str,
        mut request: wire::CreateKeyRequest,
    ) -> Result<wire::Key, Status> {
        let recover = async {
            if !self.authenticator.is_node_credential(node_credential) {
                return Err(errors::join_token_wrong().status(Code::Unauthenticated));
            }
            request.role = Role::Admin.code().to_owned();
            request.who = "the holder of the token".to_owned();
            self.store_key(context, request).await
        };
        self.requests.measured(context, rpc::RECOVER_ADMIN, recover).await
    }

    /// Revokes a key, and returns what it was. A worker key's workers are removed with it.
    ///
    /// # Errors
    /// NOT_FOUND for an unknown name, and FAILED_PRECONDITION for the last permanent admin key of a
    /// closed cluster.
    pub async fn remove_key(
        &self,
        context: &RequestContext,
        request: wire::RevokeKeyRequest,
    ) -> Result<wire::Key, Status> {
        let wire::RevokeKeyRequest { name, who, why } = request;
        let remove = async {
            let author = self.replica.author(context, Some(wire::Author { who, why, at_ms: 0 }))?;
            let state = self.settled_state(context).await?;
            if let Some(key) = state.fleet().key_named(&name) {
                self.change_worker_keys(context, FleetChange::RevokeKey(key.id, author)).await?;
                return Ok(worker_keys::describe(key));
            }
            let unknown = || errors::key_not_found(excerpt(&name)).status(Code::NotFound);
            let key = state.auth().key_named(&name).ok_or_else(unknown)?;
            self.change_auth(context, &state, AuthChange::Revoke(key.id), author).await?;
            Ok(describe(key))
        };
        self.requests.measured(context, rpc::REVOKE_KEY, remove).await
    }

    async fn store_key(
        &self,
        context: &RequestContext,
        request: wire::CreateKeyRequest,
    ) -> Result<wire::Key, Status> {
        if request.role == worker_keys::ROLE {
            return self.store_worker_key(context, request).await;
        }
        if !request.pool.is_empty() {
            return Err(pools::key_pool_needs_worker_role().status(Code::InvalidArgument));
        }
        let key = key_of(&request, self.clock.wall_ms())?;
        let named = wire::Author { who: request.who, why: request.why, at_ms: 0 };
        let author = self.replica.author(context, Some(named))?;
        let state = self.settled_state(context).await?;
        self.change_auth(context, &state, AuthChange::Create(key.clone()), author).await?;
        // A retry returns the times of the first request.
        let stored = self.replica.state().auth().keys.get(&key.id).cloned();
        Ok(describe(stored.as_deref().unwrap_or(&key)))
    }

    /// Returns the newest state, once it has the key that `auth.admin_key` configures. An earlier
    /// change would replace the configured policy, and so open the cluster.
    async fn settled_state(&self, context: &RequestContext) -> Result<State, Status> {
        self.replica.know_the_newest(context.deadline).await?;
        let has_policy = self.authenticator.policy().is_configured;
        let is_settled = |state: &State| state.auth().is_configured || !has_policy;
        self.replica
            .wait_for_startup(|state| state.features() >= features::API_KEYS && is_settled(state))
            .await;
        let state = self.replica.state();
        match is_settled(&state) {
            true => Ok(state),
            false => Err(unavailable(errors::admin_key_pending(features::API_KEYS), None)),
        }
    }

    async fn change_auth(
        &self,
        context: &RequestContext,
        state: &State,
        change: AuthChange,
        author: Author,
    ) -> Result<(), Status> {
        level_needed(state, features::API_KEYS, errors::keys_need_level)?;
        state.check_auth_change(&change).map_err(status_of)?;
        let command = Command::ChangeAuth(Box::new(ChangeAuth { change, author }));
        validate::check(&command).map_err(|refusal| refused(&refusal))?;
        let what = "the change of the access policy";
        let (index, _) = self.replica.propose(command, context.deadline, what).await?;
        self.replica.show(index, what).await
    }
}

/// The checked fields that every kind of key has.
struct KeyFields {
    id: u64,
    name: String,
    expires_ms: u64,
    hash: Digest,
}

fn fields_of(request: &wire::CreateKeyRequest, now_ms: u64) -> Result<KeyFields, Status> {
    let invalid = |message: crate::messages::Message| message.status(Code::InvalidArgument);
    let wire::CreateKeyRequest { name, expires_in_s, fingerprint, .. } = request;
    if !is_key_name(name) {
        return Err(invalid(errors::key_name_invalid(excerpt(name), KEY_NAME_BYTES_MAX)));
    }
    // The message omits the value, which may be the key itself.
    let Fingerprint { id, hash } =
        fingerprint.parse().map_err(|_| invalid(errors::key_fingerprint_invalid()))?;
    let expires_ms = match *expires_in_s {
        0 => 0,
        1..=EXPIRES_IN_S_MAX => now_ms + expires_in_s * 1_000,
        _ => return Err(invalid(errors::key_expiry_too_late(expires_in_s, EXPIRES_IN_S_MAX))),
    };
    Ok(KeyFields { id, name: name.clone(), expires_ms, hash: Digest(*hash.as_bytes()) })
}

fn key_of(request: &wire::CreateKeyRequest, now_ms: u64) -> Result<ApiKey, Status> {
    let KeyFields { id, name, expires_ms, hash } = fields_of(request, now_ms)?;
    let wire::CreateKeyRequest { role, tenant, .. } = request;
    let unknown = || errors::key_role_unknown(excerpt(role)).status(Code::InvalidArgument);
    let role = Role::ALL.into_iter().find(|known| known.code() == role).ok_or_else(unknown)?;
    let mut faults = Vec::new();
    convert::check_name("tenant", tenant, &mut faults);
    if !faults.is_empty() {
        return Err(Invalid::of(faults).into());
    }
    let tenant = if tenant.is_empty() && role == Role::Generate { &name } else { tenant }.clone();
    Ok(ApiKey { id, name, role, tenant, created_ms: now_ms, expires_ms, hash })
}

fn describe(key: &ApiKey) -> wire::Key {
    wire::Key {
        id: format!("{:016x}", key.id),
        name: key.name.clone(),
        role: key.role.code().to_owned(),
        tenant: key.tenant.clone(),
        created_ms: key.created_ms,
        expires_ms: key.expires_ms,
        pool: String::new(),
    }
}

fn status_of(refusal: AuthRefusal) -> Status {
    match refusal {
        AuthRefusal::Exists(name) => errors::key_name_taken(name).status(Code::AlreadyExists),
        AuthRefusal::Full => errors::too_many_keys(API_KEYS_MAX).status(Code::FailedPrecondition),
        AuthRefusal::NoAdmin => errors::permanent_admin_needed().status(Code::FailedPrecondition),
    }
}
