//! Requests about API keys and anonymous access.
//!
//! Every request here changes nothing or is idempotent: after a cancellation, repeat it.

use std::future::Future;

use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::auth_client::AuthClient;
use atelier_proto::credentials::{NODE_CREDENTIAL, node_credential};
use atelier_proto::line::Line;
use atelier_proto::metadata::WITH_WORKER_KEYS;
use futures_util::TryFutureExt;
use tonic::metadata::AsciiMetadataValue;
use tonic::{Code, Request, Response, Status};

use crate::api_key::ApiKey;
use crate::budget::Kind;
use crate::client::{Client, flagged};
use crate::convert::auth as convert;
use crate::error::Error;
use crate::pools::too_old;
use crate::types::{
    AnonymousAccess, AnonymousChange, Author, KeyInfo, KeyList, KeyRole, NewKey, WhoAmI,
};

type AuthRpc = AuthClient<Line>;

/// The feature level from which a cluster has API keys.
pub const API_KEYS_LEVEL: u32 = 11;

impl Client {
    /// Asks a node who the caller is. Needs no role and no leader.
    ///
    /// # Errors
    /// - [`Error::denial`]: the key is wrong, revoked or expired.
    /// - [`Error::Conflict`]: the node is too old to know API keys; upgrade it.
    pub async fn who_am_i(&self) -> Result<WhoAmI, Error> {
        let send = |mut rpc: AuthRpc, request| async move { rpc.who_am_i(request).await };
        convert::who_am_i(self.call_auth(Kind::Local, wire::WhoAmIRequest {}, send).await?)
    }

    /// Lists the registered keys, including those of workers.
    ///
    /// # Errors
    /// As [`Client::who_am_i`]; it is also denied to a caller that is not an admin.
    pub async fn keys(&self) -> Result<KeyList, Error> {
        let send = |mut rpc: AuthRpc, request| async move {
            rpc.list_keys(flagged(request, WITH_WORKER_KEYS)).await
        };
        convert::keys(self.call_auth(Kind::Read, wire::ListKeysRequest {}, send).await?)
    }

    /// Registers a key from [`ApiKey::generate`]. Only its fingerprint is sent.
    ///
    /// # Errors
    /// - [`Error::AlreadyExists`]: another key has the name.
    /// - [`Error::Invalid`]: the name or the tenant is not valid.
    /// - [`Error::Conflict`]: the cluster is below [`API_KEYS_LEVEL`], or too old for the pool.
    /// - [`Error::UnknownChange`]: retry it with the same key.
    pub async fn create_key(
        &self,
        key: &ApiKey,
        new: &NewKey,
        author: &Author,
    ) -> Result<KeyInfo, Error> {
        let request = convert::create_request(key, new, author);
        let send = |mut rpc: AuthRpc, request| async move { rpc.create_key(request).await };
        let created = self.call_auth(Kind::Repeatable("create the key"), request, send).await?;
        // An older node ignores the pool, and makes a key that may serve any queue.
        if created.pool != new.pool.as_deref().unwrap_or_default() {
            let outcome = match self.revoke_key(&new.name, author).await {
                Ok(_) | Err(Error::NotFound { .. }) => "has been revoked",
                Err(_) => "must be revoked",
            };
            let (name, cause) = (&new.name, too_old("pools"));
            let message = format!("key {name} is not confined to the pool, and {outcome}: {cause}");
            return Err(Error::Conflict { message, leader: None });
        }
        convert::key(created)
    }

    /// Revokes a key, and returns it. The workers that have it are removed.
    ///
    /// # Errors
    /// - [`Error::NotFound`]: no key has the name, perhaps because an earlier attempt revoked it.
    /// - [`Error::Conflict`]: it is the last permanent admin key of a closed cluster.
    /// - [`Error::UnknownChange`]: retry it.
    pub async fn revoke_key(&self, name: &str, author: &Author) -> Result<KeyInfo, Error> {
        let Author { who, why, .. } = author.clone();
        let request = wire::RevokeKeyRequest { name: name.to_owned(), who, why };
        let send = |mut rpc: AuthRpc, request| async move { rpc.revoke_key(request).await };
        convert::key(self.call_auth(Kind::Repeatable("revoke the key"), request, send).await?)
    }

    /// Reports what [`Client::set_anonymous`] would do and what prevents it; changes nothing.
    ///
    /// # Errors
    /// As [`Client::keys`].
    pub async fn check_anonymous(&self, level: AnonymousAccess) -> Result<AnonymousChange, Error> {
        let anonymous = level.to_string();
        let request = wire::SetAnonymousRequest { anonymous, dry_run: true, ..Default::default() };
        self.send_anonymous(Kind::Read, request).await
    }

    /// Sets what callers without a key may do.
    ///
    /// # Errors
    /// - [`Error::Conflict`]: closing would lock out the caller or a member.
    /// - [`Error::UnknownChange`]: retry it.
    pub async fn set_anonymous(
        &self,
        level: AnonymousAccess,
        author: &Author,
    ) -> Result<AnonymousChange, Error> {
        let (anonymous, Author { who, why, .. }) = (level.to_string(), author.clone());
        let request = wire::SetAnonymousRequest { anonymous, dry_run: false, who, why };
        self.send_anonymous(Kind::Repeatable("set anonymous access"), request).await
    }

    /// Registers a permanent admin key on the authority of the cluster token, without an API key.
    ///
    /// # Errors
    /// As [`Client::create_key`]; [`Error::denial`] if the token is not the cluster's.
    pub async fn recover_admin(
        &self,
        cluster_token: &str,
        key: &ApiKey,
        name: &str,
        author: &Author,
    ) -> Result<KeyInfo, Error> {
        let mut credential = AsciiMetadataValue::try_from(node_credential(cluster_token))
            .map_err(|error| Error::Invalid { message: error.to_string() })?;
        credential.set_sensitive(true);
        let request = convert::create_request(key, &NewKey::new(name, KeyRole::Admin), author);
        let send = |mut rpc: AuthRpc, mut request: Request<wire::CreateKeyRequest>| {
            request.metadata_mut().insert(NODE_CREDENTIAL, credential.clone());
            async move { rpc.recover_admin(request).await }
        };
        convert::key(self.call_auth(Kind::Repeatable("create the key"), request, send).await?)
    }

    async fn send_anonymous(
        &self,
        kind: Kind,
        request: wire::SetAnonymousRequest,
    ) -> Result<AnonymousChange, Error> {
        let send = |mut rpc: AuthRpc, request| async move { rpc.set_anonymous(request).await };
        convert::change(self.call_auth(kind, request, send).await?)
    }

    async fn call_auth<Q, R, F>(
        &self,
        kind: Kind,
        message: Q,
        send: impl Fn(AuthRpc, Request<Q>) -> F,
    ) -> Result<R, Error>
    where
        Q: Clone,
        F: Future<Output = Result<Response<R>, Status>>,
    {
        let send =
            move |line, request| send(AuthRpc::new(line), request).map_err(explain_unimplemented);
        self.call_over(kind, message, send).await
    }
}

fn explain_unimplemented(status: Status) -> Status {
    match status.code() {
        Code::Unimplemented => Status::failed_precondition(format!(
            "this node does not support API keys, which need feature level {API_KEYS_LEVEL}; \
             upgrade every node"
        )),
        _ => status,
    }
}
