//! What all client operations share: the request context, metrics and the response budget.
//!
//! Each operation fails with the status codes that `client.proto` lists for the RPC that its metrics
//! label names.

pub(crate) mod turns;

use crate::error::{internal, unavailable};
use crate::limits::fair_semaphore::{Share, caller};
use crate::limits::response_budget::{ANSWERS_KIB_MAX, Reading};
use crate::messages::errors;
use crate::replica::Replica;
use crate::{GatewayParts, RequestContext};
use atelier_auth::Permission;
use atelier_metrics::metrics::Metrics;
use atelier_ports::{Clock, tasks};
use atelier_proto::client::v1 as wire;
use futures_util::stream::BoxStream;
use std::sync::Arc;
use tokio::sync::watch as channel;
use tonic::{Code, Status};

/// The events of one job, up to its end.
pub type JobEvents = BoxStream<'static, Result<wire::JobEvent, Status>>;

/// The stage of this node's shutdown at which a watch ends with UNAVAILABLE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchUntil {
    /// Its start; for clients that can reconnect to another node.
    Leaving,
    /// Its end; for clients that know only this node.
    Closing,
}

/// A list that holds its share of the response budget.
pub struct Listed<T> {
    pub(crate) list: T,
    pub(crate) share: Share,
}

impl<T> Listed<T> {
    /// Returns the list and releases its share.
    pub fn into_inner(self) -> T {
        self.list
    }
}

/// What every request passes: its metrics, the node's shutdown, and limits on memory and threads.
#[non_exhaustive]
pub struct Requests {
    replica: Arc<Replica>,
    clock: Arc<dyn Clock>,
    metrics: Arc<Metrics>,
    leaving: channel::Receiver<bool>,
    closing: channel::Receiver<bool>,
    turns: turns::Turns,
    /// The memory budget for responses that clients are reading.
    pub(crate) reading: Arc<Reading>,
}

impl Requests {
    pub(crate) fn new(parts: &GatewayParts, replica: &Arc<Replica>) -> Arc<Requests> {
        Arc::new(Requests {
            replica: replica.clone(),
            clock: parts.clock.clone(),
            metrics: parts.metrics.clone(),
            leaving: parts.leaving.clone(),
            closing: parts.closing.clone(),
            turns: Default::default(),
            reading: Default::default(),
        })
    }

    /// Runs an operation, and records its duration and outcome under the label `api`: the name of
    /// its [RPC](atelier_proto::rpc), unless only HTTP has the operation.
    pub(crate) async fn measured<T>(
        &self,
        context: &RequestContext,
        api: &'static str,
        operation: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        context.require(Permission::Any)?;
        let begun = self.clock.now();
        let result =
            context.run(operation).await.map_err(|it| self.replica.explain_unavailable(it));
        let outcome = result.as_ref().map_or_else(|status| name_of(status.code()), |_| "ok");
        self.metrics.called(api, outcome, self.clock.now().saturating_sub(begun));
        if let Err(status) = &result {
            tracing::debug!(api, outcome, reason = status.message(), "call not served");
        }
        result
    }

    /// Runs a read whose result may be large, within the response budget.
    pub(crate) async fn listed<T: prost::Message>(
        &self,
        context: &RequestContext,
        api: &'static str,
        list: impl Future<Output = Result<T, Status>>,
    ) -> Result<Listed<T>, Status> {
        let read = async {
            self.replica.freshen(context).await?;
            let _turn = self.reading.lists.of(&context.principal.client).wait().await;
            let list = list.await?;
            Ok(Listed { share: self.room_for(list.encoded_len() as u64).await?, list })
        };
        self.measured(context, api, read).await
    }

    /// Returns the memory budget for responses, which all transports share.
    pub fn response_budget(&self) -> &Reading {
        &self.reading
    }

    pub(crate) async fn room_for(&self, bytes: u64) -> Result<Share, Status> {
        let room = self.reading.room_for(self.clock.as_ref(), &caller(), bytes).await;
        room.ok_or_else(|| unavailable(errors::response_budget_full(ANSWERS_KIB_MAX), None))
    }

    /// Whether the node is shutting down and accepts no new jobs.
    pub fn is_leaving(&self) -> bool {
        *self.leaving.borrow()
    }

    /// Whether the node has stopped holding requests open.
    pub fn is_closing(&self) -> bool {
        *self.closing.borrow()
    }

    /// Refuses new jobs while this peer leaves.
    pub(crate) fn check_stays(&self) -> Result<(), Status> {
        if *self.leaving.borrow() {
            let text = errors::node_shutting_down();
            return Err(unavailable(text, self.replica.leader.address().as_deref()));
        }
        Ok(())
    }
}

/// Walks every job on a thread of its own, so that the loops of this runtime get their turns.
pub async fn beside<T: Send + 'static>(
    walk: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Status> {
    let walked = tasks::blocking(walk).await;
    walked.map_err(|error| internal(format!("reading the state: {error}")))
}

/// Returns the label `outcome` of a status code. Alerts page on `internal`, so no refusal gets it.
fn name_of(code: Code) -> &'static str {
    match code {
        Code::Ok => "ok",
        Code::InvalidArgument => "invalid_argument",
        Code::NotFound => "not_found",
        Code::FailedPrecondition => "failed_precondition",
        Code::AlreadyExists => "already_exists",
        Code::ResourceExhausted => "resource_exhausted",
        Code::Unavailable => "unavailable",
        Code::DeadlineExceeded => "deadline_exceeded",
        Code::DataLoss => "data_loss",
        Code::PermissionDenied => "permission_denied",
        Code::Unauthenticated => "unauthenticated",
        Code::Cancelled => "cancelled",
        Code::Aborted => "aborted",
        Code::OutOfRange => "out_of_range",
        Code::Unimplemented => "unimplemented",
        Code::Internal | Code::Unknown => "internal",
    }
}
