//! How patient a client is. Every bound of this library that a caller may set is here.

use std::future::Future;
use std::hash::{BuildHasher, Hasher};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use atelier_proto::line::{self, Line};
use tokio::io::{AsyncRead, AsyncWrite};

use crate::error::ConnectError;
use crate::pool;
use crate::retry::OnRepeat;

/// Timeouts, retries and connection settings. The defaults suit a cluster in one region.
#[derive(Clone, Debug)]
pub struct Options {
    /// The connection timeout. Default: 1 s; raise it on a slow network. If a submission is pending
    /// and its node does not report its status within this time, another node is tried.
    pub connect_timeout: Duration,
    /// How long one node may take to respond before another is tried. Default: 10 s, which covers
    /// an election. For a file, it limits only the time without progress.
    pub attempt_timeout: Duration,
    /// How long a request may take, including retries. Default: 30 s. It then fails with
    /// [`crate::Error::Unavailable`] or [`crate::Error::UnknownOutcome`]. The time in which a file
    /// is being transferred does not count.
    pub deadline: Duration,
    /// How long a watch may take. Default: `None`, for no limit.
    pub watch_deadline: Option<Duration>,
    /// A watch without events for this long is reopened on the next endpoint, because a partitioned
    /// node keeps the connection open but learns nothing. Default: 10 s.
    pub watch_silence: Duration,
    /// Whether watches receive previews in [`crate::Event::preview`]. Default: false. If set, keep
    /// reading each watch or drop it: unread previews fill the connection.
    pub previews: bool,
    /// The maximum number of retries after the first attempt. Default: 64. Does not apply to
    /// watches.
    pub retries_max: u32,
    /// The maximum pause before the first retry. Default: 50 ms.
    pub backoff_min: Duration,
    /// The pause doubles after each round over the endpoints, up to this. Default: 1 s.
    pub backoff_max: Duration,
    /// The interval between HTTP/2 pings, also while idle. Default: 2 s.
    pub keep_alive_interval: Duration,
    /// A node that does not respond to a ping within this time counts as dead. Default: 2 s.
    pub keep_alive_timeout: Duration,
    /// Whether the client discovers the members and the leader. It then survives the loss of the
    /// configured endpoints, and sends writes to the leader. Default: true.
    pub learn_members: bool,
    /// Whether requests go only to a node that has confirmed a leader with a quorum. Default:
    /// false. Otherwise a partitioned or removed node may serve stale reads, and holds writes until
    /// they time out. This costs one extra request each time, served from memory, so it suits
    /// operators' tools rather than services. If no endpoint confirms a leader, the error is
    /// [`crate::Error::NoLeader`] and nothing was sent. Does not apply to watches and waits.
    pub leader_confirmed: bool,
    /// Whether a node without a leader may serve reads, however stale. Use it to inspect a failing
    /// cluster. Default: false; such a node refuses, and another one is tried.
    pub stale_reads: bool,
    /// The caller's region. Requests that any node can serve go to a node with this `region` label,
    /// while one responds. `None`, the default, or a region without members means no preference.
    /// Takes effect from the second request on, and only with [`Options::learn_members`].
    pub region: Option<String>,
    /// The name that the audit log records for membership changes. Default: empty, for the caller's
    /// address.
    pub who: String,
    /// Uses TLS with every endpoint. Default: `None`, for unencrypted HTTP/2.
    pub tls: Option<Tls>,
    /// A callback before each retry, to show the user why a request is waiting. Default: none.
    /// Watches and waits report through their events instead.
    pub on_repeat: OnRepeat,
    /// The random source for back-off jitter.
    pub entropy: Entropy,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            connect_timeout: Duration::from_secs(1),
            attempt_timeout: Duration::from_secs(10),
            deadline: Duration::from_secs(30),
            watch_deadline: None,
            watch_silence: Duration::from_secs(10),
            previews: false,
            retries_max: 64,
            backoff_min: Duration::from_millis(50),
            backoff_max: Duration::from_secs(1),
            keep_alive_interval: Duration::from_secs(2),
            keep_alive_timeout: Duration::from_secs(2),
            learn_members: true,
            leader_confirmed: false,
            stale_reads: false,
            region: None,
            who: String::new(),
            tls: None,
            on_repeat: OnRepeat::default(),
            entropy: Entropy::os(),
        }
    }
}

impl Options {
    /// Creates a connection as [`Client::connect`](crate::Client::connect) does, with these
    /// timeouts and TLS settings, over a transport to `host:port` that the caller provides: a
    /// proxy, a Unix socket or a simulated network. For
    /// [`Client::with_dialer`](crate::Client::with_dialer).
    ///
    /// # Errors
    /// [`ConnectError`] if the address or the certificates are invalid.
    pub fn line_over<C, F, IO>(&self, address: &str, connect: C) -> Result<Line, ConnectError>
    where
        C: Fn(String) -> F + Send + 'static,
        F: Future<Output = io::Result<IO>> + Send + 'static,
        IO: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        Ok(line::over_connections(&pool::dialled(address, self)?, connect))
    }
}

/// The trusted CAs and the client's identity, all in PEM.
#[derive(Clone)]
pub struct Tls {
    /// The certificates of the CAs that signed the nodes' certificates.
    pub ca: Vec<u8>,
    /// The client's certificate chain and private key, for mutual TLS.
    pub identity: Option<(Vec<u8>, Vec<u8>)>,
    /// The name in the nodes' certificates; `None` for the host of each address.
    pub domain: Option<String>,
}

impl fmt::Debug for Tls {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        // A private key belongs into no log.
        out.debug_struct("Tls").field("domain", &self.domain).finish_non_exhaustive()
    }
}

/// A source of random numbers, which a simulation can replace.
#[derive(Clone)]
pub struct Entropy(Arc<dyn Fn() -> u64 + Send + Sync>);

impl Entropy {
    /// Takes numbers from a function.
    pub fn from_fn(draw: impl Fn() -> u64 + Send + Sync + 'static) -> Self {
        Self(Arc::new(draw))
    }

    /// Takes numbers from the random keys that the standard library gets from the operating system.
    pub fn os() -> Self {
        Self::from_fn(|| std::hash::RandomState::new().build_hasher().finish())
    }

    /// Returns one random number.
    pub fn draw(&self) -> u64 {
        (self.0)()
    }
}

impl fmt::Debug for Entropy {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("Entropy")
    }
}
