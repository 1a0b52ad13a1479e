//! Sends the worker's own requests, which show whether an upstream works and what it can do.
//!
//! A health check cannot show that: it needs no key and names no model.

use crate::health::{CHECK_TIMEOUT, Listing, check_key, without_directories};
use crate::transport::{Transport, Unavailable, path_of};
use atelier_openai::{ContinuationProbe, Defect, check_completion, check_embeddings, fingerprint};
use atelier_proto::peer::v1::relay_request::Endpoint;
use reqwest::StatusCode;
use serde_json::{Value, json};
use std::time::Duration;

/// How long a probe's request may take. The first one may load or compile the model.
const PROBE_TIMEOUT: Duration = Duration::from_secs(120);
/// Must never change, because stored fingerprints are of this text.
const EMBEDDED_TEXT: &str = "Seven quiet foxes crossed the frozen river.";

/// The requests to one upstream's model.
pub(crate) struct Probe<'a> {
    pub(crate) transport: &'a Transport,
    pub(crate) listing: &'a Listing,
}

/// What a successful probe has found.
#[derive(Clone)]
pub(crate) struct Proof {
    /// Describes the weights.
    pub(crate) weights: String,
    pub(crate) fingerprint: Option<u128>,
    /// Where a request has succeeded, if one was needed.
    pub(crate) endpoint: Option<Endpoint>,
}

impl Probe<'_> {
    /// Proves that the upstream accepts this worker's key and model.
    ///
    /// With `trusts_lookup`, a server that needs no key may prove it by returning the model under
    /// its name, which loads no model on a server that loads on demand. llama.cpp and vLLM have no
    /// such route. A server that `was_ready` with the same listing may also be overloaded.
    pub(crate) async fn readiness(
        &self,
        trusts_lookup: bool,
        was_ready: bool,
    ) -> Result<Proof, Unavailable> {
        let Listing { model, is_listed, weights, server, headers } = self.listing;
        // SGLang lists only its alias.
        let info = match server {
            Some("sglang") => self.get("/model_info").await?.unwrap_or_default(),
            _ => Value::Null,
        };
        let weights = info["model_path"].as_str().map_or(weights.as_str(), without_directories);
        let is_found = trusts_lookup
            && headers.is_empty()
            && *is_listed == Some(true)
            && self.get(&format!("/v1/models/{model}")).await?.is_some();
        let proof = Proof { weights: weights.to_owned(), fingerprint: None, endpoint: None };
        if is_found {
            return Ok(proof);
        }
        match self.inference().await {
            Ok((endpoint, response)) => {
                Ok(Proof { fingerprint: fingerprint(&response), endpoint: Some(endpoint), ..proof })
            }
            Err(Unavailable::Overloaded(_)) if was_ready => Ok(proof),
            Err(cause) => Err(cause),
        }
    }

    /// Adds the fingerprint to a proof; `None` if the upstream returns no embedding.
    pub(crate) async fn embedding(&self, proof: Proof) -> Option<Proof> {
        let [(endpoint, body), ..] = minimal_requests(&self.listing.model);
        let (_, response) = self.post(endpoint, body.to_string().into()).await.ok()?;
        check_embeddings(&response).ok()?;
        Some(Proof { fingerprint: fingerprint(&response), endpoint: Some(endpoint), ..proof })
    }

    /// Sends a minimal request to each endpoint, and returns the first response that succeeds.
    pub(crate) async fn inference(&self) -> Result<(Endpoint, Vec<u8>), Unavailable> {
        let (mut results, mut has_broken_chat, mut outage) = (Vec::new(), false, None);
        let mut refusal = Ok(());
        for (endpoint, body) in minimal_requests(&self.listing.model) {
            let (status, response) = match self.post(endpoint, body.to_string().into()).await {
                Ok(fetched) => fetched,
                Err(Unavailable::Unresponsive) => return Err(Unavailable::Unresponsive),
                Err(error) => {
                    outage = Some(error);
                    continue;
                }
            };
            let is_proof = match (endpoint, status.as_u16()) {
                (Endpoint::Embeddings, 200) => check_embeddings(&response).is_ok(),
                (Endpoint::Speech, 200) => !has_broken_chat || !response.starts_with(b"{"),
                // The voices are unknown, so a speech server may refuse these after its key check.
                (Endpoint::Speech, 400 | 422 | 500) => {
                    !has_broken_chat
                        && self.listing.is_listed != Some(false)
                        && !names_only_the_model(&response)
                }
                (_, 200) => check_completion(&response).is_ok(),
                (_, 429 | 503) => return Err(Unavailable::Overloaded(status)),
                _ => false,
            };
            if is_proof {
                return Ok((endpoint, response));
            }
            // A key may be valid for some endpoints only.
            refusal = refusal.and(check_key(status));
            has_broken_chat |=
                endpoint == Endpoint::ChatCompletions && matches!(status.as_u16(), 200 | 500);
            results.push(format!("{} {}", path_of(endpoint), status.as_u16()));
        }
        refusal?;
        results.dedup();
        let (model, results) = (&self.listing.model, results.join(", "));
        Err(outage.unwrap_or(Unavailable::Misconfigured(format!(
            "the upstream completed no test request for the model {model} ({results}); check \
             engine.upstream_model and the server's log"
        ))))
    }

    /// Returns whether the upstream continues a final assistant message.
    pub(crate) async fn continuation(&self) -> Result<bool, Unavailable> {
        let incomplete = |defect: Defect| Unavailable::Down(defect.to_string());
        let mut probe = ContinuationProbe::new(&self.listing.model);
        let Some(opening) = self.chat(probe.opening()).await? else { return Ok(false) };
        let Some(body) = probe.continuation(&opening).map_err(incomplete)? else {
            return Ok(false);
        };
        let Some(continued) = self.chat(body).await? else { return Ok(false) };
        probe.passes(&continued).map_err(incomplete)
    }

    /// Returns a chat response; `None` if the upstream finds the request invalid.
    async fn chat(&self, body: Vec<u8>) -> Result<Option<Vec<u8>>, Unavailable> {
        match self.post(Endpoint::ChatCompletions, body).await? {
            (StatusCode::OK, response) => Ok(Some(response)),
            (StatusCode::BAD_REQUEST | StatusCode::UNPROCESSABLE_ENTITY, _) => Ok(None),
            (status, _) => {
                Err(Unavailable::Down(format!("the upstream returned {status} for a test request")))
            }
        }
    }

    async fn get(&self, path: &str) -> Result<Option<Value>, Unavailable> {
        let request = self.transport.get(path, &self.listing.headers);
        let (status, body) = self.transport.fetch(request, CHECK_TIMEOUT).await?;
        Ok(serde_json::from_slice(&body).ok().filter(|_| status == StatusCode::OK))
    }

    async fn post(
        &self,
        endpoint: Endpoint,
        body: Vec<u8>,
    ) -> Result<(StatusCode, Vec<u8>), Unavailable> {
        let request = self.transport.post(endpoint, &self.listing.headers, body.into());
        self.transport.fetch(request, PROBE_TIMEOUT).await
    }
}

/// Embeddings come first, because SGLang does not refuse a chat request to an embedding model.
fn minimal_requests(model: &str) -> [(Endpoint, Value); 5] {
    let messages = json!([{ "role": "user", "content": "Hi" }]);
    let speech = json!({ "model": model, "input": "Hi", "response_format": "wav" });
    let mut with_voice = speech.clone();
    with_voice["voice"] = "alloy".into();
    [
        (Endpoint::Embeddings, json!({ "model": model, "input": EMBEDDED_TEXT })),
        (
            Endpoint::ChatCompletions,
            json!({ "model": model, "messages": messages, "max_tokens": 1 }),
        ),
        (Endpoint::Completions, json!({ "model": model, "prompt": "Hi", "max_tokens": 1 })),
        (Endpoint::Speech, with_voice),
        (Endpoint::Speech, speech),
    ]
}

/// Whether a speech server's error is about the field `model`, and not about `voice`.
fn names_only_the_model(error: &[u8]) -> bool {
    let error = String::from_utf8_lossy(error).to_lowercase();
    error.contains("model") && !error.contains("voice")
}
