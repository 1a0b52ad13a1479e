//! Ephemeral workers, the scaling signal and the usage of tenants.

use std::fmt;
use std::time::Duration;

use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::fleet_client::FleetClient;
use atelier_proto::client::v1::pools_client::PoolsClient;
use atelier_proto::line::Line;
use atelier_proto::metadata::EPHEMERAL_LABEL;
use futures_util::future::select_ok;

use crate::budget::Kind;
use crate::client::Client;
use crate::error::Error;
use crate::pools::POOLS;
use crate::service::{MESSAGE_BYTES_MAX, Method, Service, TooOld};
use crate::types::Member;

/// The feature level from which a cluster has ephemeral workers, usage and limits of API keys.
pub const FLEET_LEVEL: u32 = 17;
/// How long the other nodes have to respond after one has returned a stale signal.
const CURRENT_SIGNAL_TIMEOUT: Duration = Duration::from_secs(2);

const FLEET: Service<FleetClient<Line>> =
    Service::new(|line| FleetClient::new(line).max_decoding_message_size(MESSAGE_BYTES_MAX))
        .if_missing(TooOld::Level("report scaling or usage", FLEET_LEVEL));

/// How many slots the image queue or a pool needs.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Scaling {
    /// The slots that would finish the backlog within `drain_s`.
    pub slots_needed: u64,
    /// The part of `slots_needed` that the permanent workers do not provide, plus the slots of
    /// unusable workers.
    pub ephemeral_slots_needed: u64,
    /// The slots that are ready now.
    pub slots: u64,
    /// The ephemeral workers, including those that are still loading their model.
    pub ephemeral_workers: u64,
    /// The queued image jobs.
    pub jobs_waiting: u64,
    /// The running image jobs.
    pub jobs_running: u64,
    /// The estimated engine time of those jobs; `None` until a job has been measured.
    pub backlog_s: Option<f64>,
    /// The setting `scaling.drain_s`.
    pub drain_s: u64,
    /// Whether every node that responded is cut off or behind. Do not scale on such a signal.
    pub stale: bool,
    /// How long the oldest job that could start has waited.
    pub oldest_wait_s: u64,
    /// The ephemeral workers that are drained or out of rotation.
    pub unusable_workers: u64,
}

/// Selects the rows of [`Client::usage`]. The default is every tenant over the last 30 days.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct UsageQuery {
    /// The first day: a date such as `2026-12-01`, or days up to today, such as `30d`.
    pub since: Option<String>,
    /// The last day, as a date; `None` for today.
    pub until: Option<String>,
    /// `None` for every tenant that the caller may see.
    pub tenant: Option<String>,
    /// Whether to return a row for each day and tenant, instead of one for each tenant.
    pub daily: bool,
}

/// The usage in a range of days, which are in UTC.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Usage {
    /// The first day, as a date.
    pub since: String,
    /// The last day, as a date.
    pub until: String,
    /// Sorted by day and tenant.
    pub rows: Vec<UsageRow>,
}

/// The totals of a tenant's jobs that delivered output.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct UsageRow {
    /// The date; `None` unless the query was daily.
    pub day: Option<String>,
    /// `None` for the sum of the tenants beyond the 4,096 that a day records by name.
    pub tenant: Option<String>,
    /// Image jobs and requests to served models.
    pub jobs: u64,
    /// Generated images.
    pub images: u64,
    /// Megapixels times denoise steps.
    pub megapixel_steps: f64,
    /// The time that engines spent on the jobs.
    pub engine_seconds: f64,
    /// Prompt and completion tokens of served models.
    pub tokens: u64,
}

/// Why a queued job cannot start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum WaitingReason {
    /// No worker is ready to run it.
    NoWorker,
    /// The queue is paused.
    Paused,
    /// A reason of a newer server.
    Unknown,
    /// There is no space for its result, or one of its files cannot be read.
    Storage,
    /// The workers that can run it fail their jobs.
    UnhealthyWorker,
}

impl WaitingReason {
    pub(crate) fn of(word: &str) -> Option<Self> {
        match word {
            "" => None,
            "no_worker" => Some(Self::NoWorker),
            "paused" => Some(Self::Paused),
            "storage" => Some(Self::Storage),
            "unhealthy_worker" => Some(Self::UnhealthyWorker),
            _ => Some(Self::Unknown),
        }
    }

    /// Returns a stable lowercase word.
    pub const fn word(self) -> &'static str {
        match self {
            Self::NoWorker => "no_worker",
            Self::Paused => "paused",
            Self::Storage => "storage",
            Self::UnhealthyWorker => "unhealthy_worker",
            Self::Unknown => "unknown",
        }
    }
}

impl fmt::Display for WaitingReason {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.pad(match self {
            Self::NoWorker => "no worker is ready",
            Self::Paused => "the queue is paused",
            Self::Storage => "the storage is full or unavailable",
            Self::UnhealthyWorker => "no healthy worker is ready",
            Self::Unknown => "unknown reason",
        })
    }
}

impl Member {
    /// Returns whether it is an ephemeral worker: it may vanish without notice, and is listed as a
    /// learner. It accepts no connections, so its address is only for display.
    pub fn is_ephemeral(&self) -> bool {
        self.labels.get(EPHEMERAL_LABEL).is_some_and(|value| value == "true")
    }
}

impl Client {
    /// Reads the scaling signal. Needs the role `view`, and no leader.
    ///
    /// If a node's signal is stale, the other nodes are asked; check [`Scaling::stale`].
    ///
    /// # Errors
    /// - [`Error::Conflict`]: the node is too old; upgrade it.
    /// - [`Error::Unavailable`] and [`Error::Deadline`]: no node responds.
    ///
    /// # Cancel safety
    /// Changes nothing.
    pub async fn scaling(&self) -> Result<Scaling, Error> {
        self.read_scaling(&FLEET, FleetClient::get_scaling, wire::GetScalingRequest {}).await
    }

    /// As [`Client::scaling`], for a pool.
    ///
    /// # Errors
    /// As [`Client::scaling`]; also [`Error::NotFound`] if there is no such pool.
    ///
    /// # Cancel safety
    /// Changes nothing.
    pub async fn pool_scaling(&self, pool: &str) -> Result<Scaling, Error> {
        let request = wire::GetPoolScalingRequest { pool: pool.to_owned() };
        self.read_scaling(&POOLS, PoolsClient::get_pool_scaling, request).await
    }

    async fn read_scaling<S, Q: Clone>(
        &self,
        service: &Service<S>,
        method: impl Method<S, Q, wire::Scaling>,
        request: Q,
    ) -> Result<Scaling, Error> {
        let mut reply = self.call(Kind::Local, service, method, request.clone()).await?;
        if reply.stale {
            self.learn_members().await;
            let endpoints = self.pool().endpoints();
            let current = endpoints.iter().map(|endpoint| {
                let request = request.clone();
                Box::pin(async move {
                    let reply =
                        self.attempt(endpoint, CURRENT_SIGNAL_TIMEOUT, service, method, request);
                    reply.await.ok().filter(|reply| !reply.stale).ok_or(())
                })
            });
            let current = Vec::from_iter(current);
            reply = select_ok(current).await.map_or(reply, |(current, _)| current);
        }
        Ok(Scaling {
            slots_needed: reply.slots_needed,
            ephemeral_slots_needed: reply.ephemeral_slots_needed,
            slots: reply.slots,
            ephemeral_workers: reply.ephemeral_workers,
            jobs_waiting: reply.jobs_waiting,
            jobs_running: reply.jobs_running,
            backlog_s: reply.backlog_s,
            drain_s: reply.drain_s,
            stale: reply.stale,
            oldest_wait_s: reply.oldest_wait_s,
            unusable_workers: reply.unusable_workers,
        })
    }

    /// Reads the usage of tenants. A key with the role `generate` sees only its own tenant.
    ///
    /// # Errors
    /// - [`Error::Invalid`]: a day is malformed, or the range is empty.
    /// - [`Error::Conflict`]: the cluster is below [`FLEET_LEVEL`]; upgrade every node.
    /// - [`Error::Unavailable`] and [`Error::Deadline`]: no node responds.
    ///
    /// # Cancel safety
    /// Changes nothing.
    pub async fn usage(&self, query: &UsageQuery) -> Result<Usage, Error> {
        let [since, until, tenant] =
            [&query.since, &query.until, &query.tenant].map(|it| it.clone().unwrap_or_default());
        let request = wire::GetUsageRequest { since, until, tenant, daily: query.daily };
        let wire::GetUsageReply { since, until, rows } =
            self.call(Kind::Read, &FLEET, FleetClient::get_usage, request).await?;
        Ok(Usage { since, until, rows: rows.into_iter().map(usage_row).collect() })
    }
}

fn usage_row(row: wire::UsageRow) -> UsageRow {
    let wire::UsageRow { day, tenant, jobs, images, megapixel_steps, engine_seconds, tokens } = row;
    let [day, tenant] = [day, tenant].map(|text| Some(text).filter(|it| !it.is_empty()));
    UsageRow { day, tenant, jobs, images, megapixel_steps, engine_seconds, tokens }
}
