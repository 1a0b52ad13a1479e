//! Runs one attempt: attaches to the origin, forwards its request and returns its verdict.

use crate::transport::{describe, path_of};
use crate::upstream::Target;
use crate::{Origins, Upstream};
use atelier_engine::port::{
    Engine, EngineError, EngineEvent, EngineState, EngineStep, Output, StageTimes, TOKENS_STAGE,
    Work, WorkError,
};
use atelier_ports::relay::RELAY_KIND;
use atelier_proto::peer::v1::relay_request::Endpoint;
use atelier_proto::peer::v1::relay_verdict::Outcome;
use atelier_proto::peer::v1::worker_frame::Frame;
use atelier_proto::peer::v1::{
    OriginFrame, RelayAttach, RelayEnd, RelayHead, RelayRequest, RelayTicket, RelayVerdict,
    WorkerFrame, origin_frame,
};
use atelier_state::NodeId;
use atelier_state::blame::Cause;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, TryFutureExt};
use prost::Message;
use reqwest::Response;
use reqwest::header::{CONTENT_TYPE, RETRY_AFTER};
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
    /// False if the upstream never began the work, so that the request cannot be the cause.
    was_begun: bool,
}

impl Failure {
    fn before_work(reason: impl Into<String>) -> Failure {
        Failure { reason: reason.into(), was_begun: false }
    }
}

impl Engine for UpstreamEngine {
    fn run(
        &self,
        work: Work,
        events: mpsc::Sender<EngineEvent>,
        stop: CancellationToken,
    ) -> BoxFuture<'_, Result<Vec<Output>, EngineError>> {
        Box::pin(self.attempt(work, events, stop).map_err(|failed| failed.error))
    }

    fn attempt(
        &self,
        work: Work,
        events: mpsc::Sender<EngineEvent>,
        stop: CancellationToken,
    ) -> BoxFuture<'_, Result<Vec<Output>, WorkError>> {
        Box::pin(async move {
            let ended = stop.run_until_cancelled(self.relay(work)).await;
            let tokens = ended.unwrap_or(Err(EngineError::Stopped)).map_err(with_cause)?;
            let steps = tokens.try_into().unwrap_or(u32::MAX);
            let (stage, spent) = (TOKENS_STAGE.to_owned(), StageTimes::default());
            let step = EngineStep { stage, image: 0, step: steps, steps, spent, preview: None };
            // It is the only event, so the channel has capacity for it.
            let _ = events.try_send(EngineEvent::Step(step));
            Ok(Vec::new())
        })
    }

    fn ready(&self) -> watch::Receiver<EngineState> {
        self.upstream.server.state()
    }
}

impl UpstreamEngine {
    /// Returns the tokens of the response.
    async fn relay(&self, work: Work) -> Result<u64, EngineError> {
        let ticket = RelayTicket::decode(work.parameters).ok().filter(|_| work.kind == RELAY_KIND);
        let (Some(ticket), Some(token)) = (ticket, work.token) else {
            return Err(EngineError::Refused(format!("this node runs only {RELAY_KIND} jobs")));
        };
        if ticket.path == path_of(Endpoint::Embeddings) {
            self.upstream.take_fingerprint().await;
        }
        let target = self.upstream.target().ok_or_else(unavailable)?;
        let attach = RelayAttach {
            cluster: self.origins.cluster.clone(),
            relay: ticket.relay,
            token: token.0,
            can_continue: target.can_continue.get() == Some(&true),
            may_continue: target.can_continue.get() != Some(&false),
            model: target.listing.model.clone(),
            label: target.label(),
        };
        let (frames, sent) = mpsc::channel(FRAMES_MAX);
        let sent = ReceiverStream::new(sent);
        let mut origin = self.origins.attach(NodeId(ticket.origin), attach, sent).await?;
        let request = match origin.next().await.and_then(|frame| frame.frame) {
            Some(origin_frame::Frame::Request(request)) => request,
            frame => return outcome(Some(OriginFrame { frame })),
        };
        if request.endpoint() == Endpoint::Unspecified {
            return Err(EngineError::Refused("unknown endpoint; upgrade the worker".to_owned()));
        }
        let (mut verdict, mut was_begun) = (pin!(origin.next().map(outcome)), true);
        let forwarded = async {
            if let Err(failure) = self.forward(&target, request, &frames).await {
                was_begun = failure.was_begun;
                send(&frames, Frame::Failure(failure.reason)).await;
            }
        };
        let ended = tokio::select! {
            biased;
            early = &mut verdict => early,
            () = forwarded => verdict.await,
        };
        // If the upstream is down, the node withdraws its slots before the job is retried.
        let has_failed = matches!(
            ended,
            Err(EngineError::Failed(_) | EngineError::Crashed(_) | EngineError::Unfit(_))
        );
        let is_down = has_failed && !self.upstream.server.recheck().await;
        if is_down && !was_begun { Err(unavailable()) } else { ended }
    }

    /// Sends the request, and passes the response on as it arrives.
    async fn forward(
        &self,
        target: &Arc<Target>,
        request: RelayRequest,
        frames: &mpsc::Sender<WorkerFrame>,
    ) -> Result<(), Failure> {
        let (upstream, endpoint) = (&self.upstream, request.endpoint());
        if request.is_continuation {
            let probed = upstream.can_continue(target).await;
            if !probed.map_err(|cause| Failure::before_work(cause.to_string()))? {
                send(frames, Frame::CannotContinue(RelayEnd {})).await;
                return Ok(());
            }
        }
        // A small model can be replaced between two health checks.
        if endpoint == Endpoint::Embeddings && !upstream.is_unchanged(target).await {
            return Err(Failure::before_work("the upstream no longer lists its model"));
        }
        let mut response = self.receive(upstream.post(target, endpoint, request.body)).await?;
        let head = head_of(&response);
        let is_unavailable = match head.status {
            401 | 403 | 404 => upstream.is_misconfigured(target).await,
            // From a healthy server it means overload.
            503 => !upstream.server.recheck().await,
            _ => false,
        };
        if is_unavailable {
            return Err(Failure::before_work(format!(
                "the upstream returned status {}",
                head.status
            )));
        }
        send(frames, Frame::Head(head)).await;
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
                was_begun: !error.is_connect(),
                reason: format!("the connection to the upstream failed: {}", describe(error)),
            }),
            () = self.upstream.server.timed_out() => {
                Err(Failure { reason: "the upstream timed out".to_owned(), was_begun: true })
            }
        }
    }
}

fn head_of(response: &Response) -> RelayHead {
    let header = |name| response.headers().get(name)?.to_str().ok();
    let retry_after_s = header(RETRY_AFTER).and_then(|seconds| seconds.parse::<f64>().ok());
    RelayHead {
        status: response.status().as_u16().into(),
        content_type: header(CONTENT_TYPE).unwrap_or_default().to_owned(),
        retry_after_s: retry_after_s.unwrap_or(0.0).ceil() as u32,
    }
}

async fn send(frames: &mpsc::Sender<WorkerFrame>, frame: Frame) {
    // An origin that stops reading also sends its verdict or closes its stream.
    let _ = frames.send(WorkerFrame { frame: Some(frame) }).await;
}

/// Converts the origin's last frame to the attempt's result.
fn outcome(last: Option<OriginFrame>) -> Result<u64, EngineError> {
    let Some(origin_frame::Frame::Verdict(verdict)) = last.and_then(|last| last.frame) else {
        let reason = "the connection to the node that accepted the request was closed";
        return Err(EngineError::Interrupted(reason.to_owned()));
    };
    let (outcome, RelayVerdict { reason, tokens, .. }) = (verdict.outcome(), verdict);
    match outcome {
        Outcome::Done => Ok(tokens),
        Outcome::GiveUp => Err(EngineError::Refused(reason)),
        Outcome::RetryBlameless => Err(EngineError::Interrupted(reason)),
        Outcome::Broken => Err(EngineError::Crashed(reason)),
        Outcome::Requeue => Err(EngineError::Unfit(reason)),
        Outcome::Retry | Outcome::Unspecified => Err(EngineError::Failed(reason)),
    }
}

fn with_cause(error: EngineError) -> WorkError {
    let failed = WorkError::from(error);
    match failed.error {
        // A status cannot show who is at fault: llama.cpp returns 500 for many invalid requests.
        EngineError::Failed(_) => failed.caused_by(Cause::PresumedRequest),
        // A stream broke and cannot be continued.
        EngineError::Crashed(_) => failed.without_retry(),
        _ => failed,
    }
}

fn unavailable() -> EngineError {
    EngineError::Unfit("the upstream is unavailable".to_owned())
}
