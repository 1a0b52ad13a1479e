//! How an ephemeral worker connects to a node: across the internet, and perhaps through a proxy.
//!
//! ```text
//!   TCP ──► the proxy's CONNECT, if any ──► TLS, by `Trust` ──► HTTP/2
//! ```

mod proxy;

pub use proxy::{Proxy, ProxyError};

use crate::dns::Resolver;
use crate::system::unbounded_endpoint;
use crate::tcp::{self, first_success, within};
use crate::tls::{Tls, TlsError, TlsFiles, pinned, read_authorities};
use atelier_ports::{Dial, DialError, Line, Purpose};
use atelier_proto::line;
use futures_util::FutureExt;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncBufReadExt;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::{AlertDescription, CertificateError, Error, RootCertStore};
use tokio_util::either::Either;

/// The longest time for each of TCP, the proxy's reply and TLS.
const STEP_MAX: Duration = Duration::from_secs(10);
/// A proxy that takes longer is raced against a direct connection.
const PROXY_HEAD_START: Duration = Duration::from_secs(3);
/// How long a node may take to reject the worker's side of the handshake.
const REJECTION_MAX: Duration = Duration::from_secs(2);
/// A connection with open requests is pinged after this long without a response.
const PING_AFTER: Duration = Duration::from_secs(30);
/// Long, because on a slow uplink the ping waits behind whatever the socket has buffered.
const PING_TIMEOUT: Duration = Duration::from_secs(60);

/// How a worker recognises the nodes of its cluster.
#[derive(Clone)]
#[non_exhaustive]
pub enum Trust {
    /// The nodes have no TLS.
    Plain,
    /// By the fingerprints in a worker token.
    Pinned {
        /// See [`Tls::ca_sha256`].
        ca_sha256: Vec<[u8; 32]>,
        /// What a node's certificate may name instead of the dialled host.
        names: Vec<String>,
    },
    /// As a node does: by the `tls.*` files, or by the cluster token's identity.
    Node(Arc<Tls>),
}

/// A [`Dial`] for workers. A failure of TLS that a retry cannot fix has an [`io::Error`] of the kind
/// [`ErrorKind::InvalidData`] among its sources.
pub struct WorkerDial(Arc<Route>);

struct Route {
    trust: Trust,
    /// What [`Trust::Pinned`] also accepts, at the dialled host only.
    balancer_cas: Arc<RootCertStore>,
    proxy: Option<Proxy>,
}

type Stream = Either<TcpStream, TlsStream<TcpStream>>;

impl WorkerDial {
    /// Creates a dialer. If the proxy fails, it also tries to connect directly, because a machine
    /// may have a proxy only for downloads.
    pub fn new(trust: Trust, proxy: Option<Proxy>) -> WorkerDial {
        WorkerDial(Arc::new(Route { trust, balancer_cas: Arc::new(RootCertStore::empty()), proxy }))
    }

    /// As [`WorkerDial::new`]. If `files` names only CAs, a load balancer may have a certificate from them.
    ///
    /// # Errors
    /// That file cannot be read, or holds no certificate.
    pub fn with_balancer_ca(
        trust: Trust,
        proxy: Option<Proxy>,
        files: &TlsFiles,
    ) -> Result<WorkerDial, TlsError> {
        let mut roots = RootCertStore::empty();
        if !files.are_named() && !files.ca.as_os_str().is_empty() {
            roots.add_parsable_certificates(read_authorities(&files.ca)?);
        }
        Ok(WorkerDial(Arc::new(Route { trust, balancer_cas: Arc::new(roots), proxy })))
    }
}

impl Dial for WorkerDial {
    fn line(&self, address: &str, _purpose: Purpose) -> Result<Line, DialError> {
        let endpoint = unbounded_endpoint(address)?
            .http2_keep_alive_interval(PING_AFTER)
            .keep_alive_timeout(PING_TIMEOUT)
            .keep_alive_while_idle(false);
        let route = self.0.clone();
        Ok(line::over_connections(&endpoint, move |place| {
            let route = route.clone();
            async move { route.connect(&place).await }
        }))
    }
}

impl Route {
    async fn connect(&self, place: &str) -> io::Result<Stream> {
        let direct = async {
            self.secure(place, tcp::connect(Resolver::system(), place, STEP_MAX).await?).await
        };
        let Some(proxy) = self.proxy.as_ref().filter(|proxy| proxy.is_for(place)) else {
            return direct.await;
        };
        let proxied = async { self.secure(place, proxy.tunnel(place).await?).await };
        let attempts = vec![
            proxied.map(|it| labelled(it, &format!("through the proxy {proxy}"))).boxed(),
            direct.map(|it| labelled(it, "without the proxy")).boxed(),
        ];
        first_success(attempts, PROXY_HEAD_START).await.map_err(|errors| {
            let kind = tcp::kind_of(&errors, &[ErrorKind::InvalidData]);
            io::Error::new(kind, tcp::joined(&errors, "; "))
        })
    }

    async fn secure(&self, place: &str, socket: TcpStream) -> io::Result<Stream> {
        let host = tcp::host_of(place);
        let (config, name) = match &self.trust {
            Trust::Plain => return Ok(Either::Left(socket)),
            Trust::Pinned { ca_sha256, names } => {
                (pinned::config(ca_sha256, names, &self.balancer_cas), host)
            }
            Trust::Node(tls) => tls.client(host),
        };
        let name = ServerName::try_from(name.to_owned()).map_err(io::Error::other)?;
        let handshake = async {
            let mut stream = TlsConnector::from(config).connect(name, socket).await?;
            check_accepted(&mut stream).await.map(|()| stream)
        };
        match within(STEP_MAX, handshake).await {
            Ok(stream) => Ok(Either::Right(stream)),
            Err(error) => Err(self.explain(place, &error)),
        }
    }

    fn explain(&self, place: &str, error: &io::Error) -> io::Error {
        let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
        let remedy = cause.map(|cause| format!("; {}", self.remedy(cause))).unwrap_or_default();
        io::Error::new(error.kind(), format!("no TLS with {place}: {error}{remedy}"))
    }

    fn remedy(&self, error: &Error) -> &'static str {
        use CertificateError as Certificate;
        match (error, &self.trust) {
            (Error::AlertReceived(AlertDescription::NoApplicationProtocol), _) => {
                "this is the node's HTTP port; use its gRPC port, 7861 by default"
            }
            (Error::AlertReceived(AlertDescription::CertificateRequired), _) => {
                "the node requires a client certificate; set tls.client_certificate_optional = \
                 true on the nodes"
            }
            (Error::InvalidMessage(_), Trust::Pinned { .. }) => {
                "this port has no TLS; check the address, or create a new worker token"
            }
            (Error::InvalidMessage(_), _) => "the node has no TLS; join through http://",
            (
                Error::InvalidCertificate(
                    Certificate::Expired
                    | Certificate::ExpiredContext { .. }
                    | Certificate::NotValidYet
                    | Certificate::NotValidYetContext { .. },
                ),
                _,
            ) => "check this machine's clock, and the dates of the node's certificate",
            (
                Error::InvalidCertificate(
                    Certificate::NotValidForName | Certificate::NotValidForNameContext { .. },
                ),
                _,
            ) => "use an address that the certificate names, or issue it again with this name",
            (
                Error::InvalidCertificate(Certificate::UnknownIssuer | Certificate::BadSignature),
                Trust::Pinned { .. },
            ) => {
                "its certificate is not from the CA in the worker token: this is another cluster, \
                 a proxy that intercepts TLS, or the CA has changed; check the address, or create \
                 a new worker token. A load balancer that ends TLS must send ca.pem after its own \
                 certificate; if that is from another CA, set the worker's tls.ca to that CA's file"
            }
            (_, Trust::Node(tls)) => tls.general_remedy(),
            _ => "check the node's tls.certificate with `atelier doctor`",
        }
    }
}

/// Waits for the node's first bytes. In TLS 1.3 a server rejects a client only after the client has
/// finished its handshake, and HTTP/2 would report that as a closed connection.
async fn check_accepted(stream: &mut TlsStream<TcpStream>) -> io::Result<()> {
    // A node sends its settings at once, but a load balancer may wait for the client's.
    let first = tokio::time::timeout(REJECTION_MAX, stream.fill_buf()).await;
    first.map_or(Ok(()), |read| read.map(drop))
}

fn labelled<T>(result: io::Result<T>, label: &str) -> io::Result<T> {
    result.map_err(|error| io::Error::new(error.kind(), format!("{label}: {error}")))
}

#[cfg(test)]
mod tests;
