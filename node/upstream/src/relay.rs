//! Both ends of the `Relay` service, which connects a worker to the origin of a request.

use crate::engine::DATA_BYTES_MAX;
use atelier_engine::port::EngineError;
use atelier_net::channel_pool::Lines;
use atelier_ports::relay::{RELAY_REQUEST_BYTES_MAX, Relays};
use atelier_proto::peer::v1::relay_server::{Relay, RelayServer};
use atelier_proto::peer::v1::worker_frame::Frame;
use atelier_proto::peer::v1::{OriginFrame, RelayAttach, WorkerFrame};
use atelier_state::NodeId;
use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt};
use std::sync::Arc;
use std::time::Duration;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Response, Status, Streaming};

/// Bytes of an origin's frame: a request, and the text that a continuation adds to it.
const ORIGIN_FRAME_BYTES_MAX: usize = 2 * RELAY_REQUEST_BYTES_MAX;
/// Bytes of a worker's frame.
const WORKER_FRAME_BYTES_MAX: usize = 2 * DATA_BYTES_MAX;
/// How long the service waits for a worker's first frame.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(10);
const NO_CLIENT: &str = "the client is no longer connected";

/// Connects a worker to the origins of its requests.
pub struct Origins {
    /// The cluster's name.
    pub cluster: String,
    /// This node.
    pub node: NodeId,
    /// The requests whose origin is this node.
    pub relays: Arc<Relays>,
    /// Connections to other nodes.
    pub lines: Arc<Lines>,
    /// Returns a member's gRPC address.
    pub address_of: Box<dyn Fn(NodeId) -> Option<String> + Send + Sync>,
}

/// Attaches other nodes' attempts to this node's requests.
pub struct RelayService {
    /// The cluster's name; workers of another cluster are refused.
    pub cluster: String,
    /// The requests whose origin is this node.
    pub relays: Arc<Relays>,
}

impl Origins {
    /// Attaches an attempt and returns the origin's frames.
    pub(crate) async fn attach(
        &self,
        origin: NodeId,
        attach: RelayAttach,
        frames: ReceiverStream<WorkerFrame>,
    ) -> Result<BoxStream<'static, OriginFrame>, EngineError> {
        let no_client = || EngineError::Refused(NO_CLIENT.to_owned());
        if origin == self.node {
            let received = self.relays.attach(attach, frames.boxed()).ok_or_else(no_client)?;
            return Ok(ReceiverStream::new(received).boxed());
        }
        let unreachable = |cause: &str| {
            let text = format!("cannot reach node {origin}, which accepted the request: {cause}");
            EngineError::Interrupted(text)
        };
        let address = (self.address_of)(origin).ok_or_else(|| unreachable("it is not a member"))?;
        let reserved = self.lines.reserve_relay(&address);
        let (client, permit) = reserved.map_err(|error| unreachable(&error.to_string()))?;
        let mut client = client.max_decoding_message_size(ORIGIN_FRAME_BYTES_MAX);
        let first = WorkerFrame { frame: Some(Frame::Attach(attach)) };
        match client.attach(stream::iter([first]).chain(frames)).await {
            Ok(received) => {
                let hold = move |_: &OriginFrame| {
                    let _held = &permit;
                };
                Ok(until_error(received.into_inner()).inspect(hold).boxed())
            }
            Err(status) if status.code() == Code::NotFound => Err(no_client()),
            Err(status) => Err(unreachable(status.message())),
        }
    }
}

impl RelayService {
    /// Returns the gRPC service.
    #[must_use]
    pub fn server(self) -> RelayServer<RelayService> {
        RelayServer::new(self).max_decoding_message_size(WORKER_FRAME_BYTES_MAX)
    }
}

#[tonic::async_trait]
impl Relay for RelayService {
    type AttachStream = BoxStream<'static, Result<OriginFrame, Status>>;

    async fn attach(
        &self,
        request: Request<Streaming<WorkerFrame>>,
    ) -> Result<Response<Self::AttachStream>, Status> {
        let mut frames = request.into_inner();
        let first = tokio::time::timeout(ATTACH_TIMEOUT, frames.message()).await;
        let first = first.map_err(|_| Status::deadline_exceeded("no frame arrived"))??;
        let Some(Frame::Attach(attach)) = first.and_then(|first| first.frame) else {
            return Err(Status::invalid_argument("the first frame must be an attach frame"));
        };
        if attach.cluster != self.cluster {
            let (own, got) = (&self.cluster, &attach.cluster);
            let text = format!("this node belongs to the cluster `{own}`, not `{got}`");
            return Err(Status::failed_precondition(text));
        }
        let received = self.relays.attach(attach, until_error(frames).boxed());
        let received = received.ok_or_else(|| Status::not_found(NO_CLIENT))?;
        Ok(Response::new(ReceiverStream::new(received).map(Ok).boxed()))
    }
}

/// Ends a stream when its connection breaks. Both sides treat an early end as a failure.
fn until_error<T>(frames: Streaming<T>) -> impl Stream<Item = T> {
    tokio_stream::StreamExt::map_while(frames, Result::ok)
}
