//! Calls between hosts without sockets: each goes to the other peer's gRPC services as a request in
//! memory, frame by frame, after the time that the link takes.
//!
//! Owns links and what is wrong with them. As with TCP a frame is never lost alone: while a link is
//! cut, frames wait; where it stays cut for longer than [`RESET`] the stream breaks, and where it
//! refuses, at once. Frames of one stream keep their order, streams do not keep theirs.

use super::bandwidth::Bandwidth;
use super::chronicle::{Chronicle, Event};
use super::sites::Site;
use crate::world::Rng;
use atelier_client::{Line, LineError};
use atelier_peer::peer::Peer;
use atelier_ports::tasks::{self, Group};
use atelier_ports::{Dial, DialError, Purpose};
use atelier_state::fleet::WORKER_SCHEME;
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream, StreamExt};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, BufWriter, Write};
use std::num::NonZeroU64;
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http;
use tonic::service::Routes;
use tower::{Service, service_fn};

/// How long a stream outlives a cut link: as the keep-alive of real connections.
const RESET: Duration = Duration::from_secs(4);
/// Frames that travel with the head of a call; further ones follow.
const TOGETHER_MAX: usize = 16;
/// Bytes of the trace that are hashed at once.
const TRACED_TOGETHER: usize = 64 * 1024;
/// How long a call waits for a connection over a cut link.
const CONNECT: Duration = Duration::from_secs(1);
const TAKES_ALL: &str = "a hasher takes whatever is written";

/// All links. Clones are the same network.
#[derive(Clone)]
pub(crate) struct Network {
    shared: Arc<Shared>,
}

struct Shared {
    links: Mutex<Links>,
    /// Changes with each cut and each healing.
    weather: watch::Sender<u64>,
    chronicle: Chronicle,
}

struct Links {
    rng: Rng,
    hosts: BTreeMap<String, Host>,
    /// How many faults cut a link, and how.
    cuts: BTreeMap<(String, String, Cut), u64>,
    /// Milliseconds that every frame takes longer, at most.
    slow_ms: u64,
    /// How much longer a frame between an address and another node takes.
    slow_lines: BTreeMap<String, Duration>,
    /// How long a piece of a model file takes from node to node.
    transfer: Duration,
    bandwidth: Bandwidth,
    /// The site of each node's address, and how much longer a frame between two sites takes.
    sites: (BTreeMap<String, Site>, Duration),
    /// Calls in a hundred that are broken off.
    resets: u64,
    /// Calls whose path ends so are broken off.
    lost: Option<&'static str>,
    /// Hashes much at a time, which is quicker.
    trace: BufWriter<blake3::Hasher>,
    calls: u64,
    origin: Instant,
}

#[derive(Clone)]
struct Host {
    routes: Arc<LazyLock<Routes, Box<dyn FnOnce() -> Routes + Send>>>,
    group: Group,
}

/// How a link is cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Cut {
    /// Nothing comes, and nobody is told.
    Silent,
    /// Streams break, and new ones are refused, as where nobody listens.
    Refusing,
}

/// What becomes of a call.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
    Answered,
    /// It never arrives.
    Lost,
    /// It was carried out, and whoever asked does not hear of it.
    Unanswered,
}

/// A body as far as there is one in the moment in which it is sent.
struct Sent {
    first: Vec<Result<Frame<Bytes>, Status>>,
    /// What is to come; none where that was all.
    rest: Option<Body>,
}

impl Sent {
    fn of(mut body: Body) -> Sent {
        let mut first = Vec::new();
        while first.len() < TOGETHER_MAX {
            match body.frame().now_or_never() {
                Some(Some(frame)) => {
                    let is_last = frame.is_err();
                    first.push(frame);
                    if is_last {
                        return Sent { first, rest: None };
                    }
                }
                Some(None) => return Sent { first, rest: None },
                None => break,
            }
        }
        Sent { first, rest: Some(body) }
    }

    fn bytes(&self) -> usize {
        let frames = self.first.iter().flatten();
        frames.map(|frame| frame.data_ref().map_or(0, Bytes::len)).sum()
    }
}

/// A part of a stream on its way, and the moment at which it is there.
enum Part {
    Frame(Instant, Frame<Bytes>),
    Failed(Status),
    End(Instant),
}

impl Network {
    pub(crate) fn new(seed: u64, chronicle: Chronicle) -> Network {
        let links = Links {
            rng: Rng::of(seed, "network"),
            hosts: BTreeMap::new(),
            cuts: BTreeMap::new(),
            slow_ms: 0,
            slow_lines: BTreeMap::new(),
            transfer: Duration::ZERO,
            bandwidth: Bandwidth::default(),
            sites: Default::default(),
            resets: 0,
            lost: None,
            trace: BufWriter::with_capacity(TRACED_TOGETHER, blake3::Hasher::new()),
            calls: 0,
            origin: Instant::now(),
        };
        let weather = watch::Sender::new(0);
        Network { shared: Arc::new(Shared { links: Mutex::new(links), weather, chronicle }) }
    }

    /// Lets a process answer at its address.
    pub(crate) fn join(&self, address: String, routes: Routes, group: Group) {
        let routes = Arc::new(LazyLock::new(Box::new(|| routes.prepare()) as Box<_>));
        self.links().hosts.insert(address, Host { routes, group });
    }

    /// Lets a process answer HTTP. Its router is built on the first request, which many never get.
    pub(crate) fn join_later(&self, address: String, peer: &Arc<Peer>, group: Group) {
        let peer = Arc::downgrade(peer);
        let build = move || peer.upgrade().map(|it| it.http_routes().prepare()).unwrap_or_default();
        let routes = Arc::new(LazyLock::new(Box::new(build) as Box<_>));
        self.links().hosts.insert(address, Host { routes, group });
    }

    /// Places addresses in sites, between which every frame takes longer.
    pub(crate) fn spread(&self, sites: BTreeMap<String, Site>, latency: Duration) {
        self.links().sites = (sites, latency);
    }

    /// Whether a process answers at an address.
    pub(crate) fn has(&self, address: &str) -> bool {
        self.links().hosts.contains_key(address)
    }

    /// Lets nobody answer at an address any more.
    pub(crate) fn leave(&self, address: &str) {
        self.links().hosts.remove(address);
        self.change();
    }

    /// Lets no frame pass from one address to another, but for those that are nearly there.
    pub(crate) fn cut(&self, from: &str, to: &str, how: Cut) {
        *self.links().cuts.entry((from.to_owned(), to.to_owned(), how)).or_default() += 1;
        self.change();
    }

    /// Lets frames pass again.
    pub(crate) fn mend(&self, from: &str, to: &str, how: Cut) {
        self.links().mend((from.to_owned(), to.to_owned(), how));
        self.change();
    }

    /// Makes every frame take up to so much longer.
    pub(crate) fn slow(&self, by_ms: u64) {
        self.links().slow_ms = by_ms;
    }

    /// Makes every round trip between one node and the others take so much longer.
    pub(crate) fn slow_line(&self, address: String, by_ms: u64) {
        self.links().slow_lines.insert(address, Duration::from_millis(by_ms / 2));
    }

    /// Makes each piece of a model file take so long, as if the file were large.
    pub(crate) fn slow_transfers(&self, by_ms: u64) {
        self.links().transfer = Duration::from_millis(by_ms);
    }

    /// Sets the bandwidth of each link between two nodes.
    pub(crate) fn set_bandwidth(&self, bytes_per_s: Option<NonZeroU64>) {
        self.links().bandwidth.bytes_per_s = bytes_per_s;
    }

    /// Breaks off so many calls in a hundred.
    pub(crate) fn reset(&self, percent: u64) {
        self.links().resets = percent;
    }

    /// Breaks off all calls whose path ends so.
    pub(crate) fn lose(&self, path: Option<&'static str>) {
        self.links().lost = path;
    }

    /// Notes something for people.
    pub(crate) fn tell(&self, event: Event) {
        self.shared.chronicle.note(event);
    }

    /// Notes something in the trace.
    pub(crate) fn note(&self, what: &str) {
        self.links().note(format_args!("{what}"));
    }

    /// Returns the digest of all that went over the network, and how many calls there were.
    pub(crate) fn trace(&self) -> (String, u64) {
        let mut links = self.links();
        links.trace.flush().expect(TAKES_ALL);
        (links.trace.get_ref().finalize().to_hex().to_string(), links.calls)
    }

    /// Makes a line from one address to another.
    pub(crate) fn line(&self, from: &str, to: &str) -> Line {
        let (network, from, to) = (self.clone(), from.to_owned(), to.to_owned());
        Line::new(service_fn(move |request: http::Request<Body>| {
            let (network, from, to) = (network.clone(), from.clone(), to.clone());
            async move { network.call(&from, &to, request).await.map_err(LineError::new) }
        }))
    }

    async fn call(
        &self,
        from: &str,
        to: &str,
        request: http::Request<Body>,
    ) -> Result<http::Response<Body>, Status> {
        let (head, body) = request.into_parts();
        let sent = Sent::of(body);
        let (at, fate) = {
            let mut links = self.links();
            links.calls += 1;
            links.note(format_args!("{from} {to} {} {}", head.uri.path(), sent.bytes()));
            let is_piece = head.uri.path().ends_with("Files/GetPiece");
            let sent_at = Instant::now() + if is_piece { links.transfer } else { Duration::ZERO };
            (sent_at + links.delay() + links.distance(from, to), links.fate(head.uri.path()))
        };
        let body = self.carried((from, to), sent, at, |carrying| drop(tasks::spawn(carrying)));
        sleep_until(at).await;
        if fate == Fate::Lost {
            return Err(reset());
        }
        self.passable(from, to, CONNECT).await?;
        let host = self.links().hosts.get(to).cloned();
        let Host { routes, group } = host.ok_or_else(refused)?;
        let mut routes = Routes::clone(&routes);
        let uri = head.uri.clone();
        let body = self.links().bandwidth.limit((from, to), uri.path(), body);
        let request = http::Request::from_parts(head, body);
        // The answer is read where it is made, so that it ends with its process.
        let answering = group.spawn(async move {
            let response = routes.call(request).await.unwrap_or_else(|never| match never {});
            let (head, body) = response.into_parts();
            (head, Sent::of(body))
        });
        let answered = AbortOnDropHandle::new(answering).await;
        let (head, sent) = answered.map_err(|_| reset())?;
        let at = {
            let mut links = self.links();
            links.note(format_args!("{to} {from} {}", sent.bytes()));
            Instant::now() + links.delay() + links.distance(to, from)
        };
        let body = self.carried((to, from), sent, at, |carrying| drop(group.spawn(carrying)));
        sleep_until(at).await;
        if fate == Fate::Unanswered {
            return Err(reset());
        }
        self.passable(to, from, RESET).await?;
        let body = self.links().bandwidth.limit((to, from), uri.path(), body);
        Ok(http::Response::from_parts(head, body))
    }

    /// Waits until frames may pass.
    async fn passable(&self, from: &str, to: &str, patience: Duration) -> Result<(), Status> {
        if self.links().cuts.is_empty() {
            return Ok(());
        }
        let mut weather = self.shared.weather.subscribe();
        let [silent, refusing] =
            [Cut::Silent, Cut::Refusing].map(|how| (from.to_owned(), to.to_owned(), how));
        let is_known = weather.wait_for(|_| {
            let cuts = &self.links().cuts;
            cuts.contains_key(&refusing) || !cuts.contains_key(&silent)
        });
        match timeout(patience, is_known).await {
            Ok(_) if self.links().cuts.contains_key(&refusing) => Err(refused()),
            Ok(_) => Ok(()),
            Err(_) => Err(reset()),
        }
    }

    /// Makes the body that arrives: what was sent with its head comes with it, at a moment, and the rest behind.
    fn carried(
        &self,
        (from, to): (&str, &str),
        Sent { first, rest }: Sent,
        at: Instant,
        spawn: impl FnOnce(BoxFuture<'static, ()>),
    ) -> Body {
        let first = stream::iter(first);
        let Some(rest) = rest else { return Body::new(StreamBody::new(first)) };
        let (parts, carried) = mpsc::unbounded_channel();
        let link = (from.to_owned(), to.to_owned());
        spawn(Box::pin(self.clone().carry(rest, (at, link.clone()), parts)));
        let rest = self.clone().arriving(link, carried);
        Body::new(StreamBody::new(first.chain(rest)))
    }

    /// Takes frames from their maker and dates them. What is sent in one moment travels together.
    async fn carry(
        self,
        mut body: Body,
        (mut last, (from, to)): (Instant, (String, String)),
        parts: mpsc::UnboundedSender<Part>,
    ) {
        let mut sent = Instant::now();
        loop {
            let frame = tokio::select! {
                biased;
                () = parts.closed() => return,
                frame = body.frame() => frame,
            };
            if Instant::now() > sent {
                sent = Instant::now();
                let mut links = self.links();
                last = last.max(sent + links.distance(&from, &to) + links.delay());
            }
            let (part, is_last) = match frame {
                Some(Ok(frame)) => (Part::Frame(last, frame), false),
                Some(Err(status)) => (Part::Failed(status), true),
                None => (Part::End(last), true),
            };
            if parts.send(part).is_err() || is_last {
                return;
            }
        }
    }

    fn arriving(
        self,
        link: (String, String),
        parts: mpsc::UnboundedReceiver<Part>,
    ) -> BoxStream<'static, Result<Frame<Bytes>, Status>> {
        Box::pin(stream::unfold(Some((self, link, parts)), |arriving| async move {
            let (network, link, mut parts) = arriving?;
            let frame = network.arrive(&link, parts.recv().await).await?;
            let goes_on = frame.is_ok();
            Some((frame, goes_on.then_some((network, link, parts))))
        }))
    }

    async fn arrive(
        &self,
        (from, to): &(String, String),
        part: Option<Part>,
    ) -> Option<Result<Frame<Bytes>, Status>> {
        let at = match &part {
            Some(Part::Frame(at, _) | Part::End(at)) => *at,
            Some(Part::Failed(_)) | None => Instant::now(),
        };
        sleep_until(at).await;
        if let Err(broken) = self.passable(from, to, RESET).await {
            return Some(Err(broken));
        }
        match part {
            Some(Part::Frame(_, frame)) => {
                let bytes = frame.data_ref().map_or(0, Bytes::len);
                self.links().note(format_args!("{from} {to} {bytes}"));
                Some(Ok(frame))
            }
            Some(Part::Failed(status)) => Some(Err(status)),
            Some(Part::End(_)) => None,
            // Its maker died.
            None => Some(Err(reset())),
        }
    }

    fn change(&self) {
        self.shared.weather.send_modify(|count| *count += 1);
    }

    fn links(&self) -> MutexGuard<'_, Links> {
        self.shared.links.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Links {
    fn mend(&mut self, link: (String, String, Cut)) {
        let count = self.cuts.get_mut(&link).expect("whoever mends a link has cut it");
        *count -= 1;
        if *count == 0 {
            self.cuts.remove(&link);
        }
    }

    fn fate(&mut self, path: &str) -> Fate {
        if self.lost.is_some_and(|lost| path.ends_with(lost)) {
            return Fate::Lost;
        }
        match self.resets {
            0 => Fate::Answered,
            percent if self.rng.chance(percent) => {
                if self.rng.chance(50) {
                    Fate::Lost
                } else {
                    Fate::Unanswered
                }
            }
            _ => Fate::Answered,
        }
    }

    fn distance(&self, from: &str, to: &str) -> Duration {
        let (sites, latency) = &self.sites;
        let is_far = sites.get(from).zip(sites.get(to)).is_some_and(|(from, to)| from != to);
        let is_of_nodes = from != to && [from, to].iter().all(|end| self.hosts.contains_key(*end));
        let lines = [from, to].into_iter().filter_map(|end| self.slow_lines.get(end));
        let slow = if is_of_nodes { lines.sum() } else { Duration::ZERO };
        slow + if is_far { *latency } else { Duration::ZERO }
    }

    fn delay(&mut self) -> Duration {
        let slow_ms = self.slow_ms;
        let slow_us = if slow_ms > 0 { 1_000 * self.rng.below(slow_ms) } else { 0 };
        Duration::from_micros(slow_us + self.rng.between(50..=1_500))
    }

    fn note(&mut self, what: fmt::Arguments) {
        let at = self.origin.elapsed().as_micros();
        writeln!(self.trace, "{at} {what}").expect(TAKES_ALL);
    }
}

fn reset() -> Status {
    Status::unavailable("connection reset")
}

/// What a machine answers on which nobody listens.
fn refused() -> Status {
    let mut status = Status::unavailable("tcp connect error");
    status.set_source(Arc::new(io::Error::from(io::ErrorKind::ConnectionRefused)));
    status
}

/// One host's way to all others.
pub(crate) struct SimulatedDial {
    pub(crate) network: Network,
    pub(crate) from: String,
}

impl Dial for SimulatedDial {
    fn line(&self, address: &str, _purpose: Purpose) -> Result<Line, DialError> {
        assert!(!address.starts_with(WORKER_SCHEME), "{} dials the worker {address}", self.from);
        Ok(self.network.line(&self.from, address))
    }
}
