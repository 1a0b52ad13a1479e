//! Reads a response ahead of its client, so that a client that pauses holds no worker's slot.

use atelier_ports::tasks;
use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use std::pin::pin;
use std::sync::Arc;
use tokio::sync::{Semaphore, mpsc};

/// Unread bytes of all streams on a node. At the limit, each stream advances at its client's pace.
const BYTES_MAX: usize = 256 * 1024 * 1024;
/// What a part costs beside its bytes.
const PART_OVERHEAD_BYTES: usize = 256;

/// The memory for unread parts. Clones share it.
#[derive(Clone)]
pub(super) struct ReadAhead(Arc<Semaphore>);

impl Default for ReadAhead {
    fn default() -> ReadAhead {
        ReadAhead(Arc::new(Semaphore::new(BYTES_MAX)))
    }
}

impl ReadAhead {
    /// Polls `parts` in a task of its own, until it ends or the returned stream is dropped.
    pub(super) fn spawn<E: Send + 'static>(
        self,
        parts: impl Stream<Item = Result<Bytes, E>> + Send + 'static,
    ) -> impl Stream<Item = Result<Bytes, E>> + Unpin {
        // The permits bound it.
        let (sender, mut receiver) = mpsc::unbounded_channel();
        tasks::spawn(async move {
            // One part is always allowed, so that no stream waits for another's client.
            let (own, mut parts) = (Arc::new(Semaphore::new(1)), pin!(parts));
            let read = async {
                while let Some(part) = parts.next().await {
                    let bytes = PART_OVERHEAD_BYTES + part.as_ref().map_or(0, Bytes::len);
                    let permit = tokio::select! {
                        biased;
                        permit = own.clone().acquire_owned() => permit,
                        permit = self.0.clone().acquire_many_owned(bytes as u32) => permit,
                    };
                    let _ = sender.send((part, permit));
                }
            };
            tokio::select! {
                biased;
                () = sender.closed() => {}
                () = read => {}
            }
        });
        stream::poll_fn(move |context| receiver.poll_recv(context)).map(|(part, _permit)| part)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    #[tokio::test(start_paused = true)]
    async fn a_paused_client_fills_the_limit_and_stops_no_other_stream() {
        let read_ahead = ReadAhead(Arc::new(Semaphore::new(3 * PART_OVERHEAD_BYTES)));
        let parts = || stream::repeat(Ok::<_, ()>(Bytes::new())).take(100);
        let read = Arc::new(AtomicUsize::new(0));
        let counter = read.clone();
        let paused = read_ahead.clone().spawn(parts().inspect(move |_| {
            counter.fetch_add(1, Ordering::Relaxed);
        }));
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(read.load(Ordering::Relaxed), 5, "its own part, three shared, one waiting");
        assert_eq!(read_ahead.spawn(parts()).count().await, 100);
        assert_eq!(paused.count().await, 100);
    }
}
