//! Returns an explanatory error to a client that sends plain HTTP to a TLS port.

use axum::body::Body;
use axum::http::header::{CONTENT_TYPE, HeaderMap, HeaderValue};
use axum::http::{Response, StatusCode};
use hyper::Request;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use std::convert::Infallible;
use tokio::net::TcpStream;
use tonic::Status;

/// For gRPC: other peers, and clients.
const GRPC: &str = "this port speaks TLS; a client needs the CA certificate (atelier --ca FILE), a node needs \
                    tls.certificate, tls.key and tls.ca, and an ephemeral worker joins through https://";
const HTTP: &str = "{\"error\":{\"code\":\"tls\",\"message\":\"this port speaks TLS; begin the address with https\"}}";

/// Refuses whatever is asked, until the client leaves or the caller has waited long enough.
pub(super) async fn refuse(socket: TcpStream) {
    let answer = |request: Request<Incoming>| {
        let told = what_to_do(request.headers());
        async move { Ok::<_, Infallible>(told) }
    };
    let server = Builder::new(TokioExecutor::new());
    // Whoever is gone hears nothing, and needs not.
    let _ = server.serve_connection(TokioIo::new(socket), service_fn(answer)).await;
}

fn what_to_do(headers: &HeaderMap) -> Response<Body> {
    let kind = headers.get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok()).unwrap_or_default();
    if kind.starts_with("application/grpc") {
        return Status::unavailable(GRPC).into_http();
    }
    let mut answer = Response::new(Body::from(HTTP));
    *answer.status_mut() = StatusCode::BAD_REQUEST;
    answer.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    answer
}
