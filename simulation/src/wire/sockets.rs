//! Sockets of the simulated machines, and a trace of every byte that goes over them.
//!
//! Owns the way from a host's name to a connection, for dialling and for listening; must not know what is said over it.

use super::links::number;
use super::troubles::Troubles;
use crate::cluster::Since;
use crate::cluster::clients::Reach;
use crate::cluster::hardware::address;
use atelier_client::{ConnectError, Line, Options};
use atelier_net::system::TonicDial;
use atelier_ports::{Dial, DialError, Purpose};
use futures_util::stream::{self, Stream};
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::server::{Connected, TcpConnectInfo};
use turmoil::net::{TcpListener, TcpStream};

/// Where every peer listens.
const LISTEN: &str = "0.0.0.0:7861";

/// Digest of all that happens, with its moment. Clones write the same one.
#[derive(Clone)]
pub(super) struct Trace {
    since: Since,
    written: Arc<Mutex<Written>>,
}

struct Written {
    hasher: blake3::Hasher,
    calls: u64,
}

impl Trace {
    pub(super) fn new(since: Since) -> Trace {
        let written = Written { hasher: blake3::Hasher::new(), calls: 0 };
        Trace { since, written: Arc::new(Mutex::new(written)) }
    }

    pub(super) fn note(&self, what: &str) {
        self.bytes(what, &[]);
    }

    /// Notes a call that has reached a peer.
    pub(super) fn call(&self, what: &str) {
        self.written().calls += 1;
        self.note(what);
    }

    fn bytes(&self, what: &str, bytes: &[u8]) {
        let at = (self.since)().as_micros();
        let mut written = self.written();
        written.hasher.update(format!("{at} {what} {}\n", bytes.len()).as_bytes()).update(bytes);
    }

    /// Returns the digest, and how many calls there were.
    pub(super) fn end(&self) -> (String, u64) {
        let written = self.written();
        (written.hasher.finalize().to_hex().to_string(), written.calls)
    }

    fn written(&self) -> MutexGuard<'_, Written> {
        self.written.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// One end of a connection.
pub(super) struct Socket {
    stream: TcpStream,
    ends: String,
    // From whom to whom, where it was dialled.
    link: Option<(u64, u64)>,
    trace: Trace,
    troubles: Troubles,
}

impl Socket {
    fn new(stream: TcpStream, link: Option<(u64, u64)>, sockets: &Sockets) -> io::Result<Socket> {
        let (trace, troubles) = (sockets.trace.clone(), sockets.troubles.clone());
        let ends = format!("{} {}", stream.local_addr()?, stream.peer_addr()?);
        trace.note(&format!("{ends} opens"));
        Ok(Socket { stream, ends, link, trace, troubles })
    }

    /// Breaks the connection, where a firewall has come between its ends.
    fn check(&self) -> io::Result<()> {
        match self.link {
            Some(link) if self.troubles.refuses(link) => Err(self.broken()),
            _ => Ok(()),
        }
    }

    fn broken(&self) -> io::Error {
        self.trace.note(&format!("{} breaks", self.ends));
        io::ErrorKind::ConnectionReset.into()
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check()?;
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(context, buffer);
        if read.is_ready() {
            self.trace.note(&format!("{} reads {}", self.ends, buffer.filled().len() - before));
        }
        read
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.check()?;
        if self.troubles.breaks() {
            return Poll::Ready(Err(self.broken()));
        }
        let written = Pin::new(&mut self.stream).poll_write(context, bytes);
        if let Poll::Ready(Ok(count)) = &written {
            self.trace.bytes(&self.ends, &bytes[..*count]);
        }
        written
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

impl Connected for Socket {
    type ConnectInfo = TcpConnectInfo;

    fn connect_info(&self) -> TcpConnectInfo {
        let (local, remote) = (self.stream.local_addr(), self.stream.peer_addr());
        TcpConnectInfo { local_addr: local.ok(), remote_addr: remote.ok() }
    }
}

/// The way from a host to all others. It works on the host where it is used.
#[derive(Clone)]
pub(super) struct Sockets {
    pub(super) host: u64,
    pub(super) trace: Trace,
    pub(super) troubles: Troubles,
}

impl Sockets {
    fn connect(
        &self,
    ) -> impl Fn(String) -> Pin<Box<dyn Future<Output = io::Result<Socket>> + Send>> + Send + 'static
    {
        let sockets = self.clone();
        move |to: String| {
            let (sockets, link) = (sockets.clone(), (sockets.host, number(&to)));
            Box::pin(async move {
                if sockets.troubles.refuses(link) {
                    return Err(io::ErrorKind::ConnectionRefused.into());
                }
                Socket::new(TcpStream::connect(to).await?, Some(link), &sockets)
            })
        }
    }

    /// Listens, and hands over whoever connects.
    pub(super) async fn incoming(
        &self,
    ) -> io::Result<impl Stream<Item = io::Result<Socket>> + Send + 'static> {
        let listening = (TcpListener::bind(LISTEN).await?, self.clone());
        Ok(stream::unfold(listening, |(listener, sockets)| async move {
            let accepted = listener.accept().await;
            let socket = accepted.and_then(|(stream, _)| Socket::new(stream, None, &sockets));
            Some((socket, (listener, sockets)))
        }))
    }
}

impl Reach for Sockets {
    fn address(&self, peer: u64) -> String {
        address(peer)
    }

    fn line(&self, _from: &str, to: &str) -> Result<Line, ConnectError> {
        Options::default().line_over(to, self.connect())
    }
}

impl Dial for Sockets {
    fn line(&self, address: &str, _purpose: Purpose) -> Result<Line, DialError> {
        TonicDial::line_over(address, self.connect())
    }
}
