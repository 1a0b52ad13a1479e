//! Stores the result of a pool's job, of which the engine may hand over some files early.

use super::attempt::{AttemptParts, RETRY, storage_error};
use super::uploads::{Stored, Uploads};
use super::{LeaseKey, Link, labels};
use crate::proposer::ProposeFailure;
use atelier_engine::port::{Delivery, Engine, EngineError, EngineEvent, Output, Work, WorkError};
use atelier_ports::Clock;
use atelier_state::space::SpaceClaim;
use atelier_state::{ArtifactRef, Command, Refusal, Reply, features};
use futures_util::future::{BoxFuture, ready};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, mpsc, watch};
use tokio_util::sync::CancellationToken;

/// A smaller result needs no reservation: the nodes leave that much out of their reports.
const RESERVED_BYTES_MIN: u64 = 4 << 20;
/// How often a transfer checks that its reserved space is still there.
const RECHECK: Duration = Duration::from_secs(10);

/// The result of one attempt.
pub(super) struct PoolDelivery {
    link: Arc<dyn Link>,
    uploads: Arc<Uploads>,
    clock: Arc<dyn Clock>,
    lease: LeaseKey,
    reserved_bytes: Mutex<u64>,
    early: Mutex<Vec<Stored>>,
    is_committed: watch::Receiver<bool>,
}

impl PoolDelivery {
    /// The attempt ends by dropping the sender of `is_committed`.
    pub(super) fn new(
        parts: &AttemptParts,
        lease: LeaseKey,
        is_committed: watch::Receiver<bool>,
    ) -> Arc<PoolDelivery> {
        Arc::new(PoolDelivery {
            link: parts.link.clone(),
            uploads: parts.uploads.clone(),
            clock: parts.clock.clone(),
            lease,
            reserved_bytes: Mutex::default(),
            early: Mutex::default(),
            is_committed,
        })
    }

    /// Stores the outputs that the engine has returned, and returns all artifacts in their order.
    pub(super) async fn finish(&self, last: Vec<Output>) -> Result<Vec<ArtifactRef>, WorkError> {
        self.reserve(last.iter().map(|file| file.data.len() as u64).sum()).await?;

        let early = std::mem::take(&mut *self.early.lock().await);
        let stored =
            self.while_reserved(self.uploads.store_result(self.lease, early, last)).await?;
        stored.map_err(|error| storage_error(&error))
    }

    /// Waits for a transfer, unless its reserved space has gone: a report may have been old, or
    /// something else has filled the disk. The stored parts would then block every other result.
    async fn while_reserved<T>(&self, transfer: impl Future<Output = T>) -> Result<T, WorkError> {
        let bytes = *self.reserved_bytes.lock().await;
        if bytes == 0 {
            return Ok(transfer.await);
        }

        let until_gone = async {
            loop {
                self.clock.sleep(RECHECK).await;
                if !self.claim(SpaceClaim::Reserve(bytes)).await {
                    break;
                }
            }
        };
        tokio::select! {
            biased;
            output = transfer => Ok(output),
            () = until_gone => Err(self.await_space(bytes).await),
        }
    }

    /// Records what the job waits for, and returns the error that defers it.
    async fn await_space(&self, bytes: u64) -> WorkError {
        self.claim(SpaceClaim::Await(bytes)).await;
        WorkError::storage(format!(
            "no node has space for the result of {} MB; delete finished jobs, or add disk space",
            bytes.div_ceil(1_000_000)
        ))
    }

    /// Returns whether the log grants a claim. The attempt's end cancels the wait for that.
    async fn claim(&self, claim: SpaceClaim) -> bool {
        let (job, token) = self.lease;
        loop {
            match self.link.propose(Command::ClaimSpace(job, token, claim)).await {
                // After any other refusal the lease has ended, and nothing can be stored for it.
                Ok((_, reply)) => return reply != Reply::Refused(Refusal::NoSpace),
                Err(ProposeFailure::Refused(_) | ProposeFailure::Stopped(_)) => return true,
                Err(error) => tracing::debug!(%error, "the space is not reserved yet; retrying"),
            }
            self.clock.sleep(RETRY).await;
        }
    }
}

impl Delivery for PoolDelivery {
    fn label(&self, mut file: Output) -> BoxFuture<'_, Output> {
        Box::pin(async move {
            labels::apply(&*self.link, &mut file).await;
            file
        })
    }

    fn reserve(&self, bytes: u64) -> BoxFuture<'_, Result<(), WorkError>> {
        Box::pin(async move {
            let mut reserved_bytes = self.reserved_bytes.lock().await;
            let has_level = self.link.part(&[]).features >= features::RECORDED_FACTS;
            if !has_level || bytes < *reserved_bytes + RESERVED_BYTES_MIN {
                return Ok(());
            }
            if self.claim(SpaceClaim::Reserve(bytes)).await {
                *reserved_bytes = bytes;
                return Ok(());
            }
            Err(self.await_space(bytes).await)
        })
    }

    fn store(&self, output: Output) -> BoxFuture<'_, Result<(), WorkError>> {
        Box::pin(async move {
            let stored = self.while_reserved(self.uploads.store_output(self.lease, output)).await?;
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
