//! The layers that authenticate and authorize HTTP requests and RPCs before their body is read.
//! They also refuse foreign web pages, and log refused keys.
//!
//! They put the caller's [`Identity`] into the request's extensions, and end the request or its
//! response stream when that identity loses access.

use crate::error::Problem;
use crate::forwarded::Forwarded;
use crate::headers::{check_text, text};
use crate::request_budget::remote_address;
use crate::{HttpState, csrf, web_ui, wrong_method};
use atelier_api::denied;
use atelier_auth::{Attempt, Credential, Denial, Identity, Permission, Rule, Signature};
use atelier_proto::credentials::NODE_CREDENTIAL;
use atelier_proto::metadata::WORKER_KEY;
use axum::body::{Body, HttpBody};
use axum::extract::{ConnectInfo, MatchedPath, Request, State};
use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::middleware::Next;
use axum::response::Response;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http_body::Frame;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::task::{Context, Poll};
use tonic::{Code, Status};

#[derive(Clone, Copy)]
enum Protocol {
    Http,
    Grpc,
}

/// Admits an HTTP request. A method that has no rule on its route gets 405.
pub(super) async fn authorize_http(
    State(http): State<HttpState>,
    mut request: Request,
    next: Next,
) -> Response {
    let route = request.extensions().get::<MatchedPath>().map_or("", MatchedPath::as_str);
    let route = if web_ui::is_file(route) { "/" } else { route };
    let Some(rule) = Rule::of_http(request.method().as_str(), route) else {
        return wrong_method(request).await;
    };
    let signature = rule.accepts_signature().then(|| take_signature(request.uri_mut())).flatten();
    let uri = request.uri().clone();
    let connection = request.extensions().get::<ConnectInfo<SocketAddr>>().map(|info| info.0.ip());
    let client = request.extensions().get::<Forwarded>().and_then(|forwarded| forwarded.client);
    let mut attempt = attempt_of(rule, request.headers());
    (attempt.path, attempt.address) = (uri.path(), client.or(connection));
    if let (Credential::None, Some(signature)) = (attempt.credential, signature) {
        attempt.credential = Credential::Signed(signature);
    }
    let has_key = attempt.credential != Credential::None;
    if let Some(refusal) = csrf::refuse_page(&http, &request, rule, has_key) {
        return refusal;
    }

    let sender = (attempt.credential, attempt.address);
    let response = match http.gateway.access.admit(&attempt, None).await {
        Ok(identity) => run_as(&http, identity, rule, Protocol::Http, request, next).await,
        Err(status) => Err(status),
    };
    let response = response.unwrap_or_else(|status| Problem::from(status).at(uri.path()));
    note_refusal(&http, sender, rule, response)
}

/// Admits an RPC of any service. One that has no rule gets UNIMPLEMENTED.
pub async fn authorize_grpc(
    State(http): State<HttpState>,
    request: Request,
    next: Next,
) -> Response {
    let Some(rule) = Rule::of_rpc(request.uri().path()) else {
        return Status::unimplemented("").into_http();
    };
    let (headers, connection) = (request.headers(), remote_address(request.extensions()));
    // A page can send any bytes without a preflight, but not under gRPC's media type.
    let is_grpc =
        text(headers, "content-type").is_some_and(|it| it.starts_with("application/grpc"));
    if headers.contains_key(header::ORIGIN) && !is_grpc {
        return csrf::rejection().grpc().into_http();
    }

    let client = http.bodies.proxies.client(headers, connection);
    let attempt = Attempt {
        node_credential: text(headers, NODE_CREDENTIAL).unwrap_or_default(),
        address: client.or(connection.map(|address| address.ip())),
        ..attempt_of(rule, headers)
    };
    let of_worker = headers.get(WORKER_KEY).map(|key| Credential::of_header(key.as_bytes()));
    let sender = (of_worker.unwrap_or(attempt.credential), attempt.address);
    let response = match http.gateway.access.admit(&attempt, text(headers, "grpc-timeout")).await {
        Ok(identity) => run_as(&http, identity, rule, Protocol::Grpc, request, next).await,
        Err(status) => Err(status),
    };
    note_refusal(&http, sender, rule, response.unwrap_or_else(Status::into_http))
}

/// Looks at the response, because some handlers check more than their rule.
fn note_refusal(
    http: &HttpState,
    (credential, address): (Credential, Option<IpAddr>),
    rule: Rule,
    response: Response,
) -> Response {
    let code = text(response.headers(), "grpc-status").map(|it| Code::from_bytes(it.as_bytes()));
    let outcome = match (response.status(), code) {
        (StatusCode::UNAUTHORIZED, _) | (_, Some(Code::Unauthenticated)) => "unauthenticated",
        (StatusCode::FORBIDDEN, _) | (_, Some(Code::PermissionDenied)) => "denied",
        _ => return response,
    };
    http.gateway.access.note_refusal(credential, address, rule, outcome);
    response
}

fn attempt_of(rule: Rule, headers: &HeaderMap) -> Attempt<'_> {
    let header = headers.get(header::AUTHORIZATION);
    Attempt {
        credential: header.map_or(Credential::None, |it| Credential::of_header(it.as_bytes())),
        user_agent: text(headers, "user-agent").unwrap_or_default(),
        ..Attempt::new(rule)
    }
}

/// Removes the signature from a URI, so that no handler can log or echo it.
fn take_signature(uri: &mut Uri) -> Option<Signature> {
    let (signature, rest) = Signature::split_from(uri.query()?)?;
    let separator = if rest.is_empty() { "" } else { "?" };
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(format!("{}{separator}{rest}", uri.path()).parse().ok()?);
    *uri = Uri::from_parts(parts).ok()?;
    Some(signature)
}

/// Runs the handler, and streams its response, for as long as the identity has access.
async fn run_as(
    http: &HttpState,
    identity: Identity,
    rule: Rule,
    protocol: Protocol,
    mut request: Request,
    next: Next,
) -> Result<Response, Status> {
    request.extensions_mut().insert(identity.clone());
    if identity == Identity::Node || rule.permission == Permission::Open {
        return Ok(next.run(request).await);
    }
    check_text(request.headers()).map_err(|problem| problem.grpc())?;
    let mut revoked = Box::pin(http.gateway.authenticator().clone().until_denied(identity, rule));
    let response = tokio::select! {
        biased;
        response = next.run(request) => response,
        denial = &mut revoked => return Err(denied(denial)),
    };
    // A body of known length is complete, and was produced while the caller had access.
    if response.body().size_hint().exact().is_some() {
        return Ok(response);
    }
    Ok(response.map(|body| Body::new(Revocable { open: Some((body, revoked)), protocol })))
}

/// A response stream that fails when its caller loses access.
struct Revocable {
    open: Option<(Body, BoxFuture<'static, Denial>)>,
    protocol: Protocol,
}

impl HttpBody for Revocable {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let Some((body, revoked)) = &mut self.open else { return Poll::Ready(None) };
        let Poll::Ready(denial) = revoked.as_mut().poll(context) else {
            return Pin::new(body).poll_frame(context);
        };
        self.open = None;
        let (status, mut trailers) = (denied(denial), HeaderMap::new());
        let last = match self.protocol {
            Protocol::Grpc => status.add_header(&mut trailers).map(|()| Frame::trailers(trailers)),
            // An orderly end would look like a complete response.
            Protocol::Http => Err(status),
        };
        Poll::Ready(Some(last.map_err(axum::Error::new)))
    }

    fn is_end_stream(&self) -> bool {
        self.open.as_ref().is_none_or(|(body, _)| body.is_end_stream())
    }
}
