//! Pools: named queues whose jobs run on ComfyUI or on other image servers.

use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::pools_client::PoolsClient;
use atelier_proto::line::Line;

use crate::budget::Kind;
use crate::client::Client;
use crate::convert;
use crate::error::Error;
use crate::job_info::JobInfoPage;
use crate::jobs::JobQuery;
use crate::service::{MESSAGE_BYTES_MAX, Service, TooOld};
use crate::types::{Author, Phase};

/// The feature level from which a cluster has pools, workflows and list settings.
pub const POOLS_LEVEL: u32 = 21;

pub(crate) const NO_POOLS: TooOld = TooOld::Level("support pools", POOLS_LEVEL);
pub(crate) const POOLS: Service<PoolsClient<Line>> =
    Service::new(|line| PoolsClient::new(line).max_decoding_message_size(MESSAGE_BYTES_MAX))
        .if_missing(NO_POOLS);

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
        let request = wire::ListPoolsRequest {};
        let reply = self.call(Kind::Read, &POOLS, PoolsClient::list_pools, request).await?;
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
        let kind = Kind::Repeatable("add the pool");
        self.call(kind, &POOLS, PoolsClient::add_pool, request).await.map(pool_info)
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
        let kind = Kind::Repeatable("remove the pool");
        self.call(kind, &POOLS, PoolsClient::remove_pool, request).await.map(drop)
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
        let query = JobQuery {
            phases: phases.to_vec(),
            pool: Some(pool.to_owned()),
            search: Some(text.to_owned()),
            ..JobQuery::default()
        };
        self.find_jobs(&query, limit, after).await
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
