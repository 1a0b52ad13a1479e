//! Describes one prompt. Its graph and outputs are cached, because clients poll for them.

use super::cache::Cache;
use super::{Comfy, prompt_id};
use crate::messages::comfy as text;
use crate::pools::file_path::place_of_result;
use atelier_engine::pool::workflow_of;
use atelier_state::{CancelCause, Digest, Job, JobId, LogIndex, Phase, features};
use atelier_workflow::json::{Object, raw};
use serde_json::value::RawValue;
use std::sync::Arc;
use std::time::Duration;
use tonic::{Code, Status};

/// Bytes of each of the two caches.
const CACHE_BYTES_MAX: usize = 32 * 1024 * 1024;
/// How long a reply waits for graphs, which few clients read.
const GRAPHS_WAIT_MAX: Duration = Duration::from_secs(2);

/// A workflow's job.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Prompt {
    /// As its client knows it.
    pub id: String,
    /// Its place in the order of acceptance.
    pub number: u64,
    /// When it was accepted, in milliseconds since 1970; 0 if that is not known yet.
    pub accepted_ms: u64,
    /// `None` if the reply has no room for it, or it cannot be read now.
    pub submitted: Option<Box<Submitted>>,
}

/// What a client has sent for a [`Prompt`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Submitted {
    /// Empty if it named none.
    pub client_id: String,
    /// When it was accepted, in milliseconds since 1970.
    pub at_ms: u64,
    request: Arc<StoredRequest>,
}

#[derive(Debug)]
struct StoredRequest {
    graph: Box<RawValue>,
    extra_data: Object,
    bytes: usize,
}

/// A prompt that has ended.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Ended {
    /// Its job.
    pub job: JobId,
    /// Which prompt it is.
    pub prompt: Prompt,
    /// When it was accepted, in milliseconds since 1970.
    pub submitted_ms: u64,
    /// When it ended, in milliseconds since 1970.
    pub finished_ms: u64,
    /// How it ended.
    pub outcome: Outcome,
}

/// How a prompt has ended.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Outcome {
    /// With the output of each node, in which files have the names that `/view` takes.
    Succeeded(Arc<Object>),
    /// With the cause.
    Failed(String),
    /// With the reason.
    Cancelled(String),
}

#[derive(Default)]
pub(super) struct Entries {
    requests: Cache<Digest, Arc<StoredRequest>, CACHE_BYTES_MAX>,
    /// A job id can be reused, so the key has the index of acceptance too, and the kind of names.
    outputs: Cache<(JobId, LogIndex, bool), Arc<Object>, CACHE_BYTES_MAX>,
}

impl Prompt {
    pub(super) fn of(job: &Job) -> Prompt {
        Prompt {
            id: prompt_id::of(job),
            number: job.sequence,
            accepted_ms: job.submit.submitted_ms,
            submitted: None,
        }
    }

    pub(super) fn unnumbered(id: String) -> Prompt {
        Prompt { id, number: 0, accepted_ms: 0, submitted: None }
    }
}

impl Submitted {
    /// Returns the JSON of its graph.
    pub fn graph(&self) -> &RawValue {
        &self.request.graph
    }

    /// Returns its `extra_data`, without credentials.
    pub fn extra_data(&self) -> &Object {
        &self.request.extra_data
    }
}

impl Comfy {
    /// Describes a job that has ended, or that was deleted before its end was seen.
    ///
    /// # Errors
    /// UNAVAILABLE while no node with its manifest responds.
    pub(super) async fn describe_end(&self, job: &Job) -> Result<Ended, Status> {
        let outcome = match job.phase {
            Phase::Succeeded => match self.outputs_of(job).await {
                Ok(outputs) => Outcome::Succeeded(outputs),
                Err(status) if status.code() == Code::Unavailable => return Err(status),
                Err(lost) => Outcome::Failed(lost.message().to_owned()),
            },
            Phase::Failed => Outcome::Failed(job.last_error().unwrap_or_default().to_owned()),
            Phase::Cancelled => Outcome::Cancelled(CancelCause::describe(&job.cancel_reason)),
            Phase::Queued | Phase::Leased(_) => {
                Outcome::Failed(text::prompt_job_deleted(job.id()).to_string())
            }
        };
        let (prompt, submitted_ms) = (Prompt::of(job), job.submit.submitted_ms);
        let finished_ms = job.finished_ms.max(submitted_ms);
        Ok(Ended { job: job.id(), prompt, submitted_ms, finished_ms, outcome })
    }

    async fn outputs_of(&self, job: &Job) -> Result<Arc<Object>, Status> {
        // A node of release 0.3 finds a file only by its own kind of name.
        let keeps_names = self.replica.state().features() >= features::RESILIENCE;
        let (cache, key) = (&self.entries.outputs, (job.id(), job.accepted, keeps_names));
        if let Some(outputs) = cache.get(&key) {
            return Ok(outputs);
        }
        let (manifest, job) = (self.results.manifest_of(job).await?, job.clone());
        let render = move || {
            let outputs = manifest.outputs_at(|index, file| {
                let [name, subfolder] = place_of_result(&job, index, file);
                let extension = name.rsplit('.').next().unwrap_or_default();
                match keeps_names {
                    true => [name, subfolder],
                    false => [format!("{}-{index}.{extension}", job.id()), String::new()],
                }
            });
            Ok(Object::from_iter(outputs.0.into_iter().map(|(node, it)| (node, raw(&it)))))
        };
        let outputs = Arc::new(self.requests.beside(render).await?);
        cache.insert(key, outputs.clone(), bytes_of(&outputs));
        Ok(outputs)
    }

    /// Gives prompts what was submitted, in order, until that would exceed `bytes_max`.
    pub(super) async fn add_graphs(&self, prompts: Vec<(&mut Prompt, &Job)>, mut bytes_max: usize) {
        let add = async move {
            for (prompt, job) in prompts {
                let Some(submitted) = self.submitted_for(job).await else { continue };
                let Some(left) = bytes_max.checked_sub(submitted.request.bytes) else { break };
                (prompt.submitted, bytes_max) = (Some(Box::new(submitted)), left);
            }
        };
        self.clock.timeout(GRAPHS_WAIT_MAX, add).await;
    }

    async fn submitted_for(&self, job: &Job) -> Option<Submitted> {
        let workflow = workflow_of(&job.submit.kind, &job.submit.parameters)?;
        let (cache, digest) = (&self.entries.requests, workflow.request.parse().ok()?);
        let request = match cache.get(&digest) {
            Some(request) => request,
            None => {
                let json = self.artifacts.fetch(digest).await.ok()?;
                let request =
                    Arc::new(self.requests.beside(move || Ok(parse_request(&json))).await.ok()??);
                cache.insert(digest, request.clone(), request.bytes);
                request
            }
        };
        Some(Submitted { client_id: workflow.client_id, at_ms: job.submit.submitted_ms, request })
    }
}

fn parse_request(json: &[u8]) -> Option<StoredRequest> {
    let mut request = crate::json::object(json).ok()?;
    let graph = request.remove("prompt")?;
    let extra_data = crate::json::object(request.get("extra_data")?.get()).ok()?;
    let bytes = graph.get().len() + bytes_of(&extra_data);
    Some(StoredRequest { graph, extra_data, bytes })
}

/// Estimates the memory of an object.
fn bytes_of(object: &Object) -> usize {
    const ENTRY_BYTES: usize = 80;
    object.0.iter().map(|(key, value)| ENTRY_BYTES + key.len() + value.get().len()).sum()
}
