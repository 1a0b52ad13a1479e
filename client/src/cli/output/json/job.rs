//! JSON output for jobs.

use atelier_client::{
    ArchiveState, Artifact, FailedAttempt, Job, JobDetails, JobInfo, LeaseRecord, Lora, Progress,
    TextToImage, WaitingReason, Warning, WebhookInfo, WebhookState,
};
use atelier_json::{list, non_empty, views};
use atelier_prompt::options::named;
use serde::Serialize;
use serde_json::{Map, Value};

use super::pool::WorkflowView;
use crate::cli::output::text::rfc3339;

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

views! {
    JobView(job: &Job) {
        job: String = job.job.to_string(),
        phase: &'static str = job.phase.word(),
        tenant: String,
        priority: u32,
        submitted: Option<String> = (job.submitted_ms > 0).then(|| rfc3339(job.submitted_ms)),
        finished: Option<String> = job.finished_ms.map(rfc3339),
        log_index: u64,
        attempts: u32,
        leases: u32,
        node: Option<u64>,
        model: Option<String> = non_empty(&job.model),
        token: Option<u64> = (job.token > 0).then_some(job.token),
        position: Option<u64>,
        error: Option<String> = non_empty(&job.error),
        artifacts: Vec<ArtifactView> = list(&job.artifacts, ArtifactView::new),
        failed_attempts: Vec<AttemptView> = list(&job.failed_attempts, AttemptView::new),
        retry_at: Option<String> = job.retry_at_ms.map(rfc3339),
        deadline: Option<String> = job.deadline_ms.map(rfc3339),
        max_runtime_s: Option<u32>,
        retry_of: Option<String> = job.retry_of.map(|job| job.to_string()),
        parameters: Option<ParametersView> = job.parameters.as_ref().map(ParametersView::new),
        #[serde(skip_serializing_if = "Vec::is_empty")]
        warnings: Vec<WarningView> = Vec::new(),
        #[serde(skip_serializing_if = "<[_]>::is_empty")]
        objects: Box<[String]> = Box::default(),
        #[serde(skip_serializing_if = "<[_]>::is_empty")]
        lease_history: Box<[LeaseView]> = Box::default(),
    } optional {
        archive: String = None,
        served_model: String = job.served_model().map(str::to_owned),
        path: String = None,
        waiting_reason: &'static str = None,
        error_code: String = None,
        pool: String = None,
        workflow: Box<WorkflowView> = None,
        #[serde(flatten)]
        webhook: Box<WebhookView> = None,
    };

    WarningView(warning: &Warning) {
        code: String,
        field: String,
        message: String,
    };

    ArtifactView(artifact: &Artifact) {
        digest: String,
        bytes: u64,
        media_type: String,
    };

    AttemptView(attempt: &FailedAttempt) {
        node: Option<u64>,
        token: Option<u64> = (attempt.token > 0).then_some(attempt.token),
        error: String,
        failed: Option<String> = attempt.failed_ms.map(rfc3339),
    };

    LeaseView(lease: &LeaseRecord) {
        number: u32,
        node: u64,
        token: u64,
        started: Option<String> = lease.started_ms.map(rfc3339),
        ended: Option<String> = lease.ended_ms.map(rfc3339),
        cause: Option<String>,
        resumed_image: u32,
        resumed_step: u32,
    };

    ParametersView(parameters: &TextToImage) {
        kind: &'static str = kind_of(parameters),
        prompt: String,
        width: u32,
        height: u32,
        steps: u32,
        seed: u64,
        images: u32,
    } optional {
        guidance: f32 = parameters.guidance.as_ref().map(|it| it.scale),
        negative_prompt: String = parameters.guidance.as_ref().map(|it| it.negative_prompt.clone()),
        image: String = parameters.source.as_ref().map(|it| it.image.clone()),
        mask: String = parameters.source.as_ref().and_then(|it| it.mask.clone()),
        strength: f64 = parameters.source.as_ref().and_then(|it| it.strength),
        loras: Vec<LoraView> =
            (!parameters.loras.is_empty()).then(|| list(&parameters.loras, LoraView::new)),
        #[serde(flatten)]
        options: Map<String, Value> = None,
    };

    LoraView(lora: &Lora) {
        name: String,
        weight: f64,
    };

    ProgressView(progress: &Progress) {
        node: u64,
        token: u64,
        stage: String = progress.stage.word().to_owned(),
        step: u32,
        steps: u32,
        image: u32,
    };
}

#[derive(Debug, Serialize)]
struct WebhookView {
    webhook: String,
    webhook_state: String,
    webhook_error: Option<String>,
}

impl JobView {
    /// Shows a job as lists do: without its warnings.
    pub(crate) fn listed(job: &JobInfo) -> Self {
        Self::new(job.summary()).with_options(job)
    }

    /// Adds what [`Job`] lacks: the named options, why it waits, its pool, workflow and webhook.
    pub(crate) fn with_options(mut self, job: &JobInfo) -> Self {
        self.waiting_reason = job.waiting_reason().map(WaitingReason::word);
        self.objects = job.objects().into();
        self.lease_history = job.lease_history().iter().map(LeaseView::new).collect();
        self.error_code = job.error_code().map(str::to_owned);
        self.pool = job.pool().map(str::to_owned);
        self.workflow = job.workflow().map(|workflow| Box::new(WorkflowView::new(&workflow)));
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
            parameters.options = Some(options);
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
        let warnings = list(warnings, WarningView::new);
        let archive = (*archive != ArchiveState::NotKept).then(|| archive.to_string());
        Self { warnings, archive, path: path.clone(), ..Self::new(job) }
    }
}

fn kind_of(parameters: &TextToImage) -> &'static str {
    match (&parameters.guidance, &parameters.source, &parameters.loras[..]) {
        (None, None, []) => "text_to_image/v1",
        (_, _, []) => "text_to_image/v2",
        _ => "text_to_image/v3",
    }
}
