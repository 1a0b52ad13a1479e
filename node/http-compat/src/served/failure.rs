//! The errors that the client of a served model can get.

use crate::error::Problem;
use crate::{headers, messages};
use atelier_openai::error_message;
use atelier_proto::peer::v1::RelayHead;
use atelier_state::JobId;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use serde_json::{Value, json};

/// Why a request ends without a complete response.
pub(super) enum Failure {
    Own(Problem),
    /// The upstream's 4xx.
    Rejected(RelayHead, Bytes),
}

impl Failure {
    /// Returns the response for a failure before any output.
    pub(super) fn response(self) -> Response {
        match self {
            Failure::Own(problem) => problem.openai(),
            Failure::Rejected(head, body) => {
                let status = StatusCode::from_u16(head.status as u16);
                let mut response =
                    (status.unwrap_or(StatusCode::BAD_REQUEST), body).into_response();
                headers::put(response.headers_mut(), "content-type", head.content_type);
                response
            }
        }
    }

    /// Returns the data of an `error` event. OpenAI's libraries raise it for its `error` field.
    pub(super) fn body(&self) -> Value {
        match self {
            Failure::Own(problem) => problem.openai_body(),
            Failure::Rejected(head, body) => {
                let parsed = atelier_api::json::parse::<Value>(body).ok();
                parsed.filter(|parsed| parsed["error"]["message"].is_string()).unwrap_or_else(
                    || {
                        let message = error_message(body);
                        json!({ "error": { "message": message, "code": head.status } })
                    },
                )
            }
        }
    }
}

pub(super) fn overloaded(model: &str, head: &RelayHead, body: &[u8]) -> Problem {
    let text = messages::served_model_overloaded(model, with_message(head, body));
    let mut problem = Problem::new(StatusCode::TOO_MANY_REQUESTS, "overloaded", text);
    problem.retry_after_s = Some(head.retry_after_s.max(1));
    problem
}

pub(super) fn job_failed(job: JobId, head: &RelayHead, body: &[u8]) -> Problem {
    let text = messages::job_failed(job, with_message(head, body));
    Problem::new(StatusCode::INTERNAL_SERVER_ERROR, "job_failed", text)
}

pub(super) fn interrupted(reason: &str) -> Problem {
    let text = messages::response_interrupted(reason);
    Problem::new(StatusCode::BAD_GATEWAY, "response_interrupted", text)
}

pub(super) fn unavailable(text: atelier_api::messages::Message) -> Problem {
    let mut problem = Problem::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", text);
    problem.retry_after_s = Some(1);
    problem
}

/// Describes an upstream's error for the job's record: without its body, which may quote the request.
pub(super) fn reason_of(head: &RelayHead) -> String {
    let remedy = match head.status {
        501 => "; enable this endpoint on it, as llama-server's --embeddings does",
        _ => "",
    };
    format!("the upstream returned status {}{remedy}", head.status)
}

/// Describes an upstream's error for the client alone.
pub(super) fn with_message(head: &RelayHead, body: &[u8]) -> String {
    match error_message(body) {
        message if message.is_empty() => reason_of(head),
        message => format!("{}: {message}", reason_of(head)),
    }
}
