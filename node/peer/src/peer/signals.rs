//! The signals that stop a node or a worker.

use std::io::IsTerminal;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// The signals that end a peer. The first one asks it to leave, the second one ends it where it
/// stands.
///
/// SIGHUP is one of them at a terminal, which was closed then. Elsewhere it comes from habits such as logrotate's, and the peer
/// goes on.
pub struct Signals {
    hangup: Signal,
    has_terminal: bool,
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    /// Takes the signals over; do it before anything that takes long, such as loading a model.
    ///
    /// # Errors
    /// When the system refuses.
    pub fn install() -> std::io::Result<Signals> {
        Ok(Signals {
            hangup: signal(SignalKind::hangup())?,
            has_terminal: std::io::stderr().is_terminal(),
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
        })
    }

    /// Waits for a signal, and logs it.
    pub(super) async fn shutdown_requested(&mut self) {
        let signal = self.next().await;
        tracing::info!(signal, "shutdown requested");
    }

    /// Waits for the next one and says which it was.
    ///
    /// # Cancel safety
    /// Safe: a signal is not lost.
    pub async fn next(&mut self) -> &'static str {
        loop {
            tokio::select! {
                _ = self.terminate.recv() => return "SIGTERM",
                _ = self.interrupt.recv() => return "SIGINT",
                _ = self.hangup.recv() => {}
            }
            // Once: both the shell and the system tell of a closed terminal.
            if std::mem::take(&mut self.has_terminal) {
                return "SIGHUP";
            }
            tracing::info!("SIGHUP is ignored; use `atelier config set`, or restart the node");
        }
    }
}
