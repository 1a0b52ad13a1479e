//! Links between the namespaces of peers, which can be cut in one direction or led through a proxy.

use super::wires::{port, stand_in};
use crate::cluster::clients::Reach;
use atelier_client::{ConnectError, Line, LineError};
use atelier_testing::network::{HUB, Network as Namespaces, enter_with_status};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tonic::transport::Endpoint;
use tower::ServiceExt;

/// Port of gRPC at each peer.
pub(super) const GRPC: u16 = 7861;
/// Port of HTTP at each peer.
pub(super) const HTTP: u16 = 7860;

/// Runs this program again inside of a network namespace, and returns the code that it ends with; none where it is
/// inside already.
///
/// # Errors
/// Says why this machine cannot.
pub fn enter() -> Result<Option<u8>, String> {
    let Some(status) = enter_with_status(None)? else { return Ok(None) };
    // None where a signal ended it.
    let code = status.code().and_then(|code| u8::try_from(code).ok());
    Ok(Some(code.unwrap_or(u8::MAX)))
}

/// All namespaces. Clones are the same network; the last one takes them away.
#[derive(Clone)]
pub(super) struct Network {
    pub(super) namespaces: Arc<Namespaces>,
    // How many faults cut a link, by whom it is from and to.
    cuts: Arc<Mutex<BTreeMap<(u64, u64), u64>>>,
}

impl Network {
    /// Makes the namespaces; `by_proxy` leads the peers' calls to one another to the proxies of `wires`.
    pub(super) fn new(peers: u64, by_proxy: bool) -> Network {
        let network =
            Network { namespaces: Arc::new(Namespaces::new(peers)), cuts: Arc::default() };
        if by_proxy {
            (1..=peers).for_each(|from| network.lead_to_proxies(from, peers));
        }
        network
    }

    fn lead_to_proxies(&self, from: u64, peers: u64) {
        self.namespaces.add_hub_address(&stand_in(from));
        let lead = |to: u64| {
            let (called, port) = (Namespaces::host(to), port(from, to));
            format!("ip daddr {called} tcp dport {GRPC} dnat to {HUB}:{port};")
        };
        let led: String = (1..=peers).filter(|to| *to != from).map(lead).collect();
        self.namespaces.nft(
            from,
            &format!(
                "table ip way {{ chain out {{ type nat hook output priority -100; {led} }}; }}"
            ),
        );
    }

    /// Drops every packet of one peer to another, until it is mended as often as it was cut.
    pub(super) fn cut(&self, from: u64, to: u64) {
        self.change(from, to, |cuts| cuts + 1);
    }

    pub(super) fn mend(&self, from: u64, to: u64) {
        self.change(from, to, |cuts| cuts - 1);
    }

    fn change(&self, from: u64, to: u64, change: impl FnOnce(u64) -> u64) {
        let mut cuts = self.cuts.lock().unwrap_or_else(PoisonError::into_inner);
        let count = cuts.entry((from, to)).or_default();
        *count = change(*count);
        let silent: BTreeSet<String> = cuts
            .iter()
            .filter(|((_, deaf), count)| *deaf == to && **count > 0)
            .flat_map(|((from, _), _)| [Namespaces::host(*from), stand_in(*from)])
            .collect();
        let mut rules = "table inet cut {}; delete table inet cut;".to_owned();
        if !silent.is_empty() {
            let silent = silent.into_iter().collect::<Vec<_>>().join(", ");
            rules += &format!(
                "table inet cut {{ chain in {{ type filter hook input priority 200; ip saddr {{ {silent} }} drop; }}; }}"
            );
        }
        self.namespaces.nft(to, &rules);
    }
}

impl Reach for Network {
    fn address(&self, peer: u64) -> String {
        format!("http://{}:{GRPC}", Namespaces::host(peer))
    }

    fn line(&self, _from: &str, to: &str) -> Result<Line, ConnectError> {
        let endpoint = Endpoint::from_shared(to.to_owned()).map_err(|error| {
            ConnectError::Address { address: to.to_owned(), reason: error.to_string() }
        })?;
        // As the library's own lines: a peer that is cut off must be noticed.
        let endpoint = endpoint
            .connect_timeout(Duration::from_secs(1))
            .tcp_nodelay(true)
            .http2_keep_alive_interval(Duration::from_secs(2))
            .keep_alive_timeout(Duration::from_secs(2))
            .keep_alive_while_idle(true);
        Ok(Line::new(endpoint.connect_lazy().map_err(LineError::new)))
    }
}
