//! Accepts HTTP connections, and limits their number and idle time.
//!
//! ```text
//!   accept ──► quiet ──► a call, its answer, read ──► quiet …
//!                └── gives way where there are too many; ends where no call comes
//! ```
//!
//! Owns sockets and their bounds. It must not know paths or dialects: whatever is asked goes to the router.

use super::CALLS_MAX;
use atelier_api::limits::guarded_body::Held;
use atelier_net::tls::{Port, Tls};
use atelier_ports::tasks;
use axum::Router;
use axum::body::Body;
use axum::extract::ConnectInfo;
use axum::http::StatusCode;
use axum::response::Response;
use futures_util::future::BoxFuture;
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1::Builder;
use hyper::service::service_fn;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::{TokioIo, TokioTimer};
use socket2::{SockRef, TcpKeepalive};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;

/// Connections at a time. Filled by clients that connect and ask nothing, or slowly; at the brim the one that has
/// asked nothing for longest is closed, so that a probe is always let in.
const CONNECTIONS_MAX: usize = 4_096;
/// Were calls able to fill it, nobody would be there to give way.
const _: () = assert!(CONNECTIONS_MAX > 3 * CALLS_MAX);
/// For the head of a call to arrive, counted from the connection or the call before; then the connection is closed, and
/// who had begun one is told so.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// For a client to acknowledge, or to take, a byte that was sent; then its connection is closed: its machine is gone, or
/// it reads nothing.
const STALL_MAX: Duration = Duration::from_secs(60);
/// After so much silence on both sides the client's machine is asked for a sign of life, then as often again.
const KEEP_ALIVE: Duration = Duration::from_secs(15);
/// Bytes of a connection's buffer, for reading and for writing. A head that does not fit is refused with 431 alone; one
/// that does, and is too long, is told what is wrong (`HEAD_BYTES_MAX`).
const BUFFER_BYTES_MAX: usize = 128 * 1024;
/// For a client that still sends to hear its refusal: closed at once, its machine may throw away what it was told.
const FAREWELL_MAX: Duration = Duration::from_secs(5);
/// Bytes of what it still sends that are thrown away at a time.
const UNREAD_BYTES: usize = 64 * 1024;
/// Before the next try, where the system has no place for another connection.
const ACCEPT_AGAIN: Duration = Duration::from_millis(100);

/// What is told to a client whose head does not come.
const TOO_SLOW: &str = "{\"error\":{\"code\":\"timeout\",\"message\":\"the request headers did not arrive in time; \
                        send them without pausing\"}}";

/// The bounds; tests have smaller ones.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    connections: usize,
    silence: Duration,
    stall: Duration,
}

impl Default for Bounds {
    fn default() -> Bounds {
        Bounds { connections: CONNECTIONS_MAX, silence: SILENCE_MAX, stall: STALL_MAX }
    }
}

#[cfg(test)]
impl Bounds {
    pub(crate) fn with_connections(connections: usize) -> Bounds {
        Bounds { connections, ..Bounds::default() }
    }
}

/// The connections on which nothing is asked, the longest quiet first.
#[derive(Default)]
pub struct Quiet {
    connections: Mutex<(u64, BTreeMap<u64, CancellationToken>)>,
}

/// One connection among them.
pub struct Seat {
    quiet: Arc<Quiet>,
    /// Its number while it is quiet.
    number: Mutex<Option<u64>>,
    /// Cancelled when it has to give way.
    pub leave: CancellationToken,
}

/// A call on a connection, until its answer was read.
struct Call(Arc<Seat>);

/// Told with each call: closes its connection.
#[derive(Clone)]
pub(super) struct Leave(pub(super) CancellationToken);

impl Quiet {
    fn lock(&self) -> MutexGuard<'_, (u64, BTreeMap<u64, CancellationToken>)> {
        self.connections.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Closes the connection that has been quiet for longest; says whether there was one.
    pub fn make_room(&self) -> bool {
        let longest = self.lock().1.pop_first();
        longest.inspect(|(_, leave)| leave.cancel()).is_some()
    }
}

impl Seat {
    /// Creates the slot of a new connection.
    pub fn new(quiet: Arc<Quiet>) -> Arc<Seat> {
        let seat = Seat { quiet, number: Mutex::new(None), leave: CancellationToken::new() };
        seat.rest();
        Arc::new(seat)
    }

    fn number(&self) -> MutexGuard<'_, Option<u64>> {
        self.number.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn rest(&self) {
        let mut quiet = self.quiet.lock();
        quiet.0 += 1;
        let number = quiet.0;
        quiet.1.insert(number, self.leave.clone());
        *self.number() = Some(number);
    }

    /// Something is asked on it.
    pub fn rise(&self) {
        let mut quiet = self.quiet.lock();
        if let Some(number) = self.number().take() {
            quiet.1.remove(&number);
        }
    }
}

#[cfg(any(test, feature = "testing"))]
impl Seat {
    /// Returns the connection's idle timer.
    pub fn quiet_of_tests(&self) -> Arc<Quiet> {
        self.quiet.clone()
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        self.rise();
    }
}

impl Call {
    fn new(seat: Arc<Seat>) -> Call {
        seat.rise();
        Call(seat)
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.0.rest();
    }
}

/// Serves a listener until `stop`, then ends those who ask nothing and waits for the others.
///
/// # Cancel safety
/// Whatever is open when it is dropped is cut off.
pub async fn serve(
    router: Router,
    listener: TcpListener,
    tls: Option<Arc<Tls>>,
    stop: CancellationToken,
    bounds: Bounds,
) {
    let (quiet, mut open) = (Arc::new(Quiet::default()), JoinSet::new());
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            Some(_) = open.join_next() => continue,
            () = stop.cancelled() => break,
        };
        match accepted {
            Ok((socket, address)) => {
                while open.try_join_next().is_some() {}
                // Without room the client is hung up on; it may ask another peer.
                if open.len() >= bounds.connections && !quiet.make_room() {
                    continue;
                }
                let connection = Connection {
                    router: router.clone(),
                    address,
                    seat: Seat::new(quiet.clone()),
                    tls: tls.clone(),
                    stop: stop.clone(),
                    bounds,
                };
                open.spawn(tasks::joined(connection.serve(socket)));
            }
            Err(error) if is_of_one_client(&error) => {}
            Err(error) => {
                tracing::warn!(%error, "no HTTP connection can be accepted; the quietest gives way");
                quiet.make_room();
                tokio::time::sleep(ACCEPT_AGAIN).await;
            }
        }
    }
    drop(listener);
    while open.join_next().await.is_some() {}
}

/// Whether a client had left before it was let in.
fn is_of_one_client(error: &io::Error) -> bool {
    use io::ErrorKind::{ConnectionAborted, ConnectionRefused, ConnectionReset};
    matches!(error.kind(), ConnectionAborted | ConnectionRefused | ConnectionReset)
}

struct Connection {
    router: Router,
    address: SocketAddr,
    seat: Arc<Seat>,
    tls: Option<Arc<Tls>>,
    stop: CancellationToken,
    bounds: Bounds,
}

impl Connection {
    async fn serve(self, socket: TcpStream) {
        if let Err(error) = self.prepare(&socket) {
            tracing::debug!(%error, "a connection ended before it began");
            return;
        }
        let Some(tls) = self.tls.clone() else { return self.converse(socket).await };
        // Who does not come to an end with it is as quiet as one who asks nothing.
        let accepted = tokio::select! {
            accepted = tls.accept(Port::Http, socket) => accepted,
            () = self.seat.leave.cancelled() => return,
            () = self.stop.cancelled() => return,
        };
        match accepted {
            Ok(stream) => self.converse(stream).await,
            Err(error) => tracing::debug!(%error, address = %self.address, "no TLS with a client"),
        }
    }

    async fn converse<S: AsyncRead + AsyncWrite + Send + Unpin + 'static>(self, stream: S) {
        let Connection { router, address, seat, tls, stop, bounds } = self;
        let leave = seat.leave.clone();
        let unused = UnusedUpgrade::default();
        let answer = Answer { router, address, secure: tls.is_some(), unused: unused.clone() };
        let service = service_fn(move |request| answer.to(&seat, request));
        let mut server = Builder::new();
        server.timer(TokioTimer::new()).header_read_timeout(bounds.silence);
        server.max_buf_size(BUFFER_BYTES_MAX);
        let mut http = server.serve_connection(TokioIo::new(stream), service).with_upgrades();
        let mut leaving = false;
        let ended = loop {
            tokio::select! {
                ended = &mut http => break ended,
                () = leave.cancelled() => return,
                () = stop.cancelled(), if !leaving => {
                    leaving = true;
                    Pin::new(&mut http).graceful_shutdown();
                }
            }
        };
        let Some(parts) = http.into_parts() else { return upgraded(unused, leave, stop).await };
        // Its seat went with the service: what follows is short, and nobody's call.
        drop(parts.service);
        let begun = !parts.read_buf.is_empty();
        let was_slow = begun && ended.is_err_and(|error| error.is_timeout());
        farewell(parts.io.into_inner(), was_slow).await;
    }

    fn prepare(&self, socket: &TcpStream) -> io::Result<()> {
        // An event that is told must not wait for the one after it.
        socket.set_nodelay(true)?;
        let socket = SockRef::from(socket);
        let alive = TcpKeepalive::new().with_time(KEEP_ALIVE).with_interval(KEEP_ALIVE);
        socket.set_tcp_keepalive(&alive)?;
        socket.set_tcp_user_timeout(Some(self.bounds.stall))
    }
}

/// The upgrade that a request has offered, unless its response has accepted it.
#[derive(Clone, Default)]
struct UnusedUpgrade(Arc<Mutex<Option<OnUpgrade>>>);

impl UnusedUpgrade {
    fn replace(&self, upgrade: Option<OnUpgrade>) -> Option<OnUpgrade> {
        std::mem::replace(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner), upgrade)
    }
}

/// Keeps a connection counted while a WebSocket's task has it. Each ends the other through `leave`.
async fn upgraded(unused: UnusedUpgrade, leave: CancellationToken, stop: CancellationToken) {
    // hyper also hands over a connection that ends after an offer, such as Java's of HTTP/2.
    if let Some(upgrade) = unused.replace(None) {
        if let Ok(socket) = upgrade.await {
            farewell(TokioIo::new(socket), false).await;
        }
        return;
    }
    let _closes = leave.clone().drop_guard();
    let stopped = async {
        stop.cancelled().await;
        tokio::time::sleep(FAREWELL_MAX).await;
    };
    leave.run_until_cancelled(stopped).await;
}

/// Who answers, and what it is told of the connection.
struct Answer {
    router: Router,
    address: SocketAddr,
    secure: bool,
    unused: UnusedUpgrade,
}

impl Answer {
    fn to(
        &self,
        seat: &Arc<Seat>,
        request: Request<Incoming>,
    ) -> BoxFuture<'static, Result<Response, Infallible>> {
        let call = Call::new(seat.clone());
        let mut request = request.map(Body::new);
        request.extensions_mut().insert(ConnectInfo(self.address));
        request.extensions_mut().insert(Leave(seat.leave.clone()));
        if self.secure {
            request.extensions_mut().insert(crate::forwarded::OverTls);
        }
        let unused = self.unused.clone();
        if let Some(offer) = request.extensions().get::<OnUpgrade>() {
            unused.replace(Some(offer.clone()));
        }
        let answered = self.router.clone().oneshot(request);
        Box::pin(async move {
            let response = answered.await?;
            if response.status() == StatusCode::SWITCHING_PROTOCOLS {
                unused.replace(None);
            }
            Ok(response.map(|body| Held::body(body, call)))
        })
    }
}

/// Closes a connection so that its client hears what it was told, though it may still be sending.
async fn farewell(mut socket: impl AsyncRead + AsyncWrite + Unpin, was_slow: bool) {
    let last = async {
        if was_slow {
            let head = "HTTP/1.1 408 Request Timeout\r\ncontent-type: application/json\r\nconnection: close";
            let answer = format!("{head}\r\ncontent-length: {}\r\n\r\n{TOO_SLOW}", TOO_SLOW.len());
            socket.write_all(answer.as_bytes()).await?;
        }
        socket.shutdown().await?;
        let mut unread = vec![0; UNREAD_BYTES];
        while socket.read(&mut unread).await? > 0 {}
        io::Result::Ok(())
    };
    // Whoever is gone already hears nothing, and needs not.
    let _ = tokio::time::timeout(FAREWELL_MAX, last).await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::Extension;
    use axum::routing::{get, post};
    use tokio::net::TcpSocket;

    /// For what should happen at once; generous, since the machine may be busy.
    const SOON: Duration = Duration::from_secs(60);
    const SHORT: Duration = Duration::from_millis(300);
    /// More than the buffers of two sockets hold.
    const LONG_BYTES: usize = 32 * 1024 * 1024;

    struct Served {
        address: SocketAddr,
        /// Kept by each answer of `/long` until it was read.
        kept: Arc<()>,
        _task: JoinSet<()>,
    }

    async fn leaves(Extension(leave): Extension<Leave>) {
        leave.0.cancel();
        std::future::pending::<()>().await;
    }

    async fn served(bounds: Bounds) -> Served {
        let kept = Arc::new(());
        let long = kept.clone();
        let router = Router::new()
            .route("/", get(|| async { "here" }))
            .route("/never", get(std::future::pending::<()>))
            .route("/leave", get(leaves))
            .route("/refused", post(|| async { (StatusCode::FORBIDDEN, "no") }))
            .route("/long", get(async move || Held::body(Body::from(vec![7; LONG_BYTES]), long)));
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("it is bound");
        let mut task = JoinSet::new();
        task.spawn(serve(router, listener, None, CancellationToken::new(), bounds));
        Served { address, kept, _task: task }
    }

    impl Served {
        async fn says(&self, text: &str) -> TcpStream {
            let mut socket = TcpStream::connect(self.address).await.expect("it listens");
            socket.write_all(text.as_bytes()).await.expect("sent");
            socket
        }
    }

    async fn heard(mut socket: TcpStream) -> String {
        let mut text = String::new();
        let read = tokio::time::timeout(SOON, socket.read_to_string(&mut text)).await;
        read.expect("it ends").expect("it is not broken off");
        text
    }

    #[tokio::test]
    async fn who_begins_a_head_and_does_not_end_it_is_told_so() {
        let served = served(Bounds { silence: SHORT, ..Bounds::default() }).await;
        let (begun, silent) = (served.says("GET / HTTP/1.1\r\nHo").await, served.says("").await);
        assert!(heard(begun).await.starts_with("HTTP/1.1 408 "));
        assert_eq!(heard(silent).await, "");
    }

    #[tokio::test]
    async fn the_quietest_gives_way_and_never_a_call() {
        let served = served(Bounds { connections: 2, ..Bounds::default() }).await;
        let mut waits = served.says("GET /never HTTP/1.1\r\nHost: a\r\n\r\n").await;
        let silent = served.says("").await;
        for _ in 0..3 {
            let told = heard(served.says("GET / HTTP/1.0\r\n\r\n").await).await;
            assert!(told.ends_with("here"), "{told:?}");
        }
        assert_eq!(heard(silent).await, "");
        let ended = tokio::time::timeout(SHORT, waits.read(&mut [0])).await;
        assert!(ended.is_err(), "a call goes on: {ended:?}");
    }

    #[tokio::test]
    async fn a_call_that_has_to_leave_is_broken_off() {
        let served = served(Bounds::default()).await;
        assert_eq!(heard(served.says("GET /leave HTTP/1.1\r\nHost: a\r\n\r\n").await).await, "");
    }

    #[tokio::test]
    async fn a_refusal_is_heard_by_a_client_that_still_sends() {
        let served = served(Bounds::default()).await;
        for offer in ["", "Connection: Upgrade\r\nUpgrade: h2c\r\n"] {
            let head = format!("POST /refused HTTP/1.1\r\nHost: a\r\n{offer}");
            let head = format!("{head}Content-Length: {LONG_BYTES}\r\n\r\n");
            let mut socket = served.says(&head).await;
            socket.write_all(&vec![7; LONG_BYTES]).await.expect("all of it is taken");
            assert!(heard(socket).await.starts_with("HTTP/1.1 403 "));
        }
    }

    #[tokio::test]
    async fn who_reads_nothing_of_an_answer_is_let_go() {
        let served = served(Bounds { stall: SHORT, ..Bounds::default() }).await;
        let socket = TcpSocket::new_v4().expect("a socket");
        socket.set_recv_buffer_size(4_096).expect("a small one");
        let mut socket = socket.connect(served.address).await.expect("it listens");
        socket.write_all(b"GET /long HTTP/1.1\r\nHost: a\r\n\r\n").await.expect("sent");
        socket.read_exact(&mut [0; 64]).await.expect("it begins");
        assert_eq!(Arc::strong_count(&served.kept), 3, "it is kept while it is read");
        let let_go = async {
            while Arc::strong_count(&served.kept) > 2 {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(SOON, let_go).await.expect("what it kept is given back");
    }
}
