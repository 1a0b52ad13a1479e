//! Hands requests for images to the gateway, and translates their outcome.

use super::HttpState;
use super::error::Problem;
use super::fields::Fields;
use super::request::HttpRequest;
use crate::messages;
use atelier_api::messages::describe_option;
use atelier_api::{GenerateRequest, JobWaiter, loras_from_json, or_default, tenant_for};
use atelier_prompt::options;
use atelier_proto::client::v1 as wire;
use atelier_proto::metadata::STORAGE;
use atelier_state::CancelCause;
use axum::http::StatusCode;
use bytes::Bytes;
use serde_json::Value;
use std::time::Duration;
use tonic::Code;

/// Before a peer that lags, or a holder that does not answer, is asked again.
pub const AGAIN: Duration = Duration::from_millis(250);
/// Questions for one picture; with the pauses about ten seconds, which is longer than an election.
const FETCHES_MAX: u32 = 40;

impl HttpState {
    /// Reads `raw_prompt` and has the gateway interpret a request; a fault is added to the fields.
    pub fn interpret(&self, fields: &mut Fields, request: &mut GenerateRequest) {
        request.job.raw_prompt |= fields.flag("raw_prompt").unwrap_or(false);
        if let Err((field, message)) = self.gateway.resolver.interpret(request) {
            fields.fault(field, message.to_string(), "value_error");
        }
    }

    /// As [`HttpState::interpret`], for an API that needs a prompt.
    pub fn interpret_with_prompt(&self, fields: &mut Fields, request: &mut GenerateRequest) {
        self.interpret(fields, request);
        if request.image.prompt.trim().is_empty() {
            let message = "prompt: expected a string, got nothing; describe the image".to_owned();
            fields.fault("prompt", message, "missing");
        }
    }

    /// Returns the key to store for a request's `key`. `tenant` is that of its body, or empty.
    pub fn stored_key(&self, call: &HttpRequest, tenant: &str, key: Option<String>) -> String {
        let key = key.unwrap_or_default();
        let tenant = tenant_for(&call.identity, or_default(tenant, call.tenant()));
        let shared = call.shared_key(&key);
        shared.filter(|_| !self.gateway.jobs.needs_earlier_key(tenant, &key)).unwrap_or(key)
    }

    /// Submits a request whose client waits for it.
    pub async fn submit_held(
        &self,
        call: &HttpRequest,
        request: GenerateRequest,
        cancels: bool,
    ) -> Result<(wire::SubmitReply, JobWaiter), Problem> {
        Ok(self
            .gateway
            .submissions
            .submit_held(&call.context(), request, cancels, call.key_origin())
            .await?)
    }

    /// Submits a request and waits for its job. If another node cancels the job because it has not
    /// heard of this client, the request is submitted again.
    pub async fn generate(
        &self,
        call: &HttpRequest,
        request: &GenerateRequest,
    ) -> Result<(wire::SubmitReply, wire::Job), Problem> {
        loop {
            let (accepted, waiter) = self.submit_held(call, request.clone(), true).await?;
            let job = self.end_of(call, &accepted, waiter).await?;
            if !self.gateway.jobs.is_called_off(&job) {
                return Ok((accepted, job));
            }
        }
    }

    /// Waits for a job to end. An error names the job.
    pub async fn end_of(
        &self,
        call: &HttpRequest,
        accepted: &wire::SubmitReply,
        waiter: JobWaiter,
    ) -> Result<wire::Job, Problem> {
        self.gateway.jobs.end_of(&call.context(), accepted, waiter).await.map_err(|status| {
            let leases =
                self.gateway.jobs.job_in_view(&accepted.job_id).map_or(0, |job| job.leases);
            Problem::from(status).about(&accepted.job_id, leases)
        })
    }

    /// The pictures of a job that succeeded, in order, with room for an answer that has them in base64.
    ///
    /// # Errors
    /// When no peer that answers has one, and where clients read as much as they may.
    pub async fn pictures(
        &self,
        call: &HttpRequest,
        job: &wire::Job,
    ) -> Result<Vec<Bytes>, Problem> {
        let bytes: u64 = job.artifacts.iter().map(|artifact| artifact.bytes).sum();
        if let Some(open) = &call.open {
            let room = self.take_room(open, bytes + bytes / 2).await;
            room.map_err(|problem| problem.about(&job.job_id, job.attempts))?;
        }
        let mut pictures = Vec::new();
        for artifact in &job.artifacts {
            pictures.push(self.picture(call, &artifact.digest).await?);
        }
        Ok(pictures)
    }

    /// The bytes of an artifact, from whichever peer has them; one that died may be back soon.
    ///
    /// # Errors
    /// When no peer that answers has them.
    pub async fn picture(&self, call: &HttpRequest, digest: &str) -> Result<Bytes, Problem> {
        let mut left = FETCHES_MAX;
        loop {
            left -= 1;
            match self.gateway.results.read_artifact(&call.context(), digest).await {
                Err(status) if status.metadata().contains_key(STORAGE) => return Err(status.into()),
                Err(status) if status.code() == Code::Unavailable && left > 0 => {
                    self.gateway.clock().sleep(AGAIN).await;
                }
                other => return Ok(other?),
            }
        }
    }
}

/// Reads a field that lists LoRAs. In a multipart form it is JSON in a string.
pub fn loras(fields: &mut Fields, name: &str) -> Vec<wire::Lora> {
    let loras = match fields.value(name) {
        None => return Vec::new(),
        Some(none) if crate::fields::is_empty(none) || none == false => return Vec::new(),
        Some(Value::String(text)) => {
            atelier_api::json::parse(text).ok().and_then(|list| loras_from_json(&list))
        }
        Some(value) => loras_from_json(value),
    };
    loras.unwrap_or_else(|| {
        let example = r#"[{"name": "ink", "weight": 0.8}]"#;
        let message = format!("{name}: expected a list such as {example}, got something else");
        fields.fault(name, message, "value_error");
        Vec::new()
    })
}

/// Reads the sampler, ControlNet and upscale options, except the control image.
pub fn read_options(fields: &mut Fields, image: &mut wire::TextToImage) {
    options::named().for_each(|option| read_option(fields, option.name, option.name, image));
}

/// Reads one option from a field.
pub fn read_option(fields: &mut Fields, field: &str, name: &str, image: &mut wire::TextToImage) {
    // Other products' clients send `false` or 0 for what is switched off.
    let is_off = |text: &String| {
        matches!((name, text.as_str()), (_, "" | "false") | ("shift" | "upscale", "0"))
    };
    let text = fields.value(field).map(options::text_of).filter(|text| !is_off(text));
    if let Some(Err(mut error)) = text.map(|text| options::set(image, name, &text)) {
        field.clone_into(&mut error.name);
        fields.fault(field, describe_option(&error).to_string(), "value_error");
    }
}

/// A job that ended well.
///
/// # Errors
/// Says how it ended instead.
pub fn succeeded(http: &HttpState, job: wire::Job) -> Result<wire::Job, Problem> {
    let id = &job.job_id;
    match job.phase() {
        wire::Phase::Succeeded => Ok(job),
        _ if http.gateway.jobs.cancel_cause(&job) == Some(CancelCause::VersionRetired) => {
            let text = messages::job_version_retired(id, http.gateway.models.active_model());
            Err(Problem::ended(StatusCode::CONFLICT, "failed_precondition", text, &job))
        }
        wire::Phase::Cancelled => {
            let text = messages::job_cancelled(id, &job.error);
            Err(Problem::ended(StatusCode::CONFLICT, "cancelled", text, &job))
        }
        _ => {
            let text = messages::job_failed(id, &job.error);
            let is_late = (1..=job.finished_ms).contains(&job.deadline_ms);
            let (status, code) = match is_late {
                true => (StatusCode::GATEWAY_TIMEOUT, "deadline_missed"),
                false => (StatusCode::INTERNAL_SERVER_ERROR, "job_failed"),
            };
            Err(Problem::ended(status, code, text, &job))
        }
    }
}
