//! HTTP errors, and their body in each API's format.
//!
//! | gRPC | HTTP | what a client may do |
//! |---|---|---|
//! | INVALID_ARGUMENT | 400 | mend the request |
//! | UNAUTHENTICATED | 401 | send a valid API key |
//! | PERMISSION_DENIED | 403 | use a key with another role |
//! | NOT_FOUND | 404 | look for the id |
//! | FAILED_PRECONDITION | 409 | look at the state; a repeat is refused again |
//! | ALREADY_EXISTS | 422 | the idempotency key belongs to another body: use a new one |
//! | RESOURCE_EXHAUSTED | 429 where the tenant's bound is reached, else 503 | wait for `Retry-After` |
//! | UNAVAILABLE | 503 | wait for `Retry-After`, or ask another peer |
//! | DEADLINE_EXCEEDED | 504 | the outcome is not known: repeat under the same key |

use super::headers::put;
use super::schema::{Schema, any_of, array, choice, map, object, record, string};
use crate::messages;
use atelier_api::error::status;
use atelier_api::messages::{
    FAULTS_MAX, Message, Messages, excerpt, faults_omitted, invalid_request,
};
use atelier_proto::client::v1 as wire;
use atelier_proto::metadata::{BOUND, LEADER, RETRY_AFTER};
use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde_json::{Value, json};
use tonic::{Code, Status};

/// Seconds to wait where every call that may be open is.
const RETRY_BUSY_S: u32 = 1;

/// What was wrong with one field of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// Its name; empty for the body as a whole.
    pub field: String,
    /// What was expected, what came, what to do.
    pub message: String,
    /// A word for programs, as pydantic has them.
    pub kind: &'static str,
}

/// Why a call is refused or failed.
#[derive(Clone, Debug)]
pub struct Problem {
    pub status: StatusCode,
    /// A word for programs.
    pub code: &'static str,
    pub message: String,
    /// The same as codes.
    details: Box<Messages>,
    pub faults: Box<[Fault]>,
    pub retry_after_s: Option<u32>,
    /// Whose bound is reached.
    pub bound: Option<&'static str>,
    leader: Option<Box<str>>,
    /// The job that came to nothing, and how often it was given out.
    job: Option<Box<(String, u32)>>,
}

impl Problem {
    pub fn new(status: StatusCode, code: &'static str, messages: impl Into<Messages>) -> Self {
        let details = Box::new(messages.into());
        let (message, faults, retry_after_s, bound) =
            (details.to_string(), Box::default(), None, None);
        Self {
            status,
            code,
            message,
            details,
            faults,
            retry_after_s,
            bound,
            leader: None,
            job: None,
        }
    }

    /// A request that cannot be served as it is, with its first faults and the number of others.
    pub fn invalid(mut faults: Vec<Fault>) -> Self {
        let omitted = faults.len().saturating_sub(FAULTS_MAX);
        faults.truncate(FAULTS_MAX);
        for fault in &mut faults {
            (fault.field, fault.message) = (excerpt(&fault.field), excerpt(&fault.message));
        }
        let mut messages: Vec<_> = faults.iter().map(|it| invalid_request(&it.message)).collect();
        if omitted > 0 {
            let more = faults_omitted(omitted);
            faults.push(Fault {
                field: String::new(),
                message: more.to_string(),
                kind: "too_long",
            });
            messages.push(more);
        }
        let problem = Self::new(StatusCode::BAD_REQUEST, "invalid_argument", messages);
        Self { faults: faults.into(), ..problem }
    }

    pub fn not_found(message: Message) -> Self {
        Self::new(StatusCode::NOT_FOUND, "not_found", message)
    }

    /// Every call that may be open is.
    pub fn busy(open: usize) -> Self {
        let text = messages::too_many_requests(open);
        let problem = Self::new(StatusCode::SERVICE_UNAVAILABLE, "busy", text);
        Self { retry_after_s: Some(RETRY_BUSY_S), bound: Some("calls"), ..problem }
    }

    /// Clients are reading as much as they may at a time.
    pub fn unread(kib: u64, most: usize) -> Self {
        let text = messages::response_too_large_now(most, kib);
        let problem = Self::new(StatusCode::SERVICE_UNAVAILABLE, "busy", text);
        Self { retry_after_s: Some(RETRY_BUSY_S), bound: Some("answers"), ..problem }
    }

    /// Clients are sending as much as they may at a time.
    pub fn many_bodies(mib: usize) -> Self {
        let text = messages::too_many_uploads(mib);
        let problem = Self::new(StatusCode::SERVICE_UNAVAILABLE, "busy", text);
        Self { retry_after_s: Some(RETRY_BUSY_S), bound: Some("bodies"), ..problem }
    }

    /// The job came to an end without a picture; drawing it again is for its client to decide.
    pub fn ended(
        status: StatusCode,
        code: &'static str,
        message: Message,
        job: &wire::Job,
    ) -> Self {
        let job = Some(Box::new((job.job_id.clone(), job.leases)));
        Self { job, ..Self::new(status, code, message) }
    }

    /// The same, told with the job that the call was about.
    pub fn about(self, job: &str, leases: u32) -> Self {
        Self { job: Some(Box::new((job.to_owned(), leases))), ..self }
    }

    /// In the dialect that is spoken at a path, whatever there is.
    pub fn at(&self, path: &str) -> Response {
        match dialect_at(path) {
            "openai" => self.openai(),
            "kserve" => self.kserve(),
            "sdapi" => self.sdapi(),
            "comfy" => self.comfy(),
            _ => self.own(),
        }
    }

    /// In our own words.
    pub fn own(&self) -> Response {
        let details = details(self.details.coded());
        let error = json!({ "code": self.code, "message": self.message, "details": details });
        self.answer(&json!({ "error": error }))
    }

    /// As OpenAI's library reads it; `x-should-retry` tells it what a repeat would do.
    pub fn openai(&self) -> Response {
        let mut response = self.answer(&self.openai_body());
        let retries = HeaderValue::from_static(if self.is_passing() { "true" } else { "false" });
        let headers = response.headers_mut();
        headers.insert(HeaderName::from_static("x-should-retry"), retries);
        // The library shows it with its error.
        if let Some((id, _)) = self.job.as_deref() {
            put(headers, "x-request-id", id);
        }
        if let Some(seconds) = self.retry_after_s.filter(|_| self.bound.is_some()) {
            put(headers, "x-ratelimit-remaining-requests", "0");
            put(headers, "x-ratelimit-reset-requests", format!("{seconds}s"));
        }
        response
    }

    pub fn openai_body(&self) -> Value {
        let kind = match self.status {
            StatusCode::TOO_MANY_REQUESTS => "rate_limit_error",
            status if status.is_server_error() => "server_error",
            _ => "invalid_request_error",
        };
        let field = self.faults.first().map(|fault| fault.field.as_str());
        let param = field.filter(|field| !field.is_empty());
        json!({ "error": {
            "message": self.message, "type": kind, "param": param, "code": self.code,
        } })
    }

    /// As stable-diffusion-webui answers: FastAPI's shapes.
    pub fn sdapi(&self) -> Response {
        if self.status == StatusCode::BAD_REQUEST {
            let detail = |fault: &Fault| {
                json!({
                    "loc": ["body", fault.field],
                    "msg": fault.message,
                    "type": fault.kind,
                })
            };
            let mut details: Vec<Value> = self.faults.iter().map(detail).collect();
            if details.is_empty() {
                details
                    .push(json!({ "loc": ["body"], "msg": self.message, "type": "value_error" }));
            }
            let problem = Problem { status: StatusCode::UNPROCESSABLE_ENTITY, ..self.clone() };
            return problem.answer(&json!({ "detail": details }));
        }
        if self.status.is_server_error() {
            let body = json!({
                "error": self.code, "detail": self.message, "body": "", "errors": self.message,
            });
            return self.answer(&body);
        }
        self.answer(&json!({ "detail": self.message }))
    }

    /// As ComfyUI refuses a prompt, with its word for the error if it has one.
    pub fn comfy(&self) -> Response {
        let kind = match self.details.coded().first().map_or("", |it| &it.code) {
            "workflow_class_unknown" => "missing_node_type",
            "prompt_id_invalid" | "prompt_id_taken" | "prompt_id_deleted" => "invalid_prompt_id",
            "workflow_invalid" | "workflow_in_editor_format" | "workflow_class_unsupported" => {
                "invalid_prompt"
            }
            "workflow_empty" => "no_prompt",
            _ => self.code,
        };
        let error =
            json!({ "type": kind, "message": self.message, "details": "", "extra_info": {} });
        self.answer(&json!({ "error": error, "node_errors": {} }))
    }

    /// As the Open Inference Protocol has it.
    pub fn kserve(&self) -> Response {
        self.answer(&json!({ "error": self.message }))
    }

    /// As gRPC has it.
    pub fn grpc(&self) -> Status {
        let code = match self.code {
            "invalid_argument" | "too_large" => Code::InvalidArgument,
            "unauthenticated" => Code::Unauthenticated,
            "permission_denied" => Code::PermissionDenied,
            "not_found" => Code::NotFound,
            "failed_precondition" => Code::FailedPrecondition,
            "idempotency_conflict" => Code::AlreadyExists,
            "tenant_full" | "rate_limited" | "full" | "busy" => Code::ResourceExhausted,
            "unavailable" => Code::Unavailable,
            "outcome_unknown" | "timeout" | "deadline_missed" => Code::DeadlineExceeded,
            "cancelled" => Code::Cancelled,
            _ => Code::Internal,
        };
        let retry_after_s = self.retry_after_s.map(u64::from);
        status(code, Messages::clone(&self.details), self.leader.as_deref(), retry_after_s)
    }

    /// Whether the same call may succeed in a moment.
    fn is_passing(&self) -> bool {
        self.retry_after_s.is_some() || ["outcome_unknown", "timeout"].contains(&self.code)
    }

    fn answer(&self, body: &Value) -> Response {
        let mut response = super::reply(self.status, body);
        let headers = response.headers_mut();
        if self.status == StatusCode::UNAUTHORIZED {
            headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        if let Some(seconds) = self.retry_after_s {
            headers.insert(header::RETRY_AFTER, HeaderValue::from(seconds));
            if let Some(bound) = self.bound {
                let text = format!("\"{bound}\";r=0;t={seconds}");
                let text = HeaderValue::try_from(text).ok();
                headers.extend(text.map(|text| (HeaderName::from_static("ratelimit"), text)));
            }
        }
        let leader = self.leader.as_deref().and_then(|leader| HeaderValue::from_str(leader).ok());
        headers.extend(leader.map(|leader| (HeaderName::from_static("x-leader"), leader)));
        if let Some((id, leases)) = self.job.as_deref() {
            put(headers, "x-job-id", id);
            put(headers, "x-attempt", leases.to_string());
        }
        response
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        self.own()
    }
}

impl From<Status> for Problem {
    fn from(status: Status) -> Self {
        let text = |key| status.metadata().get(key).and_then(|value| value.to_str().ok());
        let bound = match text(BOUND) {
            Some("tenant") => Some("tenant"),
            Some("key") => Some("key"),
            Some(_) => Some("queue"),
            None => None,
        };
        let (http, code) = match status.code() {
            Code::InvalidArgument => (StatusCode::BAD_REQUEST, "invalid_argument"),
            Code::Unauthenticated => (StatusCode::UNAUTHORIZED, "unauthenticated"),
            Code::PermissionDenied => (StatusCode::FORBIDDEN, "permission_denied"),
            Code::NotFound => (StatusCode::NOT_FOUND, "not_found"),
            Code::FailedPrecondition => (StatusCode::CONFLICT, "failed_precondition"),
            Code::AlreadyExists => (StatusCode::UNPROCESSABLE_ENTITY, "idempotency_conflict"),
            Code::ResourceExhausted if bound == Some("tenant") => {
                (StatusCode::TOO_MANY_REQUESTS, "tenant_full")
            }
            Code::ResourceExhausted if bound == Some("key") => {
                (StatusCode::TOO_MANY_REQUESTS, "rate_limited")
            }
            Code::ResourceExhausted => (StatusCode::SERVICE_UNAVAILABLE, "full"),
            Code::Unavailable => (StatusCode::SERVICE_UNAVAILABLE, "unavailable"),
            Code::Cancelled => (StatusCode::CONFLICT, "cancelled"),
            Code::DeadlineExceeded => (StatusCode::GATEWAY_TIMEOUT, "outcome_unknown"),
            _ => (StatusCode::INTERNAL_SERVER_ERROR, "internal"),
        };
        let retry_after_s = text(RETRY_AFTER).and_then(|seconds| seconds.parse().ok());
        let leader = text(LEADER).map(Box::from);
        Self { retry_after_s, bound, leader, ..Self::new(http, code, Messages::of(&status)) }
    }
}

/// Returns the JSON of coded messages.
pub fn details(messages: &[wire::CodedMessage]) -> Value {
    messages.iter().map(|message| json!({ "code": message.code, "args": message.args })).collect()
}

/// Names the dialect that is spoken at a path.
pub fn dialect_at(path: &str) -> &'static str {
    match path.trim_start_matches('/').split('/').next().unwrap_or_default() {
        "v1" => "openai",
        "v2" => "kserve",
        "sdapi" | "internal" | "controlnet" => "sdapi",
        _ if crate::comfy_path::route_of(path).is_some() => "comfy",
        _ => "own",
    }
}

/// Describes the body of [`Problem::at`].
pub fn schema_at(path: &str) -> Schema {
    match dialect_at(path) {
        "openai" => {
            let kind = choice(&["invalid_request_error", "rate_limit_error", "server_error"]);
            let texts = record([("message", string()), ("code", string())]);
            let error = texts.and(record([("type", kind), ("param", string().nullable())]));
            record([("error", error)]).named("OpenAiError")
        }
        "comfy" => {
            let texts = record(["type", "message", "details"].map(|name| (name, string())));
            let error = texts.and(record([("extra_info", map(string()))]));
            record([("error", error), ("node_errors", map(string()))]).named("ComfyError")
        }
        "kserve" => record([("error", string())]).named("InferenceError"),
        "sdapi" => {
            let fault = record([("loc", array(string())), ("msg", string()), ("type", string())]);
            record([("detail", any_of(string(), array(fault.named("WebuiFault"))))])
                .and(object(["error", "body", "errors"].map(|name| (name, string()))))
                .named("WebuiError")
        }
        _ => {
            let error = object([
                ("code", string().about("The kind of error; stable").required()),
                ("message", string().about("The cause and the remedy, in English").required()),
                ("details", details_schema()),
            ]);
            record([("error", error.named("ApiError"))]).named("ErrorResponse")
        }
    }
}

/// Describes the result of [`details`].
pub fn details_schema() -> Schema {
    let args = map(string()).about("The values that the text contains, by name");
    array(record([("code", string()), ("args", args)]).named("Detail"))
        .about("The parts of an English text as stable codes; empty if the text has no codes")
        .named("Details")
}

#[cfg(test)]
mod tests {
    use super::*;
    use atelier_api::testing::status_of as refused;
    use atelier_state::{JobId, Refusal};

    fn told(refusal: Refusal) -> (u16, Option<u32>) {
        let problem = Problem::from(refused(&refusal));
        (problem.status.as_u16(), problem.retry_after_s)
    }

    #[test]
    fn a_refusal_says_who_has_to_act_and_when() {
        assert_eq!(told(Refusal::TenantFull(3)), (429, Some(5)));
        assert_eq!(told(Refusal::QueueFull(3)), (503, Some(5)));
        assert_eq!(told(Refusal::IdempotencyConflict(JobId(7))), (422, None));
        assert_eq!(told(Refusal::Terminal), (409, None));
        assert_eq!(told(Refusal::UnknownJob), (404, None));
    }

    #[test]
    fn a_full_bound_is_told_in_the_headers_of_the_draft() {
        let response = Problem::from(refused(&Refusal::TenantFull(3))).own();
        assert_eq!(response.headers()["ratelimit"], "\"tenant\";r=0;t=5");
        assert_eq!(response.headers()["retry-after"], "5");
    }
}
