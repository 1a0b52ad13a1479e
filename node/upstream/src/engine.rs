//! Runs one attempt: attaches to the origin, forwards its request and returns its verdict.

use crate::health::Target;
use crate::upstream::describe;
use crate::{Origins, Upstream};
use atelier_engine::port::{Engine, EngineError, EngineEvent, EngineState, Output, Work};
use atelier_ports::relay::RELAY_KIND;
use atelier_proto::peer::v1::relay_request::Endpoint;
use atelier_proto::peer::v1::relay_verdict::Outcome;
use atelier_proto::peer::v1::worker_frame::Frame;
use atelier_proto::peer::v1::{
    OriginFrame, RelayAttach, RelayEnd, RelayHead, RelayTicket, RelayVerdict, WorkerFrame,
    origin_frame,
};
use atelier_state::NodeId;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt};
use prost::Message;
use reqwest::header::CONTENT_TYPE;
use std::pin::pin;
use std::sync::Arc;
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;

/// Frames that wait for the origin. When it is full, the upstream's response is not read.
const FRAMES_MAX: usize = 16;
/// Bytes of a data frame; a longer chunk is split.
pub(crate) const DATA_BYTES_MAX: usize = 64 * 1024;

/// Forwards requests to an upstream. Its work has no outputs: the response goes to the origin.
pub struct UpstreamEngine {
    /// Where requests go.
    pub upstream: Arc<Upstream>,
    /// Where they come from.
    pub origins: Origins,
}

/// Why a response is incomplete.
struct Failure {
    reason: String,
    /// False if no connection was made.
    was_sent: bool,
}

impl Engine for UpstreamEngine {
    fn run(
        &self,
        work: Work,
        _events: mpsc::Sender<EngineEvent>,
        stop: CancellationToken,
    ) -> BoxFuture<'_, Result<Vec<Output>, EngineError>> {
        Box::pin(async move {
            let ended = stop.run_until_cancelled(self.attempt(work)).await;
            ended.unwrap_or(Err(EngineError::Stopped)).map(|()| Vec::new())
        })
    }

    fn ready(&self) -> watch::Receiver<EngineState> {
        self.upstream.state()
    }
}

impl UpstreamEngine {
    async fn attempt(&self, work: Work) -> Result<(), EngineError> {
        let ticket = RelayTicket::decode(work.parameters).ok().filter(|_| work.kind == RELAY_KIND);
        let (Some(ticket), Some(token)) = (ticket, work.token) else {
            return Err(EngineError::Refused(format!("this node runs only {RELAY_KIND} jobs")));
        };
        let target = self.upstream.target().ok_or_else(unavailable)?;
        let attach = RelayAttach {
            cluster: self.origins.cluster.clone(),
            relay: ticket.relay,
            token: token.0,
            can_continue: target.can_continue,
            model: target.model.clone(),
        };
        let (frames, sent) = mpsc::channel(FRAMES_MAX);
        let sent = ReceiverStream::new(sent);
        let mut origin = self.origins.attach(NodeId(ticket.origin), attach, sent).await?;
        let request = match origin.next().await.and_then(|frame| frame.frame) {
            Some(origin_frame::Frame::Request(request)) => request,
            frame => return outcome(Some(OriginFrame { frame })),
        };
        let path = match request.endpoint() {
            Endpoint::ChatCompletions => "/v1/chat/completions",
            Endpoint::Embeddings => "/v1/embeddings",
            Endpoint::Speech => "/v1/audio/speech",
            Endpoint::Unspecified => {
                return Err(EngineError::Refused(
                    "unknown endpoint; upgrade the worker".to_owned(),
                ));
            }
        };
        let mut verdict = pin!(origin.next().map(outcome));
        let forwarded = tokio::select! {
            biased;
            early = &mut verdict => return early,
            forwarded = self.forward(&target, path, request.body, &frames) => forwarded,
        };
        let Err(Failure { reason, was_sent }) = forwarded else { return verdict.await };
        send(&frames, Frame::Failure(reason)).await;
        // If the upstream is down, the node withdraws its slots before the job is retried.
        self.upstream.recheck().await;
        match verdict.await {
            Err(EngineError::Failed(_)) if !was_sent && self.upstream.target().is_none() => {
                Err(unavailable())
            }
            ended => ended,
        }
    }

    /// Sends the request, and passes the response on as it arrives.
    async fn forward(
        &self,
        target: &Target,
        path: &str,
        body: Bytes,
        frames: &mpsc::Sender<WorkerFrame>,
    ) -> Result<(), Failure> {
        let mut response = self.receive(self.upstream.post(target, path, body)).await?;
        let content_type = response.headers().get(CONTENT_TYPE).and_then(|it| it.to_str().ok());
        let content_type = content_type.unwrap_or_default().to_owned();
        let status = response.status().as_u16().into();
        send(frames, Frame::Head(RelayHead { status, content_type })).await;
        while let Some(mut chunk) = self.receive(response.chunk()).await? {
            while !chunk.is_empty() {
                send(frames, Frame::Data(chunk.split_to(chunk.len().min(DATA_BYTES_MAX)))).await;
            }
        }
        send(frames, Frame::End(RelayEnd {})).await;
        Ok(())
    }

    async fn receive<T>(
        &self,
        next: impl Future<Output = reqwest::Result<T>>,
    ) -> Result<T, Failure> {
        tokio::select! {
            biased;
            next = next => next.map_err(|error| Failure {
                was_sent: !error.is_connect(),
                reason: format!("the connection to the upstream failed: {}", describe(error)),
            }),
            () = self.upstream.timed_out() => {
                Err(Failure { reason: "the upstream timed out".to_owned(), was_sent: true })
            }
        }
    }
}

async fn send(frames: &mpsc::Sender<WorkerFrame>, frame: Frame) {
    // An origin that stops reading also sends its verdict or closes its stream.
    let _ = frames.send(WorkerFrame { frame: Some(frame) }).await;
}

/// Converts the origin's last frame to the attempt's result.
fn outcome(last: Option<OriginFrame>) -> Result<(), EngineError> {
    let Some(origin_frame::Frame::Verdict(verdict)) = last.and_then(|last| last.frame) else {
        let reason = "the connection to the node that accepted the request was closed";
        return Err(EngineError::Interrupted(reason.to_owned()));
    };
    let (outcome, RelayVerdict { reason, .. }) = (verdict.outcome(), verdict);
    match outcome {
        Outcome::Done => Ok(()),
        Outcome::GiveUp => Err(EngineError::Refused(reason)),
        Outcome::Retry | Outcome::Unspecified => Err(EngineError::Failed(reason)),
    }
}

fn unavailable() -> EngineError {
    EngineError::Unfit("the upstream is unavailable".to_owned())
}
