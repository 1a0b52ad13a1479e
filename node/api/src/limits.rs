//! The limits of [`atelier_limits`], with this API's sizes and errors.

pub use atelier_limits::{fair_semaphore, slow_client};

/// Limits the memory of responses that clients have not read yet.
pub mod response_budget {
    pub use atelier_limits::response_budget::*;

    use crate::error::unavailable;
    use crate::messages::errors;

    /// Reserved for an artifact until its size is known.
    pub(crate) const UNKNOWN_BYTES: u64 = atelier_artifacts::ARTIFACT_BYTES_MAX as u64;

    /// The status of a response that was aborted because its client read too slowly.
    pub(crate) fn too_slow() -> tonic::Status {
        unavailable(errors::response_too_slow(), None)
    }
}

/// Response bodies that hold a resource until the client has read them.
pub mod guarded_body {
    pub use atelier_limits::guarded_body::*;

    use super::fair_semaphore::Share;
    use super::response_budget::{Reading, too_slow};
    use atelier_ports::Clock;
    use axum::body::Body;
    use std::sync::Arc;

    /// Builds a gRPC body that can be aborted when its client reads too slowly.
    pub fn revocable(made: impl FnOnce(Message) -> Body) -> Body {
        revocable_with(too_slow, made)
    }

    /// Makes a gRPC response hold its share of the budget until it is read or aborted.
    pub(crate) fn kept<T>(
        answer: T,
        room: Share,
        reading: Arc<Reading>,
        clock: Arc<dyn Clock>,
    ) -> tonic::Response<T> {
        let room = Arc::new(room);
        let hold = move |body| {
            revocable(|message| {
                let reader = reading.begins(&clock, &room, true, move || message.take());
                Held::read(body, reader.into_iter().collect(), room.clone())
            })
        };
        let mut response = tonic::Response::new(answer);
        response.extensions_mut().insert(Holding::new(hold));
        response
    }
}
