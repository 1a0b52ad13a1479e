//! `/v2`, the Open Inference Protocol of KServe and Triton. [`grpc`] has its gRPC form.
//!
//! Inputs are `prompt` (BYTES), and where they are given `seed`, `steps`, `width`, `height` and
//! `images`; outputs are `image` (BYTES, a PNG each, base64 in JSON) and `seed`. The binary extension
//! is spoken both ways, because Triton's client uses it unless it is told not to.

pub(super) mod grpc;
mod schemas;
mod tensors;

use super::error::{Fault, Problem};
use super::fields::Fields;
use super::generate::succeeded;
use super::job::picture_of;
use super::request::{BODY_BYTES_MAX, HttpRequest};
use super::{HttpState, headers, ok, reply};
use crate::messages;
use crate::routes::{BYTES, Route, get, post};
use crate::schema::{boolean, record};
use atelier_api::messages::pool_runs_workflows;
use atelier_api::{GenerateRequest, Interface};
use atelier_http_core::probes::readiness_schema;
use atelier_prompt::{embed, label};
use atelier_proto::client::v1 as wire;
use atelier_state::pools::Protocol;
use axum::extract::{Path, Request, State};
use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde_json::{Value, json};
use tensors::{Tensors, bytes_tensor, fault};

/// Bytes of the JSON before binary tensors.
const HEADER_LENGTH: &str = "inference-header-content-length";
const SERVER: &str = "atelier";
const EXTENSIONS: [&str; 1] = ["binary_tensor_data"];
/// Name, type and length of what a call takes, and of what it is answered; -1 is one a picture.
const INPUTS: [(&str, &str, i64); 6] = [
    ("prompt", "BYTES", 1),
    ("seed", "INT64", 1),
    ("steps", "INT32", 1),
    ("width", "INT32", 1),
    ("height", "INT32", 1),
    ("images", "INT32", 1),
];
const OUTPUTS: [(&str, &str, i64); 2] = [("image", "BYTES", -1), ("seed", "INT64", -1)];

pub(super) fn routes() -> Vec<Route> {
    let inference = |route: Route| {
        let route = route.submits_job().body(schemas::request).returns(schemas::response);
        route.returns_as(BYTES, schemas::binary_response)
    };
    vec![
        get("/v2", server).named("kserveGetServer", "The server").returns(schemas::server),
        get("/v2/health/live", live)
            .named("kserveIsLive", "Liveness")
            .returns(|| record([("live", boolean())]).named("InferenceLiveness")),
        get("/v2/health/ready", ready).named("kserveIsReady", "Readiness").probes(readiness_schema),
        get("/v2/models/{model}", model)
            .named("kserveGetModel", "A model's inputs and outputs")
            .returns(schemas::model),
        get("/v2/models/{model}/versions/{version}", version)
            .named("kserveGetModelVersion", "A version's inputs and outputs")
            .returns(schemas::model),
        get("/v2/models/{model}/ready", model_ready)
            .named("kserveIsModelReady", "A model's readiness")
            .probes(readiness_schema),
        get("/v2/models/{model}/versions/{version}/ready", version_ready)
            .named("kserveIsModelVersionReady", "A version's readiness")
            .probes(readiness_schema),
        inference(post("/v2/models/{model}/infer", infer)).named("kserveInfer", "Generates images"),
        inference(post("/v2/models/{model}/versions/{version}/infer", infer_version))
            .named("kserveInferWithVersion", "Generates images with one version"),
    ]
}

async fn server() -> Response {
    let version = env!("CARGO_PKG_VERSION");
    ok(&json!({ "name": SERVER, "version": version, "extensions": EXTENSIONS }))
}

async fn live() -> Response {
    ok(&json!({ "live": true }))
}

async fn ready(State(http): State<HttpState>) -> Response {
    let reasons = http.unready_reasons();
    let status = match reasons.is_empty() {
        true => StatusCode::OK,
        false => StatusCode::SERVICE_UNAVAILABLE,
    };
    reply(status, &json!({ "ready": reasons.is_empty(), "reasons": reasons }))
}

/// The version of a model: the hash of its files.
fn version_of(model: &str) -> String {
    model.rsplit_once('@').map_or("1", |(_, hash)| hash).to_owned()
}

/// Lists the served versions of a model's family.
fn versions_of(http: &HttpState, model: &str) -> Vec<String> {
    let family = label::name_of(model);
    let labels = http.gateway.models.served_versions();
    let labels = labels.iter().filter(|label| label::name_of(label) == family);
    let versions: Vec<_> = labels.map(|label| version_of(label)).collect();
    if versions.is_empty() { vec![version_of("")] } else { versions }
}

/// Returns the job's `model_version` for a model, which is a pool, a family or a label, and a
/// version.
///
/// # Errors
/// 404 if the cluster does not serve them. Any model passes until a node has loaded one.
fn check(http: &HttpState, model: &str, version: Option<&str>) -> Result<String, Problem> {
    // Clients that know of no versions send "1".
    let version =
        version.filter(|version| *version != "1" || http.gateway.models.is_version_name("1"));
    match http.gateway.models.pool_named(model) {
        Some(Protocol::ComfyUi) => return Err(Problem::not_found(pool_runs_workflows(model))),
        Some(_) if version.is_none() => return Ok(model.to_owned()),
        _ => {}
    }
    let is_named = |label: &String| label == model || label::name_of(label) == model;
    let served = http.gateway.models.served_versions();
    if !served.is_empty() && !served.iter().any(is_named) {
        let available = format!("{}, {}", http.gateway.models.model_name(), served.join(", "));
        return Err(Problem::not_found(messages::model_not_found(model.escape_debug(), available)));
    }
    let Some(version) = version else {
        // A family other than the active one is served only by nodes with another version.
        let label = served.iter().find(|label| is_named(label)).map_or(model, String::as_str);
        let is_pinned =
            model.contains('@') || label.contains('@') && model != http.gateway.models.model_name();
        return Ok(if is_pinned { label.to_owned() } else { String::new() });
    };
    http.gateway.models.served_version(version).filter(is_named).ok_or_else(|| {
        let available = versions_of(http, model).join(", ");
        let (version, model) = (version.escape_debug(), model.escape_debug());
        Problem::not_found(messages::model_version_not_found(version, model, available))
    })
}

/// As [`check`], for a job. Also returns the warning for a name that has passed only because no
/// model is loaded yet.
async fn select(
    http: &HttpState,
    call: &HttpRequest,
    model: &str,
    version: Option<&str>,
) -> Result<(String, Option<wire::Warning>), Problem> {
    http.gateway.models.find_pool(&call.context(), model).await;
    let model_version = check(http, model, version)?;
    let warning = http.gateway.models.other_model_warning("model_name", model);
    let warning = warning.filter(|_| model_version.is_empty());
    Ok((model_version, warning))
}

fn described(http: &HttpState, model: &str, version: Option<&str>) -> Response {
    if let Err(problem) = check(http, model, version) {
        return problem.kserve();
    }
    let tensor = |(name, datatype, length): (&str, &str, i64)| {
        json!({
            "name": name,
            "datatype": datatype,
            "shape": [length],
        })
    };
    ok(&json!({
        "name": model,
        "versions": versions_of(http, model),
        "platform": SERVER,
        "inputs": INPUTS.map(tensor),
        "outputs": OUTPUTS.map(tensor),
    }))
}

async fn model(State(http): State<HttpState>, Path(model): Path<String>) -> Response {
    described(&http, &model, None)
}

async fn version(
    State(http): State<HttpState>,
    Path((model, version)): Path<(String, String)>,
) -> Response {
    described(&http, &model, Some(&version))
}

async fn model_ready(http: State<HttpState>, Path(model): Path<String>) -> Response {
    match check(&http, &model, None) {
        Ok(_) => ready(http).await,
        Err(problem) => problem.kserve(),
    }
}

async fn version_ready(
    http: State<HttpState>,
    Path((model, version)): Path<(String, String)>,
) -> Response {
    match check(&http, &model, Some(&version)) {
        Ok(_) => ready(http).await,
        Err(problem) => problem.kserve(),
    }
}

async fn infer(
    State(http): State<HttpState>,
    Path(model): Path<String>,
    request: Request,
) -> Response {
    let drawn = draw(&http, &model, None, request).await;
    drawn.unwrap_or_else(|problem| problem.kserve())
}

async fn infer_version(
    State(http): State<HttpState>,
    Path((model, version)): Path<(String, String)>,
    request: Request,
) -> Response {
    let drawn = draw(&http, &model, Some(&version), request).await;
    drawn.unwrap_or_else(|problem| problem.kserve())
}

async fn draw(
    http: &HttpState,
    model: &str,
    version: Option<&str>,
    request: Request,
) -> Result<Response, Problem> {
    let (mut call, body) = HttpRequest::read(http, request, BODY_BYTES_MAX).await?;
    let selected = select(http, &call, model, version).await?;
    let (json, binary) = parts(&call, &body)?;
    let mut fields = Fields::read(json)?;
    let id = fields.text("id").unwrap_or_default();
    let wanted = wanted(&fields)?;
    let tensors = Tensors::read(fields.value("inputs"), binary)?;
    let key = http.stored_key(&call, "", call.key(&body)?);
    let mut order = order(http, tensors, selected, key)?;
    let parameters = fields.value("parameters").and_then(Value::as_object).cloned();
    apply_parameters(http, &call, parameters.unwrap_or_default(), &mut order).await?;
    order.report_unknown(&fields.unread(|_, _| false));
    fields.end()?;
    // Others may have its room while the pictures are drawn.
    drop(body);
    call.taken = None;
    let Drawn { job, pictures, accepted } = drawn(http, &call, order).await?;
    let version = version_of(&http.gateway.models.model_of(&job));
    let head = json!({ "model_name": model, "model_version": version, "id": id });
    let mut response = answer(head, &job, &pictures, &wanted);
    headers::tell_job(http, &job, response.headers_mut());
    headers::tell_replayed(&accepted, response.headers_mut());
    Ok(response)
}

/// What came of a call.
struct Drawn {
    accepted: wire::SubmitReply,
    job: wire::Job,
    /// With the text that says how to draw each again.
    pictures: Vec<Bytes>,
}

/// What the inputs of a call ask for.
fn order(
    http: &HttpState,
    mut tensors: Tensors<'_>,
    (model_version, warning): (String, Option<wire::Warning>),
    key: String,
) -> Result<GenerateRequest, Problem> {
    let prompt = tensors.text("prompt")?.unwrap_or_default();
    let mut order = GenerateRequest::new(Interface::Native, prompt);
    order.set_seed(tensors.number("seed")?);
    order.image.steps = tensors.small("steps")?.unwrap_or(0);
    order.image.width = tensors.small("width")?.unwrap_or(0);
    order.image.height = tensors.small("height")?.unwrap_or(0);
    order.image.images = tensors.small("images")?.unwrap_or(1);
    (order.job.model_version, order.job.idempotency_key) = (model_version, key);
    order.job.warnings.extend(warning);
    tensors.end()?;
    let mut faults = Fields::of(Default::default());
    http.interpret(&mut faults, &mut order);
    faults.end()?;
    if order.image.images == 0 {
        return Err(fault("images", "at least 1, got 0; leave it out for one image".to_owned()));
    }
    if order.image.prompt.trim().is_empty() {
        let message = "inputs: expected a tensor \"prompt\" of BYTES, got none; describe the image";
        let (field, message) = ("inputs".to_owned(), message.to_owned());
        return Err(Problem::invalid(vec![Fault { field, message, kind: "missing" }]));
    }
    Ok(order)
}

/// Reads the job's options from a request's parameters, and reports the unknown ones. They are not
/// inputs, since benchmark tools fill every input of the model's metadata.
async fn apply_parameters(
    http: &HttpState,
    call: &HttpRequest,
    parameters: serde_json::Map<String, Value>,
    order: &mut GenerateRequest,
) -> Result<(), Problem> {
    let harmless = ["binary_data_output", "content_type", "triton_enable_empty_final_response"];
    let mut fields = Fields::of(parameters);
    let control_image = crate::source::picture(&mut fields, "control_image");
    crate::generate::read_options(&mut fields, &mut order.image);
    let unknown = fields.unread(|name, _| harmless.contains(&name));
    let mut unknown = Vec::from_iter(unknown.iter().map(|name| format!("parameters.{name}")));
    unknown.sort();
    order.report_unknown(&unknown);
    fields.end()?;
    if control_image.is_some() {
        http.gateway.admission.check_key_limits(&call.context(), order).await?;
    }
    http.attach_control_image(call, control_image, &mut order.image).await
}

/// Draws it, and waits for the pictures.
async fn drawn(
    http: &HttpState,
    call: &HttpRequest,
    order: GenerateRequest,
) -> Result<Drawn, Problem> {
    let (accepted, job) = http.generate(call, &order).await?;
    let job = succeeded(http, job)?;
    let told = |(at, png): (u32, Bytes)| {
        embed::in_png(&png, &http.gateway.jobs.image_parameters(&job, at, &png))
    };
    let pictures = (0..).zip(http.pictures(call, &job).await?).map(told).collect();
    Ok(Drawn { accepted, job, pictures })
}

/// The JSON of a body, and the binary tensors behind it.
fn parts<'a>(call: &HttpRequest, body: &'a Bytes) -> Result<(&'a [u8], &'a [u8]), Problem> {
    let Some(length) = call.header(HEADER_LENGTH) else { return Ok((body, &[])) };
    let split = length.parse().ok().and_then(|length: usize| body.split_at_checked(length));
    split.ok_or_else(|| {
        let got = body.len();
        let message = format!(
            "Inference-Header-Content-Length: expected the length of the JSON, at most {got}, \
             got {length:?}"
        );
        let (field, kind) = (String::new(), "value_error");
        Problem::invalid(vec![Fault { field, message, kind }])
    })
}

/// How an output is told.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    /// In the message itself.
    Plain,
    /// As raw bytes behind the JSON.
    Binary,
}

/// Which outputs a call is answered with: those that it names, or all.
struct Wanted {
    image: Option<Form>,
    seed: Option<Form>,
}

impl Wanted {
    /// Reads the names, each with its form; the other form is for a call that names none.
    ///
    /// # Errors
    /// For one that the model has not.
    fn of(named: &[(&str, Form)], unnamed: Form) -> Result<Wanted, Problem> {
        let known = OUTPUTS.map(|(name, ..)| name);
        if let Some((other, _)) = named.iter().find(|(name, _)| !known.contains(name)) {
            let message = format!("outputs: expected {}, got {other:?}", known.join(" or "));
            let (field, kind) = ("outputs".to_owned(), "value_error");
            return Err(Problem::invalid(vec![Fault { field, message, kind }]));
        }
        let form = |known: &str| match named.is_empty() {
            true => Some(unnamed),
            false => named.iter().find(|(name, _)| *name == known).map(|(_, form)| *form),
        };
        let [image, seed] = known.map(form);
        Ok(Wanted { image, seed })
    }
}

/// The outputs that a call asks for. Each says whether it is wanted in binary, else the call does.
fn wanted(fields: &Fields) -> Result<Wanted, Problem> {
    let says = |parameters: Option<&Value>, name: &str| {
        let is_binary = parameters.and_then(|all| all.get(name)).and_then(Value::as_bool);
        is_binary.map(|is_binary| if is_binary { Form::Binary } else { Form::Plain })
    };
    let unnamed = says(fields.value("parameters"), "binary_data_output").unwrap_or(Form::Plain);
    let outputs = fields.value("outputs").and_then(Value::as_array).into_iter().flatten();
    let named = outputs.filter_map(|output| {
        let form = says(output.get("parameters"), "binary_data").unwrap_or(unnamed);
        Some((output["name"].as_str()?, form))
    });
    Wanted::of(&named.collect::<Vec<_>>(), unnamed)
}

/// The seed of each picture of a job.
fn seeds_of(job: &wire::Job, count: usize) -> Vec<u64> {
    let first = picture_of(job).seed;
    (0..count as u64).map(|at| first.saturating_add(at)).collect()
}

/// Returns a job's warnings, if it has any, as JSON text: the protocol's parameters are scalars.
fn warnings_parameter(job: &wire::Job) -> Option<String> {
    (!job.warnings.is_empty()).then(|| crate::job::warnings_json(&job.warnings).to_string())
}

fn answer(mut head: Value, job: &wire::Job, pictures: &[Bytes], wanted: &Wanted) -> Response {
    let (count, seeds) = (pictures.len(), seeds_of(job, pictures.len()));
    let mut behind = Vec::new();
    let mut binary = |tensor: Vec<u8>| {
        behind.extend_from_slice(&tensor);
        json!({ "binary_data_size": tensor.len() })
    };
    let image = wanted.image.map(|form| {
        let mut image = json!({ "name": "image", "datatype": "BYTES", "shape": [count] });
        if form == Form::Binary {
            image["parameters"] = binary(bytes_tensor(pictures));
        } else {
            image["parameters"] = json!({ "encoding": "base64" });
            image["data"] = pictures.iter().map(|png| STANDARD.encode(png)).collect();
        }
        image["parameters"]["content_type"] = json!("image/png");
        image
    });
    let seed = wanted.seed.map(|form| {
        let mut seed = json!({ "name": "seed", "datatype": "INT64", "shape": [count] });
        if form == Form::Binary {
            seed["parameters"] = binary(seeds.iter().flat_map(|seed| seed.to_le_bytes()).collect());
        } else {
            seed["data"] = json!(seeds);
        }
        seed
    });
    if let Some(warnings) = warnings_parameter(job) {
        head["parameters"] = json!({ "warnings": warnings });
    }
    head["outputs"] = image.into_iter().chain(seed).collect();
    if ![wanted.image, wanted.seed].contains(&Some(Form::Binary)) {
        return ok(&head);
    }
    let mut body = head.to_string().into_bytes();
    let length = HeaderValue::from(body.len());
    body.append(&mut behind);
    let mut response = Bytes::from(body).into_response();
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    headers.insert(HeaderName::from_static(HEADER_LENGTH), length);
    response
}
