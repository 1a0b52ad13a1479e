//! Lists, adds and removes pools, and decides which one a caller means.

pub(crate) mod binding;
pub(crate) mod file_path;
pub(crate) mod names;
mod submit;

use crate::admission::Admission;
use crate::archive::Archive;
use crate::comfy::catalog::PoolCatalogs;
use crate::error::{refused, refused_by_pool};
use crate::gateway::Common;
use crate::input_images::Inputs;
use crate::messages::pools as text;
use crate::replica::{Replica, level_needed};
use crate::requests::Requests;
use crate::results::Results;
use crate::webhooks::Webhooks;
use crate::{Listed, RequestContext, beside, convert};
use atelier_artifacts::Artifacts;
use atelier_auth::Authenticator;
use atelier_ports::Clock;
use atelier_proto::client::v1 as wire;
use atelier_proto::rpc;
use atelier_state::pools::{PoolChange, PoolRefusal, Protocol};
use atelier_state::{Command, State, features, validate};
use std::sync::Arc;
use tonic::{Code, Status};

/// Manages pools, and submits their workflows.
#[non_exhaustive]
pub struct Pools {
    replica: Arc<Replica>,
    requests: Arc<Requests>,
    webhooks: Arc<Webhooks>,
    archive: Arc<Archive>,
    inputs: Arc<Inputs>,
    results: Arc<Results>,
    artifacts: Arc<Artifacts>,
    admission: Arc<Admission>,
    pub(crate) catalogs: Arc<PoolCatalogs>,
    authenticator: Authenticator,
    clock: Arc<dyn Clock>,
    renamed: names::Renamed,
}

impl Pools {
    pub(crate) fn new(
        common: &Common,
        webhooks: &Arc<Webhooks>,
        archive: &Arc<Archive>,
        inputs: &Arc<Inputs>,
        results: &Arc<Results>,
        admission: &Arc<Admission>,
        catalogs: &Arc<PoolCatalogs>,
    ) -> Arc<Pools> {
        Arc::new(Pools {
            replica: common.replica.clone(),
            requests: common.requests.clone(),
            webhooks: webhooks.clone(),
            archive: archive.clone(),
            inputs: inputs.clone(),
            results: results.clone(),
            artifacts: common.parts.artifacts.clone(),
            admission: admission.clone(),
            catalogs: catalogs.clone(),
            authenticator: common.parts.authenticator.clone(),
            clock: common.parts.clock.clone(),
            renamed: Default::default(),
        })
    }

    /// Lists the pools. A caller that is confined to a tenant gets those that admit it, with the
    /// counts of its own jobs.
    ///
    /// # Errors
    /// UNAVAILABLE without a leader, unless the context allows stale reads.
    pub async fn read_pools(
        &self,
        context: &RequestContext,
    ) -> Result<Listed<wire::ListPoolsReply>, Status> {
        let read = async {
            // Its rule would let a node serve it that may have missed a revocation.
            self.authenticator.check_current().map_err(crate::denied)?;
            let (state, identity) = (self.replica.state(), context.principal.identity.clone());
            let pools = beside(move || convert::pools(&state, identity.confined_to())).await?;
            Ok(wire::ListPoolsReply { pools })
        };
        self.requests.listed(context, rpc::LIST_POOLS, read).await
    }

    /// Creates a pool, so that jobs can wait for its first worker. A repeat is harmless.
    ///
    /// # Errors
    /// INVALID_ARGUMENT for a bad name or protocol. FAILED_PRECONDITION if the name is taken, there
    /// are too many pools, or the feature level is too low.
    pub async fn create_pool(
        &self,
        context: &RequestContext,
        request: wire::AddPoolRequest,
    ) -> Result<wire::Pool, Status> {
        let wire::AddPoolRequest { name, protocol, author } = request;
        let create = async {
            let unknown = || text::pool_protocol_unknown(&protocol).status(Code::InvalidArgument);
            let protocol = Protocol::parse(&protocol).ok_or_else(unknown)?;
            let change =
                PoolChange::Add(name.clone(), protocol, self.replica.author(context, author)?);
            self.replica.wait_for_startup(|state| state.features() >= features::POOLS).await;
            self.change_pools(context, change).await?;
            let pool = convert::pool(&self.replica.state(), &name, None);
            pool.ok_or_else(|| refused_by_pool(PoolRefusal::Unknown, &name, ""))
        };
        self.requests.measured(context, rpc::ADD_POOL, create).await
    }

    /// Removes a pool, and returns what it was. Its finished jobs and its settings stay.
    ///
    /// # Errors
    /// NOT_FOUND for an unknown name; FAILED_PRECONDITION while it has workers or unfinished jobs.
    pub async fn delete_pool(
        &self,
        context: &RequestContext,
        request: wire::RemovePoolRequest,
    ) -> Result<wire::Pool, Status> {
        let wire::RemovePoolRequest { name, author } = request;
        let delete = async {
            let change = PoolChange::Remove(name.clone(), self.replica.author(context, author)?);
            self.replica.know_the_newest(context.deadline).await?;
            let pool = convert::pool(&self.replica.state(), &name, None);
            let pool = pool.ok_or_else(|| refused_by_pool(PoolRefusal::Unknown, &name, ""))?;
            self.change_pools(context, change).await?;
            Ok(pool)
        };
        self.requests.measured(context, rpc::REMOVE_POOL, delete).await
    }

    /// Returns the ComfyUI pool that is named, or the default one for an empty name. It asks the
    /// leader only before it refuses.
    ///
    /// # Errors
    /// NOT_FOUND without such a pool, PERMISSION_DENIED unless it admits the caller's tenant, and
    /// FAILED_PRECONDITION if it has another protocol or there is no default.
    pub async fn comfy_pool(
        &self,
        context: &RequestContext,
        named: &str,
    ) -> Result<String, Status> {
        let tenant = context.tenant_of("");
        if let Ok(pool) = admitting_pool(&self.replica.state(), named, tenant) {
            return Ok(pool);
        }
        context.run(self.replica.freshen(context)).await?;
        admitting_pool(&self.replica.state(), named, tenant)
    }

    async fn change_pools(
        &self,
        context: &RequestContext,
        change: PoolChange,
    ) -> Result<(), Status> {
        let (command, what) = (Command::pools(change), "the change of the pools");
        validate::check(&command).map_err(|refusal| refused(&refusal))?;
        self.replica.check_has_pools().await?;
        let (index, _) = self.replica.propose(command, context.deadline, what).await?;
        self.replica.show(index, what).await
    }
}

/// Chooses a ComfyUI pool, and checks that it admits a tenant.
fn admitting_pool(state: &State, named: &str, tenant: &str) -> Result<String, Status> {
    level_needed(state, features::POOLS, text::pools_need_level)?;
    let pool = if named.is_empty() { default_pool(state)? } else { named };
    match state.check_pool(pool, Protocol::ComfyUi, tenant) {
        Ok(()) => Ok(pool.to_owned()),
        Err(refusal) => Err(refused_by_pool(refusal, pool, tenant)),
    }
}

fn default_pool(state: &State) -> Result<&str, Status> {
    if let Some(pool) = state.settings().comfy_pool() {
        return Ok(pool);
    }
    if let Some((first, _)) = state.pools().find(|(_, pool)| pool.is_first) {
        return Ok(first);
    }

    let mut pools = state.pools().filter(|(_, pool)| pool.protocol == Protocol::ComfyUi);
    match (pools.next(), pools.next()) {
        (Some((name, _)), None) => Ok(name),
        (Some(_), Some(_)) => Err(text::comfy_pool_ambiguous().status(Code::FailedPrecondition)),
        (None, _) => Err(text::comfy_pool_missing().status(Code::NotFound)),
    }
}
