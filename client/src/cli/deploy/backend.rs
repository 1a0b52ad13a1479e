//! Turns members into the HTTP addresses that a load balancer sends clients to.
//!
//! Everything in a [`Backend`] is safe to write into a configuration file.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use atelier_client::Member;
use futures_util::future::join_all;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

use crate::cli::address;
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::text::note;

/// The label that gives a member's HTTP address as `host:port`.
const HTTP_LABEL: &str = "http";
const REGION_LABEL: &str = "region";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// A node that serves clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Backend {
    pub(super) node: u64,
    /// A host name, an IPv4 address, or an IPv6 address in brackets.
    pub(super) host: String,
    pub(super) port: u16,
    /// Whether it is outside the primary region.
    pub(super) is_standby: bool,
    /// Private, because it is arbitrary text.
    region: Option<String>,
}

/// Returns the members that should get clients, those of the primary region first.
///
/// Witnesses are left out, unless there is no other member.
pub(super) fn of(members: &[Member], primary: Option<&str>) -> Result<Vec<Backend>, Failure> {
    let only_witnesses = members.iter().all(|member| member.witness);
    let serving = members.iter().filter(|member| only_witnesses || !member.witness);
    let mut backends = serving.map(Backend::of).collect::<Result<Vec<_>, _>>()?;
    if primary.is_some() && backends.iter().any(|backend| backend.region.as_deref() == primary) {
        for backend in &mut backends {
            backend.is_standby = backend.region.as_deref() != primary;
        }
    }
    backends.sort_by_key(|backend| (backend.is_standby, backend.node));
    Ok(backends)
}

/// Whether any member has a region.
pub(super) fn has_regions(members: &[Member]) -> bool {
    members.iter().any(|member| member.labels.contains_key(REGION_LABEL))
}

/// Warns about each address that accepts no connection, since it may have been derived wrongly.
pub(super) async fn warn_if_unreachable(backends: &[Backend]) {
    let connect =
        |backend: &Backend| timeout(CONNECT_TIMEOUT, TcpStream::connect(backend.address()));
    for (backend, result) in backends.iter().zip(join_all(backends.iter().map(connect)).await) {
        if !matches!(result, Ok(Ok(_))) {
            let (node, address) = (backend.node, backend.address());
            note(&format!("node {node} accepts no connection at {address}; {}", label_hint(node)));
        }
    }
}

/// Returns the port that all backends share, which clients of a DNS name or a virtual address need.
pub(super) fn common_port(backends: &[Backend]) -> Result<u16, Failure> {
    match backends {
        [first, rest @ ..] if rest.iter().all(|other| other.port == first.port) => Ok(first.port),
        _ => Err(Failure::new(Exit::Conflict, "the nodes must all serve HTTP on the same port")
            .why(backends.iter().map(|it| format!("node {}: {}", it.node, it.address())))
            .hint("change listen.http, or use `atelier deploy haproxy`")),
    }
}

fn label_hint(node: u64) -> String {
    format!("set its HTTP address with `atelier member label {node} {HTTP_LABEL}=HOST:PORT`")
}

impl Backend {
    /// Without the label, HTTP is one port below gRPC, as in the defaults and in `cluster init`.
    fn of(member: &Member) -> Result<Self, Failure> {
        let label = member.labels.get(HTTP_LABEL);
        let url = label.map_or_else(|| member.address.clone(), |label| format!("http://{label}"));
        let url = address::as_http(&url);
        let node = member.node;
        let Some((host, port)) = address::split(&url) else {
            let given = label.unwrap_or(&member.address);
            let what =
                format!("expected HOST:PORT as the HTTP address of node {node}, got {given:?}");
            return Err(Failure::new(Exit::Conflict, what).hint(label_hint(node)));
        };
        Ok(Self {
            node,
            host: host.to_owned(),
            port: if label.is_some() { port } else { port - 1 },
            is_standby: false,
            region: member.labels.get(REGION_LABEL).cloned(),
        })
    }

    /// Returns `host:port`.
    pub(super) fn address(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }

    pub(super) fn shares_region_with(&self, other: &Self) -> bool {
        self.region == other.region
    }

    /// Returns a comment that names the node, without characters that a program interprets.
    pub(super) fn comment(&self) -> String {
        let Some(region) = &self.region else { return format!("# node {}", self.node) };
        let plain = |c: char| if c.is_alphanumeric() || "-._".contains(c) { c } else { '_' };
        format!("# node {}, region {}", self.node, region.chars().map(plain).collect::<String>())
    }

    /// Resolves the host, preferring IPv6 or IPv4.
    pub(super) async fn ip(&self, prefers_v6: bool) -> Result<IpAddr, Failure> {
        let found = lookup_host(self.address()).await.into_iter().flatten();
        let best = found.min_by_key(|it: &SocketAddr| it.is_ipv6() != prefers_v6);
        best.map(|it| it.ip()).ok_or_else(|| {
            let what = format!("cannot resolve {}, the host of node {}", self.host, self.node);
            Failure::new(Exit::Failed, what).hint(label_hint(self.node))
        })
    }
}
