//! Makes a retried request resolve to the job that it created.
//!
//! The state accepts a retry only if its kind, bytes and model version equal the first job's. So a
//! retry inherits what the cluster chose for that job, and nothing that a request says itself: a
//! different request still resolves to different bytes, and is refused.

use super::Resolver;
use crate::error::refused;
use crate::models::label_of;
use crate::{GenerateRequest, Interface};
use crate::{RequestContext, or_default};
use atelier_engine::text_to_image::JobSpec;
use atelier_prompt::options;
use atelier_proto::client::v1 as wire;
use atelier_state::{Job, Refusal, State};
use tonic::Status;

/// Seeds that a node chooses are below this, so that every API's clients can write them.
const SEEDS: u64 = 4_294_967_294;

/// The job that a request retries.
pub(super) struct First<'a> {
    job: &'a Job,
    pub(super) spec: JobSpec,
}

/// As [`accepted_job`], with its parameters.
///
/// # Errors
/// Also ALREADY_EXISTS if it is not a job of the image queue.
pub(super) fn first_job<'a>(
    state: &'a State,
    context: &RequestContext,
    request: &wire::SubmitRequest,
) -> Result<Option<First<'a>>, Status> {
    let Some(job) = accepted_job(state, context, request)? else { return Ok(None) };
    let spec = JobSpec::decode(&job.submit.kind, &job.submit.parameters);
    Ok(Some(First { job, spec: spec.map_err(|_| conflict(job))? }))
}

/// Finds a request's job as the state does: by its id, or else by its tenant and idempotency key.
///
/// # Errors
/// ALREADY_EXISTS if the caller may not see that job.
pub(super) fn accepted_job<'a>(
    state: &'a State,
    context: &RequestContext,
    request: &wire::SubmitRequest,
) -> Result<Option<&'a Job>, Status> {
    let key = or_default(&*request.idempotency_key, &context.idempotency_key);
    let by_id = request.job_id.parse().ok().and_then(|id| state.job(id));
    let Some(job) = by_id.or_else(|| state.job(state.key_owner(&request.tenant, key)?)) else {
        return Ok(None);
    };
    // Job ids are global. Refusing here keeps another tenant's parameters out of later errors.
    if !context.principal.identity.sees(&job.submit.tenant) {
        return Err(conflict(job));
    }
    Ok(Some(job))
}

impl Resolver {
    /// Gives a retry the first job's noise, size, steps, default guidance, files and model version,
    /// even if the settings, the model or the registry have changed since.
    ///
    /// # Errors
    /// As [`Resolver::normalize`]; ALREADY_EXISTS if it names other files or another version.
    pub(super) fn inherit(
        &self,
        state: &State,
        first: &First<'_>,
        request: &mut GenerateRequest,
    ) -> Result<(), Status> {
        let First { job, spec } = first;
        request.job.raw_prompt |= request.sent.is_none() && has_raw_prompts(spec, request);
        self.normalize(state, request, spec.sampling.as_ref().map_or("", |it| &it.noise))?;
        // The webui's clients always name a sampler, and older nodes replace it by Euler.
        if request.interface == Interface::Webui && !options::are_set(spec) {
            request.image.sampling = None;
        }
        if request.needs_defaults() {
            request.fill_size(spec.width, spec.height, spec.steps);
        }
        if spec.guidance.is_some() {
            // Interpretation has dropped the guidance if the model is a distilled one by now.
            self.decide_guidance(request, true).map_err(|_| conflict(job))?;
        }
        request.fill_guidance(spec.guidance.is_some());
        inherit_syntax(spec, request);
        inherit_files(spec, &mut request.image).ok_or_else(|| conflict(job))?;
        inherit_version(state, job, &mut request.job.model_version).ok_or_else(|| conflict(job))
    }

    /// Derives a random seed from the key or the job id. A retry thus gets the same one, even from
    /// a node that does not have the first job yet, or after that job was purged.
    pub(crate) fn choose_seed(&self, context: &RequestContext, request: &mut GenerateRequest) {
        if !request.job.random_seed {
            return;
        }
        let names = [&request.job.idempotency_key, &context.idempotency_key, &request.job.job_id];
        let mut bytes = [0; 8];
        match names.into_iter().find(|name| !name.is_empty()) {
            Some(name) => bytes.copy_from_slice(&blake3::hash(name.as_bytes()).as_bytes()[..8]),
            None => self.entropy.fill(&mut bytes),
        }
        request.set_seed(Some(u64::from_be_bytes(bytes) % SEEDS));
    }
}

/// Whether the job has a request's prompts as they were sent. Over gRPC, a released node stored
/// them with their syntax, even if that is an error now.
fn has_raw_prompts(first: &JobSpec, request: &GenerateRequest) -> bool {
    let negative_prompt = first.guidance.as_ref().map_or("", |it| &it.negative_prompt);
    first.prompt == request.image.prompt && negative_prompt == request.negative_prompt
}

/// Restores the syntax that a released node left in the prompts. Over HTTP, it removed only LoRA
/// tags.
fn inherit_syntax(first: &JobSpec, request: &mut GenerateRequest) {
    let Some((prompt, negative_prompt)) = &request.sent else { return };
    let mut parts = prompt.split("<lora:");
    let head = parts.next().unwrap_or_default();
    let rest: String = parts.map(|it| it.split_once('>').map_or(it, |(_, rest)| rest)).collect();
    if first.prompt == *prompt || first.prompt == format!("{head}{rest}").trim() {
        request.image.prompt.clone_from(&first.prompt);
    }
    if let Some((own, first)) = request.image.guidance.as_mut().zip(first.guidance.as_ref())
        && first.negative_prompt == *negative_prompt
    {
        own.negative_prompt.clone_from(negative_prompt);
    }
}

/// Sets the files of the LoRAs and ControlNets; `None` if the first job lacks one of them.
fn inherit_files(first: &JobSpec, image: &mut wire::TextToImage) -> Option<()> {
    for (at, lora) in image.loras.iter_mut().enumerate() {
        lora.files.clone_from(&first.loras.get(at)?.files);
    }
    for control in options::controls_mut(image) {
        let earlier = options::controls(first).find(|earlier| earlier.name == control.name)?;
        control.file.clone_from(&earlier.file);
    }
    Some(())
}

/// Replaces a version's name by the first job's pin; `None` if it names another version.
fn inherit_version(state: &State, first: &Job, version: &mut String) -> Option<()> {
    if version.is_empty() {
        return Some(());
    }
    let pin = first.submit.model.as_deref();
    let (named, used) = (label_of(state, version), pin.or(first.model.as_deref()));
    pin.unwrap_or_default().clone_into(version);
    named.zip(used).is_none_or(|(named, used)| named == used).then_some(())
}

fn conflict(first: &Job) -> Status {
    refused(&Refusal::IdempotencyConflict(first.id()))
}
