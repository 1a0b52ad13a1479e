//! Requests about API keys and anonymous access.
//!
//! Every request here changes nothing or is idempotent: after a cancellation, repeat it.

use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::auth_client::AuthClient;
use atelier_proto::credentials::{NODE_CREDENTIAL, node_credential};
use atelier_proto::line::Line;
use atelier_proto::metadata::WITH_WORKER_KEYS;
use tonic::Request;
use tonic::metadata::AsciiMetadataValue;

use crate::api_key::ApiKey;
use crate::budget::Kind;
use crate::client::{Client, flagged};
use crate::convert::auth as convert;
use crate::error::Error;
use crate::pools::NO_POOLS;
use crate::service::{Service, TooOld};
use crate::types::{
    AnonymousAccess, AnonymousChange, Author, KeyInfo, KeyList, KeyRole, NewKey, WhoAmI,
};

/// The feature level from which a cluster has API keys.
pub const API_KEYS_LEVEL: u32 = 11;

const AUTH: Service<AuthClient<Line>> =
    Service::new(AuthClient::new).if_missing(TooOld::Level("support API keys", API_KEYS_LEVEL));

impl Client {
    /// Asks a node who the caller is. Needs no role and no leader.
    ///
    /// # Errors
    /// - [`Error::denial`]: the key is wrong, revoked or expired.
    /// - [`Error::Conflict`]: the node is too old to know API keys; upgrade it.
    pub async fn who_am_i(&self) -> Result<WhoAmI, Error> {
        let request = wire::WhoAmIRequest {};
        convert::who_am_i(self.call(Kind::Local, &AUTH, AuthClient::who_am_i, request).await?)
    }

    /// Lists the registered keys, including those of workers.
    ///
    /// # Errors
    /// As [`Client::who_am_i`]; it is also denied to a caller that is not an admin.
    pub async fn keys(&self) -> Result<KeyList, Error> {
        let send = async |rpc: &mut AuthClient<Line>, request| {
            rpc.list_keys(flagged(request, WITH_WORKER_KEYS)).await
        };
        convert::keys(self.call(Kind::Read, &AUTH, send, wire::ListKeysRequest {}).await?)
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
        let kind = Kind::Repeatable("create the key");
        let created = self.call(kind, &AUTH, AuthClient::create_key, request).await?;
        // An older node ignores the pool, and makes a key that may serve any queue.
        if created.pool != new.pool.as_deref().unwrap_or_default() {
            let outcome = match self.revoke_key(&new.name, author).await {
                Ok(_) | Err(Error::NotFound { .. }) => "has been revoked",
                Err(_) => "must be revoked",
            };
            let name = &new.name;
            let message =
                format!("key {name} is not confined to the pool, and {outcome}: {NO_POOLS}");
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
        let kind = Kind::Repeatable("revoke the key");
        convert::key(self.call(kind, &AUTH, AuthClient::revoke_key, request).await?)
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
        let send = async |rpc: &mut AuthClient<Line>, mut request: Request<_>| {
            request.metadata_mut().insert(NODE_CREDENTIAL, credential.clone());
            rpc.recover_admin(request).await
        };
        convert::key(self.call(Kind::Repeatable("create the key"), &AUTH, send, request).await?)
    }

    async fn send_anonymous(
        &self,
        kind: Kind,
        request: wire::SetAnonymousRequest,
    ) -> Result<AnonymousChange, Error> {
        convert::change(self.call(kind, &AUTH, AuthClient::set_anonymous, request).await?)
    }
}
