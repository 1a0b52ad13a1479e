//! A peer's services as the server has them: calls are answered where the peer's tasks run.
//!
//! tonic's own tasks, which carry bytes, belong to no group. What answers a call does: it must be killed and stand
//! still with its peer, and draw its randomness from the peer's seed.

use super::sockets::Sockets;
use atelier_ports::tasks::Group;
use bytes::Bytes;
use futures_util::stream;
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use std::convert::Infallible;
use std::future::pending;
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tonic::service::Routes;
use tower::{Service, service_fn};

/// Frames of an answer that wait for the connection; a further one waits where it is made.
const FRAMES_MAX: usize = 1;

/// Makes the service of a process.
pub(super) fn answering(
    routes: Routes,
    group: Group,
    sockets: Sockets,
) -> impl Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future: Send>
+ Clone
+ Send
+ 'static {
    service_fn(move |request: Request<Body>| {
        let path = request.uri().path();
        sockets.trace.call(path);
        let fails = sockets.troubles.fails(path);
        let (mut routes, group) = (routes.clone(), group.clone());
        async move {
            if fails {
                return Ok(Status::unavailable("simulated").into_http());
            }
            let answer = group.spawn(async move { routes.call(request).await });
            match AbortOnDropHandle::new(answer).await {
                Ok(answered) => {
                    let answered = answered.unwrap_or_else(|never| match never {});
                    Ok(answered.map(|body| carried(&group, body)))
                }
                // Its process was killed, and whoever waits is about to be.
                Err(_) => pending().await,
            }
        }
    })
}

/// Has a body read by the group that makes it.
fn carried(group: &Group, mut body: Body) -> Body {
    let (sender, receiver) = mpsc::channel::<Result<Frame<Bytes>, Status>>(FRAMES_MAX);
    drop(group.spawn(async move {
        loop {
            let frame = tokio::select! {
                biased;
                () = sender.closed() => return,
                frame = body.frame() => frame,
            };
            let Some(frame) = frame else { return };
            if sender.send(frame).await.is_err() {
                return;
            }
        }
    }));
    let frames = stream::unfold(receiver, |mut receiver| async move {
        let frame = receiver.recv().await?;
        Some((frame, receiver))
    });
    Body::new(StreamBody::new(frames))
}
