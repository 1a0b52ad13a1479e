//! Lets a command work although DNS is slower than its timeouts, as it is with one dead name server.
//!
//! The endpoints are resolved before the first request. If that is slow, connections use the
//! addresses that were found, until they fail.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, mpsc};
use std::time::{Duration, Instant};

use tokio::net::{TcpStream, lookup_host};

use crate::cli::output::text::note;

/// DNS is slow if it has answered for no endpoint after this long.
const SLOW: Duration = Duration::from_millis(500);
/// The longest wait for slow lookups, and for a connection that needs one. A dead name server costs 5 s.
pub(super) const LOOKUP_MAX: Duration = Duration::from_secs(12);
/// The connection timeout for one address of a name.
const ADDRESS_MAX: Duration = Duration::from_secs(1);

/// The addresses of each `host:port`, while DNS is slow.
#[derive(Default)]
pub(super) struct Names {
    is_slow: OnceLock<bool>,
    known: Mutex<BTreeMap<String, Vec<SocketAddr>>>,
}

impl Names {
    /// Returns whether DNS is slow, and then has resolved the endpoints. Blocks for at most `limit`.
    pub(super) fn prepare(&self, endpoints: &[String], limit: Duration) -> bool {
        let needs_no_dns =
            |place: &str| place.parse::<SocketAddr>().is_ok() || place.starts_with("localhost:");
        !endpoints.iter().map(|it| place_of(it)).any(needs_no_dns)
            && self.prepare_with(endpoints, limit, |place| Ok(place.to_socket_addrs()?.collect()))
    }

    fn prepare_with(
        &self,
        endpoints: &[String],
        limit: Duration,
        lookup: impl Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static,
    ) -> bool {
        if self.is_slow.get() == Some(&false) {
            return false;
        }
        let places = endpoints.iter().map(|it| place_of(it).to_owned());
        let ((sender, answers), lookup) = (mpsc::channel(), Arc::new(lookup));
        for place in places.filter(|place| !self.known().contains_key(place)) {
            let (sender, lookup) = (sender.clone(), lookup.clone());
            std::thread::spawn(move || drop(sender.send((lookup(&place), place))));
        }
        drop(sender);
        let deadline = Instant::now() + limit;
        let is_slow = *self.is_slow.get_or_init(|| {
            let is_slow = answers.recv_timeout(SLOW.min(limit)).is_err() && !endpoints.is_empty();
            if is_slow {
                note("warning: DNS is slow; check the name servers in /etc/resolv.conf");
            }
            is_slow
        });
        let next = || answers.recv_timeout(deadline.saturating_duration_since(Instant::now())).ok();
        while is_slow && let Some((found, place)) = next() {
            self.known().extend(found.ok().map(|addresses| (place, addresses)));
        }
        is_slow
    }

    /// Connects to `host:port`. After a failure, the next attempt resolves the name again.
    pub(super) async fn connect(self: Arc<Self>, place: String) -> io::Result<TcpStream> {
        let known = self.known().get(&place).cloned();
        let addresses = match known {
            Some(addresses) => addresses,
            None => lookup_host(place.clone()).await?.collect(),
        };
        let mut error = io::Error::other("DNS has no address for it");
        for address in addresses.clone() {
            match tokio::time::timeout(ADDRESS_MAX, TcpStream::connect(address)).await {
                Ok(Ok(socket)) => {
                    self.known().insert(place, addresses);
                    return socket.set_nodelay(true).map(|()| socket);
                }
                Ok(Err(failed)) => error = failed,
                Err(late) => error = late.into(),
            }
        }
        self.known().remove(&place);
        Err(error)
    }

    fn known(&self) -> MutexGuard<'_, BTreeMap<String, Vec<SocketAddr>>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn place_of(endpoint: &str) -> &str {
    endpoint.split_once("://").map_or(endpoint, |(_, place)| place).trim().trim_end_matches('/')
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test that panics has failed")]
mod tests {
    use super::*;

    #[test]
    fn dns_is_slow_when_no_lookup_ends_in_time() {
        let (_held, never) = mpsc::channel::<()>();
        let never = Mutex::new(never);
        let stuck = move |_: &str| Err(io::Error::other(never.lock().unwrap().recv().unwrap_err()));
        let endpoints = ["https://peer-1:7861".to_owned()];
        assert!(Names::default().prepare_with(&endpoints, Duration::ZERO, stuck));
    }

    #[tokio::test]
    async fn with_slow_dns_connections_use_the_addresses_that_were_found() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let names = Arc::new(Names { is_slow: true.into(), ..Names::default() });
        let endpoints = ["https://localhost:0/".to_owned()];
        assert!(names.prepare_with(&endpoints, LOOKUP_MAX, move |_| Ok(vec![address])));
        let socket = names.connect("localhost:0".to_owned()).await.unwrap();
        assert_eq!(socket.peer_addr().unwrap(), address);
    }
}
