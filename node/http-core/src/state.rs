//! The state that all handlers share, and the limits on open requests.

use crate::cors::AllowedOrigins;
use crate::error::Problem;
use crate::forwarded::TrustedProxies;
use crate::node_origins::NodeOrigins;
use crate::probes::{self, Probes};
use crate::request;
use crate::request_budget::{Intake, Senders};
use atelier_api::Gateway;
use atelier_api::limits::fair_semaphore::{Share, Shares};
use atelier_api::limits::guarded_body::{Held, revocable};
use atelier_api::limits::response_budget::{self, ANSWERS_KIB_MAX, LOOK_AGAIN};
use atelier_api::limits::slow_client::{Pace, Paced};
use axum::body::{Body, HttpBody};
use axum::response::Response;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Calls that are open at a time, streams included, until their answer was read. Filled by clients that wait for
/// pictures, or read slowly; further ones are refused with 503 and Retry-After. Probes and metrics do not count.
pub const CALLS_MAX: usize = 1_152;

/// Those of one caller, so that others are let in.
const CALLS_OF_ONE: usize = 1_024;

/// For a client to follow the address of a picture that it was given, before this peer may leave.
const FOLLOWED_WITHIN: Duration = Duration::from_secs(3);

/// What the handlers work with.
#[derive(Clone)]
pub struct HttpState {
    pub gateway: Arc<Gateway>,
    pub probes: Probes,
    pub confirmed: probes::entrance::Confirmed,
    open: Arc<Shares>,
    /// Requests for served models have their own limit, so that neither kind displaces the other.
    open_served: Arc<Shares>,
    /// WebSockets have one too, because they stay open while their clients send requests.
    open_sockets: Arc<Shares>,
    /// For bodies and messages that are not small.
    pub bodies: Intake,
    /// Clients by whose pace a call stays open.
    pub slow: Pace,
    /// Until when addresses that were given out may be followed, by the peer's clock.
    linked_until: Arc<Mutex<Duration>>,
    pub origins: AllowedOrigins,
    /// The other nodes, whose pages may use this one.
    pub nodes: NodeOrigins,
    /// True while the leader's control loop makes no progress, which fails `/livez`.
    pub is_stalled: Arc<AtomicBool>,
}

/// One open call; it counts until the last copy is dropped.
#[derive(Clone)]
pub struct Open {
    pub place: Arc<Share>,
    /// As `client_name` names it.
    pub caller: Arc<str>,
    /// What its answer may take.
    room: Arc<Mutex<Option<Share>>>,
    /// Closes its connection.
    leave: CancellationToken,
}

impl HttpState {
    /// Creates the state that all handlers share.
    pub fn new(gateway: Arc<Gateway>, probes: Probes) -> HttpState {
        let [open, open_served, open_sockets] =
            [(); 3].map(|()| Arc::new(Shares::new(CALLS_MAX, CALLS_OF_ONE)));
        let bodies = Intake::new(Senders::Clients, gateway.clock().clone());
        let slow = Pace::new(request::BYTES_A_SECOND);
        let confirmed = probes::entrance::Confirmed::default();
        let (linked_until, origins) = (Arc::default(), AllowedOrigins::default());
        HttpState {
            gateway,
            probes,
            confirmed,
            open,
            open_served,
            open_sockets,
            bodies,
            slow,
            linked_until,
            origins,
            nodes: NodeOrigins::default(),
            is_stalled: Arc::default(),
        }
    }

    /// Sets the origins that browsers may call from, and the proxies that are trusted.
    #[must_use]
    pub fn with_access(mut self, origins: AllowedOrigins, proxies: TrustedProxies) -> HttpState {
        self.origins = origins;
        self.bodies.proxies = proxies;
        self
    }

    /// Calls whose answers have not been read yet.
    pub fn open_calls(&self) -> usize {
        3 * CALLS_MAX - self.open.left() - self.open_served.left() - self.open_sockets.left()
    }

    /// Whether a client may be about to fetch a picture from an address that it was just given.
    pub fn is_linked(&self) -> bool {
        self.gateway.clock().now()
            < *self.linked_until.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn note_link(&self) {
        let until = self.gateway.clock().now() + FOLLOWED_WITHIN;
        *self.linked_until.lock().unwrap_or_else(PoisonError::into_inner) = until;
    }

    /// Lets a call in where there is room, or where a client gives way whose body is late.
    ///
    /// # Errors
    /// When every call that may be open is.
    pub async fn enter(&self, caller: String, leave: CancellationToken) -> Result<Open, Problem> {
        let who = self.open.of(&caller);
        if !who.has(1, 0) && self.slow.make_room(self.gateway.clock().now(), &who, 1) {
            self.gateway.clock().sleep(LOOK_AGAIN).await;
        }
        self.enter_now(caller, leave)
    }

    /// As [`HttpState::enter`], for a request to a served model.
    ///
    /// # Errors
    /// As [`HttpState::enter`].
    pub async fn enter_served(
        &self,
        caller: String,
        leave: CancellationToken,
    ) -> Result<Open, Problem> {
        HttpState { open: self.open_served.clone(), ..self.clone() }.enter(caller, leave).await
    }

    /// As [`HttpState::enter`], for a WebSocket.
    ///
    /// # Errors
    /// As [`HttpState::enter`].
    pub fn enter_socket(&self, caller: String, leave: CancellationToken) -> Result<Open, Problem> {
        HttpState { open: self.open_sockets.clone(), ..self.clone() }.enter_now(caller, leave)
    }

    pub fn enter_now(&self, caller: String, leave: CancellationToken) -> Result<Open, Problem> {
        let who = self.open.of(&caller);
        let bound = if who.has_his_part(1) { CALLS_OF_ONE } else { CALLS_MAX };
        let place = who.take(1).ok_or_else(|| Problem::busy(bound))?;
        Ok(Open { place: Arc::new(place), caller: caller.into(), room: Arc::default(), leave })
    }

    /// Takes more room for a call's answer, before its pictures are in memory.
    ///
    /// # Errors
    /// When clients read as much as they may, and go on doing so.
    pub async fn take_room(&self, open: &Open, bytes: u64) -> Result<(), Problem> {
        let (reading, clock) =
            (self.gateway.requests.response_budget(), self.gateway.clock().as_ref());
        let more = reading.room_for(clock, &open.caller, bytes).await;
        open.take(more, bytes)
    }

    /// Lets an answer go, which counts, with its call, until its client has read it.
    ///
    /// # Errors
    /// As [`HttpState::take_room`].
    pub fn hold(&self, answer: Response, open: Open) -> Result<Response, Problem> {
        let exact = answer.body().size_hint().exact();
        let taken = open.room().as_ref().map_or(0, |room| room.pieces() as u64 * 1024);
        let more = exact.unwrap_or(0).saturating_sub(taken);
        if let Err(problem) =
            open.take(self.gateway.requests.response_budget().room_now(&open.caller, more), more)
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
    pub fn hold_message(&self, body: Body, open: Open) -> Body {
        revocable(|message| {
            let (reading, clock) = (self.gateway.requests.response_budget(), self.gateway.clock());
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
    pub fn reader(&self, open: &Open, is_told: bool) -> Option<Paced> {
        let (leave, clock) = (open.leave.clone(), self.gateway.clock());
        self.gateway.requests.response_budget().begins(
            clock,
            open.room().as_ref()?,
            is_told,
            move || leave.cancel(),
        )
    }

    /// The same of one that begins to send a body, which has taken a share of its caller's.
    pub fn sender(&self, among: &Pace, taken: &Share, open: &Open) -> Paced {
        let leave = open.leave.clone();
        among.begins(self.gateway.clock(), taken.caller(), 0, move || leave.cancel())
    }

    /// Takes room for so many pieces more of a body; clients that are late with theirs give way.
    ///
    /// # Errors
    /// When clients are sending as much as they may.
    pub async fn body_room(&self, caller: &str, pieces: usize) -> Result<Share, Problem> {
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
    /// Returns the token that closes the request's connection.
    pub fn connection(&self) -> CancellationToken {
        self.leave.clone()
    }

    pub fn room(&self) -> MutexGuard<'_, Option<Share>> {
        self.room.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn fit(&self, bytes: u64) {
        if let Some(room) = &mut *self.room() {
            response_budget::fit(room, bytes);
        }
    }

    pub fn take(&self, more: Option<Share>, bytes: u64) -> Result<(), Problem> {
        let more = more.ok_or_else(|| Problem::unread(bytes.div_ceil(1024), ANSWERS_KIB_MAX))?;
        let mut room = self.room();
        match &mut *room {
            Some(room) => room.add(more),
            None => *room = Some(more),
        }
        Ok(())
    }
}
