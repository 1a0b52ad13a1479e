//! Creates the keys of workers, and reports what a worker token holds besides its key.

use super::{Access, KeyFields, fields_of, status_of};
use crate::RequestContext;
use crate::error::refused;
use crate::messages::errors;
use crate::replica::level_needed;
use atelier_ports::RaftStatus;
use atelier_proto::client::v1 as wire;
use atelier_proto::credentials::KEY_RANDOM_BYTES;
use atelier_proto::rpc;
use atelier_proto::worker_token::WorkerToken;
use atelier_state::fleet::{FleetChange, WorkerKey};
use atelier_state::{Command, State, features, validate};
use bytes::Bytes;
use tonic::{Code, Status};

/// The role under which the APIs show a worker key.
pub const ROLE: &str = "worker";

impl Access {
    /// Generates a worker key on this node and adds it. Returns its description and its token.
    ///
    /// # Errors
    /// As [`Access::generate_key`].
    pub async fn generate_worker_token(
        &self,
        context: &RequestContext,
        request: wire::CreateKeyRequest,
    ) -> Result<(wire::Key, WorkerToken), Status> {
        let access = self.read_worker_access(context).await?;
        let mut random = [0; KEY_RANDOM_BYTES];
        self.entropy.fill(&mut random);
        let request = wire::CreateKeyRequest { role: ROLE.to_owned(), ..request };
        let (key, _) = self.add_generated_key(context, request, &random).await?;
        let mut token = WorkerToken::new(access.addresses, random);
        token.tls = access.tls;
        token.ca_sha256 = access.ca_sha256.iter().filter_map(|it| it[..].try_into().ok()).collect();
        Ok((key, token))
    }

    /// Returns where workers find the cluster, and how they recognise it.
    pub(crate) async fn read_worker_access(
        &self,
        context: &RequestContext,
    ) -> Result<wire::WorkerAccess, Status> {
        let operation = async {
            let state = self.state_for_workers(context).await?;
            let tls = self.examined.tls.as_ref();
            let ca_sha256 = tls.into_iter().flat_map(|tls| tls.ca_sha256());
            Ok(wire::WorkerAccess {
                addresses: addresses(&state, &self.replica.raft_status()),
                tls: tls.is_some(),
                ca_sha256: ca_sha256.map(|digest| Bytes::copy_from_slice(&digest)).collect(),
                needs_client_certificate: tls.is_some_and(|tls| tls.needs_client_certificate()),
            })
        };
        self.requests.measured(context, rpc::GET_WORKER_ACCESS, operation).await
    }

    pub(super) async fn store_worker_key(
        &self,
        context: &RequestContext,
        request: wire::CreateKeyRequest,
    ) -> Result<wire::Key, Status> {
        let now_ms = self.clock.wall_ms();
        let KeyFields { id, name, expires_ms, hash } = fields_of(&request, now_ms)?;
        if !request.tenant.is_empty() {
            return Err(errors::worker_key_has_tenant().status(Code::InvalidArgument));
        }
        let mut key = WorkerKey::new(id, name, now_ms, expires_ms, hash);
        key.pool = Some(request.pool).filter(|pool| !pool.is_empty());
        let named = wire::Author { who: request.who, why: request.why, at_ms: 0 };
        let author = self.replica.author(context, Some(named))?;
        self.state_for_workers(context).await?.check_worker_key(&key).map_err(status_of)?;
        if key.pool.is_some() {
            self.replica.check_has_pools().await?;
        }
        self.change_worker_keys(context, FleetChange::CreateKey(key.clone(), author)).await?;
        // A retry returns the times of the first request.
        let stored = self.replica.state().fleet().keys.get(&id).cloned();
        Ok(describe(stored.as_deref().unwrap_or(&key)))
    }

    pub(super) async fn change_worker_keys(
        &self,
        context: &RequestContext,
        change: FleetChange,
    ) -> Result<(), Status> {
        let (command, what) = (Command::ChangeFleet(change), "the change of the worker keys");
        validate::check(&command).map_err(|refusal| refused(&refusal))?;
        let (index, _) = self.replica.propose(command, context.deadline, what).await?;
        self.replica.show(index, what).await
    }

    /// Returns the newest state, unless its feature level is too low for worker keys.
    async fn state_for_workers(&self, context: &RequestContext) -> Result<State, Status> {
        self.replica.wait_for_startup(|state| state.features() >= features::WORKER_CLIENTS).await;
        let state = self.settled_state(context).await?;
        level_needed(&state, features::WORKER_CLIENTS, errors::worker_keys_need_level)?;
        Ok(state)
    }
}

pub(super) fn describe(key: &WorkerKey) -> wire::Key {
    wire::Key {
        id: format!("{:016x}", key.id),
        name: key.name.clone(),
        role: ROLE.to_owned(),
        tenant: String::new(),
        created_ms: key.created_ms,
        expires_ms: key.expires_ms,
        pool: key.pool.clone().unwrap_or_default(),
    }
}

/// Lists the members that serve workers as `host:port`, in the order in which to try them.
fn addresses(state: &State, raft: &RaftStatus) -> Vec<String> {
    let mut members = Vec::from_iter(&raft.addresses);
    members.retain(|(id, _)| state.node(**id).is_none_or(|node| !node.witness));
    members.sort_by_key(|(id, _)| (!state.is_in_active_region(**id), !raft.voters.contains(*id)));
    let without_scheme = |url: &str| url.split_once("://").map_or(url, |(_, it)| it).to_owned();
    members.into_iter().map(|(_, url)| without_scheme(url)).collect()
}
