//! How an engine hands over a result that is too large for memory.

use super::{Output, WorkError};
use futures_util::future::BoxFuture;

/// The cluster's side of one attempt's result.
pub trait Delivery: Send + Sync + 'static {
    /// Labels a file as generated, if the settings say so. The outputs that the engine returns
    /// are labelled without this.
    fn label(&self, file: Output) -> BoxFuture<'_, Output>;

    /// Reserves the space for the whole result, before any of it is stored.
    ///
    /// # Errors
    /// No node has that much; the engine ends its attempt with this error.
    fn reserve(&self, _bytes: u64) -> BoxFuture<'_, Result<(), WorkError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Stores the next output unchanged. Those that the engine returns follow all of these.
    ///
    /// # Errors
    /// No node takes it; the engine ends its attempt with this error.
    fn store(&self, output: Output) -> BoxFuture<'_, Result<(), WorkError>>;

    /// Waits for the end of the attempt, and returns whether the log has its result.
    fn is_committed(&self) -> BoxFuture<'_, bool>;
}
