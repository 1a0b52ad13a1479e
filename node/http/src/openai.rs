//! `/v1`, OpenAI's Images API.
//!
//! The libraries repeat a call that failed, with `x-stainless-retry-count` and no idempotency key.
//! So the key of each job begins with its caller and its body, and a repeat looks, at any peer, for a job with such a key
//! that is no other call's, and waits for that one instead of drawing twice. Equal calls that are repeated together have
//! a job each, as long as they come to one peer: see [`Front::take_over`].

mod edit;
mod ignored;
mod size;
mod stream;

use self::edit::Edit;
use super::error::Problem;
use super::fields::Fields;
use super::format::Format;
use super::generate::{Holder, Order, guidance, succeeded};
use super::job::{self, picture_of};
use super::key_lookup::{Keys, lately, unfinished};
use super::request::{Call, digits};
use super::{Front, headers, loras, ok, reply};
use crate::messages;
use atelier_api::beside;
use atelier_api::png_header;
use atelier_proto::client::v1 as wire;
use atelier_proto::peer::v1::Drawer;
use atelier_state::Job;
use axum::Router;
use axum::extract::{Path, Request, State};
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::{get, post};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde_json::{Value, json};
use std::cmp::Reverse;

/// What the idempotency keys of these calls begin with.
const KEY: &str = "openai:";
/// Pictures of one call.
const IMAGES_MAX: u32 = 10;
/// Partial pictures of one call.
const PARTIALS_MAX: u32 = 3;
/// How the events of a call's stream are named.
const GENERATION: &str = "image_generation";
const EDIT: &str = "image_edit";

pub(super) fn router() -> Router<Front> {
    Router::new()
        .route("/v1/images/generations", post(generations))
        .route("/v1/images/edits", post(edits))
        .route("/v1/models", get(models))
        .route("/v1/models/{model}", get(model))
}

/// A call, read.
struct Asked {
    order: Order,
    delivery: Delivery,
    format: Format,
    is_async: bool,
    streams: bool,
    partials: u32,
    /// The first word of its events.
    events: &'static str,
}

/// How a response carries its images.
#[derive(Clone, Copy, PartialEq)]
enum Delivery {
    Base64,
    Url,
    /// The default for DALL-E names: OpenAI's default for them is `url`, and other clients read
    /// `b64_json`.
    Both,
}

/// What a call's pictures are sent as.
#[derive(Clone)]
struct Form {
    delivery: Delivery,
    format: Format,
    /// Where the client believes this peer to be.
    base: String,
    begun: std::time::Duration,
    /// The first word of its events.
    events: &'static str,
}

async fn generations(State(front): State<Front>, request: Request) -> Response {
    match draw(&front, request).await {
        Ok(response) => response,
        Err(problem) => problem.openai(),
    }
}

async fn draw(front: &Front, request: Request) -> Result<Response, Problem> {
    let begun = front.gateway.clock().now();
    let (call, mut fields, body) = Call::fields(front, request).await?;
    let mut asked = asked(front, &front.gateway.model_defaults().await, &mut fields, &call)?;
    asked.order.warnings.extend(ignored::edit_fields(&fields));
    fields.end()?;
    run(front, call, asked, body, begun).await
}

async fn edits(State(front): State<Front>, request: Request) -> Response {
    match edit(&front, request).await {
        Ok(response) => response,
        Err(problem) => problem.openai(),
    }
}

/// Draws a picture anew, all of it, or where its mask is transparent.
async fn edit(front: &Front, request: Request) -> Result<Response, Problem> {
    let begun = front.gateway.clock().now();
    let (mut call, edit, mut fields, identity) = Edit::read(front, request).await?;
    let mut asked = asked(front, &front.gateway.model_defaults().await, &mut fields, &call)?;
    fields.end()?;
    let given = edit.given(front).await?;
    asked.order.source = front.source(&mut call, "image", given).await?;
    asked.events = EDIT;
    run(front, call, asked, identity, begun).await
}

/// How the job of a call comes about.
struct Submitting {
    order: Order,
    /// What the keys of this caller's equal calls begin with.
    keys: String,
    /// What names this call alone, where its proxy says so.
    unique: Option<String>,
    /// Which repetition of a call it is, from 1; 0: it is none.
    tries: u32,
    cancels: bool,
}

impl Submitting {
    async fn submit(
        &self,
        front: &Front,
        call: &Call,
    ) -> Result<(wire::SubmitReply, Holder), Problem> {
        let new_key = || {
            let unique = self.unique.clone();
            let unique = unique.unwrap_or_else(|| front.gateway.new_job_id().to_string());
            format!("{}{unique}", self.keys)
        };
        let key = self.order.key.clone().unwrap_or_else(new_key);
        let order = Order { key: Some(key), ..self.order.clone() };
        let (accepted, mut holder) = front.submit_held(call, order, self.cancels).await?;
        if self.tries > 0 {
            holder.give(self.tries);
        }
        Ok((accepted, holder))
    }

    /// Holds the call to the end of its job. One that another peer calls off, which has not heard of this call, is begun
    /// anew.
    async fn wait(
        &self,
        front: &Front,
        call: &Call,
        held: (wire::SubmitReply, Holder),
    ) -> Result<(wire::SubmitReply, wire::Job), Problem> {
        let (mut accepted, mut holder) = held;
        loop {
            let job = front.end_of(call, &accepted, holder).await?;
            if !front.is_called_off(&job) {
                return Ok((accepted, succeeded(front, job)?));
            }
            (accepted, holder) = self.submit(front, call).await?;
        }
    }
}

/// Draws what a call asks for; `body` is what makes it this one.
async fn run(
    front: &Front,
    mut call: Call,
    asked: Asked,
    body: Bytes,
    begun: std::time::Duration,
) -> Result<Response, Problem> {
    let Asked { order, delivery, format, is_async, streams, partials, events } = asked;
    let retries = call.header("x-stainless-retry-count").and_then(|count| count.parse().ok());
    let submitting = Submitting {
        // One proxy may speak for several tenants.
        keys: format!(
            "{KEY}{}:{}:",
            call.caller,
            digits(&[call.tenant().as_bytes(), &body].join(&0))
        ),
        unique: call.request_name(&body),
        // A key of the client's own says already which job is meant.
        tries: retries.filter(|_| order.key.is_none()).unwrap_or(0),
        cancels: !is_async,
        order,
    };
    // Others may have its room while the pictures are drawn.
    drop(body);
    call.taken = None;
    let Submitting { tries, cancels, .. } = submitting;
    let known = match tries {
        0 => None,
        _ => {
            let keys = Keys::new(&call, submitting.keys.clone());
            front.take_over(equal(front, keys).await?, tries, cancels)
        }
    };
    let mut held = match known {
        Some(known) => known,
        None => submitting.submit(front, &call).await?,
    };
    if is_async {
        held.1.told();
        front.gateway.asked_alone(&held.0);
        return Ok(accepted_only(front, &call, &held.0));
    }
    let form = Form { delivery, format, base: call.base(), begun, events };
    if streams {
        return stream::answer(front, call, held, form, partials, submitting).await;
    }
    let (accepted, job) = submitting.wait(front, &call, held).await?;
    let mut response = finished(front, &call, &job, &form).await?;
    headers::tell_replayed(&accepted, response.headers_mut());
    Ok(response)
}

fn asked(
    front: &Front,
    drawer: &Drawer,
    fields: &mut Fields,
    call: &Call,
) -> Result<Asked, Problem> {
    let (prompt, tagged) = loras::prompt(fields);
    let images = fields.small("n").unwrap_or(1);
    if !(1..=IMAGES_MAX).contains(&images) {
        let message =
            format!("n {images}: expected 1 to {IMAGES_MAX}; send several requests for more");
        fields.fault("n", message, "value_error");
    }
    let partials = fields.small("partial_images").unwrap_or(0);
    if partials > PARTIALS_MAX {
        let message = format!("partial_images {partials}: expected 0 to {PARTIALS_MAX}");
        fields.fault("partial_images", message, "value_error");
    }
    let ((width, height), mut warnings) = size::read(fields, drawer);
    one_of(fields, "response_format", &["b64_json", "url"]);
    let format = Format::read(fields);
    one_of(fields, "background", &["auto", "opaque"]);
    let steps = fields.small("num_inference_steps").or_else(|| fields.small("steps"));
    let scale = fields.float("guidance_scale");
    let negative_prompt = fields.text("negative_prompt").unwrap_or_default();
    let guidance = guidance(drawer, scale, &negative_prompt);
    warnings.extend(ignored::guidance(scale, &negative_prompt, guidance.as_ref()));
    warnings.extend(ignored::options(fields));
    let model = fields.value("model").and_then(Value::as_str).unwrap_or_default();
    let order = Order {
        model_version: front.pin_if_version(model),
        prompt,
        width,
        height,
        steps: steps.unwrap_or(0),
        seed: fields.seed("seed"),
        images,
        key: call.idempotency_key()?,
        priority: fields.priority(),
        deadline_s: fields.small("deadline_s").unwrap_or(0),
        keep: fields.flag("keep").unwrap_or(false),
        guidance,
        warnings,
        loras: [loras::read(fields), tagged].concat(),
        ..Order::default()
    };
    Ok(Asked {
        order,
        delivery: delivery(fields),
        format,
        is_async: fields.flag("async").unwrap_or(false),
        streams: fields.flag("stream").unwrap_or(false),
        partials,
        events: GENERATION,
    })
}

fn one_of(fields: &mut Fields, name: &str, known: &[&str]) {
    let Some(got) = fields.text(name) else { return };
    if !known.contains(&got.as_str()) {
        let message = format!("{name}: expected one of {}, got {got:?}", known.join(", "));
        fields.fault(name, message, "value_error");
    }
}

fn delivery(fields: &Fields) -> Delivery {
    let text = |name| fields.value(name).and_then(Value::as_str);
    match text("response_format") {
        Some("url") => Delivery::Url,
        None if text("model").is_some_and(|model| model.starts_with("dall-e-")) => Delivery::Both,
        _ => Delivery::Base64,
    }
}

/// The jobs of calls that are equal to one that is repeated: those that go on, and behind them those that have just ended
/// well, the newest first. Of the latter some had their answer heard, which nobody here can know.
async fn equal(front: &Front, keys: Keys) -> Result<Vec<wire::SubmitReply>, Problem> {
    let (state, now_ms) = (front.newest_state().await, front.gateway.clock().wall_ms());
    Ok(beside(move || {
        let mut jobs = unfinished(&state, &keys);
        jobs.sort_by_key(|job| Reverse(job.sequence));
        let ended = lately(state.succeeded(), &keys, now_ms);
        jobs.into_iter().chain(ended).map(accepted_before).collect()
    })
    .await?)
}

fn accepted_before(job: &Job) -> wire::SubmitReply {
    let (job_id, log_index) = (job.id().to_string(), job.accepted.0);
    wire::SubmitReply { job_id, duplicate: true, log_index }
}

fn accepted_only(front: &Front, call: &Call, accepted: &wire::SubmitReply) -> Response {
    let id = &accepted.job_id;
    let url = format!("{}/api/v1/jobs/{id}", call.base());
    let body = json!({ "id": id, "object": "job", "url": url });
    let mut response = reply(StatusCode::ACCEPTED, &body);
    headers::tell_accepted(front, accepted, call.tenant(), response.headers_mut());
    response
}

async fn finished(
    front: &Front,
    call: &Call,
    job: &wire::Job,
    form: &Form,
) -> Result<Response, Problem> {
    let mut data = vec![json!({}); job.artifacts.len()];
    let asked = picture_of(job);
    let mut size = (asked.width > 0).then(|| format!("{}x{}", asked.width, asked.height));
    if form.delivery != Delivery::Base64 {
        front.note_link();
        let links = front.links(&call.identity);
        for (at, item) in data.iter_mut().enumerate() {
            let path = format!("/api/v1/jobs/{}/images/{at}", job.job_id);
            item["url"] = json!(form.base.clone() + &links.signed(&path, &form.format.query()));
        }
    }
    if form.delivery != Delivery::Url {
        let images = front.pictures(call, job).await?;
        size = images.first().and_then(size_of);
        for ((at, png), item) in (0..).zip(images).zip(&mut data) {
            let text = front.infotext_of(job, at, &png);
            let sent = form.format.of(front, png, Some(&text)).await?;
            item["b64_json"] = json!(STANDARD.encode(&sent));
        }
    }
    let body = json!({
        "created": job.submitted_ms / 1_000,
        "data": data,
        "output_format": form.format.name(),
        "size": size,
        "warnings": job::warnings(job),
    });
    let mut response = ok(&body);
    tell(front, job, form, &mut response);
    Ok(response)
}

fn size_of(png: &Bytes) -> Option<String> {
    png_header::size_of(png).map(|(width, height)| format!("{width}x{height}"))
}

/// Says in the library's headers what came of the call.
fn tell(front: &Front, job: &wire::Job, form: &Form, response: &mut Response) {
    let headers = response.headers_mut();
    headers::tell_job(front, job, headers);
    headers::tell_openai(front, &job.tenant, headers);
    let took = front.gateway.clock().now().saturating_sub(form.begun);
    headers::put(headers, "x-request-id", &job.job_id);
    headers::put(headers, "openai-processing-ms", took.as_millis().to_string());
}

/// Lists the image model's family, its versions' labels and registered names, and served models.
fn names(front: &Front) -> Vec<String> {
    let (labels, state) = (front.served_versions(), front.gateway.view().state);
    let family = front.model_name();
    let versions = labels.iter().filter_map(|label| state.registry().find(label));
    let named: Vec<_> =
        versions.map(|version| version.name.clone()).filter(|name| *name != family).collect();
    let names = [vec![family], labels, named, front.gateway.served_models()];
    names.concat().into_iter().filter(|name| !name.is_empty()).collect()
}

fn told(name: &str) -> Value {
    json!({ "id": name, "object": "model", "created": 0, "owned_by": "atelier" })
}

async fn models(State(front): State<Front>) -> Response {
    let data: Vec<Value> = names(&front).iter().map(|name| told(name)).collect();
    ok(&json!({ "object": "list", "data": data }))
}

async fn model(State(front): State<Front>, Path(asked): Path<String>) -> Response {
    let names = names(&front);
    match names.iter().find(|name| **name == asked) {
        Some(name) => ok(&told(name)),
        None => {
            let known = if names.is_empty() { "none yet".into() } else { names.join(", ") };
            let text = messages::model_not_found(asked.escape_debug(), known);
            Problem::not_found(text).openai()
        }
    }
}
