//! The HTTP proxy of `HTTPS_PROXY`, and tunnels through it.

use super::STEP_MAX;
use crate::dns::Resolver;
use crate::tcp::{self, within};
use hyper_util::client::proxy::matcher::Matcher;
use std::sync::Arc;
use std::{fmt, io};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tonic::transport::Uri;

/// The longest reply to CONNECT; a longer one is an error.
const REPLY_BYTES_MAX: usize = 16 * 1024;

/// An HTTP proxy. It is displayed as `host:port`, without its password.
#[derive(Clone)]
pub struct Proxy {
    place: String,
    /// A whole header line, or empty.
    authorization: String,
    /// Knows the exceptions of `NO_PROXY`.
    matcher: Arc<Matcher>,
}

/// A proxy variable that cannot be used. The message omits the value, which may hold a password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{variable} {problem}; expected http://[USER:PASSWORD@]HOST:PORT, percent-encoded")]
#[non_exhaustive]
pub struct ProxyError {
    variable: &'static str,
    problem: &'static str,
}

impl Proxy {
    /// Reads `HTTPS_PROXY` and `NO_PROXY`. As in curl, their lowercase forms take precedence.
    /// Returns `None` if there is no proxy.
    ///
    /// # Errors
    /// The value is not the URL of an HTTP proxy.
    pub fn from_variables(
        get: impl Fn(&str) -> Option<String>,
    ) -> Result<Option<Proxy>, ProxyError> {
        let first = |names: [&'static str; 2]| {
            let mut values =
                names.into_iter().filter_map(|it| Some((it, get(it)?.trim().to_owned())));
            values.find(|(_, value)| !value.is_empty())
        };
        let (_, exceptions) = first(["no_proxy", "NO_PROXY"]).unwrap_or_default();
        let Some((variable, url)) = first(["https_proxy", "HTTPS_PROXY"]) else { return Ok(None) };
        // The matcher applies `*` to names, but not to IP addresses.
        if exceptions == "*" {
            return Ok(None);
        }
        let invalid = || ProxyError { variable, problem: "is not a URL" };
        let any = Uri::from_static("http://any");
        let found =
            Matcher::builder().all(&url).build_lossy().intercept(&any).ok_or_else(invalid)?;
        if found.uri().scheme_str() != Some("http") {
            return Err(ProxyError { variable, problem: "names a SOCKS or TLS proxy" });
        }
        let place = found.uri().authority().ok_or_else(invalid)?.to_string();
        let credentials = found.basic_auth().and_then(|it| it.to_str().ok());
        // With a reserved character in it, a part of the password would be taken for the host.
        let (host, _) = tcp::split(&place);
        let is_host = !host.contains(['@', ':']) || host.parse::<std::net::Ipv6Addr>().is_ok();
        if !is_host || url.matches('@').count() != usize::from(credentials.is_some()) {
            return Err(invalid());
        }
        let authorization = credentials.map(|it| format!("Proxy-Authorization: {it}\r\n"));
        let matcher = Arc::new(Matcher::builder().all(&url).no(exceptions).build_lossy());
        Ok(Some(Proxy { place, authorization: authorization.unwrap_or_default(), matcher }))
    }

    /// Whether connections to `host:port` use this proxy.
    pub(super) fn is_for(&self, place: &str) -> bool {
        let uri = format!("http://{place}").parse::<Uri>();
        uri.is_ok_and(|uri| self.matcher.intercept(&uri).is_some())
    }

    /// Connects to `host:port`. The proxy resolves the name.
    ///
    /// hyper-util's `Tunnel` hides the status of a refusal, and loses what follows the reply.
    pub(super) async fn tunnel(&self, place: &str) -> io::Result<TcpStream> {
        let mut socket = tcp::connect(Resolver::system(), &self.place, STEP_MAX).await?;
        let Proxy { authorization, .. } = self;
        let request = format!("CONNECT {place} HTTP/1.1\r\nHost: {place}\r\n{authorization}\r\n");
        socket.write_all(request.as_bytes()).await?;
        let refusal = match within(STEP_MAX, read_status(&mut socket)).await? {
            200..300 => return Ok(socket),
            // tinyproxy answers a wrong password with 401.
            status @ (401 | 407) => {
                format!("{status}; put a valid USER:PASSWORD@ into HTTPS_PROXY")
            }
            403 => format!("403; allow CONNECT to {place} there, or add the host to NO_PROXY"),
            status => format!("{status}; check that it can reach {place}"),
        };
        Err(io::Error::other(format!("the proxy answered {refusal}")))
    }
}

/// Reads the proxy's reply byte by byte, because the node's first bytes may follow it at once.
async fn read_status(socket: &mut TcpStream) -> io::Result<u16> {
    let not_http = || io::Error::other("the proxy sent no HTTP reply; check HTTPS_PROXY");
    let mut reply = Vec::new();
    while !reply.ends_with(b"\n\r\n") && !reply.ends_with(b"\n\n") {
        if reply.len() == REPLY_BYTES_MAX {
            return Err(not_http());
        }
        reply.push(socket.read_u8().await.map_err(|_| not_http())?);
    }
    let reply = String::from_utf8_lossy(&reply);
    let status = reply.strip_prefix("HTTP/1.").and_then(|rest| rest.split_whitespace().nth(1));
    status.and_then(|status| status.parse().ok()).ok_or_else(not_http)
}

impl fmt::Display for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.place)
    }
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Proxy").field("place", &self.place).finish_non_exhaustive()
    }
}
