//! Stops a muted node's traffic in both directions, as a network partition would.
//!
//! A request that begins during a mute is never executed: it hangs, and then fails. Requests and
//! streams that are already open stall and resume afterwards. Failing those would report that
//! nothing was done, which may be false.

use super::Mute;
use crate::error::unavailable;
use crate::messages::errors;
use atelier_ports::{Dial, DialError, Line, Purpose};
use atelier_proto::line::LineError;
use axum::extract::{Request, State};
use axum::http::{self, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, poll_fn};
use http_body::{Body, Frame, SizeHint};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tonic::body::Body as GrpcBody;
use tonic::codegen::Service;

/// How long a gRPC request hangs. A muted node still answers HTTP/2 pings, so this stands in for
/// the keepalive timeout that would end the request in a real partition.
const GRPC_HOLD: Duration = Duration::from_secs(4);
/// How long an HTTP request hangs: longer than health checks wait, and bounded so that abandoned
/// requests do not use up the connections that `/livez` needs.
const HTTP_HOLD: Duration = Duration::from_secs(30);

const MUTE_PATH: &str = "/atelier.client.v1.Regions/Mute";
const UNMUTE_PATH: &str = "/atelier.client.v1.Regions/Unmute";

/// Middleware for the gRPC listener; only `Unmute` passes during a mute.
pub async fn drop_grpc_while_muted(
    State(mute): State<Mute>,
    request: Request,
    next: Next,
) -> Response {
    match request.uri().path() {
        UNMUTE_PATH => next.run(request).await,
        _ if mute.remaining().is_some() => {
            mute.hold(GRPC_HOLD).await;
            unavailable(errors::node_muted(), None).into_http()
        }
        // A mute without a delay must not withhold its own response.
        MUTE_PATH => next.run(request).await,
        _ => serve(mute, request, next).await,
    }
}

/// Middleware for the HTTP listener; only `/livez` passes during a mute.
pub async fn drop_http_while_muted(
    State(mute): State<Mute>,
    request: Request,
    next: Next,
) -> Response {
    match request.uri().path() {
        "/livez" => next.run(request).await,
        _ if mute.remaining().is_some() => {
            mute.hold(HTTP_HOLD).await;
            let message = errors::node_muted().to_string();
            let error = serde_json::json!({"error": {"code": "unavailable", "message": message}});
            let headers = [(http::header::CONTENT_TYPE, "application/json")];
            (StatusCode::SERVICE_UNAVAILABLE, headers, error.to_string()).into_response()
        }
        _ => serve(mute, request, next).await,
    }
}

async fn serve(mute: Mute, request: Request, next: Next) -> Response {
    let gate = |body| axum::body::Body::new(Gated::new(body, mute.clone()));
    let request = request.map(gate);
    let response = next.run(request).await;
    mute.ended().await;
    response.map(gate)
}

/// Makes connections to peers that obey a mute.
pub struct MutedDial {
    /// Makes the connections.
    pub inner: Arc<dyn Dial>,
    /// The node's mute.
    pub mute: Mute,
}

impl Dial for MutedDial {
    fn line(&self, address: &str, purpose: Purpose) -> Result<Line, DialError> {
        let inner = self.inner.line(address, purpose)?;
        Ok(Line::new(MutedLine { inner, mute: self.mute.clone() }))
    }
}

#[derive(Clone)]
struct MutedLine {
    inner: Line,
    mute: Mute,
}

impl Service<http::Request<GrpcBody>> for MutedLine {
    type Response = http::Response<GrpcBody>;
    type Error = LineError;
    type Future = BoxFuture<'static, Result<Self::Response, LineError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), LineError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<GrpcBody>) -> Self::Future {
        let MutedLine { mut inner, mute } = self.clone();
        Box::pin(async move {
            if mute.remaining().is_some() {
                mute.hold(GRPC_HOLD).await;
                return Err(LineError::new(unavailable(errors::node_muted(), None)));
            }
            let gate = |body| GrpcBody::new(Gated::new(body, mute.clone()));
            poll_fn(|context| inner.poll_ready(context)).await?;
            let response = inner.call(request.map(gate)).await;
            mute.ended().await;
            Ok(response?.map(gate))
        })
    }
}

/// A body that yields nothing during a mute.
struct Gated<B> {
    inner: B,
    mute: Mute,
    stall: Option<BoxFuture<'static, ()>>,
}

impl<B> Gated<B> {
    fn new(inner: B, mute: Mute) -> Gated<B> {
        Gated { inner, mute, stall: None }
    }
}

impl<B: Body + Unpin> Body for Gated<B> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<B::Data>, B::Error>>> {
        if self.stall.is_none() && self.mute.remaining().is_some() {
            let mute = self.mute.clone();
            self.stall = Some(async move { mute.ended().await }.boxed());
        }
        if let Some(stall) = &mut self.stall {
            ready!(stall.poll_unpin(context));
            self.stall = None;
        }
        Pin::new(&mut self.inner).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use atelier_net::system::SystemClock;
    use axum::middleware::from_fn_with_state;
    use axum::{Router, routing::get};
    use tower::ServiceExt;

    const MINUTE: Duration = Duration::from_secs(60);

    #[tokio::test]
    async fn a_mute_stalls_open_responses_and_drops_new_requests_except_livez() {
        let mute = Mute::new(Arc::new(SystemClock::new()));
        let router = Router::new().fallback(get(async || "ok"));
        let router = router.layer(from_fn_with_state(mute.clone(), drop_http_while_muted));
        let get = |path| {
            let request = Request::get(path).body(axum::body::Body::empty()).expect("a request");
            router.clone().oneshot(request).map(|response| response.expect("infallible")).boxed()
        };
        let mut open = axum::body::to_bytes(get("/jobs").await.into_body(), 2).boxed();

        mute.schedule(Duration::ZERO, MINUTE);
        let mut late = get("/jobs");
        assert!((&mut open).now_or_never().is_none() && (&mut late).now_or_never().is_none());
        assert_eq!(get("/livez").await.status(), StatusCode::OK);

        assert!(mute.cancel());
        assert_eq!(open.await.expect("the body resumes"), "ok");
        assert_eq!(late.await.status(), StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(get("/jobs").await.status(), StatusCode::OK);
    }

    #[tokio::test]
    async fn a_muted_node_sends_no_request() {
        let mute = Mute::new(Arc::new(SystemClock::new()));
        let peer = tower::service_fn(async |_| Ok(http::Response::new(GrpcBody::empty())));
        let line = MutedLine { inner: Line::new(peer), mute: mute.clone() };
        let send = || line.clone().oneshot(http::Request::new(GrpcBody::empty())).boxed();
        mute.schedule(MINUTE, MINUTE);
        assert!(send().await.is_ok(), "the mute has not begun");

        mute.schedule(Duration::ZERO, MINUTE);
        let mut dropped = send();
        assert!((&mut dropped).now_or_never().is_none());
        mute.cancel();
        assert!(dropped.await.is_err());
        assert!(send().await.is_ok());
    }
}
