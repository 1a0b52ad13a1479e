//! Opens TLS connections to other nodes.

use super::Tls;
use crate::system::TonicDial;
use atelier_ports::{Dial, DialError, Line, Purpose};
use std::io;
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::pki_types::ServerName;

const CHECK_CERTIFICATES: &str = "check that both nodes have a tls.certificate for the name that \
                                  is dialled, and the same tls.ca";
const CHECK_TOKEN: &str = "the node does not accept this token; check that the token is the \
                           cluster's, and that the node has tls.client_certificate_optional = true";

/// [`TonicDial`] over TLS. Addresses are the same `http://host:port`: what a roster says does not decide whether a
/// connection is secret.
pub struct TlsDial(pub Arc<Tls>);

impl Dial for TlsDial {
    fn line(&self, address: &str, _purpose: Purpose) -> Result<Line, DialError> {
        let tls = self.0.clone();
        TonicDial::line_over(address, move |place| {
            let tls = tls.clone();
            async move { tls.connect(&place).await }
        })
    }
}

/// Returns the host of `host:port`, which may follow `http://`.
pub(super) fn host_of(address: &str) -> &str {
    let place = address.trim_start_matches("http://");
    place.rsplit_once(':').map_or(place, |(host, _)| host).trim_matches(['[', ']'])
}

impl Tls {
    /// Returns why a new handshake with the node at an address fails, if it does. Open connections
    /// keep the certificates that they began with.
    pub async fn rejects(&self, address: &str) -> Option<String> {
        let error = self.connect(address.trim_start_matches("http://")).await.err()?;
        (error.kind() == io::ErrorKind::InvalidData).then(|| error.to_string())
    }

    /// Connects to a peer at `host:port` whose certificate names that host, or is a token's.
    async fn connect(&self, place: &str) -> io::Result<TlsStream<TcpStream>> {
        let socket = TcpStream::connect(place).await?;
        socket.set_nodelay(true)?;
        let has_files = self.credentials().is_some();
        let name = if has_files { host_of(place) } else { self.tokens[0].server_name.as_str() };
        let name = ServerName::try_from(name.to_owned()).map_err(io::Error::other)?;
        let connector = TlsConnector::from(self.held().configs.peers.clone());
        connector.connect(name, socket).await.map_err(|error| {
            let what = if has_files { CHECK_CERTIFICATES } else { remedy_for_worker(&error) };
            io::Error::new(error.kind(), format!("no TLS with {place}: {error}; {what}"))
        })
    }
}

/// Explains a failed handshake of a worker that has only a token.
fn remedy_for_worker(error: &io::Error) -> &'static str {
    use tokio_rustls::rustls::{AlertDescription, Error};
    match error.get_ref().and_then(|cause| cause.downcast_ref()) {
        Some(Error::AlertReceived(AlertDescription::NoApplicationProtocol)) => {
            "this is the node's HTTP port; join through its gRPC port, 7861 by default"
        }
        Some(Error::InvalidMessage(_)) => "the node has no TLS; join through http://",
        _ => CHECK_TOKEN,
    }
}
