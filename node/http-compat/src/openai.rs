//! `/v1`, OpenAI's Images API.
//!
//! The libraries repeat a call that failed, with `x-stainless-retry-count` and no idempotency key.
//! So the key of each job begins with its caller and its body, and a repeat looks, at any peer, for a job with such a key
//! whose call was cut off, and waits for that one instead of drawing twice: see `Jobs::adopt`.

mod edit;
mod ignored;
mod size;
pub(crate) mod stream;

use self::edit::Edit;
use super::error::Problem;
use super::fields::Fields;
use super::format::Format;
use super::generate::{loras, succeeded};
use super::job::{self, picture_of};
use super::request::{HttpRequest, digits};
use super::{HttpState, headers, ok, reply, source};
use crate::messages;
use crate::routes::{EVENT_STREAM, Route, get, post};
use crate::schema::{
    Schema, any, any_of, array, choice, events, integer, object, parameter, range, record, string,
};
use crate::source::Picture;
use atelier_api::{GenerateRequest, Interface, JobWaiter, Keys};
use atelier_http_core::body::{Body, Field};
use atelier_http_core::job_fields::JobFields;
use atelier_http_core::request_bodies;
use atelier_prompt::embed;
use atelier_prompt::options::{output_size, text_of};
use atelier_proto::client::v1 as wire;
use atelier_proto::peer::v1::Drawer;
use axum::extract::{Path, Request, State};
use axum::http::StatusCode;
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde_json::{Value, json};

/// What the idempotency keys of these calls begin with.
const KEY: &str = "openai:";
/// Pictures of one call.
const IMAGES_MAX: u32 = 10;
/// Partial pictures of one call.
const PARTIALS_MAX: u32 = 3;
/// How the events of a call's stream are named.
const GENERATION: &str = "image_generation";
const EDIT: &str = "image_edit";
const RESPONSE_FORMATS: [&str; 2] = ["b64_json", "url"];
const BACKGROUNDS: [&str; 2] = ["auto", "opaque"];

request_bodies! {
    ImageRequest(strict: false) {
        ..common: JobFields,
        ..format: Format,
        /// A pool, or an active model version. Another name gets the built-in model and a warning
        model: Value = string(),
        n: u32 = range(1, IMAGES_MAX).or(1),
        /// The default is b64_json, and both if model begins with dall-e-
        response_format: String = choice(&RESPONSE_FORMATS),
        background: String = choice(&BACKGROUNDS),
        stream: bool = any().or(false),
        partial_images: u32 = range(0, PARTIALS_MAX).or(0),
        num_inference_steps: u32 = parameter("steps"),
        guidance_scale: f64 = parameter("guidance"),
        /// Responds as soon as the job is accepted; the job survives a disconnect
        r#async: bool = any().or(false),
    }
}

pub(super) fn routes() -> Vec<Route> {
    let images = |route: Route| {
        route.submits_job().returns(response_schema).returns_as(EVENT_STREAM, stream_schema)
    };
    vec![
        images(post("/v1/images/generations", generations))
            .named("createImage", "Generates images from a prompt")
            .body(|| request_schema().named("ImageGenerationRequest")),
        images(post("/v1/images/edits", edits))
            .named("createImageEdit", "Edits an input image, with an optional mask")
            .body(|| request_schema().and(Edit::json_schema()))
            .body_as("multipart/form-data", || request_schema().and(Edit::form_schema())),
        get("/v1/models", models)
            .named("listModels", "The image model, served models and pools")
            .returns(|| {
                record([("object", choice(&["list"])), ("data", array(model_schema()))])
                    .named("Models")
            }),
        get("/v1/models/{model}", model).named("getModel", "One model").returns(model_schema),
    ]
}

fn request_schema() -> Schema {
    let more = object([("steps", parameter("steps")), ("control_image", Picture::schema())]);
    ImageRequest::schema().and(size::schema()).and(more)
}

fn response_schema() -> Schema {
    let image = object([("b64_json", string()), ("url", string())]).named("GeneratedImage");
    let images = record([
        ("created", integer().about("Seconds since 1970 in UTC")),
        ("data", array(image)),
        ("output_format", choice(&["png", "jpeg", "webp"])),
        ("size", string().nullable().about("Such as 1024x1024")),
    ]);
    let images = images.and(object([("warnings", crate::warnings_schema())]));
    let job = record([("id", string()), ("object", choice(&["job"])), ("url", string())]);
    any_of(images.named("ImagesResponse"), job.about("If async is true").named("AsyncImageJob"))
}

fn stream_schema() -> Schema {
    events(
        "If stream is true: server-sent events image_generation.partial_image and \
         image_generation.completed, for an edit image_edit.…, or error",
    )
}

fn model_schema() -> Schema {
    record([("id", string()), ("object", choice(&["model"]))])
        .and(record([("created", integer()), ("owned_by", string())]))
        .named("Model")
}

/// A call, read.
struct Asked {
    order: GenerateRequest,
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

async fn generations(State(http): State<HttpState>, request: Request) -> Response {
    match draw(&http, request).await {
        Ok(response) => response,
        Err(problem) => problem.openai(),
    }
}

async fn draw(http: &HttpState, request: Request) -> Result<Response, Problem> {
    let begun = http.gateway.clock().now();
    let (call, mut fields, body) = HttpRequest::fields_with_pictures(http, request).await?;
    let control_image = source::picture(&mut fields, "control_image");
    let mut asked = asked(http, &mut fields, &call).await?;
    asked.order.job.warnings.extend(ignored::edit_fields(&fields));
    ignored::report_unknown(&fields, &mut asked.order);
    fields.end()?;
    if control_image.is_some() {
        check_key_limits(http, &call, &asked.order, &body).await?;
    }
    http.attach_control_image(&call, control_image, &mut asked.order.image).await?;
    run(http, call, asked, body, begun).await
}

async fn edits(State(http): State<HttpState>, request: Request) -> Response {
    match edit(&http, request).await {
        Ok(response) => response,
        Err(problem) => problem.openai(),
    }
}

/// Draws a picture anew, all of it, or where its mask is transparent.
async fn edit(http: &HttpState, request: Request) -> Result<Response, Problem> {
    let begun = http.gateway.clock().now();
    let (mut call, mut edit, mut fields, identity) = Edit::read(http, request).await?;
    let mut asked = asked(http, &mut fields, &call).await?;
    ignored::report_unknown(&fields, &mut asked.order);
    fields.end()?;
    check_key_limits(http, &call, &asked.order, &identity).await?;
    http.attach_control_image(&call, edit.control_image.take(), &mut asked.order.image).await?;
    let given = edit.given(http, &asked.order.image).await?;
    asked.order.image.source =
        http.source_of(&mut call, "image", given, &asked.order.image).await?;
    asked.events = EDIT;
    run(http, call, asked, identity, begun).await
}

/// Returns what the idempotency keys of a caller's equal requests begin with.
fn key_prefix(call: &HttpRequest, body: &[u8]) -> String {
    // One proxy may speak for several tenants.
    format!("{KEY}{}:{}:", call.caller, digits(&[call.tenant().as_bytes(), body].join(&0)))
}

/// Refuses a request past its key's limits before its images are stored, unless it is a resend.
async fn check_key_limits(
    http: &HttpState,
    call: &HttpRequest,
    order: &GenerateRequest,
    body: &[u8],
) -> Result<(), Problem> {
    let context = call.context();
    let Err(refusal) = http.gateway.admission.check_key_limits(&context, order).await else {
        return Ok(());
    };
    if !order.job.idempotency_key.is_empty() {
        return Err(refusal.into());
    }
    let prefix = key_prefix(call, body);
    if call.header("x-stainless-retry-count").is_some_and(|count| count != "0") {
        let keys = Keys::new(&call.identity, prefix.clone());
        if !http.gateway.jobs.equal_jobs(keys).await?.is_empty() {
            return Ok(());
        }
    }
    let Some(unique) = call.request_name(body) else { return Err(refusal.into()) };
    let mut resent = order.clone();
    resent.job.idempotency_key = format!("{prefix}{unique}");
    Ok(http.gateway.admission.check_key_limits(&context, &resent).await?)
}

/// How the job of a call comes about.
struct Submitting {
    order: GenerateRequest,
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
        http: &HttpState,
        call: &HttpRequest,
    ) -> Result<(wire::SubmitReply, JobWaiter), Problem> {
        let new_key = || {
            let unique = self.unique.clone();
            let unique = unique.unwrap_or_else(|| http.gateway.admission.new_job_id().to_string());
            format!("{}{unique}", self.keys)
        };
        let mut order = self.order.clone();
        if order.job.idempotency_key.is_empty() {
            order.job.idempotency_key = new_key();
        }
        let (accepted, mut holder) = http.submit_held(call, order, self.cancels).await?;
        holder.set_tries(self.tries);
        Ok((accepted, holder))
    }

    /// Holds the call to the end of its job. One that another peer calls off, which has not heard of this call, is begun
    /// anew.
    async fn wait(
        &self,
        http: &HttpState,
        call: &HttpRequest,
        held: (wire::SubmitReply, JobWaiter),
    ) -> Result<(wire::SubmitReply, wire::Job), Problem> {
        let (mut accepted, mut holder) = held;
        loop {
            let job = http.end_of(call, &accepted, holder).await?;
            if !http.gateway.jobs.is_called_off(&job) {
                return Ok((accepted, succeeded(http, job)?));
            }
            (accepted, holder) = self.submit(http, call).await?;
        }
    }
}

/// Draws what a call asks for; `body` is what makes it this one.
async fn run(
    http: &HttpState,
    mut call: HttpRequest,
    asked: Asked,
    body: Bytes,
    begun: std::time::Duration,
) -> Result<Response, Problem> {
    let Asked { order, delivery, format, is_async, streams, partials, events } = asked;
    let retries = call.header("x-stainless-retry-count").and_then(|count| count.parse().ok());
    let submitting = Submitting {
        keys: key_prefix(&call, &body),
        unique: call.request_name(&body),
        // A key of the client's own says already which job is meant.
        tries: retries.filter(|_| order.job.idempotency_key.is_empty()).unwrap_or(0),
        cancels: !is_async,
        order,
    };
    // Others may have its room while the pictures are drawn.
    drop(body);
    call.taken = None;
    // The job of an asynchronous request may have been answered already.
    let adopted = match submitting.tries > 0 && !is_async {
        true => http.gateway.jobs.adopt(Keys::new(&call.identity, submitting.keys.clone())).await?,
        false => None,
    };
    let mut held = match adopted {
        Some(adopted) => adopted,
        None => submitting.submit(http, &call).await?,
    };
    held.1.set_tries(submitting.tries);
    if is_async {
        held.1.told();
        http.gateway.jobs.asked_alone(&held.0);
        return Ok(accepted_only(http, &call, &held.0));
    }
    let form = Form { delivery, format, base: call.base(), begun, events };
    if streams {
        return stream::answer(http, call, held, form, partials, submitting).await;
    }
    let (accepted, job) = submitting.wait(http, &call, held).await?;
    let mut response = finished(http, &call, &job, &form).await?;
    headers::tell_replayed(&accepted, response.headers_mut());
    Ok(response)
}

async fn asked(
    http: &HttpState,
    fields: &mut Fields,
    call: &HttpRequest,
) -> Result<Asked, Problem> {
    ignored::accept_aliases(fields);
    let sent = ImageRequest::read(fields);
    let images = sent.n.unwrap_or(1);
    if !(1..=IMAGES_MAX).contains(&images) {
        let message =
            format!("n {images}: expected 1 to {IMAGES_MAX}; send several requests for more");
        fields.fault("n", message, "value_error");
    }
    let partials = sent.partial_images.unwrap_or(0);
    if partials > PARTIALS_MAX {
        let message = format!("partial_images {partials}: expected 0 to {PARTIALS_MAX}");
        fields.fault("partial_images", message, "value_error");
    }
    let model = sent.model.as_ref().filter(|model| !model.is_null()).map(text_of);
    let model = model.as_deref().unwrap_or_default();
    let is_pool = http.gateway.models.find_pool(&call.context(), model).await.is_some();
    let defaults =
        if is_pool { Drawer::default() } else { http.gateway.models.model_defaults().await };
    let ((width, height), warnings) = size::read(fields, &defaults);
    one_of(fields, "response_format", sent.response_format.as_deref(), &RESPONSE_FORMATS);
    one_of(fields, "background", sent.background.as_deref(), &BACKGROUNDS);
    let mut order = sent.common.into_request(Interface::OpenAi);
    let GenerateRequest { image, job, .. } = &mut order;
    (image.width, image.height, image.images) = (width, height, images);
    image.steps = sent.num_inference_steps.unwrap_or(0);
    image.loras.extend(loras(fields, "lora"));
    job.idempotency_key = http.stored_key(call, "", call.idempotency_key()?);
    job.warnings = warnings;
    let mut scale = sent.guidance_scale;
    if is_pool {
        model.clone_into(&mut job.model_version);
        order.true_cfg_scale = fields.float("true_cfg_scale").map(|scale| scale as f32);
    } else {
        job.model_version = http.gateway.models.pin_if_version(model);
        job.warnings.extend(http.gateway.models.other_model_warning("model", model));
        // vLLM-Omni's `true_cfg_scale` counts as the webui does.
        scale = scale.or_else(|| Some(fields.float("true_cfg_scale")? - 1.0));
    }
    order.guidance = scale.map(|scale| scale as f32);
    http.interpret_with_prompt(fields, &mut order);
    order.job.warnings.extend(ignored::options(fields));
    Ok(Asked {
        order,
        delivery: delivery(sent.response_format.as_deref(), model),
        format: sent.format,
        is_async: sent.r#async.unwrap_or(false),
        streams: sent.stream.unwrap_or(false),
        partials,
        events: GENERATION,
    })
}

fn one_of(fields: &mut Fields, name: &str, got: Option<&str>, known: &[&str]) {
    if let Some(got) = got.filter(|got| !known.contains(got)) {
        let message = format!("{name}: expected one of {}, got {got:?}", known.join(", "));
        fields.fault(name, message, "value_error");
    }
}

fn delivery(response_format: Option<&str>, model: &str) -> Delivery {
    match response_format {
        Some("url") => Delivery::Url,
        None if model.starts_with("dall-e-") => Delivery::Both,
        _ => Delivery::Base64,
    }
}

fn accepted_only(http: &HttpState, call: &HttpRequest, accepted: &wire::SubmitReply) -> Response {
    let id = &accepted.job_id;
    let url = format!("{}/api/v1/jobs/{id}", call.base());
    let body = json!({ "id": id, "object": "job", "url": url });
    let mut response = reply(StatusCode::ACCEPTED, &body);
    headers::tell_accepted(http, accepted, call.tenant(), response.headers_mut());
    response
}

async fn finished(
    http: &HttpState,
    call: &HttpRequest,
    job: &wire::Job,
    form: &Form,
) -> Result<Response, Problem> {
    let mut data = vec![json!({}); job.artifacts.len()];
    let asked = picture_of(job);
    let (width, height) = output_size(&asked, (asked.width, asked.height)).unwrap_or_default();
    let mut size = (width > 0).then(|| format!("{width}x{height}"));
    if form.delivery != Delivery::Base64 {
        http.note_link();
        let links = http.links(&call.identity);
        for (at, item) in data.iter_mut().enumerate() {
            let path = format!("/api/v1/jobs/{}/images/{at}", job.job_id);
            item["url"] = json!(form.base.clone() + &links.signed(&path, &form.format.query()));
        }
    }
    if form.delivery != Delivery::Url {
        let images = http.pictures(call, job).await?;
        size = images.first().and_then(size_of);
        for ((at, png), item) in (0..).zip(images).zip(&mut data) {
            let text = http.gateway.jobs.image_parameters(job, at, &png);
            let sent = form.format.of(http, png, Some(&text)).await?;
            item["b64_json"] = json!(STANDARD.encode(&sent));
        }
    }
    let body = json!({
        "created": job.submitted_ms / 1_000,
        "data": data,
        "output_format": form.format.name(),
        "size": size,
        "warnings": job::warnings_json(&job.warnings),
    });
    let mut response = ok(&body);
    tell(http, job, form, &mut response);
    Ok(response)
}

fn size_of(png: &Bytes) -> Option<String> {
    embed::size_of(png).map(|(width, height)| format!("{width}x{height}"))
}

/// Says in the library's headers what came of the call.
fn tell(http: &HttpState, job: &wire::Job, form: &Form, response: &mut Response) {
    let headers = response.headers_mut();
    headers::tell_job(http, job, headers);
    headers::tell_openai(http, &job.tenant, headers);
    let took = http.gateway.clock().now().saturating_sub(form.begun);
    headers::put(headers, "x-request-id", &job.job_id);
    headers::put(headers, "openai-processing-ms", took.as_millis().to_string());
}

fn told(name: &str) -> Value {
    json!({ "id": name, "object": "model", "created": 0, "owned_by": "atelier" })
}

async fn models(State(http): State<HttpState>, call: HttpRequest) -> Response {
    let names = http.gateway.models.model_names_for(call.tenant());
    let data: Vec<Value> = names.iter().map(|name| told(name)).collect();
    ok(&json!({ "object": "list", "data": data }))
}

async fn model(
    State(http): State<HttpState>,
    Path(asked): Path<String>,
    call: HttpRequest,
) -> Response {
    let names = http.gateway.models.model_names_for(call.tenant());
    match names.iter().find(|name| **name == asked) {
        Some(name) => ok(&told(name)),
        None => {
            let known = if names.is_empty() { "none yet".into() } else { names.join(", ") };
            let text = messages::model_not_found(asked.escape_debug(), known);
            Problem::not_found(text).openai()
        }
    }
}
