//! Checks whether requests through a load balancer, virtual IP or DNS name reach a serving node.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};
use tonic::transport::Uri;

use crate::cli::crypto;
use crate::cli::failure::{Exit, Failure};

/// A request that takes longer has failed.
const TIMEOUT: Duration = Duration::from_secs(2);

/// An HTTP or HTTPS base URL.
#[derive(Clone, Debug)]
pub(super) struct Url(pub(super) Uri);

impl Url {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let is_valid = |uri: &Uri| {
            let is_bare = |host: &str| {
                let port = uri.port().map(|port| format!(":{port}")).unwrap_or_default();
                uri.authority().is_some_and(|it| it.as_str() == format!("{host}{port}"))
            };
            matches!(uri.scheme_str(), Some("http" | "https"))
                && uri.host().is_some_and(is_bare)
                && uri.query().is_none()
        };
        let expected = "expected http://HOST[:PORT][/PATH] or https://…, without credentials";
        text.parse().ok().filter(is_valid).map(Self).ok_or_else(|| expected.to_owned())
    }
}

/// The address that clients use.
pub(super) struct Entrance {
    uri: Uri,
    tls: Option<TlsConnector>,
}

impl Entrance {
    pub(super) fn new(Url(uri): &Url, ca: &Path) -> Result<Self, Failure> {
        let unusable = |error: anyhow::Error| {
            Failure::new(Exit::Usage, format!("cannot use {}: {error}", ca.display()))
                .hint("name the entrance's CA certificate with --entrance-ca")
        };
        let tls = (uri.scheme_str() == Some("https")).then(|| connector(ca).map_err(unusable));
        Ok(Self { uri: uri.clone(), tls: tls.transpose()? })
    }

    /// Requests `/entrancez`. Each check resolves the name and connects, as a new client does.
    pub(super) async fn check(&self) -> io::Result<()> {
        let request = async {
            let host = self.uri.host().unwrap_or_default().trim_matches(['[', ']']);
            let port = self.uri.port_u16().unwrap_or(if self.tls.is_some() { 443 } else { 80 });
            let socket = TcpStream::connect((host, port)).await?;
            let Some(tls) = &self.tls else { return self.get(socket).await };
            let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
            self.get(tls.connect(name, socket).await?).await
        };
        tokio::time::timeout(TIMEOUT, request).await?
    }

    async fn get(&self, mut stream: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<()> {
        let host = self.uri.authority().map_or("", |authority| authority.as_str());
        let base = self.uri.path().trim_end_matches('/');
        let head = format!("GET {base}/entrancez HTTP/1.1\r\nHost: {host}\r\nConnection: close");
        stream.write_all(format!("{head}\r\n\r\n").as_bytes()).await?;
        stream.flush().await?;
        let mut status = [0; "HTTP/1.1 200".len()];
        stream.read_exact(&mut status).await?;
        match String::from_utf8_lossy(&status) {
            status if status.ends_with(" 200") => Ok(()),
            status if !status.starts_with("HTTP/") => {
                Err(io::Error::other("it does not speak HTTP"))
            }
            status => Err(io::Error::other(format!("GET {base}/entrancez returned {status:?}"))),
        }
    }
}

fn connector(ca: &Path) -> anyhow::Result<TlsConnector> {
    let mut roots = RootCertStore::empty();
    let pem = atelier_files::text::read(ca)?;
    roots.add_parsable_certificates(CertificateDer::pem_slice_iter(pem.as_bytes()).flatten());
    anyhow::ensure!(!roots.is_empty(), "it contains no certificate");
    let config = ClientConfig::builder_with_provider(Arc::new(crypto::provider()))
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(Arc::new(config).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entrance_is_an_http_url_without_credentials() {
        for url in ["http://lb", "https://lb.example:8443/atelier/", "http://[::1]:80"] {
            assert!(Url::parse(url).is_ok(), "{url}");
        }
        for url in ["lb:80", "ftp://lb", "http://me:secret@lb", "http://lb:99999", "http://lb/?a"] {
            assert!(Url::parse(url).is_err(), "{url}");
        }
    }
}
