//! Takes a workflow through the server: uploads, submits, and waits for its end.

use super::client::{Client, Socket, check_status};
use super::events::{Progress, Signals};
use super::excerpt::node_name;
use super::fetch::Fetch;
use super::history::Entry;
use super::offers::Offers;
use super::prompt::{Prompt, folder};
use super::sent::Sent;
use super::validation::{judge, missing_choices, outputs_skipped, too_large};
use super::{Memory, compute, failed, refused};
use crate::transport::Unavailable;
use atelier_engine::port::{Delivery, EngineEvent, Inputs, Output, WorkError};
use atelier_state::Warning;
use atelier_state::blame::Cause;
use bytes::Bytes;
use reqwest::StatusCode;
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

/// How long the socket may lag behind the history.
const DRAIN_MAX: Duration = Duration::from_secs(10);
/// Time between polls. The last event causes one at once.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Time between polls without a socket, and after one that has failed.
const FAST_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Fast polls between two tries to open the socket again.
const POLLS_BEFORE_RECONNECT: u32 = 8;
/// Polls that may fail in a row before the server counts as gone.
const FAILED_POLLS_MAX: u32 = 6;

/// What the prompts of one attempt, or of a probe, have in common.
pub(super) struct Run<'a> {
    pub(super) client: &'a Client<'a>,
    /// The id of this process.
    pub(super) worker: &'a str,
    pub(super) offers: &'a Offers,
    pub(super) events: &'a mpsc::Sender<EngineEvent>,
    /// How long the server may send no event about a prompt.
    pub(super) silence_max: Duration,
    pub(super) delivery: &'a dyn Delivery,
    /// The key for paid nodes.
    pub(super) paid_key: Option<String>,
}

/// Why a workflow has no result.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    /// The server works, and needs no probe.
    #[error(transparent)]
    Workflow(#[from] WorkError),
    /// It has not got the prompt.
    #[error("{0}")]
    NotBegun(Unavailable),
    #[error("ComfyUI is running another client's prompt")]
    Behind,
    #[error("ComfyUI lost the workflow: {0}")]
    Lost(String),
    #[error(
        "ComfyUI reported no progress for {} ms; if a node needs longer, raise \
         engine.upstream_timeout_ms",
        .0.as_millis()
    )]
    Silent(Duration),
}

/// Where the server has a prompt.
enum Place {
    Queue,
    /// It waits for another prompt.
    Behind,
    History(Entry),
    Nowhere,
}

impl Run<'_> {
    /// Returns those of a workflow's files that were not stored early, and last its manifest.
    ///
    /// # Cancel safety
    /// `memory` always names the prompts that have to be cancelled and forgotten.
    pub(super) async fn workflow(
        &self,
        request: Bytes,
        inputs: &Inputs,
        memory: &mut Memory,
    ) -> Result<Vec<Output>, Failure> {
        let is_shared = !self.client.owns_output_directory().await;
        let mut is_repeated = false;
        loop {
            let (stored, worker) = (request.clone(), self.worker.to_owned());
            let (writers, key) = (memory.writers.clone(), self.paid_key.clone());
            let made = compute(stored.len(), move || {
                Prompt::new(&stored, &worker, &writers, key, is_shared)
            });
            let mut prompt = made.await?;
            memory.prompts.insert(prompt.id.clone());
            self.upload(&prompt, inputs).await?;
            let (entry, sent, mut warnings) = self.execute(&mut prompt, memory).await?;

            let classes = prompt.classes.clone();
            let read = compute(entry.size(), move || (entry.manifest(&classes), entry));
            let (manifest, entry) = read.await;
            let manifest = manifest?;
            for file in &manifest.files {
                memory.writers.extend(prompt.classes.get(entry.source(file)).cloned());
            }

            // The server has run that class before this process began. Now it is known.
            let is_first = !std::mem::replace(&mut is_repeated, true);
            match entry.cached_source(&manifest).map(|id| node_name(id, &prompt.classes)) {
                None => {}
                Some(_) if is_first => continue,
                Some(node) => {
                    let text = format!("{node} returns another job's files from ComfyUI's cache");
                    return Err(failed(text).into());
                }
            }
            if sent.may_be_incomplete(&prompt) {
                return Err(lost("its socket was closed while it sent images; check its /ws"));
            }

            let lists_files = |node: &str| manifest.files.iter().any(|it| entry.source(it) == node);
            // A skipped node has written nothing, and has its own warning.
            if warnings.is_empty() {
                warnings.extend(file_not_returned(&prompt, lists_files));
            }
            let sent = sent.into_results(&prompt, lists_files)?;
            let fetch = Fetch::new(self.client, self.delivery, &prompt, warnings);
            let fetched = fetch.result(manifest, sent).await?;
            if !(is_first && fetched.has_foreign_file) {
                memory.fetched = fetched.written;
                return Ok(fetched.outputs);
            }
        }
    }

    async fn upload(&self, prompt: &Prompt, inputs: &Inputs) -> Result<(), Failure> {
        for name in &prompt.inputs {
            let content = name.digest.parse().ok().and_then(|digest| inputs.0.get(&digest));
            let content = content.ok_or_else(|| refused(format!("the job has no input {name}")))?;
            let sent = self.client.upload(folder(self.worker), name.file_name(), content.clone());
            match sent.await.map_err(Failure::NotBegun)? {
                StatusCode::PAYLOAD_TOO_LARGE => return Err(too_large("an input file").into()),
                status => check_status("/upload/image", status).map_err(Failure::NotBegun)?,
            }
        }
        Ok(())
    }

    /// Submits a prompt, and waits until it is in the history.
    async fn execute(
        &self,
        prompt: &mut Prompt,
        memory: &mut Memory,
    ) -> Result<(Entry, Sent, Vec<Warning>), Failure> {
        let socket = self.client.socket(&prompt.client_id).await.map_err(Failure::NotBegun)?;
        if socket.is_none() {
            tracing::warn!("ComfyUI's /ws is unavailable, so the workflow reports no progress");
        }
        memory.queued = Some(prompt.id.clone());
        // Without the response the prompt is cancelled, even if it runs: only the response tells
        // whether outputs are skipped for a missing model.
        let submitted = self.client.submit(std::mem::take(&mut prompt.body)).await;
        let (status, body) = submitted.map_err(lost)?;
        if status.is_client_error() {
            memory.queued = None;
        }
        // These come from a proxy in front of the server.
        if matches!(status.as_u16(), 401 | 403 | 404 | 502..=504) {
            check_status("/prompt", status).map_err(Failure::NotBegun)?;
        }
        let classes = prompt.classes.clone();
        let bytes = body.len();
        let read = move || (judge(status, &body, &classes), missing_choices(&body, &classes));
        let (judged, missing) = compute(bytes, read).await;
        let mut warnings = judged.map_err(|error| match self.offers.expects(&missing) {
            true => error.caused_by(Cause::Storage),
            false => error,
        })?;

        let signals = Signals::default();
        let mut progress = Progress::new(&prompt.id, self.events, &signals, &prompt.last_nodes);
        let silent =
            async { while timeout(self.silence_max, signals.alive.notified()).await.is_ok() {} };
        let listening = self.listen(socket, &prompt.client_id, &mut progress, &signals);
        let ended = async {
            let entry = self.poll(&prompt.id, &signals).await?;
            Ok::<_, Failure>((entry, timeout(DRAIN_MAX, signals.drained.notified()).await.is_ok()))
        };
        let (entry, is_drained) = tokio::select! {
            biased;
            ended = ended => ended?,
            () = silent => return Err(Failure::Silent(self.silence_max)),
            never = listening => match never {},
        };

        memory.queued = None;
        warnings.extend(progress.blocked.as_deref().map(outputs_skipped));
        progress.sent.has_gap |= !is_drained;
        Ok((entry, progress.sent, warnings))
    }

    /// Follows the events. A closed socket loses only what a node sends over it.
    async fn listen(
        &self,
        mut socket: Option<Socket>,
        client_id: &str,
        progress: &mut Progress<'_>,
        signals: &Signals,
    ) -> Infallible {
        loop {
            if let Some(socket) = socket {
                progress.follow(socket).await;
            }
            progress.sent.has_gap = true;
            signals.drained.notify_one();
            for _ in 0..POLLS_BEFORE_RECONNECT {
                signals.ended.notify_one();
                sleep(FAST_POLL_INTERVAL).await;
            }
            socket = self.client.socket(client_id).await.unwrap_or_default();
        }
    }

    async fn poll(&self, id: &str, signals: &Signals) -> Result<Entry, Failure> {
        let mut failures = 0;
        loop {
            match failures {
                0 => drop(timeout(POLL_INTERVAL, signals.ended.notified()).await),
                _ => sleep(FAST_POLL_INTERVAL).await,
            }
            match self.locate(id).await {
                Ok(Place::History(entry)) => return Ok(entry),
                // A node that holds Python's lock also stops the routes.
                Ok(Place::Queue) | Err(Unavailable::Unresponsive) => failures = 0,
                Ok(Place::Behind) => return Err(Failure::Behind),
                Ok(Place::Nowhere) => {
                    return Err(lost("it is in neither the queue nor the history; see its log"));
                }
                Err(cause) if failures == FAILED_POLLS_MAX => return Err(lost(cause)),
                Err(_) => failures += 1,
            }
        }
    }

    /// Reads the queue first, because a prompt moves from there to the history.
    async fn locate(&self, id: &str) -> Result<Place, Unavailable> {
        let queue = self.client.queue().await?;
        Ok(match queue.iter().find(|entry| entry.id == id) {
            Some(own) if !own.is_running && queue.iter().any(|it| it.is_running) => Place::Behind,
            Some(_) => Place::Queue,
            None => self.client.history(id).await?.map_or(Place::Nowhere, Place::History),
        })
    }
}

/// Warns of a node that saves files without listing them, as those for models and 3D scenes do.
fn file_not_returned(prompt: &Prompt, lists_files: impl Fn(&str) -> bool) -> Option<Warning> {
    let node = prompt.savers.iter().find(|node| !lists_files(node))?;
    Some(Warning {
        code: "file_not_returned".to_owned(),
        field: "workflow".to_owned(),
        message: format!(
            "{} returned no file, so the result lacks what it may have saved; look in the server's \
             output folder",
            node_name(node, &prompt.classes)
        ),
    })
}

pub(super) fn lost(cause: impl ToString) -> Failure {
    Failure::Lost(cause.to_string())
}
