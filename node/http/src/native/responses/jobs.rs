//! Jobs, their events and their images.

use super::{Moment, wire};
use crate::job::picture_of;
use crate::links::Links;
use atelier_json::{list, non_empty, responses};
use atelier_prompt::infotext::as_written;
use atelier_prompt::options;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;
use std::collections::BTreeMap;
use utoipa::openapi::{RefOr, Schema};
use utoipa::{PartialSchema, ToSchema};

string_enum! { Phase from wire::Phase {
    Queued, Leased as "running", Succeeded, Failed, Cancelled, Unspecified as "unknown",
} }
string_enum! { ArchiveState from wire::ArchiveState { Unspecified as "none", Pending, Archived } }

/// Digest of the input image's mask; null: none
#[derive(Serialize, ToSchema)]
struct Mask(Option<String>);

#[derive(Serialize, ToSchema)]
struct Stage(String);

responses! {
    JobFields(job: &wire::Job, params: &wire::TextToImage, links: &Links) {
        id: String = job.job_id.clone(),
        phase: Phase = job.phase().into(),
        prompt: String = params.prompt.clone(),
        /// Of the first pass; 0: the model's default
        width: u32 = params.width,
        /// As width
        height: u32 = params.height,
        /// As width
        steps: u32 = params.steps,
        seed: u64 = params.seed,
        /// Number of images
        count: u32 = params.images.max(1),
        tenant: String,
        priority: u32,
        /// 1 for the next job in the queue; 0: not queued
        position: u64,
        /// How often it was leased to a worker
        attempt: u32 = job.leases,
        /// The node that runs or ran it; 0: none yet
        node: u64,
        /// Name and digest of the model that generated it
        model: Option<String> = non_empty(&job.model),
        /// The fencing token of its newest lease
        token: u64,
        /// The log index at which it was accepted
        log_index: u64,
        submitted_ms: Moment,
        finished_ms: Moment,
        retry_at_ms: Moment,
        deadline_ms: Moment,
        /// Time limit of one attempt; 0: none
        max_runtime_s: u32,
        /// The failed job that this one retries; empty: none
        retry_of: String,
        /// The latest error, or why the job was cancelled; empty: none
        error: String,
        /// A workflow's files may be of any media type
        images: Vec<Image> = (job.artifacts.iter().zip(0..))
            .map(|(artifact, index)| Image::new(artifact, job, params.seed, index, links))
            .collect(),
        failed_attempts: Vec<FailedAttempt> = list(&job.failed_attempts, FailedAttempt::new),
        /// The engine's are added when the job succeeds
        warnings: Vec<Warning> = list(&job.warnings, Warning::new),
        /// Whether it is kept, and whether its results are in object storage yet
        archive: ArchiveState = job.archive().into(),
    } optional {
        /// The time that its successful attempt spent in the engine, without the wait in the queue
        engine_ms: u32 = (job.engine_ms > 0).then_some(job.engine_ms),
        /// Its last eight leases, oldest first. Absent while its first lease runs, and if that has ended the job
        lease_history: Vec<LeaseRecord> =
            (!job.lease_history.is_empty()).then(|| list(&job.lease_history, LeaseRecord::new)),
        /// The job's event stream; signed for one hour if the request has an API key. Absent in events
        events_url: String = None,
        /// Why a queued job cannot start: paused, no_worker, storage or unhealthy_worker. Absent if it only waits for its turn
        waiting_reason: String = non_empty(&job.waiting_reason),
        /// deadline_missed if the job failed at or after its deadline
        error_code: String = non_empty(&job.error_code),
        /// The URL that is told of the job's end
        webhook: String = non_empty(&job.webhook),
        /// waiting (for the job's end), pending, delivered or failed
        webhook_state: String = non_empty(&job.webhook_state),
        /// Why the latest attempt failed: http_STATUS, timeout, unreachable, tls, not_allowed or no_cluster_token
        webhook_error: String = non_empty(&job.webhook_error),
        /// Present only for a request to a served model, which has no images
        served_model: String = non_empty(&job.served_model),
        /// The endpoint of that request
        path: String = (!job.served_model.is_empty()).then(|| job.path.clone()),
        /// The pool that runs it
        pool: String = non_empty(&job.pool),
        /// Present only for a workflow, whose prompt is empty and whose size, steps and seed are 0
        workflow: Workflow = job.workflow.as_ref().map(|it| Workflow::new(it, &job.job_id, links)),
        /// What to submit to get the same prompt again; present only if it differs from prompt
        prompt_escaped: String = escaped(&params.prompt),
        guidance: f64 = params.guidance.as_ref().map(|it| as_written(it.scale)),
        negative_prompt: String = params.guidance.as_ref().map(|it| it.negative_prompt.clone()),
        /// The same as prompt_escaped, for the negative prompt
        negative_prompt_escaped: String =
            params.guidance.as_ref().and_then(|it| escaped(&it.negative_prompt)),
        loras: Vec<Lora> = (!params.loras.is_empty()).then(|| list(&params.loras, Lora::new)),
        /// The BLAKE3 of the weights of each LoRA that the job uses, by name
        lora_digests: BTreeMap<String, String> = lora_digests(params),
        /// Digest of the input image
        image: String = params.source.as_ref().map(|it| it.image.clone()),
        /// Absent with denoise, and if the input image is only upscaled
        strength: f64 =
            options::editing::strength(params).filter(|_| !options::skips_first_pass(params)),
        /// Of the results, if the input image keeps its size; width is then what the model sees
        result_width: u32 = params.editing.as_ref().map(|it| it.result_width).filter(|it| *it > 0),
        result_height: u32 =
            params.editing.as_ref().map(|it| it.result_height).filter(|it| *it > 0),
        mask: Mask = params.source.as_ref().map(|it| Mask(non_empty(&it.mask))),
        /// Digest of the control image, before preprocessing
        control_image: String = params.control.as_ref().and_then(|it| non_empty(&it.image)),
        /// The BLAKE3 of the file of each ControlNet that the job uses, by name
        controlnet_digests: BTreeMap<String, String> = controlnet_digests(params),
    };

    Workflow(workflow: &wire::Workflow, job_id: &str, links: &Links) {
        nodes: u32,
        /// The start of its longest prompt
        summary: String,
        /// The names of its input files
        inputs: Vec<String>,
        /// Of ComfyUI's WebSocket; empty: none
        client_id: String,
        /// The stored request; signed for one hour if the request has an API key
        request_url: String = links.public(&format!("/api/v1/jobs/{job_id}/workflow")),
        /// The description of its outputs, signed likewise; null until it has succeeded
        manifest_url: Option<String> = (!workflow.manifest.is_empty())
            .then(|| links.public(&format!("/api/v1/jobs/{job_id}/outputs"))),
    };

    WebhookSecret(reply: &wire::WebhookSecret) {
        tenant: String,
        /// whsec_ and 32 bytes in base64, as the libraries of Standard Webhooks take it
        secret: String,
    };

    Input(input: &wire::Input) {
        /// A string input of a node that equals it becomes this file
        name: String,
        bytes: u64,
    };

    Image(artifact: &wire::Artifact, job: &wire::Job, first_seed: u64, index: u64, links: &Links) {
        /// BLAKE3 of the image without embedded parameters
        digest: String,
        bytes: u64,
        media_type: String,
        /// 0 for a workflow's file
        seed: u64 = if job.workflow.is_some() { 0 } else { first_seed.saturating_add(index) },
        /// The image with embedded parameters; valid on any node, and signed for one hour if the request has an API key
        url: String = links.public(&format!("/api/v1/jobs/{}/images/{index}", job.job_id)),
        /// The image without parameters; valid on any node, and signed for one hour if the request has an API key
        artifact_url: String = links.public(&format!("/api/v1/artifacts/{}", artifact.digest)),
    } optional {
        /// Its name in the bucket, below storage.url. Present when a job in object storage is read by its id or listed as kept, unless the bucket cannot be read
        object: String = job.objects.get(index as usize).cloned(),
    };

    Lora(lora: &wire::Lora) { name: String, weight: f64, };

    /// A part of the request that was not applied as sent
    Warning(warning: &wire::Warning) {
        /// Stable, such as prompt_truncated
        code: String,
        /// The request field; empty: none
        field: String,
        message: String,
    };

    FailedAttempt(attempt: &wire::FailedAttempt) {
        node: u64,
        token: u64,
        error: String,
        failed_ms: Moment,
    };

    LeaseRecord(lease: &wire::LeaseRecord) {
        /// Which lease of the job it is, from 1
        number: u32,
        node: u64,
        token: u64,
        started_ms: Moment,
        ended_ms: Moment,
        /// Why it ended; empty while it runs. succeeded, failed, cancelled, deadline_missed, declined, unhealthy_worker, storage, engine_lost, worker_silent, worker_restarted, worker_removed or returned; more may be added
        cause: String,
        /// The images that were finished in the checkpoint from which it continued
        resumed_image: u32,
        /// The finished steps of the next image
        resumed_step: u32,
    };

    Jobs(page: &wire::ListJobsReply, links: &Links) {
        jobs: Vec<Job> = list(&page.jobs, |job| Job::with_events_url(job, links)),
        /// Number of jobs that match the query
        total: u64,
        /// Pass as after to get the next page; null on the last page
        next: Option<String> = non_empty(&page.next),
    };

    KeptJobs(page: &atelier_api::KeptJobs, links: &Links) {
        /// By descending id. A page that is not the last may be short or empty
        jobs: Vec<Job> = list(&page.jobs, |job| Job::kept(page, job, links)),
        /// The jobs of this page whose record in object storage is damaged
        damaged: Vec<String> = list(&page.damaged, ToString::to_string),
        /// Pass as after to get the next page; null on the last page
        next: Option<String> = page.next.map(|id| id.to_string()),
    };

    DeletedJobs(outcome: &atelier_api::DeletedJobs) {
        deleted: Vec<String> = list(&outcome.deleted, ToString::to_string),
        /// Not deleted, because they are kept
        kept: Vec<String> = list(&outcome.kept, ToString::to_string),
        /// Not deleted; cancel them first
        unfinished: Vec<String> = list(&outcome.unfinished, ToString::to_string),
        /// Unknown, deleted before, or kept and only in object storage
        missing: Vec<String> = list(&outcome.missing, ToString::to_string),
    };

    AcceptedJob(job_id: &str, index: u64) {
        id: String = job_id.to_owned(),
        log_index: u64 = index,
    };

    /// The data of one event of a job
    JobEvent(job: &wire::Job, progress: Option<&wire::Progress>, image: &[u8], links: &Links) {
        // Without `events_url`, with which a signed URL could renew itself forever.
        job: Job = Job::new(job, &picture_of(job), links),
        progress: Option<Progress> = progress.map(Progress::new),
    } optional {
        /// A preview image as a data: URL; PNG, or of a workflow also JPEG
        preview: String = (!image.is_empty()).then(|| data_url(image)),
    };

    Progress(progress: &wire::Progress) {
        node: u64,
        token: u64,
        stage: Stage = Stage(progress.stage.clone()),
        /// Counted from 0
        image: u32,
        /// Counted from 1; 0 of 0 when a workflow's node begins
        step: u32,
        steps: u32,
    };

    Upload(artifact: &wire::Artifact, size: (u32, u32)) {
        /// Pass as image, mask or control_image when submitting a job
        digest: String,
        bytes: u64,
        media_type: String,
        width: u32 = size.0,
        height: u32 = size.1,
    };
}

/// A job's fields, and the options that it has.
#[derive(Serialize)]
pub(crate) struct Job {
    #[serde(flatten)]
    fields: JobFields,
    #[serde(flatten)]
    options: serde_json::Map<String, serde_json::Value>,
}

impl PartialSchema for Job {
    fn schema() -> RefOr<Schema> {
        let mut schema = JobFields::schema();
        if let RefOr::T(Schema::Object(object)) = &mut schema {
            object.properties.extend(super::options::properties());
        }
        schema
    }
}

impl ToSchema for Job {
    fn schemas(schemas: &mut Vec<(String, RefOr<Schema>)>) {
        JobFields::schemas(schemas);
    }
}

impl Job {
    pub(crate) fn new(job: &wire::Job, params: &wire::TextToImage, links: &Links) -> Job {
        Job { fields: JobFields::new(job, params, links), options: super::options::of_job(params) }
    }

    /// The images of a job whose id leads to another tenant's job are linked by their digests.
    fn kept(page: &atelier_api::KeptJobs, job: &wire::Job, links: &Links) -> Job {
        let mut kept = Job::new(job, &picture_of(job), links);
        if page
            .shadowed
            .iter()
            .any(|(id, tenant)| *tenant == job.tenant && id.to_string() == job.job_id)
        {
            kept.fields
                .images
                .iter_mut()
                .for_each(|image| image.url.clone_from(&image.artifact_url));
        }
        kept
    }

    pub(crate) fn with_events_url(job: &wire::Job, links: &Links) -> Job {
        let mut linked = Job::new(job, &picture_of(job), links);
        let path = format!("/api/v1/jobs/{}/events", job.job_id);
        linked.fields.events_url = Some(links.public(&path));
        linked
    }
}

/// A preview comes from a worker, so it is declared as an image whatever its bytes are.
fn data_url(preview: &[u8]) -> String {
    let is_jpeg = atelier_workflow::media::media_type(preview) == "image/jpeg";
    let format = if is_jpeg { "jpeg" } else { "png" };
    format!("data:image/{format};base64,{}", STANDARD.encode(preview))
}

fn lora_digests(params: &wire::TextToImage) -> Option<BTreeMap<String, String>> {
    let digest = |it: &wire::Lora| Some((it.name.clone(), it.files.clone()?.weights?.digest));
    let digests: BTreeMap<_, _> = params.loras.iter().filter_map(digest).collect();
    (!digests.is_empty()).then_some(digests)
}

fn controlnet_digests(params: &wire::TextToImage) -> Option<BTreeMap<String, String>> {
    let digest = |it: &wire::Control| Some((it.name.clone(), it.file.clone()?.digest));
    let digests: BTreeMap<_, _> = options::controls(params).filter_map(digest).collect();
    (!digests.is_empty()).then_some(digests)
}

fn escaped(text: &str) -> Option<String> {
    Some(atelier_prompt::escaped(text)).filter(|escaped| escaped != text)
}
