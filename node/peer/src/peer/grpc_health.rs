//! `grpc.health.v1`, as its protocol has it.

use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use tonic::{Code, Request, Response, Status, async_trait};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_server::{Health, HealthServer};
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};
use tonic_health::server::{HealthReporter, HealthService};

/// Bytes of a probe, which is the name of a service; a longer one is refused with OUT_OF_RANGE before it is read.
const PROBE_BYTES_MAX: usize = 1_024;

/// Where tonic's own ends the watch of a service that nobody knows, this one says so and goes on.
struct PatientHealth(HealthService);

/// Makes the service, and what tells it how the others stand.
pub(super) fn health() -> (HealthReporter, HealthServer<impl Health>) {
    let reporter = HealthReporter::new();
    let service = HealthService::from_health_reporter(reporter.clone());
    (reporter, HealthServer::new(PatientHealth(service)).max_decoding_message_size(PROBE_BYTES_MAX))
}

#[async_trait]
impl Health for PatientHealth {
    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        self.0.check(request).await
    }

    type WatchStream = BoxStream<'static, Result<HealthCheckResponse, Status>>;

    async fn watch(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        match self.0.watch(request).await {
            Ok(watched) => Ok(watched.map(StreamExt::boxed)),
            Err(status) if status.code() == Code::NotFound => {
                let status = ServingStatus::ServiceUnknown.into();
                let told = stream::iter([Ok(HealthCheckResponse { status })]);
                Ok(Response::new(told.chain(stream::pending()).boxed()))
            }
            Err(status) => Err(status),
        }
    }
}
