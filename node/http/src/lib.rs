//! The HTTP server: the native REST API, the compatible APIs, probes, metrics and the web UI.
//!
//! ```text
//!   native, admin, models · sdapi · openai · kserve
//!        ├──► generate ──► Gateway                submits, waits, fetches the images
//!        ├──► source ──► Gateway                  stores input images
//!        └──► sse ──► Gateway                     streams a job's events
//!   served ──► Gateway                            relays chat, embeddings and speech
//!   probes · web_ui                               use only what this process knows
//! ```
//!
//! It owns routes, bodies and error formats, and decides nothing: every request goes through the same
//! operations as gRPC, so both behave alike during an election.

#![forbid(unsafe_code)]

mod access;
mod admin;
mod artifact;
mod connections;
mod cors;
mod csrf;
mod error;
mod fields;
mod format;
mod forwarded;
mod generate;
mod headers;
mod infotext;
mod job;
mod key_lookup;
mod keys;
mod kserve;
mod links;
mod loras;
mod messages;
mod model_versions;
mod models;
mod multipart;
mod native;
mod openai;
mod openapi;
mod options;
mod probes;
mod query;
mod regions;
mod request;
mod request_budget;
mod sdapi;
mod served;
mod source;
mod sse;
mod web_ui;

pub use access::authorize_grpc;
pub use connections::{Bounds, Quiet, Seat, serve};
pub use cors::AllowedOrigins;
pub use forwarded::TrustedProxies;
pub use kserve::grpc::Inference;
pub use probes::Probes;
use request::client_name;
pub use request_budget::{Intake, Senders, arriving};

use atelier_api::Gateway;
use atelier_api::limits::fair_semaphore::{CALLER, Share, Shares};
use atelier_api::limits::guarded_body::{Held, revocable};
use atelier_api::limits::response_budget::{self, ANSWERS_KIB_MAX, LOOK_AGAIN};
use atelier_api::limits::slow_client::{Pace, Paced};
use atelier_api::metrics::Answer;
use atelier_api::traced::traced;
use axum::body::{Body, HttpBody};
use axum::extract::rejection::RawPathParamsRejection;
use axum::extract::{ConnectInfo, MatchedPath, RawPathParams, Request, State};
use axum::http::{HeaderName, HeaderValue, Method, StatusCode, Uri, header};
use axum::middleware::{Next, from_fn, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::{RequestExt, Router};
use connections::Leave;
use error::{Fault, Problem};
use forwarded::Forwarded;
use serde_json::Value;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Calls that are open at a time, streams included, until their answer was read. Filled by clients that wait for
/// pictures, or read slowly; further ones are refused with 503 and Retry-After. Probes and metrics do not count.
const CALLS_MAX: usize = 1_152;
/// Those of one caller, so that others are let in.
const CALLS_OF_ONE: usize = 1_024;
/// Bytes of a call's head, its path and all headers: twice what other servers take. A longer one is refused with 431.
const HEAD_BYTES_MAX: usize = 32 * 1024;

/// Where load balancers and orchestrators look whether a peer is well, besides the probes: answered at once, however many
/// calls are open.
const LOOKS: [&str; 5] = [
    "/",
    "/v2/health/live",
    "/v2/health/ready",
    "/v2/models/{model}/ready",
    "/v2/models/{model}/versions/{version}/ready",
];
/// For a client to follow the address of a picture that it was given, before this peer may leave.
const FOLLOWED_WITHIN: Duration = Duration::from_secs(3);

/// What the handlers work with.
#[derive(Clone)]
pub struct Front {
    gateway: Arc<Gateway>,
    probes: Probes,
    confirmed: probes::entrance::Confirmed,
    open: Arc<Shares>,
    /// For bodies and messages that are not small.
    pub bodies: Intake,
    /// Clients by whose pace a call stays open.
    slow: Pace,
    /// Until when addresses that were given out may be followed, by the peer's clock.
    linked_until: Arc<Mutex<Duration>>,
    origins: AllowedOrigins,
}

/// One open call; it counts until the last copy is dropped.
#[derive(Clone)]
struct Open {
    place: Arc<Share>,
    /// As [`client_name`] names it.
    caller: Arc<str>,
    /// What its answer may take.
    room: Arc<Mutex<Option<Share>>>,
    /// Closes its connection.
    leave: CancellationToken,
}

impl Front {
    /// Creates the state that all handlers share.
    pub fn new(gateway: Arc<Gateway>, probes: Probes) -> Front {
        let open = Arc::new(Shares::new(CALLS_MAX, CALLS_OF_ONE));
        let bodies = Intake::new(Senders::Clients, gateway.clock().clone());
        let slow = Pace::new(request::BYTES_A_SECOND);
        let confirmed = probes::entrance::Confirmed::default();
        let (linked_until, origins) = (Arc::default(), AllowedOrigins::default());
        Front { gateway, probes, confirmed, open, bodies, slow, linked_until, origins }
    }

    /// Sets the origins that browsers may call from, and the proxies that are trusted.
    #[must_use]
    pub fn with_access(mut self, origins: AllowedOrigins, proxies: TrustedProxies) -> Front {
        self.origins = origins;
        self.bodies.proxies = proxies;
        self
    }

    /// Calls whose answers have not been read yet.
    pub fn open_calls(&self) -> usize {
        CALLS_MAX - self.open.left()
    }

    /// Whether a client may be about to fetch a picture from an address that it was just given.
    pub fn is_linked(&self) -> bool {
        self.gateway.clock().now()
            < *self.linked_until.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn note_link(&self) {
        let until = self.gateway.clock().now() + FOLLOWED_WITHIN;
        *self.linked_until.lock().unwrap_or_else(PoisonError::into_inner) = until;
    }

    /// Lets a call in where there is room, or where a client gives way whose body is late.
    ///
    /// # Errors
    /// When every call that may be open is.
    async fn enter(&self, caller: String, leave: CancellationToken) -> Result<Open, Problem> {
        let who = self.open.of(&caller);
        if !who.has(1, 0) && self.slow.make_room(self.gateway.clock().now(), &who, 1) {
            self.gateway.clock().sleep(LOOK_AGAIN).await;
        }
        self.enter_now(caller, leave)
    }

    fn enter_now(&self, caller: String, leave: CancellationToken) -> Result<Open, Problem> {
        let who = self.open.of(&caller);
        let bound = if who.has_his_part(1) { CALLS_OF_ONE } else { CALLS_MAX };
        let place = who.take(1).ok_or_else(|| Problem::busy(bound))?;
        Ok(Open { place: Arc::new(place), caller: caller.into(), room: Arc::default(), leave })
    }

    /// Takes more room for a call's answer, before its pictures are in memory.
    ///
    /// # Errors
    /// When clients read as much as they may, and go on doing so.
    async fn take_room(&self, open: &Open, bytes: u64) -> Result<(), Problem> {
        let (reading, clock) = (self.gateway.response_budget(), self.gateway.clock().as_ref());
        let more = reading.room_for(clock, &open.caller, bytes).await;
        open.take(more, bytes)
    }

    /// Lets an answer go, which counts, with its call, until its client has read it.
    ///
    /// # Errors
    /// As [`Front::take_room`].
    fn hold(&self, answer: Response, open: Open) -> Result<Response, Problem> {
        let exact = answer.body().size_hint().exact();
        let taken = open.room().as_ref().map_or(0, |room| room.pieces() as u64 * 1024);
        let more = exact.unwrap_or(0).saturating_sub(taken);
        if let Err(problem) =
            open.take(self.gateway.response_budget().room_now(&open.caller, more), more)
        {
            let job = answer.headers().get("x-job-id").and_then(|job| job.to_str().ok());
            return Err(job.map_or(problem.clone(), |job| problem.about(job, 0)));
        }
        // A stream holds nothing yet, and tells by itself when it does.
        let reader = exact.and_then(|bytes| {
            open.fit(bytes);
            self.reader(&open, true)
        });
        Ok(answer.map(|body| Held::read(body, reader.into_iter().collect(), open)))
    }

    /// Lets an answer by gRPC go in the same way. Its connection may carry other calls, so where others need its room it is
    /// taken from its client alone.
    fn hold_message(&self, body: Body, open: Open) -> Body {
        revocable(|message| {
            let (reading, clock) = (self.gateway.response_budget(), self.gateway.clock());
            let (place, own) = (message.clone(), message);
            let by_room = move || own.take();
            let room = open.room();
            let reader = room.as_ref().and_then(|room| reading.begins(clock, room, true, by_room));
            drop(room);
            // However small it is, its call is open until it was read.
            let caller = self.slow.begins(clock, open.place.caller(), 0, move || place.take());
            Held::read(body, reader.into_iter().chain([caller]).collect(), open)
        })
    }

    /// Notes that a client begins to read; where it is late and others need the room, its connection is closed.
    fn reader(&self, open: &Open, is_told: bool) -> Option<Paced> {
        let (leave, clock) = (open.leave.clone(), self.gateway.clock());
        self.gateway
            .response_budget()
            .begins(clock, open.room().as_ref()?, is_told, move || leave.cancel())
    }

    /// The same of one that begins to send a body, which has taken a share of its caller's.
    fn sender(&self, among: &Pace, taken: &Share, open: &Open) -> Paced {
        let leave = open.leave.clone();
        among.begins(self.gateway.clock(), taken.caller(), 0, move || leave.cancel())
    }

    /// Takes room for so many pieces more of a body; clients that are late with theirs give way.
    ///
    /// # Errors
    /// When clients are sending as much as they may.
    async fn body_room(&self, caller: &str, pieces: usize) -> Result<Share, Problem> {
        let caller = self.bodies.pieces.of(caller);
        loop {
            if let Some(room) = caller.take(pieces) {
                return Ok(room);
            }
            if !self.bodies.pace.make_room(self.gateway.clock().now(), &caller, pieces) {
                return Err(Problem::many_bodies(request::BODIES_MIB_MAX));
            }
            self.gateway.clock().sleep(LOOK_AGAIN).await;
        }
    }
}

impl Open {
    fn room(&self) -> MutexGuard<'_, Option<Share>> {
        self.room.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn fit(&self, bytes: u64) {
        if let Some(room) = &mut *self.room() {
            response_budget::fit(room, bytes);
        }
    }

    fn take(&self, more: Option<Share>, bytes: u64) -> Result<(), Problem> {
        let more = more.ok_or_else(|| Problem::unread(bytes.div_ceil(1024), ANSWERS_KIB_MAX))?;
        let mut room = self.room();
        match &mut *room {
            Some(room) => room.add(more),
            None => *room = Some(more),
        }
        Ok(())
    }
}

/// Makes the router of all paths.
pub fn router(front: Front) -> Router {
    let (origins, proxies) = (front.origins.clone(), front.bodies.proxies.clone());
    let entrance = probes::entrance::router(front.clone());
    let authorize = from_fn_with_state(front.clone(), access::authorize_http);
    let gateway = front.gateway.clone();
    let probes = probes::router(front.probes.clone(), move || gateway.unready_reasons());
    let probes = probes.merge(entrance).layer(authorize.clone());
    let dialects = Router::new()
        .merge(native::router())
        .merge(admin::router())
        .merge(models::router())
        .merge(regions::router())
        .merge(keys::router())
        .merge(sdapi::router())
        .merge(openai::router())
        .merge(served::router())
        .merge(kserve::router())
        .merge(openapi::router())
        .merge(web_ui::router())
        .method_not_allowed_fallback(wrong_method)
        .layer(from_fn_with_state(front.gateway.tracer().clone(), traced))
        .layer(from_fn_with_state(front.clone(), bounded))
        .layer(authorize)
        .layer(from_fn_with_state(front.clone(), measured))
        .with_state(front);
    // Layers of the inner router would run before it sets `Allow`.
    Router::new()
        .fallback_service(probes.merge(dialects).fallback(unknown_path))
        .layer(from_fn(options::apply))
        .layer(from_fn_with_state(proxies, forwarded::apply))
        .layer(from_fn(short_head))
        .layer(from_fn_with_state(origins, cors::apply))
}

/// Refuses a head that no client of ours has.
async fn short_head(request: Request, next: Next) -> Response {
    let pairs = request.headers().iter();
    let path = request.uri().path_and_query().map_or(0, |path| path.as_str().len());
    let bytes = pairs.map(|(name, value)| name.as_str().len() + value.len()).sum::<usize>() + path;
    if bytes <= HEAD_BYTES_MAX {
        return next.run(request).await;
    }
    let text = messages::headers_too_large(HEAD_BYTES_MAX, bytes);
    let status = StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE;
    Problem::new(status, "headers_too_large", text).at(request.uri().path())
}

/// Records a request's latency, and names this node in the response.
async fn measured(State(front): State<Front>, request: Request, next: Next) -> Response {
    let (method, begun) = (method_name(request.method()), front.gateway.clock().now());
    let api = request.extensions().get::<MatchedPath>().map_or("", MatchedPath::as_str).to_owned();
    let mut response = next.run(request).await;
    let answer = Answer { method, api, status: response.status().as_u16() };
    front.gateway.metrics().answered(&answer, front.gateway.clock().now().saturating_sub(begun));
    let node = front.gateway.raft_status().node.0;
    response.headers_mut().insert(HeaderName::from_static("x-served-by"), HeaderValue::from(node));
    response
}

/// Limits the number of open requests, in total and per client.
async fn bounded(State(front): State<Front>, mut request: Request, next: Next) -> Response {
    let path = request.uri().path().to_owned();
    let api = request.extensions().get::<MatchedPath>().map_or("", MatchedPath::as_str);
    let asks = [Method::GET, Method::HEAD, Method::OPTIONS].contains(request.method());
    let is_look = asks && LOOKS.contains(&api);
    let leave = request.extensions().get::<Leave>().map(|leave| leave.0.clone());
    let leave = leave.unwrap_or_default();
    let address = request.extensions().get::<ConnectInfo<SocketAddr>>().map(|info| info.0);
    let client = request.extensions().get::<Forwarded>().and_then(|forwarded| forwarded.client);
    let client = client.or(address.map(|address| address.ip()));
    let caller = client_name(request.headers(), request.extensions(), client);
    let entered = match is_look {
        true => front.enter_now(caller, leave),
        false => front.enter(caller, leave).await,
    };
    match (entered, unfit(&mut request).await) {
        // Load alone is no reason to take a peer for ill.
        (Err(_), None) if is_look => next.run(request).await,
        (Err(problem), _) | (_, Some(problem)) => problem.at(&path),
        (Ok(open), None) => {
            request.extensions_mut().insert(open.clone());
            let response = CALLER.scope(open.caller.to_string(), next.run(request)).await;
            front.hold(response, open).unwrap_or_else(|problem| problem.at(&path))
        }
    }
}

/// Why no handler is asked.
async fn unfit(request: &mut Request) -> Option<Problem> {
    if csrf::is_of_another(request) {
        return Some(csrf::rejection());
    }
    match request.extract_parts::<RawPathParams>().await {
        Err(RawPathParamsRejection::InvalidUtf8InPathParam(_)) => {
            let got = request.uri().path();
            let message = format!(
                "path: expected percent-encoded UTF-8, got {got}; ids contain only letters and digits"
            );
            let (field, kind) = (String::new(), "value_error");
            Some(Problem::invalid(vec![Fault { field, message, kind }]))
        }
        _ => None,
    }
}

/// A method as metrics have it, where a client may write any word.
fn method_name(method: &Method) -> &'static str {
    let known = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"];
    known.into_iter().find(|known| *known == method.as_str()).unwrap_or("other")
}

async fn unknown_path(uri: Uri) -> Response {
    let text = messages::path_not_found(uri.path());
    Problem::not_found(text).at(uri.path())
}

async fn wrong_method(request: Request) -> Response {
    if request.method() == Method::OPTIONS {
        return StatusCode::NO_CONTENT.into_response();
    }
    let text = messages::method_not_allowed(request.method());
    let status = StatusCode::METHOD_NOT_ALLOWED;
    Problem::new(status, "method_not_allowed", text).at(request.uri().path())
}

fn reply(status: StatusCode, body: &Value) -> Response {
    let headers = [(header::CONTENT_TYPE, "application/json"), (header::CACHE_CONTROL, "no-store")];
    (status, headers, body.to_string()).into_response()
}

fn ok(body: &Value) -> Response {
    reply(StatusCode::OK, body)
}

/// A picture for tests of the doors.
#[cfg(test)]
pub(crate) use infotext::tests::png as png_of_tests;

/// Every path and method of the contract, for tests that ask for each.
#[cfg(any(test, feature = "testing"))]
pub fn paths_of_tests() -> Vec<(&'static str, &'static str)> {
    openapi::ROUTES.iter().map(|route| (route.0, route.1)).collect()
}

#[cfg(test)]
impl Front {
    /// An open call; none where every one that may be open is.
    pub(crate) async fn enter_of_tests(&self) -> Option<impl Sized + use<>> {
        self.enter(
            request::caller_of(&axum::http::HeaderMap::new(), None),
            CancellationToken::new(),
        )
        .await
        .ok()
    }

    /// Pieces that bodies may still take.
    pub(crate) fn bodies_of_tests(&self) -> Arc<Shares> {
        self.bodies.pieces.clone()
    }

    /// Counts the calls that are open.
    pub(crate) fn open_of_tests(&self) -> usize {
        CALLS_MAX - self.open.left()
    }
}

/// The contract, for tests that hold answers against it.
#[cfg(test)]
pub(crate) fn contract_of_tests() -> Value {
    openapi::document()
}

#[cfg(test)]
mod tests;
