//! The system's implementations of the ports: clock, entropy and tonic channels.
//!
//! The store is `storage::SledStore`, the log `raft::RaftNode`. Wall time and randomness are reached from here alone.

use crate::dns::Resolver;
use crate::tcp;
use atelier_ports::{Clock, Dial, DialError, Entropy, Line, Purpose};
use atelier_proto::line;
use atelier_state::mutants::{self, Mutant};
use futures_util::future::BoxFuture;
use socket2::SockRef;
use std::fs::File;
use std::future::Future;
use std::io::{self, Read};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tonic::transport::{Endpoint, Uri};

/// The longest time for each of TCP's and TLS's handshakes; a peer further away is unreachable.
pub(crate) const CONNECT_MAX: Duration = Duration::from_secs(1);
/// A connection is asked for a sign of life this often, idle or not.
const KEEP_ALIVE_MS: u64 = 2_000;
/// A connection that gives no sign of life for this long is dropped.
const KEEP_ALIVE_TIMEOUT_MS: u64 = 2_000;
/// The same for a connection that carries files, where a ping waits behind the socket's buffer.
const BULK_KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(30);
/// A connection on which TCP delivers nothing for this long is dropped, whatever it carries.
const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(5);
/// Bytes that may be under way on one stream.
const STREAM_WINDOW_BYTES: u32 = 4 * 1024 * 1024;
/// Bytes that may be under way on one connection. Larger than a stream's, so a stream that stalls stops no other.
const CONNECTION_WINDOW_BYTES: u32 = 32 * 1024 * 1024;
/// The largest HTTP/2 frame that is accepted. The default of 16 KiB costs a model file one system call each.
const FRAME_BYTES: u32 = 256 * 1024;

/// The system's clock. Its origin is its making.
#[derive(Clone, Copy, Debug)]
pub struct SystemClock {
    origin: Instant,
}

/// The system's entropy.
#[derive(Debug)]
pub struct SystemEntropy {
    source: File,
}

/// Channels over TCP.
#[derive(Clone, Copy, Debug, Default)]
pub struct TonicDial;

impl SystemClock {
    /// Makes a clock that starts at zero.
    pub fn new() -> SystemClock {
        SystemClock { origin: Instant::now() }
    }
}

impl Default for SystemClock {
    fn default() -> SystemClock {
        SystemClock::new()
    }
}

impl Clock for SystemClock {
    fn now(&self) -> Duration {
        self.origin.elapsed()
    }

    fn wall_ms(&self) -> u64 {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        Box::pin(tokio::time::sleep(duration))
    }
}

impl SystemEntropy {
    /// Opens the system's source.
    ///
    /// # Errors
    /// When there is none; the process cannot run.
    pub fn open() -> std::io::Result<SystemEntropy> {
        Ok(SystemEntropy { source: File::open("/dev/urandom")? })
    }
}

impl Entropy for SystemEntropy {
    fn fill(&self, bytes: &mut [u8]) {
        (&self.source).read_exact(bytes).expect("/dev/urandom never ends");
    }
}

impl TonicDial {
    /// Makes a line as [`Dial::line`] does, over connections that the caller makes of `host:port`, in the place of
    /// TCP's own: for a world that has sockets of another kind. Bounds, signs of life and windows are a peer's.
    ///
    /// # Errors
    /// As [`Dial::line`].
    pub fn line_over<C, F, IO>(address: &str, connect: C) -> Result<Line, DialError>
    where
        C: Fn(String) -> F + Send + 'static,
        F: Future<Output = io::Result<IO>> + Send + 'static,
        IO: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        Ok(line::over_connections(
            &unbounded_endpoint(address)?.connect_timeout(CONNECT_MAX),
            connect,
        ))
    }
}

impl Dial for TonicDial {
    fn line(&self, address: &str, purpose: Purpose) -> Result<Line, DialError> {
        let connect = |place: String| async move { connect_to_peer(&place).await };
        Ok(line::over_connections(&endpoint_for(address, purpose)?, connect))
    }
}

pub(crate) async fn connect_to_peer(place: &str) -> io::Result<TcpStream> {
    let socket = tcp::connect(Resolver::system(), place, CONNECT_MAX).await?;
    SockRef::from(&socket).set_tcp_user_timeout(Some(UNACKNOWLEDGED_MAX))?;
    Ok(socket)
}

/// Returns a peer's HTTP/2 settings for one purpose.
pub(crate) fn endpoint_for(address: &str, purpose: Purpose) -> Result<Endpoint, DialError> {
    let endpoint = unbounded_endpoint(address)?;
    Ok(match purpose {
        Purpose::Artifact | Purpose::Model | Purpose::Snapshot => {
            endpoint.keep_alive_timeout(BULK_KEEP_ALIVE_TIMEOUT)
        }
        _ => endpoint,
    })
}

/// Returns a peer's HTTP/2 settings. They have no connection timeout, which would include DNS.
pub(crate) fn unbounded_endpoint(address: &str) -> Result<Endpoint, DialError> {
    let error = |reason: String| DialError::Address { address: address.to_owned(), reason };
    let uri: Uri =
        address.parse().map_err(|e: tonic::codegen::http::uri::InvalidUri| error(e.to_string()))?;
    if !matches!(uri.scheme_str(), Some("http")) {
        return Err(error("the scheme is not http".to_owned()));
    }
    let alive_ms = if mutants::is(Mutant::StuckConnectionKept) { 3_600_000 } else { KEEP_ALIVE_MS };
    Ok(Endpoint::from(uri)
        .http2_keep_alive_interval(Duration::from_millis(alive_ms))
        .keep_alive_timeout(Duration::from_millis(KEEP_ALIVE_TIMEOUT_MS))
        .keep_alive_while_idle(true)
        .max_frame_size(FRAME_BYTES)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES))
}
