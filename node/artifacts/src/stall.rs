//! Tells a slow transfer between nodes from one that has stalled.
//!
//! | Fault | Noticed by | After |
//! |---|---|---|
//! | The peer is dead, frozen or cut off | The caller, with a [`Probe`] | Seconds |
//! | Less than a chunk arrives | The receiver | [`STALL_MAX`] |
//! | The peer has everything, and does not reply | The sender | [`time_at_floor`] |
//!
//! The sender does not judge progress: buffers accept megabytes that have not crossed the link.

use crate::wire::CHUNK_BYTES;
use atelier_net::channel_pool::Lines;
use atelier_ports::Clock;
use atelier_proto::peer::v1::FindArtifactsRequest;
use std::time::Duration;
use tonic::Code;

/// A transfer must advance by [`CHUNK_BYTES`] in this time. That is a floor of 35 kbit/s.
pub(crate) const STALL_MAX: Duration = Duration::from_secs(60);
/// Before each probe. Most transfers end sooner, and cause none.
const PROBE_PAUSE: Duration = Duration::from_millis(500);
/// For a peer that has answered a probe. The transfer itself may delay the next ones.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// Returns how long the slowest transfer takes that never stalls, with its reply.
pub(crate) fn time_at_floor(bytes: u64) -> Duration {
    Duration::from_secs(STALL_MAX.as_secs() * (1 + bytes.div_ceil(CHUNK_BYTES as u64)))
}

/// Asks whether a peer responds, on a connection that carries no files.
pub(crate) struct Probe<'a> {
    pub(crate) clock: &'a (dyn Clock + 'static),
    pub(crate) lines: &'a Lines,
    pub(crate) address: &'a str,
    /// If it names a blob, the peer's disk must respond too.
    pub(crate) question: FindArtifactsRequest,
    /// For the first answer.
    pub(crate) timeout: Duration,
}

impl Probe<'_> {
    /// Awaits a transfer, however long it takes. Returns `None` if the peer stops responding.
    pub(crate) async fn during<T>(&self, transfer: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            outcome = transfer => Some(outcome),
            () = self.until_silent() => None,
        }
    }

    /// Asks once.
    pub(crate) async fn is_answered(&self) -> bool {
        self.clock.timeout(self.timeout, self.ask()).await == Some(true)
    }

    async fn until_silent(&self) {
        let mut timeout = self.timeout;
        while self.clock.timeout(timeout, self.until_answered()).await.is_some() {
            timeout = timeout.max(SILENCE_MAX);
        }
    }

    async fn until_answered(&self) {
        loop {
            self.clock.sleep(PROBE_PAUSE).await;
            if self.ask().await {
                return;
            }
        }
    }

    async fn ask(&self) -> bool {
        let Ok(mut peer) = self.lines.inventory(self.address) else { return false };
        match Box::pin(peer.find_artifacts(self.question.clone())).await {
            Ok(_) => true,
            // An older release has no inventory.
            Err(status) => status.code() == Code::Unimplemented,
        }
    }
}
