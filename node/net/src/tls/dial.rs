//! Opens TLS connections to other nodes.

use super::Tls;
use crate::system::{CONNECT_MAX, connect_to_peer, endpoint_for};
use crate::tcp::{host_of, within};
use atelier_ports::{Dial, DialError, Line, Purpose};
use atelier_proto::line;
use std::io;
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::ServerName;

const CHECK_CERTIFICATES: &str = "check that both nodes have a tls.certificate for the name that \
                                  is dialled, and the same tls.ca";
const CHECK_TOKEN: &str = "the node does not accept this token; check that the token is the \
                           cluster's, and that the node has tls.client_certificate_optional = true";

/// [`crate::system::TonicDial`] over TLS. Addresses are the same `http://host:port`: what a roster says does not decide whether a
/// connection is secret.
pub struct TlsDial(pub Arc<Tls>);

impl Dial for TlsDial {
    fn line(&self, address: &str, purpose: Purpose) -> Result<Line, DialError> {
        let tls = self.0.clone();
        Ok(line::over_connections(&endpoint_for(address, purpose)?, move |place| {
            let tls = tls.clone();
            async move { tls.connect(&place).await }
        }))
    }
}

impl Tls {
    /// Returns why a new handshake with the node at an address fails, if it does. Open connections
    /// keep the certificates that they began with.
    pub async fn rejects(&self, address: &str) -> Option<String> {
        let error = self.connect(address.trim_start_matches("http://")).await.err()?;
        (error.kind() == io::ErrorKind::InvalidData).then(|| error.to_string())
    }

    /// Returns the configuration for dialling a host, and the server name to ask for.
    pub(crate) fn client<'a>(&'a self, host: &'a str) -> (Arc<ClientConfig>, &'a str) {
        let has_files = self.credentials().is_some();
        let name = if has_files { host } else { self.tokens[0].server_name.as_str() };
        (self.held().configs.peers.clone(), name)
    }

    /// Returns what to check after a rejection without a more specific cause.
    pub(crate) fn general_remedy(&self) -> &'static str {
        if self.credentials().is_some() { CHECK_CERTIFICATES } else { CHECK_TOKEN }
    }

    async fn connect(&self, place: &str) -> io::Result<TlsStream<TcpStream>> {
        let socket = connect_to_peer(place).await?;
        let (config, name) = self.client(host_of(place));
        let name = ServerName::try_from(name.to_owned()).map_err(io::Error::other)?;
        let handshake = TlsConnector::from(config).connect(name, socket);
        within(CONNECT_MAX, handshake).await.map_err(|error| {
            let remedy = match error.kind() {
                io::ErrorKind::TimedOut => "check that the node is not overloaded",
                _ => self.general_remedy(),
            };
            io::Error::new(error.kind(), format!("no TLS with {place}: {error}; {remedy}"))
        })
    }
}
