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

/// Pictures that are taken at the same time; others wait, so that memory has a bound whatever is sent.
const AT_ONCE_MAX: usize = 4;
/// Those of one caller: the largest take seconds, for which another caller should not wait.
const AT_ONCE_OF_ONE: usize = 3;
/// For a turn, or for hands; then the call is refused with Retry-After.
const TURN_MAX: Duration = Duration::from_secs(30);

/// What pictures are taken under.
pub(crate) struct Turns {
    turns: Shares,
    /// For pictures that are decoded and encoded; others wait for theirs, however short the bodies are that they came in.
    hands: Shares,
    /// The same for those that are kept here: who sends many holds up nobody who reads one.
    writers: Shares,
}

/// A turn: leave to hold the bytes of one picture.
pub struct Turn {
    _permit: Share,
}

impl Default for Turns {
    fn default() -> Turns {
        let [turns, hands, writers] = [(); 3].map(|()| Shares::new(AT_ONCE_MAX, AT_ONCE_OF_ONE));
        Turns { turns, hands, writers }
    }
}

impl Requests {
    /// Waits for a turn.
    ///
    /// # Errors
    /// UNAVAILABLE where others take long.
    pub async fn turn(&self) -> Result<Turn, Status> {
        let permit = self.in_time(&self.turns.turns).await?;
        Ok(Turn { _permit: permit })
    }

    /// Runs what reads pictures that were sent, beside the runtime.
    ///
    /// # Errors
    /// INVALID_ARGUMENT for what is no picture; UNAVAILABLE where others take long.
    pub async fn beside<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, Unreadable> + Send + 'static,
    ) -> Result<T, Status> {
        self.by(&self.turns.hands, work).await
    }

    /// Runs what writes a kept picture in another format, beside the runtime.
    ///
    /// # Errors
    /// As [`Requests::beside`].
    pub async fn rewritten(
        &self,
        work: impl FnOnce() -> Result<Bytes, Unreadable> + Send + 'static,
    ) -> Result<Bytes, Status> {
        self.by(&self.turns.writers, work).await
    }

    async fn by<T: Send + 'static>(
        &self,
        hands: &Shares,
        work: impl FnOnce() -> Result<T, Unreadable> + Send + 'static,
    ) -> Result<T, Status> {
        let hand = self.in_time(hands).await?;
        // Work that was begun goes on when its caller leaves, and so has the permit.
        let work = move || {
            let _hand = hand;
            work()
        };
        let done = tasks::blocking(work).await;
        let done = done.map_err(|error| internal(format!("reading an image: {error}")))?;
        done.map_err(|unreadable| unreadable.0.status(Code::InvalidArgument))
    }

    async fn in_time(&self, among: &Shares) -> Result<Share, Status> {
        let share = self.clock.timeout(TURN_MAX, among.of(&caller()).wait()).await;
        share.ok_or_else(|| {
            unavailable(errors::image_workers_busy(AT_ONCE_MAX, AT_ONCE_OF_ONE), None)
        })
    }
}
