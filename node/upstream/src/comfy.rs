//! Runs a pool's workflows on a ComfyUI server, one at a time.
//!
//! ```text
//!   attempt ──► prompt: rewrite ──► run: upload, submit, wait ──► fetch ──► files: delete
//!                                    └─ validation, events, history: what the server says
//!   readiness: version, leftovers in the queue, probe, restart          catalog
//! ```
//!
//! An attempt that cannot leave the server's queue empty withholds the slot, and leaves the rest to
//! the health checks. They treat its prompt as they treat that of a worker that was killed.

mod catalog;
mod client;
mod events;
mod excerpt;
mod fetch;
mod files;
mod history;
mod offers;
mod prompt;
mod readiness;
mod run;
mod sent;
mod validation;

pub(crate) use fetch::InMemory;

use crate::health::read_key;
use crate::server::{Checks, Server};
use crate::transport::Unavailable;
use atelier_engine::pool::workflow_of;
use atelier_engine::port::{Delivery, EngineError, EngineEvent, Output, Symptom, Work, WorkError};
use atelier_state::blame::Cause;
use atelier_state::pools::Protocol;
use bytes::Bytes;
use client::Client;
use offers::Offers;
use run::{Failure, Run};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{Mutex, Notify, mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

/// How long an attempt waits for its cancelled prompt to leave the queue.
const CANCEL_WAIT_MAX: Duration = Duration::from_secs(1);
/// Time between its interrupts. The server loses one that comes just as the prompt starts.
const CANCEL_INTERVAL: Duration = Duration::from_millis(50);

/// The engine of a ComfyUI pool's worker.
pub(crate) struct Comfy {
    server: Arc<Server>,
    /// `engine.upstream_dir`; empty for none.
    directory: PathBuf,
    /// `engine.comfy_org_key_file`; empty for none.
    paid_key_file: PathBuf,
    /// Names this process's sockets and its folder of inputs, as servers may share a directory.
    id: String,
    /// Held by the attempt or the health check that uses the server's queue.
    turn: Mutex<Memory>,
    /// False until a health check has found the queue empty and the executor alive.
    is_admitted: AtomicBool,
    /// A probe evicts the server's cached models, so only a start or a failure causes one.
    needs_probe: AtomicBool,
    unresponsive_since: watch::Sender<Option<Instant>>,
    catalog: watch::Sender<Bytes>,
    catalog_wanted: Notify,
    offers: Offers,
}

/// What is known about the server's queue and cache.
#[derive(Default)]
struct Memory {
    /// The attempt's prompt, while it may be in the queue.
    queued: Option<String>,
    /// The prompts whose history has yet to be deleted.
    prompts: BTreeSet<String>,
    /// The files of the last result, which are deleted once the cluster has them.
    fetched: Vec<files::Written>,
    /// The node classes that have returned files. It is bounded by the classes that the server has.
    writers: BTreeSet<String>,
    /// Since when cancelled prompts are in the queue.
    stuck_since: Option<Instant>,
    /// Whether they have caused a restart.
    has_restarted: bool,
    /// From then on, another worker's prompt is no leftover, and is left alone.
    was_ever_admitted: bool,
}

impl Comfy {
    pub(crate) fn new(
        server: Arc<Server>,
        directory: PathBuf,
        paid_key_file: PathBuf,
        catalog: watch::Sender<Bytes>,
    ) -> Arc<Comfy> {
        Arc::new(Comfy {
            server,
            directory,
            paid_key_file,
            id: prompt::random_id(),
            turn: Mutex::default(),
            is_admitted: AtomicBool::new(false),
            needs_probe: AtomicBool::new(true),
            unresponsive_since: watch::Sender::new(None),
            catalog,
            catalog_wanted: Notify::new(),
            offers: Offers::default(),
        })
    }

    pub(crate) async fn supervise(&self, stop: &CancellationToken) {
        tokio::select! {
            biased;
            () = self.server.supervise(self, stop) => {}
            never = self.keep_catalog() => match never {},
        }
    }

    /// Runs a workflow in a task that outlives this future, to cancel the prompt and clean up.
    pub(crate) async fn deliver(
        self: &Arc<Self>,
        work: Work,
        events: mpsc::Sender<EngineEvent>,
        stop: CancellationToken,
        delivery: Arc<dyn Delivery>,
    ) -> Result<Vec<Output>, WorkError> {
        let (comfy, stop) = (self.clone(), stop.child_token());
        let _stops_when_dropped = stop.clone().drop_guard();
        let (reply, result) = oneshot::channel();
        tokio::spawn(async move {
            let Some(mut memory) = stop.run_until_cancelled(comfy.turn.lock()).await else {
                return drop(reply.send(Err(EngineError::Stopped.into())));
            };
            let outputs = comfy.work(&mut memory, &work, &events, &stop, &*delivery).await;
            let has_result = outputs.is_ok();

            // The turn is kept, because the next prompt may write to the same names.
            let is_delivered =
                reply.send(outputs).is_ok() && has_result && delivery.is_committed().await;
            if !is_delivered {
                memory.fetched.clear();
            }
            match comfy.is_admitted.load(Ordering::SeqCst) {
                true => comfy.forget(&mut memory).await,
                false => {
                    drop(memory);
                    comfy.server.request_check();
                }
            }
        });
        let panicked = |_| Err(EngineError::Crashed("the attempt panicked".to_owned()).into());
        result.await.unwrap_or_else(panicked)
    }

    async fn work(
        &self,
        memory: &mut Memory,
        work: &Work,
        events: &mpsc::Sender<EngineEvent>,
        stop: &CancellationToken,
        delivery: &dyn Delivery,
    ) -> Result<Vec<Output>, WorkError> {
        let request = request_of(work)?;
        if !self.is_admitted.load(Ordering::SeqCst) {
            return Err(unfit("ComfyUI is busy or unavailable"));
        }
        self.server.process.close_output();
        let client = Client::new(&self.server).await;
        let client = client.inspect_err(|cause| self.withdraw(cause)).map_err(unfit)?;
        let silence_max = Duration::from_millis(self.server.settings.timeout_ms);
        let paid_key =
            self.paid_key().await.inspect_err(|cause| self.withdraw(cause)).map_err(unfit)?;
        let (worker, offers) = (&*self.id, &self.offers);
        let run = Run { client: &client, worker, offers, events, silence_max, delivery, paid_key };
        let ended = stop.run_until_cancelled(run.workflow(request, &work.inputs, memory)).await;
        let error = match ended {
            Some(Ok(outputs)) => return Ok(outputs),
            Some(Err(failure)) => self.react_to(failure).await,
            None => EngineError::Stopped.into(),
        };
        if let Some(id) = memory.queued.take()
            && !cancel(&client, &id).await
        {
            memory.stuck_since = Some(Instant::now());
            self.withhold();
        }
        Err(error)
    }

    /// Reads the key for paid nodes, which may change while the worker runs.
    async fn paid_key(&self) -> Result<Option<String>, Unavailable> {
        let key = read_key(&self.paid_key_file, "engine.comfy_org_key_file").await;
        key.map_err(Unavailable::Misconfigured)
    }

    /// Withdraws the slot if the server is in doubt, so that the retry goes to another worker.
    async fn react_to(&self, failure: Failure) -> WorkError {
        let text = failure.to_string();
        match failure {
            Failure::Workflow(error) => {
                if matches!(error.cause, Cause::Capacity | Cause::Storage) {
                    self.catalog_wanted.notify_one();
                }
                error
            }
            Failure::NotBegun(cause @ Unavailable::Unresponsive) => {
                self.withdraw(&cause);
                unfit(text)
            }
            // A ready worker that gave the job back would get it again at once.
            Failure::NotBegun(_) => match self.server.recheck().await {
                true => EngineError::Failed(text).into(),
                false => unfit(text),
            },
            Failure::Behind => {
                self.withhold();
                unfit(text)
            }
            Failure::Lost(_) | Failure::Silent(_) => {
                self.needs_probe.store(true, Ordering::SeqCst);
                self.withhold();
                let error = WorkError::from(EngineError::Crashed(text));
                match failure {
                    // A workflow's own slow node looks the same as a dead executor.
                    Failure::Silent(_) => error.caused_by(Cause::PresumedRequest),
                    _ => error.with_symptom(Symptom::Vanished),
                }
            }
        }
    }

    fn withhold(&self) {
        self.withdraw(&Unavailable::Draining);
    }

    /// Deletes the history and the inputs of the prompts that have ended, and the fetched files.
    async fn forget(&self, memory: &mut Memory) {
        let prompts = std::mem::take(&mut memory.prompts);
        if prompts.is_empty() {
            return;
        }
        let deleted = async { Client::new(&self.server).await?.delete_history(&prompts).await };
        if let Err(error) = deleted.await {
            tracing::warn!(%error, "cannot delete prompts from ComfyUI's history");
        }
        let fetched = std::mem::take(&mut memory.fetched);
        files::delete(&self.directory, files::Which::Own(self.id.clone(), fetched)).await;
    }
}

fn request_of(work: &Work) -> Result<Bytes, WorkError> {
    let Some(workflow) = workflow_of(&work.kind, &work.parameters) else {
        let kind = Protocol::ComfyUi.kind();
        return Err(EngineError::Refused(format!("this node runs only {kind} jobs")).into());
    };
    let request = workflow.request.parse().ok().and_then(|digest| work.inputs.0.get(&digest));
    request.cloned().ok_or_else(|| WorkError::storage("the workflow was not fetched".to_owned()))
}

/// Cancels a prompt, and returns whether it has left the queue in time.
async fn cancel(client: &Client<'_>, id: &str) -> bool {
    let left = async {
        loop {
            client.cancel(id).await?;
            if client.queue().await?.iter().all(|entry| entry.id != id) {
                return Ok::<(), Unavailable>(());
            }
            sleep(CANCEL_INTERVAL).await;
        }
    };
    matches!(timeout(CANCEL_WAIT_MAX, left).await, Ok(Ok(())))
}

fn unfit(reason: impl ToString) -> WorkError {
    EngineError::Unfit(reason.to_string()).into()
}

/// Creates the error of an attempt whose worker is blamed only if another then succeeds.
fn failed(text: String) -> WorkError {
    WorkError::from(EngineError::Failed(text)).caused_by(Cause::PresumedRequest)
}

fn refused(text: impl ToString) -> WorkError {
    EngineError::Refused(text.to_string()).into()
}

/// Runs a computation over so many bytes, on another thread if they are many.
async fn compute<T: Send + 'static>(bytes: usize, work: impl FnOnce() -> T + Send + 'static) -> T {
    const INLINE_BYTES_MAX: usize = 64 * 1024;
    if bytes <= INLINE_BYTES_MAX {
        return work();
    }
    match tokio::task::spawn_blocking(work).await.map_err(|error| error.try_into_panic()) {
        Ok(result) => result,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime is shutting down, and drops this future.
        Err(Err(_)) => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests;
