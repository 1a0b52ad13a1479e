//! Sends files. An attempt ends when it stalls, and time with progress does not count.

use std::time::Duration;

use atelier_proto::transfer::Transfer;
use tokio::time::{Instant, sleep};
use tonic::Request;

use crate::budget::{Budget, Failure, Kind};
use crate::client::Client;
use crate::error::Error;
use crate::pool::Endpoint;
use crate::service::{Method, Service};

/// A node is silent while it exchanges a file with another node. This is the rate allowed for that.
const NODE_BYTES_PER_S: u64 = 100_000;
/// The most time that is allowed for it. Keep-alive pings detect a dead node much sooner.
const NODE_TIME_MAX: Duration = Duration::from_secs(120);

/// Returns for how long an attempt with a file of this size may make no progress.
pub(crate) fn stall_max(budget: &Budget, bytes: u64) -> Duration {
    budget.attempt(Instant::now())
        + NODE_TIME_MAX.min(Duration::from_secs(bytes / NODE_BYTES_PER_S))
}

impl Client {
    /// As [`Client::call`], for a message that contains a file of `bytes`.
    pub(crate) async fn send_file<S, Q: Clone, R>(
        &self,
        kind: Kind,
        service: &Service<S>,
        method: impl Method<S, Q, R>,
        (message, bytes): (Q, usize),
    ) -> Result<R, Error> {
        let mut budget = Budget::new(kind, self.options(), Instant::now());
        let mut endpoint = self.choose(kind.wish());
        loop {
            endpoint = self.confirmed(endpoint, &mut budget).await?;
            let (transfer, begun) = (Transfer::default(), Instant::now());
            let limit = (&transfer, stall_max(&budget, bytes as u64));

            let sent = self.attempt_transfer(&endpoint, limit, service, method, message.clone());
            let failure = match sent.await {
                Ok(reply) => return Ok(reply),
                Err(failure) => failure,
            };
            budget.extend(transfer.moved_at().saturating_duration_since(begun));
            endpoint = self.go_on(&mut budget, failure, endpoint).await?;
        }
    }

    /// As [`Client::attempt`], but only the time without progress is limited.
    pub(crate) async fn attempt_transfer<S, Q, R>(
        &self,
        endpoint: &Endpoint,
        (transfer, stall_max): (&Transfer, Duration),
        service: &Service<S>,
        method: impl Method<S, Q, R>,
        message: Q,
    ) -> Result<R, Failure> {
        let address = &endpoint.address;
        let mut stub = (service.stub)(transfer.over(endpoint.line.clone()));
        let _under_way = self.pool().begin(address);

        let sent = Box::pin(method(&mut stub, Request::new(message)));
        let reply = transfer.unless_stalled(|| sleep(stall_max), sent).await;
        let reply = reply.ok_or_else(|| Failure::timeout(address, stall_max))?;
        let reply = reply.map_err(|status| Failure::new(address, &service.explain(status)))?;

        self.pool().answered(address, Instant::now());
        Ok(reply.into_inner())
    }
}
