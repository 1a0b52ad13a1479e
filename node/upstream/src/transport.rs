//! Sends HTTP requests to an upstream: over sockets, or over a [`Line`] in the simulation.

use atelier_ports::Line;
use atelier_ports::relay::RELAY_ENDPOINTS;
use atelier_proto::peer::v1::relay_request::Endpoint;
use bytes::Bytes;
use futures_util::future::poll_fn;
use futures_util::{TryStreamExt, stream};
use reqwest::header::{CONTENT_TYPE, HeaderMap};
use reqwest::{Client, RequestBuilder, Response, StatusCode};
use std::convert::Infallible;
use std::error::Error;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tonic::body::Body;
use tonic::codegen::{Body as _, Service, http};

/// Bytes of the response to a check or a probe; a longer one fails it.
const BODY_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Bytes of an upload between two reports of progress.
const CHUNK_BYTES: usize = 64 * 1024;

pub(crate) struct Transport {
    pub(crate) url: String,
    pub(crate) client: Client,
    /// Replaces the client's connections.
    pub(crate) line: Option<Line>,
}

/// Why an upstream gets no requests. The text has the cause and its remedy.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unavailable {
    #[error("the upstream did not respond in time; check its load, its log and engine.upstream")]
    Unresponsive,
    #[error("the upstream returned {0} for a test request; check its load")]
    Overloaded(StatusCode),
    #[error("{0}")]
    Down(String),
    /// It runs, but does not accept this worker's requests.
    #[error("{0}")]
    Misconfigured(String),
    /// It is healthy, and will be free soon.
    #[error("the upstream is finishing earlier work")]
    Draining,
}

impl Transport {
    pub(crate) fn get(&self, path: &str, headers: &HeaderMap) -> RequestBuilder {
        self.client.get(format!("{}{path}", self.url)).headers(headers.clone())
    }

    pub(crate) fn post(
        &self,
        endpoint: Endpoint,
        headers: &HeaderMap,
        body: Bytes,
    ) -> RequestBuilder {
        self.post_to(path_of(endpoint), headers).header(CONTENT_TYPE, "application/json").body(body)
    }

    /// Begins a request that has no body yet.
    pub(crate) fn post_to(&self, path: &str, headers: &HeaderMap) -> RequestBuilder {
        self.client.post(format!("{}{path}", self.url)).headers(headers.clone())
    }

    /// Sends a request of the worker's own, and reads its whole response.
    pub(crate) async fn fetch(
        &self,
        request: RequestBuilder,
        timeout: Duration,
    ) -> Result<(StatusCode, Vec<u8>), Unavailable> {
        self.fetch_within(request, timeout, BODY_BYTES_MAX).await
    }

    /// As [`Transport::fetch`], for a response of up to `bytes_max`.
    pub(crate) async fn fetch_within(
        &self,
        request: RequestBuilder,
        timeout: Duration,
        bytes_max: usize,
    ) -> Result<(StatusCode, Vec<u8>), Unavailable> {
        let fetched = async {
            let response = self.send(request).await?;
            let (status, body) = (response.status(), read_within(response, bytes_max).await?);
            let text = "the upstream's response is too long; check engine.upstream";
            Ok((status, body.ok_or_else(|| Unavailable::Misconfigured(text.to_owned()))?))
        };
        tokio::time::timeout(timeout, fetched).await.unwrap_or(Err(Unavailable::Unresponsive))
    }

    pub(crate) async fn send(&self, request: RequestBuilder) -> reqwest::Result<Response> {
        let Some(mut line) = self.line.clone() else { return request.send().await };
        let request = http::Request::try_from(request.build()?)?.map(Body::new);
        let response = match poll_fn(|context| line.poll_ready(context)).await {
            Ok(()) => line.call(request).await,
            Err(error) => Err(error),
        };
        let Ok(response) = response else {
            let mut response = http::Response::new("");
            *response.status_mut() = StatusCode::BAD_GATEWAY;
            return Ok(response.into());
        };
        let stream = |mut body: Body| {
            let frames = stream::poll_fn(move |context| Pin::new(&mut body).poll_frame(context));
            reqwest::Body::wrap_stream(frames.map_ok(|frame| frame.into_data().unwrap_or_default()))
        };
        Ok(response.map(stream).into())
    }
}

impl From<reqwest::Error> for Unavailable {
    fn from(error: reqwest::Error) -> Unavailable {
        // A machine that has vanished from the local network is reported as unreachable.
        let is_gone = |cause: &(dyn Error + 'static)| {
            let kind = cause.downcast_ref::<io::Error>().map(io::Error::kind);
            matches!(kind, Some(io::ErrorKind::HostUnreachable | io::ErrorKind::NetworkUnreachable))
        };
        if error.is_timeout() || is_gone(root_cause(&error)) {
            return Unavailable::Unresponsive;
        }
        let cause = describe(error);
        Unavailable::Down(format!(
            "cannot reach the upstream: {cause}; start it, or check engine.upstream"
        ))
    }
}

/// Reads a response's body; `None` if it has more than `bytes_max`.
pub(crate) async fn read_within(
    response: Response,
    bytes_max: usize,
) -> reqwest::Result<Option<Vec<u8>>> {
    read_with_progress(response, bytes_max, || ()).await
}

/// As [`read_within`], but fails when nothing arrives for `silence_max`.
pub(crate) async fn read_unless_stalled(
    response: Response,
    bytes_max: usize,
    silence_max: Duration,
) -> Result<Option<Vec<u8>>, Unavailable> {
    let progress = Notify::new();
    let read = read_with_progress(response, bytes_max, || progress.notify_one());
    Ok(unless_stalled(&progress, silence_max, read).await??)
}

/// Awaits a transfer, but fails when `progress` is not notified for `silence_max`.
pub(crate) async fn unless_stalled<T>(
    progress: &Notify,
    silence_max: Duration,
    transfer: impl Future<Output = T>,
) -> Result<T, Unavailable> {
    let stalled =
        async { while tokio::time::timeout(silence_max, progress.notified()).await.is_ok() {} };

    tokio::select! {
        biased;
        outcome = transfer => Ok(outcome),
        () = stalled => Err(Unavailable::Unresponsive),
    }
}

/// Returns a request body that notifies `progress` whenever the connection takes a part of it.
pub(crate) fn metered_body(content: Bytes, progress: Arc<Notify>) -> reqwest::Body {
    let chunks = (0..content.len()).step_by(CHUNK_BYTES).map(move |start| {
        progress.notify_one();
        Ok::<_, Infallible>(content.slice(start..content.len().min(start + CHUNK_BYTES)))
    });
    reqwest::Body::wrap_stream(stream::iter(chunks))
}

async fn read_with_progress(
    mut response: Response,
    bytes_max: usize,
    on_chunk: impl Fn(),
) -> reqwest::Result<Option<Vec<u8>>> {
    let announced = response.content_length().unwrap_or(0);
    if announced > bytes_max as u64 {
        return Ok(None);
    }
    let mut body = Vec::with_capacity(announced as usize);
    while let Some(chunk) = response.chunk().await? {
        if chunk.len() > bytes_max - body.len() {
            return Ok(None);
        }
        body.extend_from_slice(&chunk);
        on_chunk();
    }
    Ok(Some(body))
}

pub(crate) fn path_of(endpoint: Endpoint) -> &'static str {
    let found = RELAY_ENDPOINTS.iter().find(|(_, known)| *known == endpoint);
    found.expect("the engine refuses an unknown endpoint").0
}

/// Returns an error's root cause. It omits the URL, because clients see the text.
pub(crate) fn describe(error: reqwest::Error) -> String {
    root_cause(&error.without_url()).to_string()
}

fn root_cause<'a>(error: &'a (dyn Error + 'static)) -> &'a (dyn Error + 'static) {
    error.source().map_or(error, root_cause)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio_stream::StreamExt;

    async fn read_ten_bytes(pause_s: u64) -> Result<Option<Vec<u8>>, Unavailable> {
        let chunks = tokio_stream::iter(0..10).map(|byte| Ok::<_, std::io::Error>(vec![byte]));
        let body = reqwest::Body::wrap_stream(chunks.throttle(Duration::from_secs(pause_s)));
        let response = Response::from(axum::http::Response::new(body));
        read_unless_stalled(response, 10, Duration::from_secs(120)).await
    }

    async fn upload_ten_chunks(pause_s: u64) -> Result<usize, Unavailable> {
        let progress = Arc::new(Notify::new());
        let body = metered_body(vec![7; 10 * CHUNK_BYTES - 1].into(), Arc::clone(&progress));
        let chunks = Response::from(axum::http::Response::new(body)).bytes_stream();
        let taken = chunks.throttle(Duration::from_secs(pause_s));
        let bytes = taken.fold(0, |sum, chunk| sum + chunk.expect("it cannot fail").len());
        unless_stalled(&progress, Duration::from_secs(120), bytes).await
    }

    #[tokio::test(start_paused = true)]
    async fn an_upload_ends_when_it_stalls_and_not_when_it_is_slow() {
        assert_eq!(upload_ten_chunks(100).await.ok(), Some(10 * CHUNK_BYTES - 1));
        assert!(matches!(upload_ten_chunks(130).await, Err(Unavailable::Unresponsive)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_download_ends_when_it_stalls_and_not_when_it_is_slow() {
        assert!(matches!(read_ten_bytes(100).await, Ok(Some(body)) if body.len() == 10));
        assert!(matches!(read_ten_bytes(130).await, Err(Unavailable::Unresponsive)));
    }
}
