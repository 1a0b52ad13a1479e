//! Name lookups that outlast the connection attempt which started them.
//!
//! A name has at most one lookup running, which all attempts share. While DNS is slow or fails, the
//! name's last addresses are used, so a DNS outage does not partition a cluster.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, ToSocketAddrs};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// How long an attempt waits for a name without known addresses. One dead name server costs 5 s.
const FIRST_ANSWER_MAX: Duration = Duration::from_secs(8);
/// How long a lookup may delay attempts that could use known addresses.
const FRESH_ANSWER_MAX: Duration = Duration::from_millis(100);
/// A lookup that takes longer is logged.
const SLOW: Duration = Duration::from_secs(1);
/// Names that are remembered. Filled by members that come and go; when full, all are dropped.
const NAMES_MAX: usize = 1_024;

type Lookup = dyn Fn(&str) -> io::Result<Vec<IpAddr>> + Send + Sync;

/// Resolves host names, and remembers their addresses.
pub(crate) struct Resolver {
    lookup: Arc<Lookup>,
    names: Mutex<BTreeMap<String, watch::Sender<Name>>>,
}

/// The addresses to try for a host.
#[derive(Debug)]
pub(crate) struct Resolved {
    /// Never empty.
    pub(crate) addresses: Vec<IpAddr>,
    /// Why they come from an earlier lookup, if they do.
    pub(crate) stale: Option<String>,
}

#[derive(Default)]
struct Name {
    /// From the last successful lookup.
    addresses: Vec<IpAddr>,
    /// Why the last lookup failed.
    error: Option<String>,
    running_since: Option<Instant>,
    was_slow: bool,
}

impl Resolver {
    /// Returns the process's resolver, which asks the operating system.
    pub(crate) fn system() -> &'static Resolver {
        static SYSTEM: LazyLock<Resolver> = LazyLock::new(|| {
            Resolver::new(|host| Ok((host, 0).to_socket_addrs()?.map(|it| it.ip()).collect()))
        });
        &SYSTEM
    }

    /// Creates a resolver over a lookup, which may block.
    pub(crate) fn new(
        lookup: impl Fn(&str) -> io::Result<Vec<IpAddr>> + Send + Sync + 'static,
    ) -> Resolver {
        Resolver { lookup: Arc::new(lookup), names: Mutex::default() }
    }

    /// Returns the addresses of a host name.
    ///
    /// # Cancel safety
    /// The lookup continues, and the next call gets its result.
    pub(crate) async fn resolve(&self, host: &str) -> io::Result<Resolved> {
        let mut name = self.start(host).subscribe();
        let deadline = match &*name.borrow() {
            Name { running_since: Some(since), addresses, .. } if !addresses.is_empty() => {
                *since + FRESH_ANSWER_MAX
            }
            _ => Instant::now() + FIRST_ANSWER_MAX,
        };
        let answered = async { name.wait_for(|name| name.running_since.is_none()).await.is_ok() };
        let is_answered = timeout_at(deadline, answered).await == Ok(true);
        let name = name.borrow();
        let stale = match &name.error {
            Some(error) => Some(format!("the DNS lookup of {host} failed: {error}")),
            None => (!is_answered).then(|| format!("DNS has not answered for {host} yet")),
        };
        match stale {
            Some(cause) if name.addresses.is_empty() => Err(io::Error::other(format!(
                "{cause}; check the name, and the name servers in /etc/resolv.conf"
            ))),
            stale => Ok(Resolved { addresses: name.addresses.clone(), stale }),
        }
    }

    /// Starts a lookup, unless one is running.
    fn start(&self, host: &str) -> watch::Sender<Name> {
        let mut names = self.names.lock().unwrap_or_else(PoisonError::into_inner);
        if names.len() >= NAMES_MAX && !names.contains_key(host) {
            names.clear();
        }
        let name = names.entry(host.to_owned()).or_default().clone();
        if name.borrow().running_since.is_some() {
            return name;
        }
        name.send_modify(|name| name.running_since = Some(Instant::now()));
        let (lookup, own_name, own_host) = (self.lookup.clone(), name.clone(), host.to_owned());
        // Not the runtime's blocking pool, whose shutdown would wait for a dead name server.
        let started = std::thread::Builder::new().name("dns".to_owned()).spawn(move || {
            let found = lookup(&own_host);
            own_name.send_modify(|name| name.finish(&own_host, found));
        });
        if let Err(error) = started {
            name.send_modify(|name| name.finish(host, Err(error)));
        }
        name
    }
}

impl Name {
    fn finish(&mut self, host: &str, found: io::Result<Vec<IpAddr>>) {
        let elapsed = self.running_since.take().map(|since| since.elapsed()).unwrap_or_default();
        if elapsed > SLOW && !self.was_slow {
            let elapsed_ms = elapsed.as_millis();
            tracing::warn!(host, elapsed_ms, "DNS is slow; check the servers in /etc/resolv.conf");
        }
        self.was_slow = elapsed > SLOW;
        match found {
            Ok(addresses) if addresses.is_empty() => self.error = Some("no address".to_owned()),
            Ok(addresses) => (self.addresses, self.error) = (addresses, None),
            Err(error) => self.error = Some(error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::sync::mpsc;

    const OLD: [u8; 4] = [127, 0, 0, 1];
    const NEW: [u8; 4] = [127, 0, 0, 2];

    /// A resolver whose lookups block until the test sends each its answer.
    struct Scripted {
        resolver: Resolver,
        answers: mpsc::Sender<Option<[u8; 4]>>,
        lookups: Arc<AtomicUsize>,
    }

    impl Scripted {
        fn new() -> Scripted {
            let ((answers, received), lookups) = (mpsc::channel(), Arc::new(AtomicUsize::new(0)));
            let (received, counter) = (Mutex::new(received), lookups.clone());
            let resolver = Resolver::new(move |_| {
                counter.fetch_add(1, Ordering::SeqCst);
                let answer: Option<[u8; 4]> = received.lock().expect("held").recv().ok().flatten();
                answer.map(|it| vec![it.into()]).ok_or_else(|| io::Error::other("no such name"))
            });
            Scripted { resolver, answers, lookups }
        }

        /// Ends the running lookup.
        async fn answer(&self, answer: Option<[u8; 4]>) {
            let mut name = self.resolver.names.lock().expect("held")["peer"].subscribe();
            self.answers.send(answer).expect("the resolver exists");
            drop(name.wait_for(|name| name.running_since.is_none()).await);
        }

        async fn resolve(&self) -> (Vec<IpAddr>, String) {
            let resolved = self.resolver.resolve("peer").await.expect("an address is known");
            (resolved.addresses, resolved.stale.unwrap_or_default())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn attempts_share_one_lookup_which_outlasts_them() {
        let dns = Scripted::new();
        assert!(dns.resolver.resolve("peer").now_or_never().is_none());
        let error = dns.resolver.resolve("peer").await.expect_err("no address is known");
        assert!(error.to_string().starts_with("DNS has not answered for peer"), "{error}");

        dns.answer(Some(OLD)).await;
        assert_eq!(dns.lookups.load(Ordering::SeqCst), 1);
        assert_eq!(dns.resolve().await.0, [IpAddr::from(OLD)]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_last_addresses_are_used_until_dns_has_new_ones() {
        let dns = Scripted::new();
        assert!(dns.resolver.resolve("peer").now_or_never().is_none());
        dns.answer(Some(OLD)).await;
        let (addresses, stale) = dns.resolve().await;
        assert!(addresses == [IpAddr::from(OLD)] && stale.contains("not answered"), "{stale}");

        dns.answer(None).await;
        let (addresses, stale) = dns.resolve().await;
        assert!(addresses == [IpAddr::from(OLD)] && stale.contains("no such name"), "{stale}");

        dns.answer(Some(NEW)).await;
        assert_eq!(dns.resolve().await.0, [IpAddr::from(NEW)]);
    }
}
