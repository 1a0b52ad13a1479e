//! Reads what every handler needs from a request: the client, the trace context and the body.

use super::error::{Fault, Problem};
use super::fields::Fields;
use super::forwarded::Forwarded;
use super::query::Query;
use super::{HttpState, Open};
use crate::{headers, messages};
use atelier_api::input_images::Turn;
use atelier_api::limits::fair_semaphore::Share;
use atelier_api::messages::Message;
use atelier_api::{KeyOrigin, Principal, RequestContext, Trace, tenant_for};
use atelier_auth::Identity;
use atelier_ports::traces::Context;
use atelier_proto::transfer::{SILENCE_MAX, patience};
use axum::body::{Body, HttpBody};
use axum::extract::{ConnectInfo, FromRequestParts, MatchedPath, Request};
use axum::http::request::Parts;
use axum::http::{Extensions, HeaderMap, StatusCode};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::{Bytes, BytesMut};
use futures_util::StreamExt;
use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};

/// Bytes of a body that describes a picture. A longer one is refused with 413: the longest prompt is
/// a hundredth of it.
pub const BODY_BYTES_MAX: usize = 1024 * 1024;
/// Bytes of a body that may carry a picture, in base64; a longer one is refused with 413.
pub const PICTURE_BODY_BYTES_MAX: usize = 64 * 1024 * 1024;
/// So many bytes of a body take no room: with the bound of open calls, all of them together have one.
pub const SMALL_BYTES: usize = 64 * 1024;
/// MiB of longer bodies that are arriving or being read, all calls together. Filled by clients who send pictures, above all
/// by slow ones; at the brim a body is refused with 503 and Retry-After.
pub const BODIES_MIB_MAX: usize = 512;
/// What a client sends of a body at least, or it gives way where others wait.
pub const BYTES_A_SECOND: u64 = 64 * 1024;
/// What a key begins with that was made of a proxy's id.
const BY_PROXY: &str = "request:";
/// The header of an id that a proxy gives to one request and its resends, and to no other.
pub const UNIQUE_ID: &str = "x-atelier-request-id";
/// Digits of a caller's name: enough that two callers do not meet.
const CALLER_DIGITS: usize = 16;
/// What remains of a missing credential: its scheme, or a language's word for no value.
const MISSING: [&str; 7] = ["", "basic", "bearer", "none", "null", "undefined", "empty"];

/// A request without its body.
pub struct HttpRequest {
    pub headers: HeaderMap,
    /// Who calls, as digits of a hash: by the key that it shows, else by its address.
    pub caller: String,
    /// Whose repeats are the same job. Stored keys contain it, so a placeholder still counts here.
    repeater: String,
    /// Who the access layer authenticated.
    pub identity: Identity,
    /// The address of the connection's other end.
    address: Option<SocketAddr>,
    forwarded: Forwarded,
    /// Keeps the call counted; a stream takes it along.
    pub open: Option<Open>,
    /// What its body takes; to be given back with it.
    pub taken: Option<Taken>,
}

/// What is held for a body that is not small.
pub struct Taken {
    _room: Share,
    /// For one that is longer than a description.
    turn: Option<Turn>,
}

impl<S: Sync> FromRequestParts<S> for HttpRequest {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<HttpRequest, Infallible> {
        Ok(HttpRequest::of_parts(parts.headers.clone(), &parts.extensions))
    }
}

impl HttpRequest {
    /// A call that came by another way than HTTP.
    pub fn of(headers: HeaderMap, extensions: &Extensions, open: Open) -> HttpRequest {
        HttpRequest {
            repeater: repeater_of(&headers, extensions, &open.caller),
            headers,
            caller: open.caller.to_string(),
            identity: extensions.get().cloned().unwrap_or_default(),
            address: None,
            forwarded: Forwarded::default(),
            open: Some(open),
            taken: None,
        }
    }

    /// Takes a request apart, the body unread.
    pub fn split(request: Request) -> (HttpRequest, Body) {
        let (parts, body) = request.into_parts();
        (HttpRequest::of_parts(parts.headers, &parts.extensions), body)
    }

    fn of_parts(headers: HeaderMap, extensions: &Extensions) -> HttpRequest {
        let address = extensions.get::<ConnectInfo<SocketAddr>>().map(|info| info.0);
        let open = extensions.get::<Open>().cloned();
        let forwarded = extensions.get::<Forwarded>().cloned().unwrap_or_default();
        // Whoever was let in is known by now.
        let caller = match &open {
            Some(open) => open.caller.to_string(),
            None => {
                client_name(&headers, extensions, forwarded.client.or(address.map(|it| it.ip())))
            }
        };
        let identity = extensions.get().cloned().unwrap_or_default();
        let repeater = repeater_of(&headers, extensions, &caller);
        HttpRequest { headers, caller, repeater, identity, address, forwarded, open, taken: None }
    }

    /// Builds the context for the gateway's operations.
    pub fn context(&self) -> RequestContext {
        let client = self.forwarded.client.map(|client| client.to_string());
        let address = client.or(self.address.map(|it| it.to_string()));
        let (client, identity) = (self.caller.clone(), self.identity.clone());
        RequestContext {
            tenant: Some(self.tenant().to_owned()),
            trace: Trace { parent: self.traceparent(), state: self.tracestate() },
            ..RequestContext::new(Principal { client, address, identity })
        }
    }

    /// Builds the context for a read, which may be stale if the query has `stale`.
    pub fn read_context(&self, query: &Query) -> RequestContext {
        RequestContext { allows_stale: query.says("stale"), ..self.context() }
    }

    /// Reads the body as well.
    ///
    /// # Errors
    /// 415 for a compressed body, 413 for one that is too long, 408 for one that does not come, 400 for one that breaks off, 503 where too many
    /// long ones come at once.
    pub async fn read(
        http: &HttpState,
        request: Request,
        bytes_max: usize,
    ) -> Result<(HttpRequest, Bytes), Problem> {
        let (mut call, body) = HttpRequest::read_without_images(http, request, bytes_max).await?;
        if let Some(taken) = call.taken.as_mut().filter(|_| body.len() > BODY_BYTES_MAX) {
            // Only now: who sends slowly must not hold up others who begin from a picture.
            taken.turn = Some(http.gateway.requests.turn().await?);
        }
        Ok((call, body))
    }

    /// As [`HttpRequest::read`], but a long body does not wait behind input images.
    ///
    /// # Errors
    /// As [`HttpRequest::read`].
    pub async fn read_without_images(
        http: &HttpState,
        request: Request,
        bytes_max: usize,
    ) -> Result<(HttpRequest, Bytes), Problem> {
        let (mut call, body) = HttpRequest::split(request);
        if let Some(coding) = call.header("content-encoding").filter(|name| *name != "identity") {
            let text = messages::body_compressed(coding);
            let status = StatusCode::UNSUPPORTED_MEDIA_TYPE;
            return Err(Problem::new(status, "unsupported_encoding", text));
        }
        let (body, room) = gather(http, call.open.as_ref(), body, bytes_max).await?;
        if crate::large_request::must_yield(body.len() as u64) {
            tokio::task::yield_now().await;
        }
        call.taken = room.map(|room| Taken { _room: room, turn: None });
        Ok((call, body))
    }

    /// Reads the body as the fields of a picture's description.
    ///
    /// # Errors
    /// As [`HttpRequest::read`], and for what is no JSON object.
    pub async fn fields(
        http: &HttpState,
        request: Request,
    ) -> Result<(HttpRequest, Fields, Bytes), Problem> {
        let (call, body) = HttpRequest::read(http, request, BODY_BYTES_MAX).await?;
        let fields = Fields::read(&body)?;
        Ok((call, fields, body))
    }

    /// Reads the body as the fields of a picture's description that may hold pictures.
    ///
    /// # Errors
    /// As [`HttpRequest::fields`].
    pub async fn fields_with_pictures(
        http: &HttpState,
        request: Request,
    ) -> Result<(HttpRequest, Fields, Bytes), Problem> {
        let (call, body) = HttpRequest::read(http, request, PICTURE_BODY_BYTES_MAX).await?;
        let fields = if body.len() <= BODY_BYTES_MAX {
            Fields::read(&body)?
        } else {
            // Milliseconds for each MiB, in which the runtime would answer no probe.
            let long = body.clone();
            http.gateway.requests.beside(move || Ok(Fields::read(&long))).await??
        };
        Ok((call, fields, body))
    }

    /// Returns a header as UTF-8. [`headers::check_text`] has refused other bytes where they matter.
    pub fn header(&self, name: &str) -> Option<&str> {
        headers::text(&self.headers, name)
    }

    /// The key under which a repeat is the same job; quotes of a structured string are dropped. Where the caller shows
    /// who it is, the key is its own: others may have thought of the same.
    ///
    /// # Errors
    /// For one that is empty.
    pub fn idempotency_key(&self) -> Result<Option<String>, Problem> {
        let Some(key) = self.header("idempotency-key") else { return Ok(None) };
        let key = key.trim().trim_matches('"');
        if key.is_empty() {
            let message = "Idempotency-Key: expected 1 to 128 characters, got none; make a UUID, \
                           or leave the header out";
            let (field, kind) = (String::new(), "value_error");
            return Err(Problem::invalid(vec![Fault { field, message: message.to_owned(), kind }]));
        }
        let shown = self.header("authorization").is_some_and(|shown| !shown.trim().is_empty());
        Ok(Some(match shown {
            true => format!("{}:{}", self.repeater, digits(key.as_bytes())),
            false => key.to_owned(),
        }))
    }

    /// Whose fair share and bound the call counts to: the header `X-Tenant`, for clients and proxies of dialects that have
    /// no field for it. An API key may override it, or give a default.
    pub fn tenant(&self) -> &str {
        tenant_for(&self.identity, self.header("x-tenant").unwrap_or_default())
    }

    /// A name for this call: by the id that a proxy gave it, which is the same at each peer that the proxy
    /// tries; none without such an id.
    pub fn request_name(&self, body: &[u8]) -> Option<String> {
        let id = self.id(UNIQUE_ID).or_else(|| self.id("x-request-id"))?;
        Some(digits(&[self.repeater.as_bytes(), id, body].join(&0)))
    }

    fn id(&self, header: &str) -> Option<&[u8]> {
        self.headers.get(header).map(|id| id.as_bytes()).filter(|id| !id.is_empty())
    }

    /// Returns where [`HttpRequest::key`] comes from.
    pub fn key_origin(&self) -> KeyOrigin {
        if self.headers.contains_key("idempotency-key") {
            KeyOrigin::Client
        } else if self.id(UNIQUE_ID).is_some() {
            KeyOrigin::Unique
        } else {
            KeyOrigin::Ambiguous
        }
    }

    /// Converts [`HttpRequest::idempotency_key`] to one that survives a rotation of the API key,
    /// because the keys of a tenant and role share it. `None` for any other key.
    pub fn shared_key(&self, key: &str) -> Option<String> {
        let (api_key, digest) = (self.identity.key()?, key.strip_prefix(&self.caller)?);
        let owner = format!("{} {}", api_key.role as u8, api_key.tenant);
        Some(digits(owner.as_bytes()) + digest)
    }

    /// The key under which a repeat is the same job: the client's, else one of the proxy's id.
    ///
    /// # Errors
    /// As [`HttpRequest::idempotency_key`].
    pub fn key(&self, body: &[u8]) -> Result<Option<String>, Problem> {
        let by_proxy = || self.request_name(body).map(|name| format!("{BY_PROXY}{name}"));
        Ok(self.idempotency_key()?.or_else(by_proxy))
    }

    /// The trace that the call belongs to; one that is malformed counts as none, as W3C has it.
    fn traceparent(&self) -> String {
        self.place_in_trace().map_or_else(String::new, |context| context.to_string())
    }

    /// What others noted of that trace.
    fn tracestate(&self) -> String {
        self.place_in_trace().map_or_else(String::new, |context| context.state)
    }

    fn place_in_trace(&self) -> Option<Context> {
        let state = self.header("tracestate").filter(|it| it.is_ascii()).unwrap_or_default();
        Context::read(self.header("traceparent")?, state)
    }

    /// Where the client believes this peer to be, for addresses that it follows.
    pub fn base(&self) -> String {
        self.forwarded.base()
    }
}

/// Reads a body; what is not small takes room, so that memory has a bound.
async fn gather(
    http: &HttpState,
    open: Option<&Open>,
    body: Body,
    bytes_max: usize,
) -> Result<(Bytes, Option<Share>), Problem> {
    let too_large = |got: u64| {
        let text = messages::body_too_large(bytes_max, got);
        Problem::new(StatusCode::PAYLOAD_TOO_LARGE, "too_large", text)
    };
    // What is too long by its own account is not read at all.
    let announced = body.size_hint().lower();
    if announced > bytes_max as u64 {
        return Err(too_large(announced));
    }
    let (mut frames, mut bytes) = (body.into_data_stream(), BytesMut::new());
    let caller = open.map_or("", |open| &open.caller);
    let mut room: Option<Share> = None;
    let mut sending = [open.map(|open| http.sender(&http.slow, &open.place, open)), None];
    let (clock, begun) = (http.gateway.clock(), http.gateway.clock().now());
    loop {
        let wait = patience(bytes.len() as u64, clock.now().saturating_sub(begun));
        let Some(frame) = clock.timeout(wait, frames.next()).await else {
            return Err(late(match wait {
                SILENCE_MAX => messages::body_stalled(wait.as_secs(), bytes.len()),
                _ => messages::body_timeout(clock.now().saturating_sub(begun).as_secs()),
            }));
        };
        let Some(frame) = frame else { return Ok((bytes.freeze(), room)) };
        let frame = frame.map_err(|error| {
            let text = messages::body_incomplete(bytes.len(), error);
            Problem::new(StatusCode::BAD_REQUEST, "incomplete", text)
        })?;
        let length = bytes.len() + frame.len();
        if length > bytes_max {
            return Err(too_large(length as u64));
        }
        let taken = room.as_ref().map_or(0, Share::pieces) + 1;
        let more = length.div_ceil(SMALL_BYTES).saturating_sub(taken);
        if more > 0 {
            let more = http.body_room(caller, more).await?;
            match &mut room {
                Some(room) => room.add(more),
                None => {
                    // Grown by doubling it would take twice as much.
                    bytes.reserve((announced as usize).saturating_sub(bytes.len()));
                    sending[1] = open.map(|open| http.sender(&http.bodies.pace, &more, open));
                    room = Some(more);
                }
            }
        }
        bytes.extend_from_slice(&frame);
        sending.iter_mut().flatten().for_each(|sender| sender.moved(frame.len()));
    }
}

fn late(text: Message) -> Problem {
    Problem::new(StatusCode::REQUEST_TIMEOUT, "timeout", text)
}

/// Returns the name that a client's limits are counted under. An API key has one name, whether it
/// is sent as Bearer, as Basic or as a signed URL.
pub fn client_name(headers: &HeaderMap, extensions: &Extensions, client: Option<IpAddr>) -> String {
    match extensions.get().and_then(Identity::key) {
        Some(key) => digits(format!("api key {}", key.id).as_bytes()),
        None => caller_of(headers, client),
    }
}

/// Identifies an anonymous client by its `Authorization` header, or else by its address.
pub fn caller_of(headers: &HeaderMap, client: Option<IpAddr>) -> String {
    let who = match (authorization(headers), client) {
        (Some(key), _) => format!("key {key}"),
        (None, Some(client)) => format!("at {client}"),
        (None, None) => "somebody".to_owned(),
    };
    digits(who.as_bytes())
}

/// Returns the caller's name, or what it would be if a placeholder were a credential.
fn repeater_of(headers: &HeaderMap, extensions: &Extensions, caller: &str) -> String {
    let route = extensions.get::<MatchedPath>().map_or("", MatchedPath::as_str);
    let ignores_header = extensions.get().and_then(Identity::key).is_some()
        || crate::comfy_path::route_of(route).is_some();

    let header = headers::text(headers, "authorization").unwrap_or_default().trim();
    match ignores_header || header.is_empty() {
        true => caller.to_owned(),
        false => digits(format!("key {header}").as_bytes()),
    }
}

/// Returns the `Authorization` header, unless it has only what clients send for a missing credential.
fn authorization(headers: &HeaderMap) -> Option<&str> {
    let header = headers::text(headers, "authorization")?.trim();
    let (scheme, credential) = header.split_once(' ').unwrap_or(("", header));
    let pair = STANDARD.decode(credential.trim()).ok().and_then(|it| String::from_utf8(it).ok());
    let pair = pair.filter(|_| scheme.eq_ignore_ascii_case("basic"));

    let is_missing = |part: &str| MISSING.iter().any(|it| it.eq_ignore_ascii_case(part.trim()));
    let is_placeholder = pair.as_deref().unwrap_or(credential).split(':').all(is_missing);
    (!is_placeholder).then_some(header)
}

/// A short name of some bytes.
pub fn digits(bytes: &[u8]) -> String {
    blake3::hash(bytes).to_hex()[..CALLER_DIGITS].to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &'static str)]) -> HeaderMap {
        let pair = |(name, value): &(&'static str, &'static str)| {
            (axum::http::HeaderName::from_static(name), value.parse().expect("a value"))
        };
        pairs.iter().map(pair).collect()
    }

    fn call(pairs: &[(&'static str, &'static str)]) -> HttpRequest {
        HttpRequest {
            headers: headers(pairs),
            caller: String::new(),
            repeater: String::new(),
            identity: Identity::Node,
            address: None,
            forwarded: Forwarded::default(),
            open: None,
            taken: None,
        }
    }

    #[test]
    fn callers_differ_by_key_then_by_address() {
        let of = |pairs: &[(&'static str, &'static str)]| {
            caller_of(&headers(pairs), Some([10, 0, 0, 1].into()))
        };
        let direct = of(&[]);
        for placeholder in ["", "Basic ", "Bearer", "Basic Og==", "Bearer undefined", "Bearer None"]
        {
            assert_eq!(of(&[("authorization", placeholder)]), direct, "{placeholder}");
        }
        assert_ne!(of(&[("authorization", "Basic YWRhOg==")]), direct);
        assert_ne!(of(&[("authorization", "Bearer a")]), direct);
        assert_ne!(of(&[("authorization", "Bearer a")]), of(&[("authorization", "Bearer b")]));
        assert_ne!(caller_of(&headers(&[]), Some([10, 0, 0, 7].into())), direct);
    }

    #[test]
    fn a_placeholder_has_the_idempotency_keys_of_earlier_releases() {
        let sent = headers(&[("authorization", "Bearer none"), ("idempotency-key", "k")]);
        let key = HttpRequest::of_parts(sent, &Extensions::new()).idempotency_key();
        assert_eq!(
            key.ok(),
            Some(Some(format!("{}:{}", digits(b"key Bearer none"), digits(b"k"))))
        );
    }

    #[test]
    fn a_malformed_trace_is_none() {
        let good = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
        assert_eq!(call(&[("traceparent", good)]).traceparent(), good);
        assert_eq!(call(&[("traceparent", "00-1-2-3")]).traceparent(), "");
    }
}
