//! Opens TCP connections and listeners, over IPv4 and IPv6.

use crate::dns::{Resolved, Resolver};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use socket2::{Domain, Socket, Type};
use std::future::Future;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};

/// The delay before the next address of a name is tried as well. Source: RFC 8305, section 5.
const NEXT_ADDRESS: Duration = Duration::from_millis(250);

/// Listens at an address. `[::]` means every address of the machine: it includes IPv4 whatever
/// `net.ipv6.bindv6only` says, and is `0.0.0.0` on a kernel without IPv6.
///
/// # Errors
/// The address is in use, or is not this machine's.
pub fn listen(address: SocketAddr, backlog: u32) -> io::Result<TcpListener> {
    let is_wildcard = address.ip() == Ipv6Addr::UNSPECIFIED;
    let socket = match Socket::new(Domain::for_address(address), Type::STREAM, None) {
        Err(_) if is_wildcard => {
            return listen((Ipv4Addr::UNSPECIFIED, address.port()).into(), backlog);
        }
        socket => socket?,
    };
    if is_wildcard {
        socket.set_only_v6(false)?;
    }
    // Connections of the previous process may still be closing.
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(i32::try_from(backlog).unwrap_or(i32::MAX))?;
    TcpListener::from_std(socket.into())
}

/// Returns the host of `host:port`, which may follow `http://`.
pub(crate) fn host_of(address: &str) -> &str {
    split(address.trim_start_matches("http://")).0
}

/// Splits `host:port`. The port is 80 if there is none, as in any `http` URL.
pub(crate) fn split(place: &str) -> (&str, u16) {
    let split = place.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
    let (host, port) = split.unwrap_or((place, 80));
    (host.trim_matches(['[', ']']), port)
}

/// Connects to `host:port`. Each address of the host gets `limit`, which excludes the name lookup.
pub(crate) async fn connect(dns: &Resolver, place: &str, limit: Duration) -> io::Result<TcpStream> {
    let (host, port) = split(place);
    let Resolved { addresses, stale } = match host.parse::<IpAddr>() {
        Ok(address) => Resolved { addresses: vec![address], stale: None },
        Err(_) => dns.resolve(host).await?,
    };
    let attempts = addresses.into_iter().map(|ip| connect_to(SocketAddr::new(ip, port), limit));
    first_success(attempts.collect(), NEXT_ADDRESS).await.map_err(|errors| {
        // A refusal starts an election, so it does not count if another address may be alive.
        let kind = kind_of(&errors, &[ErrorKind::TimedOut, ErrorKind::ConnectionRefused]);
        let stale = stale.map(|cause| format!(" (the last known address, because {cause})"));
        let (errors, stale) = (joined(&errors, ", "), stale.unwrap_or_default());
        io::Error::new(kind, format!("cannot connect to {errors}{stale}"))
    })
}

async fn connect_to(address: SocketAddr, limit: Duration) -> io::Result<TcpStream> {
    let socket = within(limit, TcpStream::connect(address)).await;
    let socket = socket.and_then(|socket| socket.set_nodelay(true).map(|()| socket));
    socket.map_err(|error| io::Error::new(error.kind(), format!("{address}: {error}")))
}

/// Fails with [`ErrorKind::TimedOut`] after a time.
pub(crate) async fn within<T>(
    limit: Duration,
    work: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    let late = |_| io::Error::new(ErrorKind::TimedOut, format!("no answer within {limit:?}"));
    tokio::time::timeout(limit, work).await.map_err(late)?
}

/// Starts each attempt when an earlier one has failed, or `delay` after the previous one. Returns the
/// first success, or all errors.
pub(crate) async fn first_success<T>(
    attempts: Vec<impl Future<Output = io::Result<T>>>,
    delay: Duration,
) -> Result<T, Vec<io::Error>> {
    let (mut waiting, mut running) = (attempts.into_iter(), FuturesUnordered::new());
    let mut errors = Vec::new();
    loop {
        running.extend(waiting.next());
        tokio::select! {
            biased;
            ended = running.next() => match ended {
                Some(Ok(success)) => return Ok(success),
                Some(Err(error)) => errors.push(error),
                None => return Err(errors),
            },
            () = tokio::time::sleep(delay), if waiting.len() > 0 => {}
        }
    }
}

/// Returns the first of the `preferred` kinds that one of the errors has.
pub(crate) fn kind_of(errors: &[io::Error], preferred: &[ErrorKind]) -> ErrorKind {
    let found = preferred.iter().find(|kind| errors.iter().any(|error| error.kind() == **kind));
    found.copied().unwrap_or(ErrorKind::Other)
}

pub(crate) fn joined(errors: &[io::Error], separator: &str) -> String {
    Vec::from_iter(errors.iter().map(ToString::to_string)).join(separator)
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use tokio::net::TcpSocket;

    const LIMIT: Duration = Duration::from_secs(30);

    #[tokio::test]
    async fn every_address_of_a_name_is_tried() {
        let listener = listen((Ipv4Addr::LOCALHOST, 0).into(), 8).expect("a port");
        let address = listener.local_addr().expect("it is bound");
        let dns = Resolver::new(|_| Ok(vec![[127, 0, 0, 2].into(), Ipv4Addr::LOCALHOST.into()]));
        let socket = connect(&dns, &format!("peer:{}", address.port()), LIMIT).await;
        assert_eq!(socket.and_then(|it| it.peer_addr()).expect("the second one listens"), address);
    }

    #[tokio::test]
    async fn the_wildcard_of_ipv6_accepts_ipv4() {
        let listener = listen((Ipv6Addr::UNSPECIFIED, 0).into(), 8).expect("a port");
        let port = listener.local_addr().expect("it is bound").port();
        let socket = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await.expect("it listens");
        let (_, from) = listener.accept().await.expect("a connection");
        assert_eq!(from.port(), socket.local_addr().expect("it is connected").port());
    }

    #[tokio::test]
    async fn errors_tell_a_refusal_from_a_failure_of_dns() {
        let closed = TcpSocket::new_v4().expect("a socket");
        closed.bind((Ipv4Addr::LOCALHOST, 0).into()).expect("a port");
        let place = format!("peer:{}", closed.local_addr().expect("it is bound").port());
        let dns = Resolver::new(|_| Ok(vec![Ipv4Addr::LOCALHOST.into()]));
        let error = connect(&dns, &place, LIMIT).await.expect_err("it does not listen");
        assert_eq!(error.kind(), ErrorKind::ConnectionRefused);

        let dns = Resolver::new(|_| Err(io::Error::other("no such name")));
        let error = connect(&dns, &place, LIMIT).await.expect_err("it has no address");
        assert!(error.to_string().starts_with("the DNS lookup of peer failed"), "{error}");
    }

    #[tokio::test(start_paused = true)]
    async fn an_unresponsive_address_does_not_block_the_next() {
        let attempts = vec![std::future::pending().boxed(), std::future::ready(Ok(2)).boxed()];
        assert_eq!(first_success(attempts, NEXT_ADDRESS).await.ok(), Some(2));
    }

    #[test]
    fn a_place_is_split_into_host_and_port() {
        let places = ["peer:7861", "[::1]:7861", "[::1]", "peer"].map(split);
        assert_eq!(places, [("peer", 7861), ("::1", 7861), ("::1", 80), ("peer", 80)]);
    }
}
