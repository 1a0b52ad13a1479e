//! Runs a pool's jobs on a server with OpenAI's image API.
//!
//! Cancelling an attempt closes its connection. SGLang and stable-diffusion.cpp finish the request
//! anyway, and so does vLLM-Omni for an edit. The next request then waits on the server.

mod probe;
mod request;
mod response;
mod target;
#[cfg(test)]
mod tests;

use self::probe::Shape;
use self::request::Request;
use self::target::Target;
use crate::server::{Checks, Server};
use crate::transport::{Unavailable, describe, read_within};
use atelier_engine::pool::images_of;
use atelier_engine::port::{EngineError, EngineEvent, Inputs, Output, Symptom, Work, WorkError};
use atelier_openai::error_message;
use atelier_ports::tasks;
use atelier_proto::client::v1 as wire;
use atelier_state::Warning;
use atelier_state::blame::Cause;
use atelier_state::warning::bounded;
use reqwest::StatusCode;
use reqwest::header::RETRY_AFTER;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

/// Bytes of a response for each image: 36 MiB in base64. A longer response fails the attempt.
const IMAGE_BYTES_MAX: usize = 48 * 1024 * 1024;
/// The least pause before an overloaded server is asked again.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// The longest, whatever its `Retry-After` says.
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// How long a job waits for an overloaded server. It then returns to the queue.
const OVERLOADED_MAX: Duration = Duration::from_secs(10);

pub(crate) struct Images {
    server: Arc<Server>,
    /// `None` while the server is unavailable.
    target: watch::Sender<Option<Arc<Target>>>,
    /// Of the last job that has succeeded. Some servers only edit, or fail at their default size.
    shape: watch::Sender<Shape>,
}

/// A whole response.
struct Reply {
    status: StatusCode,
    retry_after: Duration,
    body: Vec<u8>,
}

impl Images {
    pub(crate) fn new(server: Arc<Server>) -> Images {
        Images { server, target: watch::Sender::new(None), shape: watch::Sender::default() }
    }

    pub(crate) async fn attempt(
        &self,
        work: Work,
        _events: mpsc::Sender<EngineEvent>,
        stop: CancellationToken,
    ) -> Result<Vec<Output>, WorkError> {
        let ended = stop.run_until_cancelled(self.generate(work)).await;
        ended.unwrap_or_else(|| Err(EngineError::Stopped.into()))
    }

    /// Has the server generate one image like its last. A refusal shows that it works, too.
    pub(crate) async fn probe(&self) -> Result<(), EngineError> {
        let shape = *self.shape.borrow();
        let made = off_runtime(move || shape.probe().map_err(|error| failed(error.to_string())));
        let (job, inputs) = made.await.map_err(|failed| failed.error)?;

        match self.request(job, inputs).await {
            Err(failed) if !failed.is_final && failed.cause != Cause::Capacity => Err(failed.error),
            _ => Ok(()),
        }
    }

    async fn generate(&self, work: Work) -> Result<Vec<Output>, WorkError> {
        let Some(job) = images_of(&work.kind, &work.parameters) else {
            let text = format!("this node cannot run {} jobs", work.kind);
            return Err(EngineError::Refused(text).into());
        };
        let shape = Shape::of(&job);
        let outputs = self.request_all(job, &work.inputs).await?;
        self.shape.send_replace(shape);
        Ok(outputs)
    }

    /// Requests the remaining images until the job has all: stable-diffusion.cpp returns at most 8.
    async fn request_all(
        &self,
        mut job: wire::PoolImages,
        inputs: &Inputs,
    ) -> Result<Vec<Output>, WorkError> {
        let mut outputs: Vec<Output> = Vec::new();
        loop {
            let batch = self.request(job.clone(), inputs.clone()).await?;
            let count = batch.len() as u32;
            outputs.extend(batch);

            let rest = job.image.get_or_insert_default();
            if count >= rest.images {
                break;
            }
            rest.images -= count;
            rest.seed = rest.seed.wrapping_add(u64::from(count));
        }

        let warnings = bounded(outputs.iter().flat_map(|output| output.warnings.clone()));
        for (index, output) in (0..).zip(&mut outputs) {
            output.image = index;
            output.warnings.clone_from(&warnings);
        }
        Ok(outputs)
    }

    /// Returns at least one of the job's images.
    async fn request(
        &self,
        job: wire::PoolImages,
        inputs: Inputs,
    ) -> Result<Vec<Output>, WorkError> {
        let target = self.target.borrow().clone().ok_or_else(unavailable)?;
        let request = off_runtime(move || Request::new(target, job, &inputs)).await?;
        let limit = Instant::now() + OVERLOADED_MAX;
        loop {
            let reply = self.exchange(&request).await?;
            if reply.status.is_success() {
                return off_runtime(move || response::outputs(&reply.body, &request)).await;
            }
            self.check_overloaded(&reply).await?;
            sleep(reply.retry_after.clamp(PAUSE_MIN, PAUSE_MAX)).await;
            if Instant::now() >= limit {
                return Err(failed(reply.describe()).with_symptom(Symptom::Shortage));
            }
        }
    }

    /// Sends the request once, and reads its response.
    async fn exchange(&self, request: &Request) -> Result<Reply, WorkError> {
        let (transport, bytes_max) = (&self.server.transport, request.images * IMAGE_BYTES_MAX);
        let exchanged = async {
            let response = transport.send(request.build(transport)).await?;
            let seconds = response.headers().get(RETRY_AFTER).and_then(|it| it.to_str().ok());
            let seconds = seconds.and_then(|it| it.parse().ok()).unwrap_or(0);
            let (status, retry_after) = (response.status(), Duration::from_secs(seconds));
            let body = read_within(response, bytes_max).await?;
            Ok::<_, reqwest::Error>(body.map(|body| Reply { status, retry_after, body }))
        };
        let exchanged = tokio::select! {
            biased;
            exchanged = exchanged => Some(exchanged),
            () = self.server.timed_out() => None,
        };
        let (was_begun, symptom, reason) = match exchanged {
            Some(Ok(Some(reply))) => return Ok(reply),
            Some(Ok(None)) => {
                let text = format!("the upstream's response has more than {bytes_max} bytes");
                return Err(failed(text));
            }
            Some(Err(error)) => {
                let was_begun = !error.is_connect();
                let reason = format!("the connection to the upstream failed: {}", describe(error));
                (was_begun, Symptom::Vanished, reason)
            }
            None => {
                let reason = "the upstream timed out; see engine.upstream_timeout_ms";
                (true, Symptom::Plain, reason.to_owned())
            }
        };
        // If the server is down, the node withdraws its slots before the job is retried.
        let is_down = !self.server.recheck().await;
        Err(if is_down && !was_begun { unavailable() } else { crashed(reason, symptom) })
    }

    /// Returns the attempt's error for any error status but overload.
    async fn check_overloaded(&self, reply: &Reply) -> Result<(), WorkError> {
        let status = reply.status.as_u16();
        // A check shows whether the server's health, the key or the model's name is the cause.
        let is_ready = status == 429 || self.server.recheck().await;
        match status {
            400..=499 if !is_ready => Err(unavailable()),
            // The job may be what has made it unavailable, so that must be counted.
            503 if !is_ready => Err(crashed(reply.describe(), Symptom::Vanished)),
            429 | 503 => Ok(()),
            // It lacks the endpoint, or the key is not for it. Another server may differ.
            401 | 403 | 404 | 405 | 501 => Err(WorkError::declined(reply.describe())),
            400..=407 | 409..=499 => Err(EngineError::Refused(reply.describe()).into()),
            _ => Err(failed(reply.describe())),
        }
    }
}

impl Checks for Images {
    type Health = Target;

    async fn check(&self) -> Result<Target, Unavailable> {
        target::find(&self.server.transport, &self.server.settings).await
    }

    async fn admit(&self, target: Target) -> Result<(), Unavailable> {
        let (class, label) = (format!("upstream/{}", target.dialect.name()), target.label.clone());
        self.target.send_replace(Some(Arc::new(target)));
        self.server.set_ready(class, label);
        Ok(())
    }

    fn withdraw(&self, cause: &Unavailable) {
        self.server.set_unfit(cause);
        self.target.send_replace(None);
    }
}

impl Reply {
    fn describe(&self) -> String {
        let text = format!("the upstream returned status {}", self.status.as_u16());
        match error_message(&self.body) {
            message if message.is_empty() => text,
            message => format!("{text}: {message}"),
        }
    }
}

async fn off_runtime<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, WorkError> + Send + 'static,
) -> Result<T, WorkError> {
    tasks::blocking(work).await.map_err(|error| failed(error.to_string()))?
}

/// A response cannot show who is at fault, so this counts against the worker only if the job then
/// succeeds.
fn failed(reason: String) -> WorkError {
    WorkError::from(EngineError::Failed(reason)).caused_by(Cause::PresumedRequest)
}

fn crashed(reason: String, symptom: Symptom) -> WorkError {
    WorkError::from(EngineError::Crashed(reason)).with_symptom(symptom)
}

fn unavailable() -> WorkError {
    EngineError::Unfit("the upstream is unavailable".to_owned()).into()
}

fn warning(code: &str, field: &str, message: String) -> Warning {
    Warning { code: code.to_owned(), field: field.to_owned(), message }
}
