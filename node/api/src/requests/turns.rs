//! Limits how many images are held and processed at once.

use super::Requests;
use crate::error::{internal, unavailable};
use crate::input_images::Unreadable;
use crate::limits::fair_semaphore::{Share, Shares, caller};
use crate::messages::errors;
use atelier_ports::tasks;
use bytes::Bytes;
use std::time::Duration;
use tonic::{Code, Status};

/// The images that are processed at once. Others wait, which bounds the memory.
const AT_ONCE_MAX: usize = 4;
/// One caller's share. The largest images take seconds, which must not block other callers.
const AT_ONCE_OF_ONE: usize = 3;
/// How long a request waits for a permit; then it is refused with Retry-After.
const TURN_MAX: Duration = Duration::from_secs(30);

/// The permits for work on images.
pub(crate) struct Turns {
    turns: Shares,
    /// For decoding uploads, which may expand far beyond their size.
    decoders: Shares,
    /// For converting stored images, so that uploads do not delay downloads.
    encoders: Shares,
}

/// A permit to hold the bytes of one image.
pub struct Turn {
    _permit: Share,
}

impl Default for Turns {
    fn default() -> Turns {
        let [turns, decoders, encoders] =
            [(); 3].map(|()| Shares::new(AT_ONCE_MAX, AT_ONCE_OF_ONE));
        Turns { turns, decoders, encoders }
    }
}

impl Requests {
    /// Waits for a turn.
    ///
    /// # Errors
    /// UNAVAILABLE if no permit is free in time.
    pub async fn turn(&self) -> Result<Turn, Status> {
        let permit = self.acquire(&self.turns.turns).await?;
        Ok(Turn { _permit: permit })
    }

    /// Decodes an upload on a blocking thread.
    ///
    /// # Errors
    /// INVALID_ARGUMENT if it is not an image; UNAVAILABLE if no permit is free in time.
    pub async fn beside<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, Unreadable> + Send + 'static,
    ) -> Result<T, Status> {
        self.run_blocking(&self.turns.decoders, work).await
    }

    /// Converts a stored image on a blocking thread.
    ///
    /// # Errors
    /// As [`Requests::beside`].
    pub async fn rewritten(
        &self,
        work: impl FnOnce() -> Result<Bytes, Unreadable> + Send + 'static,
    ) -> Result<Bytes, Status> {
        self.run_blocking(&self.turns.encoders, work).await
    }

    async fn run_blocking<T: Send + 'static>(
        &self,
        permits: &Shares,
        work: impl FnOnce() -> Result<T, Unreadable> + Send + 'static,
    ) -> Result<T, Status> {
        let permit = self.acquire(permits).await?;
        // The work continues if its caller disconnects, so it holds the permit.
        let work = move || {
            let _permit = permit;
            work()
        };
        let done = tasks::blocking(work).await;
        let done = done.map_err(|error| internal(format!("reading an image: {error}")))?;
        done.map_err(|unreadable| unreadable.0.status(Code::InvalidArgument))
    }

    async fn acquire(&self, permits: &Shares) -> Result<Share, Status> {
        let share = self.clock.timeout(TURN_MAX, permits.of(&caller()).wait()).await;
        share.ok_or_else(|| {
            unavailable(errors::image_workers_busy(AT_ONCE_MAX, AT_ONCE_OF_ONE), None)
        })
    }
}
