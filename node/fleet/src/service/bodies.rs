//! Bounds the bodies of requests and responses, in bytes and in time.
//!
//! A worker that stalls gives its turn and its memory back, although its connection stays open.

use super::capacity::Permit;
use atelier_ports::{Clock, tasks};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::body::Body;
use tonic::codegen::http::HeaderMap;
use tonic::{Code, Status};

/// How far a transfer may fall behind [`BYTES_PER_S_MIN`].
const STALL_MAX: Duration = Duration::from_secs(60);
/// The slowest transfer. A worker's transfers share its link.
const BYTES_PER_S_MIN: u64 = 8_000;
/// A response is handed to HTTP/2 in copies of this size, which keep no more of it in memory.
const FRAME_BYTES: usize = 64 * 1024;

/// The time by which a transfer must have moved on.
struct Pace {
    clock: Arc<dyn Clock>,
    due: Duration,
}

impl Pace {
    fn new(clock: Arc<dyn Clock>) -> Pace {
        Pace { due: clock.now() + STALL_MAX, clock }
    }

    fn moved(&mut self, bytes: usize) {
        let earned = Duration::from_micros(bytes as u64 * 1_000_000 / BYTES_PER_S_MIN);
        self.due = (self.due + earned).min(self.clock.now() + STALL_MAX);
    }

    async fn in_time<T>(&self, step: impl Future<Output = T>) -> Result<T, Status> {
        let left = self.due.saturating_sub(self.clock.now());
        self.clock.timeout(left, step).await.ok_or_else(|| {
            Status::unavailable(format!(
                "the transfer is slower than {BYTES_PER_S_MIN} bytes a second; retry"
            ))
        })
    }
}

struct Incoming {
    body: Body,
    pace: Pace,
    permit: Arc<Permit>,
    bytes_left: usize,
}

/// Charges a request's bytes to its permit as they are read, and fails it beyond `bytes_max`.
pub(super) fn incoming(
    body: Body,
    bytes_max: usize,
    permit: Arc<Permit>,
    clock: Arc<dyn Clock>,
) -> Body {
    let incoming = Incoming { body, pace: Pace::new(clock), permit, bytes_left: bytes_max };
    let frames = stream::try_unfold(incoming, move |incoming| incoming.next(bytes_max));
    Body::new(StreamBody::new(frames.fuse()))
}

impl Incoming {
    async fn next(mut self, bytes_max: usize) -> Result<Option<(Frame<Bytes>, Self)>, Status> {
        let frame = match self.pace.in_time(self.body.frame()).await? {
            None => return Ok(None),
            Some(Ok(frame)) => frame,
            // tonic would take this for the regular end, and a part of an image for all of it.
            Some(Err(status)) if status.code() == Code::Cancelled => {
                return Err(Status::aborted("the request was cancelled"));
            }
            Some(Err(status)) => return Err(status),
        };
        let bytes = frame.data_ref().map_or(0, Bytes::len);
        let too_long = || super::invalid(format!("the request has more than {bytes_max} bytes"));
        self.bytes_left = self.bytes_left.checked_sub(bytes).ok_or_else(too_long)?;
        self.permit.hold(bytes)?;
        self.pace.moved(bytes);
        Ok(Some((frame, self)))
    }
}

/// Keeps a permit until the response has been read, the worker stalls, or `denied` resolves.
///
/// This needs a task, because HTTP/2 does not poll the body of a worker that does not read.
pub(super) fn outgoing(
    body: Body,
    denied: impl Future<Output = Status> + Send + 'static,
    permit: Arc<Permit>,
    clock: Arc<dyn Clock>,
) -> Body {
    let ((frames, received), (end, ended)) = (mpsc::channel(1), oneshot::channel());
    tasks::spawn(async move {
        let trailers = tokio::select! {
            biased;
            status = denied => Err(status),
            trailers = forward(body, frames, Pace::new(clock)) => trailers,
        };
        drop((permit, end.send(trailers)));
    });
    let last = async move {
        let trailers = ended.await.unwrap_or_else(|_| Err(super::access::shutting_down()));
        let trailers = trailers.or_else(|status| {
            let mut trailers = HeaderMap::new();
            status.add_header(&mut trailers).map(|()| trailers)
        });
        trailers.map(Frame::trailers)
    };
    let data = ReceiverStream::new(received).map(|bytes| Ok(Frame::data(bytes)));
    Body::new(StreamBody::new(data.chain(stream::once(last))))
}

/// Sends a body's data, and returns its trailers.
async fn forward(
    mut body: Body,
    frames: mpsc::Sender<Bytes>,
    mut pace: Pace,
) -> Result<HeaderMap, Status> {
    while let Some(frame) = body.frame().await {
        let data = match frame?.into_data() {
            Ok(data) => data,
            Err(frame) => return Ok(frame.into_trailers().unwrap_or_default()),
        };
        for part in data.chunks(FRAME_BYTES) {
            let sent = pace.in_time(frames.send(Bytes::copy_from_slice(part))).await?;
            sent.map_err(|_| Status::cancelled("the worker has gone"))?;
            pace.moved(part.len());
        }
    }
    Ok(HeaderMap::new())
}

#[cfg(test)]
mod tests {
    use super::super::capacity::{Capacity, Lane};
    use super::*;
    use futures_util::future::{BoxFuture, pending};
    use http_body_util::Full;
    use tokio::time::{Instant, sleep};

    struct PausedClock(Instant);

    impl Clock for PausedClock {
        fn now(&self) -> Duration {
            self.0.elapsed()
        }

        fn wall_ms(&self) -> u64 {
            0
        }

        fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
            Box::pin(sleep(duration))
        }
    }

    async fn permit() -> (Arc<Permit>, Arc<dyn Clock>) {
        let clock = Arc::new(PausedClock(Instant::now()));
        let permit = Capacity::new().enter(Lane::Images, None, &*clock).await;
        (Arc::new(permit.expect("the lane is free")), clock)
    }

    /// Uploads for ten minutes.
    async fn upload(bytes_per_s: usize, bytes_max: usize) -> Result<usize, Code> {
        let frames = stream::iter(0..600).then(move |_| async move {
            sleep(Duration::from_secs(1)).await;
            Ok::<_, Status>(Frame::data(Bytes::from(vec![0; bytes_per_s])))
        });
        let (permit, clock) = permit().await;
        let body = incoming(Body::new(StreamBody::new(frames)), bytes_max, permit, clock);
        body.collect().await.map(|it| it.to_bytes().len()).map_err(|status| status.code())
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_upload_passes_but_not_a_trickle_or_a_long_one() {
        assert_eq!(upload(20_000, 12_000_000).await, Ok(12_000_000));
        assert_eq!(upload(20_000, 11_999_999).await, Err(Code::InvalidArgument));
        assert_eq!(upload(100, 12_000_000).await, Err(Code::Unavailable));
    }

    #[tokio::test(start_paused = true)]
    async fn a_response_that_is_not_read_gives_its_permit_back() {
        let (permit, clock) = permit().await;
        let (held, body) = (Arc::downgrade(&permit), Full::new(Bytes::from(vec![0; 4 << 20])));
        let body = outgoing(Body::new(body), pending(), permit, clock);
        sleep(STALL_MAX / 2).await;
        assert_eq!(held.strong_count(), 1);
        sleep(STALL_MAX).await;
        assert_eq!(held.strong_count(), 0);
        let rest = body.collect().await.expect("it ends with trailers");
        let status = rest.trailers().and_then(Status::from_header_map).expect("a status");
        assert_eq!((status.code(), rest.to_bytes().len()), (Code::Unavailable, FRAME_BYTES));
    }
}
