//! Reads what reverse proxies report: the client's address and the URL that it used.
//!
//! `X-Forwarded-Proto` and `X-Forwarded-Host` are accepted from any sender, like `Host`: they
//! change only the URLs in that sender's own response. The other headers need a trusted proxy.
//! `X-Forwarded-*` outranks `Forwarded`, which most proxies pass on from the client unchecked.

mod rfc7239;

use crate::headers;
use axum::body::Body;
use axum::extract::{ConnectInfo, Request, State};
use axum::http::{HeaderMap, header};
use axum::middleware::Next;
use axum::response::Response;
use futures_util::{StreamExt, stream};
use ipnet::IpNet;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Once};

const FOR: &str = "x-forwarded-for";
const PATH_PREFIX: &str = "x-forwarded-prefix";
const PRIVATE_NETWORKS: &str = "127.0.0.0/8,10.0.0.0/8,172.16.0.0/12,192.168.0.0/16,::1,fc00::/7";
const PREFIX_BYTES_MAX: usize = 256;

tokio::task_local! {
    /// The path prefix of the request that is being answered.
    static PREFIX: Arc<str>;
}

/// The networks of the proxies whose forwarding headers are believed. The default is loopback and
/// the private networks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrustedProxies(Arc<[IpNet]>);

/// Marks a request that arrived over TLS.
#[derive(Clone, Copy)]
pub struct OverTls;

/// A request as its client sent it.
#[derive(Clone, Debug, Default)]
pub struct Forwarded {
    /// The client's address, if a trusted proxy reported it.
    pub client: Option<IpAddr>,
    /// `scheme://host`, or empty if no valid host is known.
    origin: String,
    /// `/path` without a trailing slash, or empty.
    prefix: Arc<str>,
}

impl Default for TrustedProxies {
    fn default() -> Self {
        Self::parse(PRIVATE_NETWORKS).expect("the networks are valid")
    }
}

impl fmt::Display for TrustedProxies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.iter().map(IpNet::to_string).collect::<Vec<_>>().join(","))
    }
}

impl TrustedProxies {
    /// Parses a comma-separated list of IP addresses and CIDR networks.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let network = |entry: &str| {
            entry.parse().ok().or_else(|| entry.parse::<IpAddr>().ok().map(IpNet::from))
        };
        let entries = text.split(',').map(str::trim).filter(|entry| !entry.is_empty());
        entries.map(network).collect::<Option<_>>().map(Self)
    }

    fn contains(&self, address: IpAddr) -> bool {
        self.0.iter().any(|network| network.contains(&address.to_canonical()))
    }

    /// A request without a sender's address comes from this process.
    fn trusts(&self, sender: Option<SocketAddr>) -> bool {
        sender.is_none_or(|sender| self.contains(sender.ip()))
    }

    /// Returns the last reported address that is not a trusted proxy. The client itself may have
    /// written the entries before it.
    pub fn client(&self, headers: &HeaderMap, sender: Option<SocketAddr>) -> Option<IpAddr> {
        if !self.trusts(sender) {
            return None;
        }
        let hops: Vec<Option<IpAddr>> = if headers.contains_key(FOR) {
            joined(headers, FOR).split(',').map(ip_address).collect()
        } else {
            let elements = rfc7239::parse(&joined(headers, "forwarded"));
            elements.iter().map(|element| ip_address(element.client.as_ref()?)).collect()
        };
        let mut client = None;
        for address in hops.into_iter().rev().map_while(|hop| hop) {
            client = Some(address);
            if !self.contains(address) {
                break;
            }
        }
        client
    }
}

impl Forwarded {
    fn read(request: &Request, proxies: &TrustedProxies) -> Forwarded {
        let headers = request.headers();
        let sender = request.extensions().get::<ConnectInfo<SocketAddr>>().map(|info| info.0);
        let is_trusted = proxies.trusts(sender);
        if let Some(sender) = sender.filter(|_| !is_trusted) {
            warn_if_ignored(headers, sender.ip());
        }
        // The first proxy of a chain saw the client's URL.
        let first = |name: &str| headers.get(name)?.to_str().ok()?.split(',').next().map(str::trim);
        let elements = is_trusted.then(|| rfc7239::parse(&joined(headers, "forwarded")));
        let standard = elements.into_iter().flatten().next().unwrap_or_default();
        let hosts = [first("x-forwarded-host"), standard.host.as_deref(), first("host")];
        let host = hosts.into_iter().flatten().find(|host| headers::is_host(host));
        let is_https = match first("x-forwarded-proto").or(standard.proto.as_deref()) {
            Some(proto) => proto.eq_ignore_ascii_case("https"),
            None => request.extensions().get::<OverTls>().is_some(),
        };
        let scheme = if is_https { "https" } else { "http" };
        let prefix = is_trusted.then(|| path_prefix(&joined(headers, PATH_PREFIX))).flatten();
        Forwarded {
            client: proxies.client(headers, sender),
            origin: host.map(|host| format!("{scheme}://{host}")).unwrap_or_default(),
            prefix: prefix.unwrap_or_default().into(),
        }
    }

    /// Returns the URL under which the client reaches this node's `/`, without the slash.
    pub fn base(&self) -> String {
        format!("{}{}", self.origin, self.prefix)
    }
}

/// Attaches [`Forwarded`] to a request, and applies the path prefix to its response.
pub async fn apply(
    State(proxies): State<TrustedProxies>,
    mut request: Request,
    next: Next,
) -> Response {
    let forwarded = Forwarded::read(&request, &proxies);
    let prefix = forwarded.prefix.clone();
    request.extensions_mut().insert(forwarded);
    let mut response = PREFIX.scope(prefix.clone(), next.run(request)).await;
    if prefix.is_empty() {
        return response;
    }
    let location = joined(response.headers(), header::LOCATION.as_str());
    if location.starts_with('/') {
        headers::put(response.headers_mut(), "location", format!("{prefix}{location}"));
    }
    if !joined(response.headers(), "content-type").starts_with("text/event-stream") {
        return response;
    }
    // Events contain paths too, and are written after the handler has returned.
    response.map(|body| {
        let mut events = body.into_data_stream();
        Body::from_stream(stream::poll_fn(move |context| {
            PREFIX.sync_scope(prefix.clone(), || events.poll_next_unpin(context))
        }))
    })
}

/// Returns one of this node's paths as the current request's client must write it.
pub fn public_path(path: &str) -> String {
    PREFIX.try_with(|prefix| format!("{prefix}{path}")).unwrap_or_else(|_| path.to_owned())
}

/// Makes a body outside of a request, with `base` before each [`public_path`].
pub fn with_base<T>(base: &str, make: impl FnOnce() -> T) -> T {
    PREFIX.sync_scope(base.into(), make)
}

/// Joins the prefixes of a chain of proxies. Returns `None` unless the result is a plain path.
fn path_prefix(list: &str) -> Option<String> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-._~%@:+=".contains(c);
    let mut prefix = String::new();
    for entry in list.split(',').map(str::trim).filter(|entry| !entry.is_empty()) {
        for segment in entry.strip_prefix('/')?.split_terminator('/') {
            // Browsers resolve `%2e%2e` like `..`.
            let is_dots = segment.to_ascii_lowercase().replace("%2e", "").chars().all(|c| c == '.');
            if is_dots || !segment.chars().all(is_plain) {
                return None;
            }
            prefix.extend(["/", segment]);
        }
    }
    (prefix.len() <= PREFIX_BYTES_MAX).then_some(prefix)
}

/// Parses an address and drops its port, which differs for each connection.
fn ip_address(text: &str) -> Option<IpAddr> {
    let text = text.trim();
    let with_port = text.parse::<SocketAddr>().map(|address| address.ip());
    let address = with_port.or_else(|_| text.trim_matches(['[', ']']).parse());
    address.ok().map(|address| address.to_canonical())
}

/// Returns all lines of a header as one list.
fn joined(headers: &HeaderMap, name: &str) -> String {
    let lines = headers.get_all(name).iter().map(|line| String::from_utf8_lossy(line.as_bytes()));
    lines.collect::<Vec<_>>().join(",")
}

fn warn_if_ignored(headers: &HeaderMap, sender: IpAddr) {
    static WARNED: Once = Once::new();
    if let Some(header) =
        [FOR, PATH_PREFIX, "forwarded"].iter().find(|it| headers.contains_key(**it))
    {
        WARNED.call_once(|| {
            tracing::warn!(
                %sender,
                header,
                "ignoring a forwarding header; if the sender is your proxy, add it to \
                 listen.trusted_proxies"
            );
        });
    }
}

#[cfg(test)]
mod tests;
