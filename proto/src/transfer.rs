//! Times transfers out when they stall, however long they take.
//!
//! Buffers accept megabytes that have not crossed the link, and a keep-alive ping waits behind them.
//! So a sender sends about one second of data, and then a health check on the same connection. Its
//! reply shows that the data has arrived.

use crate::line::Line;
use futures_util::future::{Either, select};
use futures_util::stream;
use http_body::Frame;
use http_body_util::{BodyExt, Full, StreamBody};
use prost::bytes::Bytes;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tower::{ServiceExt, service_fn};

/// The lowest rate that a receiver waits for. Without it, a stranger could hold a request for ever.
const BYTES_PER_S_MIN: u64 = 4_096;
/// How far a sender may fall behind that rate.
const LAG_MAX: Duration = Duration::from_secs(300);
/// How long a sender may be silent.
pub const SILENCE_MAX: Duration = Duration::from_secs(60);

/// The least and the most bytes between two health checks.
const WINDOW_BYTES_MIN: usize = 16 << 10;
const WINDOW_BYTES_MAX: usize = 2 << 20;
/// How long one window should take. It must stay well below a client's keep-alive timeout.
const WINDOW_TIME: Duration = Duration::from_secs(1);

/// Returns how long some bytes take at the lowest rate.
pub fn time_at_floor(bytes: u64) -> Duration {
    Duration::from_secs(bytes / BYTES_PER_S_MIN)
}

/// Returns how long a receiver waits for more, if `received` bytes have arrived within `elapsed`.
pub fn patience(received: u64, elapsed: Duration) -> Duration {
    (LAG_MAX + time_at_floor(received)).saturating_sub(elapsed).min(SILENCE_MAX)
}

/// The progress of one upload or download. Clones share it.
#[derive(Clone, Debug)]
pub struct Transfer {
    moved_at: watch::Sender<Instant>,
    window_bytes: Arc<AtomicUsize>,
}

/// A request body that is sent one window at a time.
struct Upload {
    transfer: Transfer,
    line: Line,
    body: Body,
    /// The unsent part of the body's last frame.
    rest: Bytes,
    window: Window,
}

struct Window {
    bytes: usize,
    sent: usize,
    begun: Instant,
}

impl Default for Transfer {
    fn default() -> Transfer {
        let window_bytes = Arc::new(AtomicUsize::new(WINDOW_BYTES_MIN));
        Transfer { moved_at: watch::Sender::new(Instant::now()), window_bytes }
    }
}

impl Transfer {
    /// Starts another transfer on the same link. It shares only what is known of the link's speed.
    #[must_use]
    pub fn next(&self) -> Transfer {
        Transfer { window_bytes: Arc::clone(&self.window_bytes), ..Transfer::default() }
    }

    /// Returns a line whose requests and responses count as this transfer's progress.
    pub fn over(&self, line: Line) -> Line {
        let transfer = self.clone();
        Line::new(service_fn(move |request: Request<Body>| {
            let request = request.map(|body| transfer.paced(body, line.clone()));
            let (response, transfer) = (line.clone().oneshot(request), transfer.clone());
            async move { Ok(transfer.metered(response.await?)) }
        }))
    }

    /// Returns when it last made progress, or else when it began.
    pub fn moved_at(&self) -> Instant {
        *self.moved_at.borrow()
    }

    /// Awaits a call. Returns `None` if one `sleep` ends without any progress.
    pub async fn unless_stalled<T, S: Future<Output = ()>>(
        &self,
        sleep: impl Fn() -> S,
        call: impl Future<Output = T>,
    ) -> Option<T> {
        let mut moved = self.moved_at.subscribe();
        let stalled = async {
            while let Either::Left(_) = select(pin!(moved.changed()), pin!(sleep())).await {}
        };
        match select(pin!(call), pin!(stalled)).await {
            Either::Left((outcome, _)) => Some(outcome),
            Either::Right(_) => None,
        }
    }

    fn note_progress(&self) {
        self.moved_at.send_replace(Instant::now());
    }

    fn metered(self, response: Response<Body>) -> Response<Body> {
        let note = move |frame| {
            self.note_progress();
            frame
        };
        response.map(|body| Body::new(body.map_frame(note)))
    }

    fn paced(&self, body: Body, line: Line) -> Body {
        let window = self.open_window();
        let upload = Upload { transfer: self.clone(), line, body, rest: Bytes::new(), window };
        let next = |mut upload: Upload| async { Some((upload.next_frame().await?, upload)) };
        Body::new(StreamBody::new(stream::unfold(upload, next)))
    }

    fn open_window(&self) -> Window {
        Window { bytes: self.window_bytes.load(Ordering::Relaxed), sent: 0, begun: Instant::now() }
    }
}

impl Upload {
    async fn next_frame(&mut self) -> Option<Result<Frame<Bytes>, Status>> {
        while self.rest.is_empty() {
            match self.body.frame().await?.map(Frame::into_data) {
                Ok(Ok(data)) => self.rest = data,
                Ok(Err(trailers)) => return Some(Ok(trailers)),
                Err(status) => return Some(Err(status)),
            }
        }

        if self.window.sent == self.window.bytes {
            round_trip(self.line.clone()).await;
            self.transfer.note_progress();
            self.transfer.window_bytes.store(self.window.next_bytes(), Ordering::Relaxed);
            self.window = self.transfer.open_window();
        }

        let length = self.rest.len().min(self.window.bytes - self.window.sent);
        self.window.sent += length;
        Some(Ok(Frame::data(self.rest.split_to(length))))
    }
}

impl Window {
    /// It at most doubles, because a link may let a first burst through at once.
    fn next_bytes(&self) -> usize {
        let took = self.begun.elapsed().max(WINDOW_TIME / 2);
        let bytes = self.bytes as f64 * WINDOW_TIME.div_duration_f64(took);
        (bytes as usize).clamp(WINDOW_BYTES_MIN, WINDOW_BYTES_MAX)
    }
}

/// Waits for any reply to a health check. If the connection has failed, the upload reports that.
async fn round_trip(line: Line) {
    const EMPTY_MESSAGE: Bytes = Bytes::from_static(&[0; 5]);
    let request = Request::post("/grpc.health.v1.Health/Check")
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(Body::new(Full::new(EMPTY_MESSAGE)))
        .expect("its parts are constant");

    if let Ok(response) = line.oneshot(request).await {
        let _ = response.into_body().collect().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_receiver_waits_for_a_slow_sender_and_not_for_a_trickle() {
        let day = Duration::from_secs(86_400);
        assert_eq!(patience(BYTES_PER_S_MIN * day.as_secs(), day), SILENCE_MAX);
        assert_eq!(patience(100, Duration::from_secs(290)), Duration::from_secs(10));
        assert_eq!(patience(100_000, day), Duration::ZERO);
    }
}
