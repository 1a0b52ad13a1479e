//! Pools: named queues whose jobs run on ComfyUI or on other image servers.

use std::future::Future;

use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::pools_client::PoolsClient;
use atelier_proto::line::Line;
use futures_util::TryFutureExt;
use tonic::{Code, Request, Response, Status};

use crate::budget::Kind;
use crate::client::{Client, MESSAGE_BYTES_MAX};
use crate::convert;
use crate::error::Error;
use crate::job_info::JobInfoPage;
use crate::types::{Author, Phase};

/// The feature level from which a cluster has pools, workflows and list settings.
pub const POOLS_LEVEL: u32 = 21;

pub(crate) type PoolsRpc = PoolsClient<Line>;

/// A pool, with its queue and its workers.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PoolInfo {
    /// Its name.
    pub name: String,
    /// `comfyui` or `openai-images`.
    pub protocol: String,
    /// The tenants that may use it, or `*`. A caller that is confined to a tenant sees only that.
    pub tenants: Vec<String>,
    /// Jobs that wait, including those in back-off.
    pub queued: u64,
    /// Jobs in back-off.
    pub delayed: u64,
    /// Jobs that run.
    pub leased: u64,
    /// When the oldest waiting job was submitted, in Unix milliseconds.
    pub oldest_ms: Option<u64>,
    /// How many jobs may wait.
    pub jobs_max: u64,
    /// Its workers, including those that are not ready.
    pub workers: u32,
    /// The slots that are ready now.
    pub slots: u32,
}

impl Client {
    /// Lists the pools by name. A caller that is confined to a tenant gets those that admit it.
    ///
    /// # Errors
    /// - [`Error::Conflict`]: the node is too old; upgrade it.
    /// - [`Error::Unavailable`] and [`Error::Deadline`]: no node responds.
    ///
    /// # Cancel safety
    /// Changes nothing.
    pub async fn list_pools(&self) -> Result<Vec<PoolInfo>, Error> {
        let send = |mut rpc: PoolsRpc, request| async move { rpc.list_pools(request).await };
        let reply = self.call_pools(Kind::Read, wire::ListPoolsRequest {}, send).await?;
        Ok(reply.pools.into_iter().map(pool_info).collect())
    }

    /// Creates a pool before its first worker does, so that jobs can wait for one.
    ///
    /// `protocol` is `comfyui` or `openai-images`. Adding a pool again changes nothing.
    ///
    /// # Errors
    /// - [`Error::Invalid`]: the name or the protocol is not valid.
    /// - [`Error::Conflict`]: the name is taken, or the cluster is below [`POOLS_LEVEL`].
    /// - [`Error::UnknownChange`]: retry it.
    ///
    /// # Cancel safety
    /// When dropped the outcome is unknown: retry it.
    pub async fn add_pool(
        &self,
        name: &str,
        protocol: &str,
        author: &Author,
    ) -> Result<PoolInfo, Error> {
        let author = Some(convert::author_to_wire(author));
        let request = wire::AddPoolRequest { name: name.into(), protocol: protocol.into(), author };
        let send = |mut rpc: PoolsRpc, request| async move { rpc.add_pool(request).await };
        self.call_pools(Kind::Repeatable("add the pool"), request, send).await.map(pool_info)
    }

    /// Removes a pool. Its finished jobs stay.
    ///
    /// # Errors
    /// - [`Error::Conflict`]: it has workers or unfinished jobs.
    /// - [`Error::UnknownChange`]: retry it.
    ///
    /// # Cancel safety
    /// When dropped the outcome is unknown: retry it.
    pub async fn remove_pool(&self, name: &str, author: &Author) -> Result<(), Error> {
        let author = Some(convert::author_to_wire(author));
        let request = wire::RemovePoolRequest { name: name.into(), author };
        let send = |mut rpc: PoolsRpc, request| async move { rpc.remove_pool(request).await };
        self.call_pools(Kind::Repeatable("remove the pool"), request, send).await.map(drop)
    }

    /// As [`Client::job_infos`] for one pool, or as [`Client::search_jobs`] unless `text` is empty.
    ///
    /// # Errors
    /// [`Error::Conflict`] if the node is too old; otherwise as [`Client::job_infos`].
    ///
    /// # Cancel safety
    /// Changes nothing.
    pub async fn pool_jobs(
        &self,
        pool: &str,
        text: &str,
        phases: &[Phase],
        limit: u32,
        after: &str,
    ) -> Result<JobInfoPage, Error> {
        let list = convert::list_request(phases, limit, after);
        let list = wire::ListJobsRequest { pool: pool.to_owned(), ..list };
        let page = match text {
            "" => self.list_page(list).await?,
            text => self.search_page(list, text).await?,
        };
        // An older node lists the image jobs instead.
        let is_filtered = pool.is_empty() || page.jobs.iter().all(|job| job.pool() == Some(pool));
        is_filtered.then_some(page).ok_or_else(|| too_old("pools"))
    }

    pub(crate) async fn call_pools<Q, R, F>(
        &self,
        kind: Kind,
        message: Q,
        send: impl Fn(PoolsRpc, Request<Q>) -> F,
    ) -> Result<R, Error>
    where
        Q: Clone,
        F: Future<Output = Result<Response<R>, Status>>,
    {
        let send = move |line, request| {
            let rpc = PoolsRpc::new(line).max_decoding_message_size(MESSAGE_BYTES_MAX);
            send(rpc, request).map_err(explain_unimplemented)
        };
        self.call_over(kind, message, send).await
    }
}

fn pool_info(pool: wire::Pool) -> PoolInfo {
    PoolInfo {
        name: pool.name,
        protocol: pool.protocol,
        tenants: pool.tenants,
        queued: pool.queued,
        delayed: pool.delayed,
        leased: pool.leased,
        oldest_ms: (pool.oldest_ms > 0).then_some(pool.oldest_ms),
        jobs_max: pool.jobs_max,
        workers: pool.workers,
        slots: pool.slots,
    }
}

/// The error for a node that lacks or ignores `what`, which is in the plural.
pub(crate) fn too_old(what: &str) -> Error {
    let message = format!(
        "this node does not support {what}, which need feature level {POOLS_LEVEL}; upgrade every \
         node"
    );
    Error::Conflict { message, leader: None }
}

pub(crate) fn explain_unimplemented(status: Status) -> Status {
    match status.code() {
        Code::Unimplemented => Status::failed_precondition(too_old("pools").to_string()),
        _ => status,
    }
}
