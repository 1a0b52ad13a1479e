//! Limits the memory of gRPC requests while they arrive, before a handler runs.

mod entries;
mod schema;

use super::error::Problem;
use super::large_request::{isolated, must_yield};
use super::request::{BODIES_MIB_MAX, BYTES_A_SECOND, SMALL_BYTES, client_name};
use atelier_api::limits::fair_semaphore::{CALLER, Caller, Share, Shares};
use atelier_api::limits::guarded_body::Held;
use atelier_api::limits::slow_client::{Pace, Paced};
use atelier_auth::{Permission, Rule};
use atelier_ports::Clock;
use axum::body::{Body, HttpBody};
use axum::extract::{Request, State};
use axum::http::{Extensions, HeaderMap};
use axum::middleware::Next;
use axum::response::Response;
use bytes::Bytes;
use entries::Counter;
use http_body::Frame;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::Status;
use tonic::transport::server::{TcpConnectInfo, TlsConnectInfo};

/// The calls whose messages are handled one by one; of any other all are in memory until it was handled.
const STREAMS: [&str; 4] = ["/Await", "/Append", "/Attach", "/InstallSnapshot"];
/// Calls of clients that are open at a time, until their answer was read. Filled by those who watch many jobs, or read
/// nothing; further ones are refused with RESOURCE_EXHAUSTED and a time to retry.
const CALLS_MAX: usize = 8_192;
/// Those of one caller, so that others are let in.
const CALLS_OF_ONE: usize = 6_144;
/// Bytes before each message: whether it is compressed, and its length.
const HEAD_BYTES: usize = 5;

/// Room for what is on its way to this peer. Clones are the same.
#[derive(Clone)]
pub struct Intake {
    senders: Senders,
    calls: Arc<Shares>,
    /// Pieces of [`SMALL_BYTES`] that may still be taken.
    pub pieces: Arc<Shares>,
    /// Those who hold some.
    pub pace: Pace,
    clock: Arc<dyn Clock>,
    pub proxies: crate::TrustedProxies,
}

/// Who shares some room. Each kind has its own: no load keeps the log from its followers, or has a peer taken for ill.
#[derive(Clone, Copy)]
pub enum Senders {
    /// Clients of the API.
    Clients,
    /// Other nodes.
    Peers,
    /// Health checks.
    Probes,
}

/// The messages of one call.
struct Arriving {
    intake: Intake,
    caller: String,
    body: Body,
    /// Of all that has come; in a stream of the message that is arriving.
    length: usize,
    is_stream: bool,
    /// All that has come is one small message.
    is_whole: bool,
    place: Place,
    room: Room,
    sender: Option<Sender>,
    /// `None` for the calls between nodes.
    counter: Option<Counter>,
    /// The end of a large message, held back until the handler is polled as blocking work.
    withheld: Option<Frame<Bytes>>,
}

/// What is taken for a message that does not come at once, until it was handled.
type Room = Arc<Mutex<Option<Share>>>;

/// Who sends one.
struct Sender {
    paced: Paced,
    /// Comes when it has to give way.
    leave: Pin<Box<WaitForCancellationFutureOwned>>,
}

/// Where in a stream of messages its next byte belongs.
#[derive(Default)]
struct Place {
    head: Vec<u8>,
    left: usize,
}

/// Bounds what is sent by gRPC.
pub async fn arriving(State(intake): State<Intake>, request: Request, next: Next) -> Response {
    let is_stream = STREAMS.iter().any(|call| request.uri().path().ends_with(call));
    let caller = intake.caller(request.headers(), request.extensions());
    let open = match intake.enter(&caller) {
        Ok(open) => open,
        Err(busy) => return busy.grpc().into_http(),
    };
    let path = request.uri().path();
    let is_of_nodes = matches!(intake.senders, Senders::Peers)
        && Rule::of_rpc(path).is_none_or(|rule| rule.permission == Permission::Node);
    let counter = (!is_of_nodes).then(|| Counter::new(path));
    let room = Room::default();
    let (held, name) = (room.clone(), caller.clone());
    let arriving = |body| {
        let place = Place::default();
        Body::new(Arriving {
            intake,
            caller,
            body,
            length: 0,
            is_stream,
            is_whole: false,
            place,
            room,
            sender: None,
            counter,
            withheld: None,
        })
    };
    let response = CALLER.scope(name, isolated(next.run(request.map(arriving)))).await;
    // A message is in memory until its call was handled, though its body has ended before.
    drop(held);
    match open {
        Some(open) => response.map(|body| Held::body(body, open)),
        None => response,
    }
}

/// Returns the address of the other end of a gRPC connection.
pub fn remote_address(extensions: &Extensions) -> Option<SocketAddr> {
    let tcp = extensions.get::<TcpConnectInfo>();
    let tls = extensions.get::<TlsConnectInfo<TcpConnectInfo>>();
    let address = tcp.or(tls.map(TlsConnectInfo::get_ref))?.remote_addr()?;
    // A listener at `[::]` reports IPv4 clients as `::ffff:a.b.c.d`.
    Some(SocketAddr::new(address.ip().to_canonical(), address.port()))
}

impl Place {
    /// Goes on by some bytes; says how many of them lie behind the last message that has ended, if one has.
    fn pass(&mut self, mut bytes: &[u8]) -> Option<usize> {
        let mut behind = None;
        while !bytes.is_empty() {
            if self.left == 0 {
                let head = bytes.len().min(HEAD_BYTES - self.head.len());
                self.head.extend_from_slice(&bytes[..head]);
                bytes = &bytes[head..];
                let [_, a, b, c, d] = self.head[..] else { break };
                self.left = u32::from_be_bytes([a, b, c, d]) as usize;
                self.head.clear();
            }
            let own = bytes.len().min(self.left);
            (self.left, bytes) = (self.left - own, &bytes[own..]);
            if self.left == 0 {
                behind = Some(bytes.len());
            }
        }
        behind
    }
}

impl Arriving {
    /// Notes what has come, and takes room for it unless it is a small message that is here as soon as it begins.
    fn take(&mut self, bytes: &[u8]) -> Result<(), Status> {
        if bytes.is_empty() {
            return Ok(());
        }
        self.length += bytes.len();
        let ended = self.place.pass(bytes);
        let is_first = self.length == bytes.len() && self.length <= SMALL_BYTES;
        self.is_whole = is_first && ended == Some(0);
        if !self.is_whole {
            self.hold(self.length.div_ceil(SMALL_BYTES))?;
        }
        if let Some(sender) = &mut self.sender {
            sender.paced.moved(bytes.len());
        }
        if let Some(behind) = ended.filter(|_| self.is_stream) {
            self.length = behind;
        }
        Ok(())
    }

    /// Passes a frame on to the decoder, unless its message has too many entries.
    fn count(
        &mut self,
        frame: Frame<Bytes>,
        context: &Context<'_>,
    ) -> Poll<Result<Frame<Bytes>, axum::Error>> {
        let counted = self.counter.as_mut().zip(frame.data_ref());
        match counted.map_or(Ok(0), |(counter, bytes)| counter.pass(bytes)) {
            Err(refusal) => Poll::Ready(Err(axum::Error::new(refusal))),
            Ok(longest) if must_yield(longest) => {
                self.withheld = Some(frame);
                context.waker().wake_by_ref();
                Poll::Pending
            }
            Ok(_) => Poll::Ready(Ok(frame)),
        }
    }

    /// Holds so many pieces. Where there is no room, a client that is late gives way to the next call.
    fn hold(&mut self, pieces: usize) -> Result<(), Status> {
        let mut room = self.room.lock().unwrap_or_else(PoisonError::into_inner);
        let more = pieces.saturating_sub(room.as_ref().map_or(0, Share::pieces));
        if more == 0 {
            return Ok(());
        }
        let (intake, caller) = (&self.intake, self.intake.pieces.of(&self.caller));
        let Some(share) = caller.take(more) else {
            intake.pace.make_room(intake.clock.now(), &caller, more);
            return Err(intake.full());
        };
        match &mut *room {
            Some(room) => room.add(share),
            None => *room = Some(share),
        }
        self.sender.get_or_insert_with(|| intake.long_sender(caller));
        Ok(())
    }

    /// Notes that nothing more is here. The one message of a call is handled when the call's end has come, which may be never.
    fn wait(&mut self) -> Result<(), Status> {
        let is_whole = std::mem::take(&mut self.is_whole);
        if is_whole && !self.is_stream { self.hold(1) } else { Ok(()) }
    }

    /// Gives back what a message of a stream took: whoever asks for the next one has handled it.
    fn handled(&mut self) {
        if self.is_stream && self.length == 0 && self.sender.take().is_some() {
            self.room.lock().unwrap_or_else(PoisonError::into_inner).take();
        }
    }
}

impl Intake {
    /// Makes [`BODIES_MIB_MAX`] of room, of which one caller takes three quarters at most.
    pub fn new(senders: Senders, clock: Arc<dyn Clock>) -> Intake {
        let all = BODIES_MIB_MAX * (1 << 20) / SMALL_BYTES;
        let pieces = Arc::new(Shares::new(all, all / 4 * 3));
        let calls = Arc::new(Shares::new(CALLS_MAX, CALLS_OF_ONE));
        let proxies = crate::TrustedProxies::default();
        Intake { senders, calls, pieces, pace: Pace::new(BYTES_A_SECOND), clock, proxies }
    }

    fn caller(&self, headers: &HeaderMap, extensions: &Extensions) -> String {
        let address = remote_address(extensions);
        match self.senders {
            Senders::Clients => {
                let client = self.proxies.client(headers, address);
                client_name(headers, extensions, client.or(address.map(|address| address.ip())))
            }
            // No proxy stands before these, and by headers one machine could pose as many.
            Senders::Peers | Senders::Probes => {
                address.map_or_else(String::new, |address| address.ip().to_string())
            }
        }
    }

    /// Takes a place for a call. Peers need none: a heartbeat that is refused would be an election.
    fn enter(&self, caller: &str) -> Result<Option<Share>, Problem> {
        if let Senders::Peers = self.senders {
            return Ok(None);
        }
        let caller = self.calls.of(caller);
        let bound = || if caller.has_his_part(1) { CALLS_OF_ONE } else { CALLS_MAX };
        caller.take(1).map(Some).ok_or_else(|| Problem::busy(bound()))
    }

    fn full(&self) -> Status {
        match self.senders {
            Senders::Clients | Senders::Probes => Problem::many_bodies(BODIES_MIB_MAX).grpc(),
            Senders::Peers => Status::unavailable(format!(
                "this node is already receiving {BODIES_MIB_MAX} MiB from its peers; retry"
            )),
        }
    }

    fn long_sender(&self, caller: Caller) -> Sender {
        let leave = CancellationToken::new();
        let left = Box::pin(leave.clone().cancelled_owned());
        let paced = self.pace.begins(&self.clock, caller, 0, move || leave.cancel());
        Sender { paced, leave: left }
    }
}

impl HttpBody for Arriving {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if let Some(frame) = self.withheld.take() {
            return Poll::Ready(Some(Ok(frame)));
        }
        self.handled();
        let polled = Pin::new(&mut self.body).poll_frame(context);
        let held = match &polled {
            Poll::Ready(frame) => {
                let data = frame.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref());
                data.map_or(Ok(()), |bytes| self.take(bytes))
            }
            Poll::Pending => self.wait(),
        };
        if let Err(full) = held {
            return Poll::Ready(Some(Err(axum::Error::new(full))));
        }
        if polled.is_pending()
            && let Some(sender) = &mut self.sender
            && sender.leave.as_mut().poll(context).is_ready()
        {
            let text = "request aborted: the client sent too slowly while the server was under load; retry";
            return Poll::Ready(Some(Err(axum::Error::new(Status::unavailable(text)))));
        }
        match polled {
            Poll::Ready(Some(Ok(frame))) => self.count(frame, context).map(Some),
            other => other,
        }
    }

    fn is_end_stream(&self) -> bool {
        self.withheld.is_none() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> http_body::SizeHint {
        if self.withheld.is_some() { http_body::SizeHint::new() } else { self.body.size_hint() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_told_apart_however_they_are_cut() {
        let message = |length: u32| {
            let mut bytes = vec![0];
            bytes.extend(length.to_be_bytes());
            bytes.resize(HEAD_BYTES + length as usize, 255);
            bytes
        };
        let stream = [message(3), message(0), message(300), message(9)].concat();
        for cut in 1..40 {
            let (mut place, mut ended) = (Place::default(), 0);
            for bytes in stream.chunks(cut) {
                if let Some(behind) = place.pass(bytes) {
                    assert!(behind < cut);
                    ended += 1;
                }
            }
            assert!((2..=4).contains(&ended) && place.left == 0 && place.head.is_empty(), "{cut}");
        }
        let mut place = Place::default();
        assert_eq!(place.pass(&stream[..stream.len() - 2]), Some(HEAD_BYTES + 7));
        assert_eq!(place.pass(&stream[stream.len() - 2..]), Some(0));
    }
}
