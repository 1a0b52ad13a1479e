//! Takes a workflow through the server: uploads, submits, waits and fetches the files.

use super::client::{Client, Socket, check_status};
use super::events::{Progress, Signals};
use super::excerpt::{excerpt, node_name};
use super::history::Entry;
use super::offers::Offers;
use super::prompt::{Prompt, folder, without_folder};
use super::validation::{judge, missing_choices, outputs_skipped, too_large};
use super::{Memory, compute, failed, refused};
use crate::transport::Unavailable;
use atelier_engine::port::{EngineError, EngineEvent, Inputs, Output, WorkError};
use atelier_state::Warning;
use atelier_state::blame::Cause;
use atelier_workflow::Manifest;
use atelier_workflow::media::media_type;
use bytes::Bytes;
use reqwest::StatusCode;
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

/// Bytes of one file, which is the limit of an artifact.
pub(super) const FILE_BYTES_MAX: usize = 64 << 20;
/// Bytes of all files of a result, which are held in memory until they are stored.
pub(super) const RESULT_BYTES_MAX: usize = 512 << 20;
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
    /// Returns a workflow's files, and last its manifest.
    ///
    /// # Cancel safety
    /// `memory` always names the prompts that have to be cancelled and forgotten.
    pub(super) async fn workflow(
        &self,
        request: Bytes,
        inputs: &Inputs,
        memory: &mut Memory,
    ) -> Result<Vec<Output>, Failure> {
        let mut is_repeated = false;
        loop {
            let (stored, worker) = (request.clone(), self.worker.to_owned());
            let writers = memory.writers.clone();
            let made = compute(stored.len(), move || Prompt::new(&stored, &worker, &writers));
            let mut prompt = made.await?;
            memory.prompts.insert(prompt.id.clone());
            self.upload(&prompt, inputs).await?;
            let (entry, mut warnings) = self.execute(&mut prompt, memory).await?;
            let classes = prompt.classes.clone();
            let read = compute(entry.size(), move || (entry.manifest(&classes), entry));
            let (manifest, entry) = read.await;
            let manifest = manifest.inspect_err(|error| {
                let is_of_server = matches!(error.cause, Cause::Storage | Cause::Worker);
                memory.server_error = is_of_server.then(|| error.to_string());
            })?;
            for file in &manifest.files {
                memory.writers.extend(prompt.classes.get(entry.source(file)).cloned());
            }
            match entry.cached_source(&manifest) {
                None => {
                    // A skipped node has written nothing, and has its own warning.
                    let unreturned = file_not_returned(&prompt, &entry, &manifest);
                    memory.kept.extend(unreturned.is_some().then(|| prompt.id.clone()));
                    if warnings.is_empty() {
                        warnings.extend(unreturned);
                    }
                    return self.fetch(manifest, &prompt, warnings).await;
                }
                // The server has run its class before this process began. Now it is known.
                Some(_) if !is_repeated => is_repeated = true,
                Some(id) => {
                    let node = node_name(id, &prompt.classes);
                    let text = format!("{node} returns another job's files from ComfyUI's cache");
                    return Err(failed(text).into());
                }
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
    ) -> Result<(Entry, Vec<Warning>), Failure> {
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
        let mut progress = Progress::new(&prompt.id, self.events, &signals);
        let silent =
            async { while timeout(self.silence_max, signals.alive.notified()).await.is_ok() {} };
        let listening = self.listen(socket, &prompt.client_id, &mut progress, &signals);
        let entry = tokio::select! {
            biased;
            entry = self.poll(&prompt.id, &signals) => entry?,
            () = silent => return Err(Failure::Silent(self.silence_max)),
            never = listening => match never {},
        };
        memory.queued = None;
        warnings.extend(progress.blocked.as_deref().map(outputs_skipped));
        Ok((entry, warnings))
    }

    /// Follows the events. A closed socket fails nothing.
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

    async fn fetch(
        &self,
        mut manifest: Manifest,
        prompt: &Prompt,
        warnings: Vec<Warning>,
    ) -> Result<Vec<Output>, Failure> {
        let (mut contents, mut bytes_left) = (Vec::new(), RESULT_BYTES_MAX);
        for file in &mut manifest.files {
            let viewed = self.client.view(file, bytes_left.min(FILE_BYTES_MAX)).await;
            file.filename = without_folder(&file.filename, &prompt.id);
            file.subfolder = without_folder(&file.subfolder, &prompt.id);
            let (name, node) = (excerpt(&file.filename), node_name(&file.node, &prompt.classes));
            let content =
                content_of(viewed.map_err(lost)?, &format!("{name} of {node}"), bytes_left)?;
            bytes_left -= content.len();
            contents.push(content);
        }
        contents.push(manifest.to_bytes().map_err(refused)?);
        let output = |(data, image): (Vec<u8>, u32)| Output {
            image,
            media_type: media_type(&data).to_owned(),
            data: data.into(),
            warnings: warnings.clone(),
        };
        Ok(contents.into_iter().zip(0..).map(output).collect())
    }
}

/// Warns of a node that saves files without listing them, as those for models and 3D scenes do.
fn file_not_returned(prompt: &Prompt, entry: &Entry, manifest: &Manifest) -> Option<Warning> {
    let is_listed = |node: &str| manifest.files.iter().any(|file| entry.source(file) == node);
    let node = prompt.savers.iter().find(|node| !is_listed(node))?;
    Some(Warning {
        code: "file_not_returned".to_owned(),
        field: "workflow".to_owned(),
        message: format!(
            "{} returned no file, so the result lacks what it may have saved; look in output/{} on \
             the server within a day",
            node_name(node, &prompt.classes),
            folder(&prompt.id)
        ),
    })
}

/// Converts the response to `GET /view`, for a result that has capacity for `bytes_left`.
pub(super) fn content_of(
    (status, content): (StatusCode, Option<Vec<u8>>),
    file: &str,
    bytes_left: usize,
) -> Result<Vec<u8>, WorkError> {
    let (file_mib, result_mib) = (FILE_BYTES_MAX >> 20, RESULT_BYTES_MAX >> 20);
    match content {
        // A custom node may name a file that it has not written.
        _ if status != StatusCode::OK => {
            let text = format!("ComfyUI returned {status} for the file {file}");
            Err(WorkError::from(EngineError::Crashed(text)).caused_by(Cause::PresumedRequest))
        }
        Some(content) => Ok(content),
        None if bytes_left < FILE_BYTES_MAX => Err(refused(format!(
            "the workflow's files exceed {result_mib} MiB together; save fewer or smaller ones"
        ))),
        None => Err(refused(format!("the file {file} exceeds {file_mib} MiB; make it smaller"))),
    }
}

fn lost(cause: impl ToString) -> Failure {
    Failure::Lost(cause.to_string())
}
