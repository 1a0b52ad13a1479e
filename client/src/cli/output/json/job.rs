//! JSON output for jobs.

use atelier_client::{
    ArchiveState, Artifact, FailedAttempt, Job, JobDetails, JobInfo, Lora, Progress, TextToImage,
    WaitingReason, Warning, WebhookInfo, WebhookState,
};
use atelier_prompt::options::named;
use serde::Serialize;
use serde_json::{Map, Value};

use super::pool::WorkflowView;
use crate::cli::output::text::{filled, rfc3339};

/// How long each stage took, as the client saw it.
#[derive(Debug, Serialize)]
pub(crate) struct Seconds {
    pub(crate) queue: f64,
    pub(crate) encode: f64,
    pub(crate) denoise: f64,
    pub(crate) decode: f64,
    pub(crate) fetch: f64,
    pub(crate) total: f64,
}

#[derive(Debug, Serialize)]
pub(crate) struct JobView {
    job: String,
    phase: &'static str,
    tenant: String,
    priority: u32,
    submitted: Option<String>,
    finished: Option<String>,
    log_index: u64,
    attempts: u32,
    leases: u32,
    node: Option<u64>,
    model: Option<String>,
    token: Option<u64>,
    position: Option<u64>,
    error: Option<String>,
    artifacts: Vec<ArtifactView>,
    failed_attempts: Vec<AttemptView>,
    retry_at: Option<String>,
    deadline: Option<String>,
    max_runtime_s: Option<u32>,
    retry_of: Option<String>,
    parameters: Option<ParametersView>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<WarningView>,
    #[serde(skip_serializing_if = "Option::is_none")]
    archive: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    served_model: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    path: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    waiting_reason: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pool: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    workflow: Option<Box<WorkflowView>>,
    #[serde(flatten)]
    webhook: Option<Box<WebhookView>>,
}

#[derive(Debug, Serialize)]
struct WebhookView {
    webhook: String,
    webhook_state: String,
    webhook_error: Option<String>,
}

#[derive(Debug, Serialize)]
struct WarningView {
    code: String,
    field: String,
    message: String,
}

#[derive(Debug, Serialize)]
struct ArtifactView {
    digest: String,
    bytes: u64,
    media_type: String,
}

#[derive(Debug, Serialize)]
struct AttemptView {
    node: Option<u64>,
    token: Option<u64>,
    error: String,
    failed: Option<String>,
}

#[derive(Debug, Serialize)]
struct ParametersView {
    kind: &'static str,
    prompt: String,
    width: u32,
    height: u32,
    steps: u32,
    seed: u64,
    images: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    guidance: Option<f32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    negative_prompt: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    image: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    mask: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    strength: Option<f64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    loras: Vec<LoraView>,
    #[serde(flatten)]
    options: Map<String, Value>,
}

#[derive(Debug, Serialize)]
struct LoraView {
    name: String,
    weight: f64,
}

#[derive(Debug, Serialize)]
pub(crate) struct ProgressView {
    node: u64,
    token: u64,
    stage: String,
    step: u32,
    steps: u32,
    image: u32,
}

impl JobView {
    /// Shows a job as lists do: without its warnings.
    pub(crate) fn listed(job: &JobInfo) -> Self {
        Self::from(job.summary()).with_options(job)
    }

    /// Adds what [`Job`] lacks: the named options, why it waits, its pool, workflow and webhook.
    pub(crate) fn with_options(mut self, job: &JobInfo) -> Self {
        self.waiting_reason = job.waiting_reason().map(WaitingReason::word);
        self.pool = job.pool().map(str::to_owned);
        self.workflow = job.workflow().map(|workflow| Box::new(workflow.into()));
        self.webhook = job.webhook().map(|WebhookInfo { url, state, error, .. }| {
            // `job cancel` passes the job as it was before it ended.
            let is_due = state == WebhookState::Waiting && self.finished.is_some();
            let webhook_state = if is_due { WebhookState::Pending } else { state }.to_string();
            Box::new(WebhookView { webhook: url, webhook_state, webhook_error: error })
        });
        let typed = |(name, text): (&str, String)| {
            (name.to_owned(), text.parse().map_or_else(|_| text.into(), Value::Number))
        };
        let image = job.control_image().map(|digest| ("control_image".to_owned(), digest.into()));
        let options: Map<_, _> = job.options().into_iter().map(typed).chain(image).collect();
        if let Some(parameters) = self.parameters.as_mut().filter(|_| !options.is_empty()) {
            let rows = named().filter(|row| options.contains_key(row.name));
            let newest = rows.max_by_key(|row| row.level);
            parameters.kind = newest.map_or(parameters.kind, |row| row.kind);
            parameters.options = options;
        }
        self
    }
}

impl From<&JobInfo> for JobView {
    fn from(job: &JobInfo) -> Self {
        Self::from(&JobDetails::from(job.clone())).with_options(job)
    }
}

impl From<&JobDetails> for JobView {
    fn from(JobDetails { job, warnings, archive, path, .. }: &JobDetails) -> Self {
        let view = |Warning { code, field, message, .. }| WarningView { code, field, message };
        let warnings = warnings.iter().cloned().map(view).collect();
        let archive = (*archive != ArchiveState::NotKept).then(|| archive.to_string());
        Self { warnings, archive, path: path.clone(), ..job.into() }
    }
}

impl From<&Job> for JobView {
    fn from(job: &Job) -> Self {
        Self {
            job: job.job.to_string(),
            phase: job.phase.word(),
            tenant: job.tenant.clone(),
            priority: job.priority,
            submitted: (job.submitted_ms > 0).then(|| rfc3339(job.submitted_ms)),
            finished: job.finished_ms.map(rfc3339),
            log_index: job.log_index,
            attempts: job.attempts,
            leases: job.leases,
            node: job.node,
            model: filled(&job.model),
            token: (job.token > 0).then_some(job.token),
            position: job.position,
            error: filled(&job.error),
            artifacts: job.artifacts.iter().map(ArtifactView::from).collect(),
            failed_attempts: job.failed_attempts.iter().map(AttemptView::from).collect(),
            retry_at: job.retry_at_ms.map(rfc3339),
            deadline: job.deadline_ms.map(rfc3339),
            max_runtime_s: job.max_runtime_s,
            retry_of: job.retry_of.map(|job| job.to_string()),
            parameters: job.parameters.as_ref().map(ParametersView::from),
            warnings: Vec::new(),
            archive: None,
            served_model: job.served_model().map(str::to_owned),
            path: None,
            waiting_reason: None,
            pool: None,
            workflow: None,
            webhook: None,
        }
    }
}

impl From<&Progress> for ProgressView {
    fn from(at: &Progress) -> Self {
        Self {
            node: at.node,
            token: at.token,
            stage: at.stage.word().to_owned(),
            step: at.step,
            steps: at.steps,
            image: at.image,
        }
    }
}

impl From<&Artifact> for ArtifactView {
    fn from(artifact: &Artifact) -> Self {
        let Artifact { digest, bytes, media_type } = artifact.clone();
        Self { digest, bytes, media_type }
    }
}

impl From<&FailedAttempt> for AttemptView {
    fn from(attempt: &FailedAttempt) -> Self {
        Self {
            node: attempt.node,
            token: (attempt.token > 0).then_some(attempt.token),
            error: attempt.error.clone(),
            failed: attempt.failed_ms.map(rfc3339),
        }
    }
}

impl From<&TextToImage> for ParametersView {
    fn from(parameters: &TextToImage) -> Self {
        let TextToImage { prompt, width, height, steps, seed, images, guidance, source, loras } =
            parameters.clone();
        let kind = match (&guidance, &source, &loras[..]) {
            (None, None, []) => "text_to_image/v1",
            (_, _, []) => "text_to_image/v2",
            _ => "text_to_image/v3",
        };
        let loras = loras.into_iter().map(|Lora { name, weight }| LoraView { name, weight });
        let (guidance, negative_prompt) =
            guidance.map(|guidance| (guidance.scale, guidance.negative_prompt)).unzip();
        let (image, mask, strength) = source.map_or((None, None, None), |source| {
            (Some(source.image), source.mask, source.strength)
        });
        Self {
            kind,
            prompt,
            width,
            height,
            steps,
            seed,
            images,
            guidance,
            negative_prompt,
            image,
            mask,
            strength,
            loras: loras.collect(),
            options: Map::new(),
        }
    }
}
