//! What all client operations share: the request context and metrics.
//!
//! Each operation fails with the status codes that `client.proto` lists for the RPC that its metrics
//! label names.

use crate::error::internal;
use crate::limits::fair_semaphore::Share;
use crate::{Gateway, RequestContext};
use atelier_auth::Permission;
use atelier_ports::tasks;
use atelier_proto::client::v1 as wire;
use futures_util::stream::BoxStream;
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

impl Gateway {
    /// Runs an operation, and records its duration and outcome under the label `api`.
    pub(crate) async fn measured<T>(
        &self,
        context: &RequestContext,
        api: &'static str,
        operation: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        context.require(Permission::Any)?;
        let begun = self.parts.clock.now();
        let result = context.run(operation).await;
        let outcome = result.as_ref().map_or_else(|status| name_of(status.code()), |_| "ok");
        self.parts.metrics.called(api, outcome, self.parts.clock.now().saturating_sub(begun));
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
            self.freshen(context).await?;
            let _turn = self.reading.lists.of(&context.principal.client).wait().await;
            let list = list.await?;
            Ok(Listed { share: self.room_for(list.encoded_len() as u64).await?, list })
        };
        self.measured(context, api, read).await
    }
}

/// Walks every job on a thread of its own, so that the loops of this runtime get their turns.
pub async fn beside<T: Send + 'static>(
    walk: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Status> {
    let walked = tasks::blocking(walk).await;
    walked.map_err(|error| internal(format!("reading the state: {error}")))
}

/// The code's name in the metrics' words.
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
        _ => "internal",
    }
}
