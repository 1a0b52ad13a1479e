//! Stores the result of a pool's job, of which the engine may hand over some files early.

use super::uploads::{Stored, Uploads};
use super::{LeaseKey, Link, labels};
use atelier_artifacts::KeepError;
use atelier_engine::port::{Delivery, Engine, EngineError, EngineEvent, Output, Work, WorkError};
use atelier_state::ArtifactRef;
use futures_util::future::{BoxFuture, ready};
use std::sync::Arc;
use tokio::sync::{Mutex, mpsc, watch};
use tokio_util::sync::CancellationToken;

/// The result of one attempt.
pub(super) struct PoolDelivery {
    link: Arc<dyn Link>,
    uploads: Arc<Uploads>,
    lease: LeaseKey,
    early: Mutex<Vec<Stored>>,
    is_committed: watch::Receiver<bool>,
}

impl PoolDelivery {
    /// The attempt ends by dropping the sender of `is_committed`.
    pub(super) fn new(
        link: Arc<dyn Link>,
        uploads: Arc<Uploads>,
        lease: LeaseKey,
        is_committed: watch::Receiver<bool>,
    ) -> Arc<PoolDelivery> {
        Arc::new(PoolDelivery { link, uploads, lease, early: Mutex::default(), is_committed })
    }

    /// Stores the outputs that the engine has returned, and returns all artifacts in their order.
    pub(super) async fn finish(&self, last: Vec<Output>) -> Result<Vec<ArtifactRef>, KeepError> {
        let early = std::mem::take(&mut *self.early.lock().await);
        self.uploads.store_result(self.lease, early, last).await
    }
}

impl Delivery for PoolDelivery {
    fn label(&self, mut file: Output) -> BoxFuture<'_, Output> {
        Box::pin(async move {
            labels::apply(&*self.link, &mut file).await;
            file
        })
    }

    fn store(&self, output: Output) -> BoxFuture<'_, Result<(), WorkError>> {
        Box::pin(async move {
            let stored = self.uploads.store_output(self.lease, output).await;
            let stored = stored.map_err(|error| WorkError::storage(error.to_string()))?;
            self.early.lock().await.push(stored);
            Ok(())
        })
    }

    fn is_committed(&self) -> BoxFuture<'_, bool> {
        let mut is_committed = self.is_committed.clone();
        Box::pin(async move { is_committed.wait_for(|it| *it).await.is_ok() })
    }
}

/// Runs a probe, which has no lease to store early outputs under.
pub(crate) async fn run_probe(
    engine: &dyn Engine,
    work: Work,
    events: mpsc::Sender<EngineEvent>,
) -> Result<Vec<Output>, EngineError> {
    let outputs = engine.deliver(work, events, CancellationToken::new(), Arc::new(Discard));
    outputs.await.map_err(|failed| failed.error)
}

struct Discard;

impl Delivery for Discard {
    fn label(&self, file: Output) -> BoxFuture<'_, Output> {
        Box::pin(ready(file))
    }

    fn store(&self, _: Output) -> BoxFuture<'_, Result<(), WorkError>> {
        Box::pin(ready(Ok(())))
    }

    fn is_committed(&self) -> BoxFuture<'_, bool> {
        Box::pin(ready(false))
    }
}
