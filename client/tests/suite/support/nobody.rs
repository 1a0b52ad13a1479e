//! An address that refuses connections.

use tokio::net::TcpSocket;

/// An address where nobody listens, and nobody else can begin to while this is held.
pub(crate) struct Nobody {
    pub(crate) address: String,
    _bound: TcpSocket,
}

pub(crate) fn nobody() -> Nobody {
    let bound = TcpSocket::new_v4().expect("a socket");
    bound.bind("127.0.0.1:0".parse().expect("an address")).expect("a free port");
    let address = format!("http://{}", bound.local_addr().expect("an address"));
    Nobody { address, _bound: bound }
}
