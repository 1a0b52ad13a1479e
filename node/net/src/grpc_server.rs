//! The HTTP/2 settings of a node's gRPC server.

use socket2::SockRef;
use std::time::Duration;
use tokio::net::TcpListener;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;

/// Bytes under way on one stream.
const STREAM_WINDOW_BYTES: u32 = 4 * 1024 * 1024;
/// Bytes under way on one connection. Larger than a stream's, so that one that stalls stops no
/// other.
const CONNECTION_WINDOW_BYTES: u32 = 32 * 1024 * 1024;
/// Calls at a time on one connection. Filled by clients that watch many jobs; further ones wait.
const STREAMS_MAX: u32 = 4_096;
/// A connection is asked for a sign of life this often.
const KEEP_ALIVE: Duration = Duration::from_secs(10);
/// A connection that gives none for this long is dropped. On a slow link, the ping waits behind
/// megabytes of a download.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(300);
/// A connection on which TCP delivers nothing for this long, not even the ping, is dropped sooner.
const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(15);

/// Accepts the connections of a gRPC server.
#[must_use]
pub fn grpc_incoming(listener: TcpListener) -> TcpIncoming {
    // Accepted sockets inherit it.
    if let Err(error) = SockRef::from(&listener).set_tcp_user_timeout(Some(UNACKNOWLEDGED_MAX)) {
        tracing::warn!(%error, "cannot set the TCP timeout of gRPC connections");
    }
    TcpIncoming::from(listener).with_nodelay(Some(true))
}

/// A gRPC server with the bounds of a peer's, for whoever lets it serve connections of his own.
#[must_use]
pub fn grpc_server() -> Server {
    Server::builder()
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_concurrent_streams(STREAMS_MAX)
        .http2_keepalive_interval(Some(KEEP_ALIVE))
        .http2_keepalive_timeout(Some(KEEP_ALIVE_TIMEOUT))
}
