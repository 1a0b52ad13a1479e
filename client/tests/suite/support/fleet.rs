//! The mock's scaling signal and usage.

use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::fleet_server;
use tonic::{Request, Response, Status};

use super::{Service, lock};

/// What a mock cluster at the feature level of ephemeral workers reports.
#[derive(Clone, Default)]
pub(crate) struct Fleet {
    pub(crate) scaling: wire::Scaling,
    pub(crate) usage: Vec<wire::UsageRow>,
    /// Why jobs wait. If it is set, reading a job returns it as queued.
    pub(crate) waiting_reason: &'static str,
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
        Ok(Response::new(self.fleet()?.scaling))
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
