//! Keeps the handlers of large requests from stalling the async runtime.
//!
//! Decoding, copying and hashing a body take milliseconds per MiB, and happen all over a handler,
//! partly in generated code. Once a large body has arrived, the thread that polls its handler
//! therefore first hands its other tasks, such as Raft's heartbeats, to another thread.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::pin;
use tokio::runtime::{Handle, RuntimeFlavor};

/// Bytes of a body or a message from which its handler leaves the runtime.
const LARGE_BYTES: u64 = 256 * 1024;

tokio::task_local! {
    static IS_LARGE: Cell<bool>;
}

/// Runs a handler, as blocking work from the moment that a large body has arrived for it.
pub async fn isolated<F: Future>(handler: F) -> F::Output {
    let mut handler = pin!(handler);
    let polled = poll_fn(|context| match IS_LARGE.with(Cell::get) {
        true => tokio::task::block_in_place(|| handler.as_mut().poll(context)),
        false => handler.as_mut().poll(context),
    });
    IS_LARGE.scope(Cell::new(false), polled).await
}

/// Notes that a body or a message has arrived. Returns whether the handler must yield before it
/// decodes that, to be polled again as blocking work.
pub(crate) fn must_yield(bytes: u64) -> bool {
    // The simulation has one thread, on which `block_in_place` panics.
    let has_threads =
        || Handle::try_current().is_ok_and(|it| it.runtime_flavor() == RuntimeFlavor::MultiThread);
    bytes >= LARGE_BYTES && has_threads() && IS_LARGE.try_with(|it| it.replace(true)) == Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request_budget::{Intake, Senders, arriving};
    use atelier_proto::client::v1 as wire;
    use axum::body::{Body, to_bytes};
    use axum::extract::Request;
    use prost::Message;
    use std::sync::Arc;
    use std::time::Duration;
    use tower::ServiceExt;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_while_a_large_message_is_handled() {
        let handler = |request: Request| async {
            let bytes = to_bytes(request.into_body(), usize::MAX).await.expect("a body");
            let (sender, receiver) = std::sync::mpsc::channel();
            tokio::spawn(async move { sender.send(()) });
            // Blocks the only worker's thread.
            receiver.recv_timeout(Duration::from_secs(60)).expect("the other task runs");
            bytes
        };
        let intake = Intake::new(Senders::Clients, Arc::new(atelier_ports::testing::StillClock));
        let router = axum::Router::new().fallback(handler);
        let router = router.layer(axum::middleware::from_fn_with_state(intake, arriving));
        let message = wire::ArtifactChunk { data: vec![7; LARGE_BYTES as usize].into() };
        let length = (message.encoded_len() as u32).to_be_bytes();
        let sent = [&[0][..], &length, &message.encode_to_vec()].concat();

        let request = Request::new(Body::from(sent.clone()));
        let response = tokio::spawn(router.oneshot(request)).await.expect("no panic");

        let body = response.expect("infallible").into_body();
        assert!(to_bytes(body, usize::MAX).await.expect("a body") == sent);
    }
}
