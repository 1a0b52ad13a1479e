//! The requests for served models whose clients are connected to this node.
//!
//! The HTTP handler opens a [`Relay`]; each attempt of its job attaches to it, from this node or through
//! the `Relay` service. `relay.proto` describes the frames.

use atelier_proto::peer::v1::relay_request::Endpoint;
use atelier_proto::peer::v1::{OriginFrame, RelayAttach, WorkerFrame};
use futures_util::stream::BoxStream;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::mpsc;

/// The job kind of a relayed request.
pub const RELAY_KIND: &str = "openai/v1";
/// The relayed paths, which are the same on a node and on an upstream.
pub const RELAY_ENDPOINTS: &[(&str, Endpoint)] = &[
    ("/v1/chat/completions", Endpoint::ChatCompletions),
    ("/v1/completions", Endpoint::Completions),
    ("/v1/embeddings", Endpoint::Embeddings),
    ("/v1/audio/speech", Endpoint::Speech),
];
/// Bytes of a request's body; larger ones are refused.
pub const RELAY_REQUEST_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Bytes of a response; a longer one fails.
pub const RELAY_RESPONSE_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Attempts that may wait for the handler to take them.
const ATTACHMENTS_MAX: usize = 4;
/// The origin sends a request and a verdict.
const ORIGIN_FRAMES_MAX: usize = 2;

/// The open relays of one node, by id.
#[derive(Debug, Default)]
pub struct Relays {
    open: Mutex<BTreeMap<u64, mpsc::Sender<Attachment>>>,
}

/// One client's request. Dropping it refuses further attempts.
#[derive(Debug)]
pub struct Relay {
    relays: Arc<Relays>,
    id: u64,
    attachments: mpsc::Receiver<Attachment>,
    newest_token: u64,
}

/// One attempt, as the origin sees it. Dropping it makes the worker drop its upstream request.
pub struct Attachment {
    /// The worker's first frame.
    pub attach: RelayAttach,
    /// The worker's other frames; ends when the worker is gone.
    pub frames: BoxStream<'static, WorkerFrame>,
    /// Takes the request and the verdict without waiting.
    pub worker: mpsc::Sender<OriginFrame>,
}

impl Relays {
    /// Opens a relay under a random id.
    pub fn open(self: &Arc<Self>, id: u64) -> Relay {
        let (sender, attachments) = mpsc::channel(ATTACHMENTS_MAX);
        self.lock().insert(id, sender);
        Relay { relays: self.clone(), id, attachments, newest_token: 0 }
    }

    /// Hands an attempt to its relay and returns the origin's frames; `None` if no client waits.
    pub fn attach(
        &self,
        attach: RelayAttach,
        frames: BoxStream<'static, WorkerFrame>,
    ) -> Option<mpsc::Receiver<OriginFrame>> {
        let relay = self.lock().get(&attach.relay)?.clone();
        let (worker, origin) = mpsc::channel(ORIGIN_FRAMES_MAX);
        // If the handler is behind, the frames end without a verdict and the attempt is repeated.
        let _ = relay.try_send(Attachment { attach, frames, worker });
        Some(origin)
    }

    /// Whether no relay is open.
    pub fn is_empty(&self) -> bool {
        self.lock().is_empty()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, mpsc::Sender<Attachment>>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Relay {
    /// Waits for an attempt with a higher fencing token than all earlier ones. Cancel safe.
    pub async fn next_attempt(&mut self) -> Attachment {
        loop {
            let Some(next) = self.attachments.recv().await else {
                return std::future::pending().await;
            };
            if next.attach.token > self.newest_token {
                self.newest_token = next.attach.token;
                return next;
            }
        }
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.relays.lock().remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::{StreamExt, stream};

    #[tokio::test]
    async fn a_late_attempt_never_replaces_a_newer_one() {
        let relays = Arc::new(Relays::default());
        let attach = |token| {
            let attach = RelayAttach { relay: 7, token, ..Default::default() };
            relays.attach(attach, stream::empty().boxed())
        };
        let mut relay = relays.open(7);
        let (_, late, _) = (attach(20), attach(10), attach(30));
        assert_eq!(relay.next_attempt().await.attach.token, 20);
        assert_eq!(relay.next_attempt().await.attach.token, 30);
        assert!(late.expect("the relay is open").recv().await.is_none());
        drop(relay);
        assert!(attach(40).is_none());
    }
}
