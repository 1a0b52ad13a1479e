//! What systemd is told about this process: when it serves, and when it leaves.
//!
//! Source: `sd_notify(3)`. The crate of that name sends to files alone.

use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

/// Clients are served.
pub(super) const READY: &str = "READY=1";
/// The peer was told to leave.
pub(super) const STOPPING: &str = "STOPPING=1";

/// Tells whoever started this process, where he named a socket for it.
pub(super) fn notify(state: &str) {
    let Some(socket) = std::env::var_os("NOTIFY_SOCKET") else { return };
    if let Err(error) = send(&socket, state) {
        tracing::warn!(%error, "cannot notify the service manager");
    }
}

/// Sends one datagram. A name that begins with `@` is of no file.
fn send(socket: &OsStr, state: &str) -> io::Result<()> {
    let address = match socket.as_bytes() {
        [b'@', name @ ..] => SocketAddr::from_abstract_name(name)?,
        _ => SocketAddr::from_pathname(socket)?,
    };
    UnixDatagram::unbound()?.send_to_addr(state.as_bytes(), &address).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(name: &OsStr, address: &SocketAddr) {
        let manager = UnixDatagram::bind_addr(address).expect("a socket");
        send(name, READY).expect("sent");
        let mut told = [0; 64];
        let length = manager.recv(&mut told).expect("told");
        assert_eq!(&told[..length], b"READY=1");
    }

    #[test]
    fn a_state_is_one_datagram_to_a_file_or_to_an_abstract_name() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("notify");
        check(path.as_os_str(), &SocketAddr::from_pathname(&path).expect("short enough"));
        let name = format!("atelier-{}", std::process::id());
        let address = SocketAddr::from_abstract_name(&name).expect("short enough");
        check(format!("@{name}").as_ref(), &address);
        send(path.as_os_str(), READY).expect_err("nobody listens there any more");
    }
}
