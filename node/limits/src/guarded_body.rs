//! Response bodies that hold a resource until the client has read them.

use crate::slow_client::Paced;
use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::http::HeaderMap;
use axum::middleware::Next;
use axum::response::Response;
use bytes::Bytes;
use http_body::{Frame, SizeHint};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, ready};
use tonic::Status;

/// Bytes that are handed to a connection at a time. A whole picture at once would count as read as soon as the
/// connection has it.
const PIECE_BYTES: usize = 64 * 1024;

/// A body, and what is dropped with it: once its last piece is on its way, or its client is gone.
pub struct Held<T> {
    body: Body,
    rest: Bytes,
    /// The client that reads it, for each thing it holds that others may need.
    readers: Vec<Paced>,
    _kept: T,
}

impl<T: Send + Unpin + 'static> Held<T> {
    /// Keeps something with a body.
    pub fn body(body: Body, kept: T) -> Body {
        Held::read(body, Vec::new(), kept)
    }

    /// The same, and tells how far its client has come.
    pub fn read(body: Body, readers: Vec<Paced>, kept: T) -> Body {
        Body::new(Held { body, rest: Bytes::new(), readers, _kept: kept })
    }
}

/// What an answer by gRPC brings along: how something is kept until its client has read it.
#[derive(Clone)]
pub struct Holding(Arc<dyn Fn(Body) -> Body + Send + Sync>);

impl Holding {
    /// Takes the function that wraps a response body.
    pub fn new(hold: impl Fn(Body) -> Body + Send + Sync + 'static) -> Holding {
        Holding(Arc::new(hold))
    }
}

/// Middleware that applies a response's [`Holding`]. A gRPC handler has no access to its body.
pub async fn kept_while_read(request: Request, next: Next) -> Response {
    let mut response = next.run(request).await;
    match response.extensions_mut().remove::<Holding>() {
        Some(Holding(hold)) => response.map(|body| hold(body)),
        None => response,
    }
}

/// A body by gRPC that can be taken from its client, with all that it keeps. A connection asks for more only when its client
/// has read what came before, so a body that is not read cannot end by itself.
///
/// Its pieces are copies: the last one that was asked for stays with the connection, and a slice would keep the whole message.
struct Revocable {
    body: Arc<Mutex<Option<Body>>>,
    aborted: fn() -> Status,
    is_told: bool,
}

/// What takes such a body from its client.
#[derive(Clone)]
pub struct Message(Weak<Mutex<Option<Body>>>);

impl Message {
    /// Drops the body, which aborts the response.
    pub fn take(&self) {
        // Dropped unlocked: it may hold what calls this.
        let _taken = self.0.upgrade().and_then(|body| lock(&body).take());
    }
}

/// Builds a gRPC body that ends with the status `aborted` once its [`Message`] is taken.
pub fn revocable_with(aborted: fn() -> Status, made: impl FnOnce(Message) -> Body) -> Body {
    let body = Arc::new(Mutex::new(None));
    let made = made(Message(Arc::downgrade(&body)));
    *lock(&body) = Some(made);
    Body::new(Revocable { body, aborted, is_told: false })
}

fn lock(body: &Mutex<Option<Body>>) -> MutexGuard<'_, Option<Body>> {
    body.lock().unwrap_or_else(PoisonError::into_inner)
}

impl HttpBody for Revocable {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if let Some(body) = lock(&self.body).as_mut() {
            let copied = |frame: Frame<Bytes>| frame.map_data(|data| Bytes::copy_from_slice(&data));
            return Pin::new(body).poll_frame(context).map_ok(copied);
        }
        if std::mem::replace(&mut self.is_told, true) {
            return Poll::Ready(None);
        }
        let mut trailers = HeaderMap::new();
        let told = (self.aborted)().add_header(&mut trailers);
        Poll::Ready(Some(told.map(|()| Frame::trailers(trailers)).map_err(axum::Error::new)))
    }
}

impl<T: Unpin> HttpBody for Held<T> {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if self.rest.is_empty() {
            match ready!(Pin::new(&mut self.body).poll_frame(context)) {
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) => self.rest = data,
                    Err(other) => return Poll::Ready(Some(Ok(other))),
                },
                end => return Poll::Ready(end),
            }
        }
        let length = self.rest.len().min(PIECE_BYTES);
        self.readers.iter_mut().for_each(|reader| reader.moved(length));
        Poll::Ready(Some(Ok(Frame::data(self.rest.split_to(length)))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let (inner, rest) = (self.body.size_hint(), self.rest.len() as u64);
        let mut hint = SizeHint::new();
        if let Some(upper) = inner.upper() {
            hint.set_upper(upper + rest);
        }
        hint.set_lower(inner.lower() + rest);
        hint
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::body::to_bytes;
    use axum::middleware::from_fn;
    use axum::response::IntoResponse;
    use axum::routing::get;
    use axum::{Extension, Router};
    use futures_util::StreamExt;
    use tower::ServiceExt;

    #[tokio::test]
    async fn what_is_kept_goes_with_the_last_piece() {
        let (kept, bytes) = (Arc::new(()), Bytes::from(vec![7; 3 * PIECE_BYTES + 1]));
        let body = Held::body(Body::from(bytes.clone()), kept.clone());
        assert_eq!(body.size_hint().exact(), Some(bytes.len() as u64), "its length is told");
        let mut pieces = body.into_data_stream();
        let mut read = Vec::new();
        while let Some(piece) = pieces.next().await {
            assert_eq!(Arc::strong_count(&kept), 2, "{} bytes were read", read.len());
            read.extend(piece.expect("a piece"));
        }
        assert_eq!(read, bytes);
        drop(pieces);
        assert_eq!(Arc::strong_count(&kept), 1);
        let whole = to_bytes(Held::body(Body::from("short"), ()), 10).await.expect("a body");
        assert_eq!(whole, "short");
    }

    #[tokio::test]
    async fn what_an_answer_brings_along_is_kept_until_it_was_read() {
        let kept = Arc::new(());
        let held = kept.clone();
        let brought = Holding::new(move |body| Held::body(body, held.clone()));
        let answer = async move || (Extension(brought), "a picture").into_response();
        let router = Router::new().route("/", get(answer)).layer(from_fn(kept_while_read));
        let response = router.oneshot(Request::new(Body::empty())).await.expect("answered");
        assert_eq!(Arc::strong_count(&kept), 2);
        assert_eq!(to_bytes(response.into_body(), 100).await.expect("a body"), "a picture");
        assert_eq!(Arc::strong_count(&kept), 1);
    }

    #[tokio::test]
    async fn a_message_is_taken_from_a_client_that_does_not_read_it() {
        let message = Arc::new(vec![7; 3 * PIECE_BYTES]);
        let (sent, mut to_take) = (Bytes::from_owner(Picture(message.clone())), None);
        let mut body = revocable_with(
            || Status::unavailable("too slow"),
            |message| {
                to_take = Some(message);
                Held::body(Body::from(sent), ())
            },
        );
        let first = next(&mut body).await.expect("a piece").into_data().expect("data");
        assert_eq!((first.len(), Arc::strong_count(&message)), (PIECE_BYTES, 2));
        to_take.expect("made").take();
        assert_eq!(Arc::strong_count(&message), 1, "its memory is free, whoever has a piece");
        let last = next(&mut body).await.expect("the end").into_trailers().expect("trailers");
        assert_eq!(last["grpc-status"], "14", "unavailable: it may ask again");
        assert!(next(&mut body).await.is_none());
    }

    struct Picture(Arc<Vec<u8>>);

    impl AsRef<[u8]> for Picture {
        fn as_ref(&self) -> &[u8] {
            &self.0
        }
    }

    async fn next(body: &mut Body) -> Option<Frame<Bytes>> {
        let frame = std::future::poll_fn(|context| Pin::new(&mut *body).poll_frame(context));
        frame.await.transpose().expect("no error")
    }
}
