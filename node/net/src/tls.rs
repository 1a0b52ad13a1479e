//! TLS for incoming and outgoing connections, with certificate reloading.
//!
//! ```text
//!   tls.certificate, tls.key, tls.ca ──► credentials ──┬─► connections that are accepted: HTTP, gRPC
//!      looked at again now and then                    └─► connections to other peers
//! ```
//!
//! Owns the credentials and the handshakes. It must not know what is said over a connection. One that is open keeps the
//! credentials that it began with; each new one takes the newest, so a certificate is renewed without a restart.

mod credentials;
mod defects;
mod dial;
mod files;
pub(crate) mod pinned;
mod plain;
mod token;

pub use credentials::TlsError;
pub(crate) use credentials::read_authorities;
pub use dial::TlsDial;
pub use files::TlsFiles;

pub use credentials::Ending;

use crate::tcp::host_of;
use credentials::{Configs, Credentials, Sources};
use defects::{Defect, defects};
use futures_util::{Stream, StreamExt};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use token::{TokenIdentities, TokenIdentity};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::pki_types::UnixTime;
use tokio_rustls::server::TlsStream;

/// For a client to shake hands; then its connection is closed.
const HANDSHAKE_MAX: Duration = Duration::from_secs(5);
/// Handshakes of the gRPC port at a time. Filled by clients that connect and say nothing; at the brim further ones wait,
/// at most as long as a handshake may take.
const HANDSHAKES_MAX: usize = 4_096;
/// What a TLS connection begins with: a record of the kind `handshake`. Source: RFC 8446, section 5.1.
const HANDSHAKE_RECORD: u8 = 22;

/// The cryptography of every TLS connection.
#[expect(deprecated, reason = "ring has no post-quantum key exchange")]
pub fn crypto_provider() -> CryptoProvider {
    ring::default_provider()
}

/// Sets the process's default cryptography, which reqwest needs before it builds a client.
pub fn install_crypto_provider() {
    // Fails only if a provider is installed already.
    let _ = crypto_provider().install_default();
}

/// The credentials of this peer, as new as their files.
pub struct Tls {
    files: TlsFiles,
    tokens: TokenIdentities,
    held: Mutex<Held>,
}

struct Held {
    /// `None` on a node that has only its token's identity.
    credentials: Option<Arc<Credentials>>,
    configs: Configs,
    /// Why newer files are not taken.
    refused: Option<String>,
}

/// Which of the listeners a client has come to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    /// For browsers too, which have no certificates.
    Http,
    /// For peers and clients; with an authority it asks for a certificate.
    Grpc,
}

impl Tls {
    /// Reads the files that a configuration names; `None` where it names none, and everything is plain. Blocks.
    ///
    /// # Errors
    /// [`TlsError`] when they do not fit; it names the setting to correct.
    pub fn open(files: &TlsFiles) -> Result<Option<Arc<Tls>>, TlsError> {
        Tls::open_with_tokens(files, &[])
    }

    /// As [`Tls::open`], and also accepts the ephemeral workers that know one of these cluster
    /// tokens. A node that requires client certificates does not: a token must not replace one.
    ///
    /// # Errors
    /// As [`Tls::open`].
    pub fn open_with_tokens(
        files: &TlsFiles,
        tokens: &[&str],
    ) -> Result<Option<Arc<Tls>>, TlsError> {
        if !files.are_named() {
            return Ok(None);
        }
        let is_allowed = files.client_certificate_optional || files.ca.as_os_str().is_empty();
        let tokens = identities(if is_allowed { tokens } else { &[] });
        let credentials = Arc::new(Credentials::of(Sources::read(files)?, &tokens)?);
        let configs = credentials.configs.clone();
        let held = Mutex::new(Held { credentials: Some(credentials), configs, refused: None });
        Ok(Some(Arc::new(Tls { files: files.clone(), tokens, held })))
    }

    /// Creates the TLS of an ephemeral worker without files. It presents the first token's identity,
    /// and accepts that of each. Blocks.
    ///
    /// # Panics
    /// Without a token.
    pub fn of_tokens(tokens: &[&str]) -> Arc<Tls> {
        let tokens = identities(tokens);
        let held = Held { credentials: None, configs: Configs::of_tokens(&tokens), refused: None };
        Arc::new(Tls { files: TlsFiles::default(), tokens, held: Mutex::new(held) })
    }

    /// Takes new files where there are any. Those that do not fit are told of once, and the credentials from before are
    /// kept: whoever renews them may have written one file and not yet the other. Blocks.
    pub fn renew(&self) {
        self.renew_at(None);
    }

    /// As [`Tls::renew`], for a node that advertises an address.
    ///
    /// A certificate is refused for a defect that the present one lacks. Others are tolerated: a
    /// single node may have a public certificate, and `tls.ca` only for its clients.
    pub fn renew_at(&self, address: Option<&str>) {
        let Some(held) = self.credentials() else { return };
        let (host, now) = (address.map(host_of), UnixTime::now());
        let accept = |new: Credentials| {
            let tolerated = defects(&held, host, now);
            let is_new = |it: &Defect| *it == Defect::Expired || !tolerated.contains(it);
            match defects(&new, host, now).into_iter().find(is_new) {
                Some(defect) => Err(new.fault(defect)),
                None => Ok(Some(new)),
            }
        };
        let read = Sources::read(&self.files);
        let renewed = read.and_then(|sources| match sources == held.sources {
            true => Ok(None),
            false => Credentials::of(sources, &self.tokens).and_then(accept),
        });
        let mut held = self.held();
        held.refused = match renewed {
            Ok(None) => None,
            Ok(Some(credentials)) => {
                held.configs = credentials.configs.clone();
                held.credentials = Some(Arc::new(credentials));
                tracing::info!("new certificates are shown from now on");
                None
            }
            Err(error) => {
                let refused = Some(error.to_string());
                if held.refused != refused {
                    tracing::warn!(%error, "new certificates are not taken, those from before are kept");
                }
                refused
            }
        };
    }

    /// Returns why other nodes would reject the certificate in use at an address.
    pub fn defects_at(&self, address: &str) -> Vec<TlsError> {
        let Some(held) = self.credentials() else { return Vec::new() };
        let found = defects(&held, Some(host_of(address)), UnixTime::now());
        found.into_iter().map(|defect| held.fault(defect)).collect()
    }

    /// When the certificates in use end, by setting.
    pub fn endings(&self) -> Vec<Ending> {
        self.credentials().map_or_else(Vec::new, |it| it.endings.clone())
    }

    /// Returns the SHA-256 of the certificates that a worker token pins: those of `tls.ca`, or, if it
    /// does not sign this node's certificate, the last one in `tls.certificate`.
    pub fn ca_sha256(&self) -> Vec<[u8; 32]> {
        self.credentials().map_or_else(Vec::new, |it| it.ca_sha256.clone())
    }

    /// Whether the gRPC port refuses clients without a certificate, such as a worker with a token.
    pub fn needs_client_certificate(&self) -> bool {
        !self.files.ca.as_os_str().is_empty() && !self.files.client_certificate_optional
    }

    /// Why newer files are not taken; `None` where those in use are the newest.
    pub fn refused(&self) -> Option<String> {
        self.held().refused.clone()
    }

    /// Shakes hands with a client that has connected.
    ///
    /// # Errors
    /// When it speaks no TLS, which it is told, when it shows no certificate where one is asked for, or takes too long.
    pub async fn accept(&self, port: Port, socket: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        let accepted = async {
            // Of a client that leaves without a word it stays as it is.
            let mut first = [HANDSHAKE_RECORD];
            socket.peek(&mut first).await?;
            if first != [HANDSHAKE_RECORD] {
                plain::refuse(socket).await;
                return Err(io::Error::new(io::ErrorKind::InvalidData, "it speaks no TLS"));
            }
            let config = match port {
                Port::Http => self.held().configs.http.clone(),
                Port::Grpc => self.held().configs.grpc.clone(),
            };
            TlsAcceptor::from(config).accept(socket).await
        };
        tokio::time::timeout(HANDSHAKE_MAX, accepted).await?
    }

    /// Makes the connections of the gRPC port speak TLS. Handshakes go on side by side, so one that takes long holds up
    /// nobody else.
    pub fn incoming(
        self: Arc<Self>,
        sockets: impl Stream<Item = io::Result<TcpStream>>,
    ) -> impl Stream<Item = io::Result<TlsStream<TcpStream>>> {
        let accept = move |socket: io::Result<TcpStream>| {
            let tls = self.clone();
            async move {
                let socket = socket?;
                let address = socket.peer_addr().ok();
                let accepted = tls.accept(Port::Grpc, socket).await;
                accepted
                    .inspect_err(|error| tracing::debug!(%error, ?address, "no TLS with a client"))
            }
        };
        sockets.map(accept).buffer_unordered(HANDSHAKES_MAX)
    }

    fn credentials(&self) -> Option<Arc<Credentials>> {
        self.held().credentials.clone()
    }

    fn held(&self) -> MutexGuard<'_, Held> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn identities(tokens: &[&str]) -> TokenIdentities {
    tokens.iter().filter(|token| !token.is_empty()).map(|token| TokenIdentity::of(token)).collect()
}

#[cfg(test)]
pub(crate) mod tests;
