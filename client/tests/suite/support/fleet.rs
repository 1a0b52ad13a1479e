//! The mock's scaling signal, usage and worker tokens.

use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::{fleet_server, worker_tokens_server};
use atelier_proto::metadata::WITHOUT_WORKERS;
use tonic::{Request, Response, Status};

use super::{Service, lock};

/// What a mock cluster at the feature level of ephemeral workers reports.
#[derive(Clone, Default)]
pub(crate) struct Fleet {
    pub(crate) scaling: wire::Scaling,
    /// The nodes whose signal is stale, and asks for nothing.
    pub(crate) stale: Vec<u64>,
    pub(crate) access: wire::WorkerAccess,
    pub(crate) usage: Vec<wire::UsageRow>,
    /// Why jobs wait. If it is set, reading a job returns it as queued.
    pub(crate) waiting_reason: &'static str,
}

/// Names the members that a request asks for, for the record of calls.
pub(super) fn roster<T>(request: &Request<T>) -> &'static str {
    if request.metadata().contains_key(WITHOUT_WORKERS) { "permanent" } else { "" }
}

impl Service {
    fn fleet(&self) -> Result<Fleet, Status> {
        lock(&self.world).fleet.clone().ok_or_else(|| Status::unimplemented(""))
    }
}

#[tonic::async_trait]
impl fleet_server::Fleet for Service {
    async fn get_scaling(
        &self,
        _: Request<wire::GetScalingRequest>,
    ) -> Result<Response<wire::Scaling>, Status> {
        let (fleet, stale) = (self.fleet()?, wire::Scaling { stale: true, ..Default::default() });
        Ok(Response::new(if fleet.stale.contains(&self.node) { stale } else { fleet.scaling }))
    }

    async fn get_usage(
        &self,
        request: Request<wire::GetUsageRequest>,
    ) -> Result<Response<wire::GetUsageReply>, Status> {
        let wire::GetUsageRequest { since, until, tenant, daily } = request.into_inner();
        self.enter("get_usage", &format!("{since}|{until}|{tenant}|{daily}")).await?;
        let day = if daily { "2026-12-01" } else { "" };
        let rows = self.fleet()?.usage.into_iter();
        let rows = rows.map(|row| wire::UsageRow { day: day.to_owned(), ..row }).collect();
        let (since, until) = ("2026-12-01".to_owned(), "2026-12-30".to_owned());
        Ok(Response::new(wire::GetUsageReply { since, until, rows }))
    }
}

#[tonic::async_trait]
impl worker_tokens_server::WorkerTokens for Service {
    async fn get_worker_access(
        &self,
        _: Request<wire::GetWorkerAccessRequest>,
    ) -> Result<Response<wire::WorkerAccess>, Status> {
        Ok(Response::new(self.fleet()?.access))
    }
}
