//! `/openapi.json`, the OpenAPI 3.1 description of all routes.
//!
//! Written down in one table of paths and in `openapi/schemas.json`. Tests ask the router for each path, compare the
//! document with its golden file, so that a change of the contract is seen, and hold every answer that they get against it.

use super::{Front, ok};
use axum::Router;
use axum::response::Response;
use axum::routing::get;
use serde_json::{Map, Value, json};
use std::sync::LazyLock;

/// Method, path, tag, what it does, and the schemas of body and answer; empty where there is none.
type Route = (&'static str, &'static str, &'static str, &'static str, &'static str, &'static str);

/// Name and type of a parameter behind the question mark, and what it does.
type Parameter = (&'static str, &'static str, &'static str);

const STALE: Parameter =
    ("stale", "boolean", "Takes what this peer knows, however old, while no leader is known");
const PREVIEWS: Parameter =
    ("previews", "boolean", "Steps bring a small picture with them, as a data: URL");

const FORMAT: Parameter =
    ("format", "string", "png, jpeg or webp; left out, the bytes as they are");
const QUALITY: Parameter = ("quality", "integer", "1 to 100, of jpeg");

/// What a stream answers with.
const EVENTS: &str = "text/event-stream";

/// What stands behind the question mark; reads alone have that.
const QUERIES: &[(&str, &[Parameter])] = &[
    (
        "/api/v1/jobs",
        &[
            (
                "phase",
                "string",
                "queued, running, succeeded, failed, cancelled; several with commas, or again",
            ),
            ("limit", "integer", "1 to 1000 jobs"),
            ("after", "string", "Goes on where a page ended: its next"),
            STALE,
        ],
    ),
    ("/api/v1/jobs/{id}", &[STALE]),
    ("/api/v1/jobs/{id}/events", &[PREVIEWS]),
    ("/api/v1/jobs/{id}/images/{index}", &[FORMAT, QUALITY, STALE]),
    ("/api/v1/events", &[("jobs", "string", "1 to 64 ids, with commas between them"), PREVIEWS]),
    ("/api/v1/artifacts/{digest}", &[FORMAT, QUALITY]),
    ("/api/v1/queue", &[STALE]),
    ("/api/v1/config", &[STALE]),
    ("/api/v1/config/history", &[STALE]),
    ("/api/v1/trail", &[("limit", "integer", "Records; 0 is for all that are kept"), STALE]),
    (
        "/sdapi/v1/progress",
        &[
            ("task_id", "string", "The force_task_id of a call; left out, the caller's first job"),
            ("skip_current_image", "boolean", "Leaves the preview out"),
        ],
    ),
];

/// Every path that programs use.
pub(super) const ROUTES: &[Route] = &[
    (
        "post",
        "/api/v1/jobs",
        "jobs",
        "Submits a job; with wait it answers at its end, and goes on where its client leaves",
        "Order",
        "Job",
    ),
    ("get", "/api/v1/jobs", "jobs", "Lists jobs, newest first", "", "Jobs"),
    ("get", "/api/v1/jobs/{id}", "jobs", "Reads a job", "", "Job"),
    ("delete", "/api/v1/jobs/{id}", "jobs", "Cancels a job", "", "Job"),
    ("post", "/api/v1/jobs/{id}/cancel", "jobs", "Cancels a job", "", "Job"),
    ("post", "/api/v1/jobs/{id}/retry", "jobs", "Submits a failed job again", "", "Accepted"),
    (
        "get",
        "/api/v1/jobs/{id}/events",
        "jobs",
        "Follows a job; resumes by Last-Event-ID",
        "",
        "Events",
    ),
    (
        "get",
        "/api/v1/jobs/{id}/images/{index}",
        "jobs",
        "A picture with its parameters",
        "",
        "Bytes",
    ),
    ("get", "/api/v1/events", "jobs", "Follows several jobs in one stream", "", "Events"),
    (
        "post",
        "/api/v1/artifacts",
        "jobs",
        "Takes a picture to begin from: PNG, JPEG or WebP as it is",
        "Bytes",
        "Kept",
    ),
    (
        "get",
        "/api/v1/artifacts/{digest}",
        "jobs",
        "The bytes of a digest without a picture's parameters, or a part of them by Range",
        "",
        "Bytes",
    ),
    ("get", "/api/v1/cluster", "cluster", "Members and where this peer stands", "", "Cluster"),
    ("get", "/api/v1/queue", "cluster", "How full the queue is, and who fills it", "", "Queue"),
    (
        "post",
        "/api/v1/queue/pause",
        "cluster",
        "Gives no job out until it is resumed: why",
        "Act",
        "Queue",
    ),
    ("post", "/api/v1/queue/resume", "cluster", "Gives jobs out again: why", "Act", "Queue"),
    ("get", "/api/v1/config", "cluster", "The settings of the cluster", "", "Config"),
    (
        "patch",
        "/api/v1/config",
        "cluster",
        "Changes settings by compare-and-set: set, expect_version, why",
        "Changes",
        "Config",
    ),
    ("get", "/api/v1/config/history", "cluster", "Who changed what, and why", "", "ConfigHistory"),
    ("get", "/api/v1/trail", "cluster", "What operators did, newest first", "", "Trail"),
    (
        "get",
        "/api/v1/findings",
        "cluster",
        "What each peer finds wrong, and the fix",
        "",
        "Findings",
    ),
    (
        "post",
        "/api/v1/members/{node}/drain",
        "cluster",
        "Gives a member no new jobs: why",
        "Act",
        "Member",
    ),
    (
        "post",
        "/api/v1/members/{node}/resume",
        "cluster",
        "Gives a member jobs again: why",
        "Act",
        "Member",
    ),
    (
        "post",
        "/api/v1/cluster/transfer-leader",
        "cluster",
        "Hands the lead over: to, or to whoever has come furthest",
        "Transfer",
        "Leader",
    ),
    (
        "post",
        "/sdapi/v1/txt2img",
        "sdapi",
        "Draws, as stable-diffusion-webui does",
        "Txt2Img",
        "WebuiPictures",
    ),
    (
        "post",
        "/sdapi/v1/img2img",
        "sdapi",
        "Draws a picture anew, as stable-diffusion-webui does",
        "Img2Img",
        "WebuiPictures",
    ),
    ("get", "/sdapi/v1/progress", "sdapi", "The caller's own job", "", "WebuiProgress"),
    ("post", "/sdapi/v1/interrupt", "sdapi", "Ends the caller's jobs as they are", "", "Nothing"),
    (
        "post",
        "/sdapi/v1/skip",
        "sdapi",
        "Leaves out the picture that is drawn for the caller, and submits those behind it",
        "",
        "Nothing",
    ),
    ("get", "/sdapi/v1/options", "sdapi", "Which model draws", "", "WebuiOptions"),
    ("post", "/sdapi/v1/options", "sdapi", "Takes what is so already", "WebuiOptions", "Nothing"),
    ("get", "/sdapi/v1/sd-models", "sdapi", "The model", "", "WebuiModels"),
    ("get", "/sdapi/v1/samplers", "sdapi", "The sampler", "", "WebuiNames"),
    ("get", "/sdapi/v1/schedulers", "sdapi", "The noise schedule", "", "WebuiNames"),
    ("get", "/sdapi/v1/scripts", "sdapi", "None", "", "NoScripts"),
    ("get", "/sdapi/v1/sd-vae", "sdapi", "None", "", "None"),
    ("get", "/sdapi/v1/latent-upscale-modes", "sdapi", "None", "", "None"),
    ("get", "/sdapi/v1/loras", "sdapi", "The LoRAs of the model", "", "WebuiNames"),
    ("get", "/sdapi/v1/hypernetworks", "sdapi", "None", "", "None"),
    ("get", "/sdapi/v1/face-restorers", "sdapi", "None", "", "None"),
    ("get", "/sdapi/v1/realesrgan-models", "sdapi", "None", "", "None"),
    ("get", "/sdapi/v1/prompt-styles", "sdapi", "None", "", "None"),
    ("get", "/sdapi/v1/script-info", "sdapi", "None", "", "None"),
    ("get", "/sdapi/v1/extensions", "sdapi", "None", "", "None"),
    ("get", "/sdapi/v1/sd-modules", "sdapi", "None", "", "None"),
    ("get", "/sdapi/v1/upscalers", "sdapi", "None", "", "WebuiNames"),
    ("get", "/sdapi/v1/embeddings", "sdapi", "None", "", "NoEmbeddings"),
    ("get", "/sdapi/v1/cmd-flags", "sdapi", "None", "", "Nothing"),
    ("get", "/sdapi/v1/memory", "sdapi", "Memory of this machine and its card", "", "WebuiMemory"),
    ("post", "/sdapi/v1/refresh-checkpoints", "sdapi", "Does nothing", "", "Nothing"),
    ("post", "/sdapi/v1/refresh-vae", "sdapi", "Does nothing", "", "Nothing"),
    ("post", "/sdapi/v1/refresh-loras", "sdapi", "Does nothing", "", "Nothing"),
    ("post", "/sdapi/v1/extra-single-image", "sdapi", "Refused with 501", "", "Nothing"),
    ("post", "/sdapi/v1/extra-batch-images", "sdapi", "Refused with 501", "", "Nothing"),
    ("post", "/sdapi/v1/interrogate", "sdapi", "Refused with 501", "", "Nothing"),
    (
        "post",
        "/sdapi/v1/png-info",
        "sdapi",
        "Reads a picture's parameters",
        "WebuiPicture",
        "WebuiPictureInfo",
    ),
    (
        "post",
        "/internal/progress",
        "sdapi",
        "The progress of a named task",
        "WebuiTask",
        "WebuiTaskProgress",
    ),
    ("get", "/internal/pendingTasks", "sdapi", "The caller's own jobs", "", "WebuiTasks"),
    ("get", "/internal/ping", "sdapi", "Answers", "", "Nothing"),
    ("post", "/v1/images/generations", "openai", "Draws, as OpenAI does", "Generation", "Pictures"),
    (
        "post",
        "/v1/images/edits",
        "openai",
        "Draws a picture anew, as OpenAI does",
        "Edit",
        "Pictures",
    ),
    ("get", "/v1/models", "openai", "The model", "", "Models"),
    ("get", "/v1/models/{model}", "openai", "The model", "", "Model"),
    ("get", "/v2", "kserve", "The server", "", "InferenceServer"),
    ("get", "/v2/health/live", "kserve", "Alive", "", "Live"),
    ("get", "/v2/health/ready", "kserve", "Ready", "", "Ready"),
    ("get", "/v2/models/{model}", "kserve", "Inputs and outputs", "", "InferenceModel"),
    ("get", "/v2/models/{model}/ready", "kserve", "Ready", "", "Ready"),
    ("post", "/v2/models/{model}/infer", "kserve", "Draws", "Inference", "Inferred"),
    (
        "get",
        "/v2/models/{model}/versions/{version}",
        "kserve",
        "Inputs and outputs",
        "",
        "InferenceModel",
    ),
    ("get", "/v2/models/{model}/versions/{version}/ready", "kserve", "Ready", "", "Ready"),
    (
        "post",
        "/v2/models/{model}/versions/{version}/infer",
        "kserve",
        "Draws",
        "Inference",
        "Inferred",
    ),
    ("get", "/livez", "probes", "The process turns around; never depends on a quorum", "", "Alive"),
    ("get", "/readyz", "probes", "Whether a client is served here, and why not", "", "Ready"),
    ("get", "/startupz", "probes", "Whether it was ready once", "", "Started"),
    ("get", "/health", "probes", "The same as a word", "", "Healthy"),
    ("get", "/metrics", "probes", "OpenMetrics", "", "Text"),
];

/// Headers of every call that has pictures drawn, and what they mean.
const HEADERS: &[(&str, &str)] = &[
    (
        "Idempotency-Key",
        "A repeat under the same key is the same job; what it leaves open, such as the size, is what the first call had, and \
         any other difference is refused",
    ),
    ("X-Tenant", "Whose share of the queue the call takes, and whose bound"),
];

pub(super) fn router() -> Router<Front> {
    Router::new().route("/openapi.json", get(async || -> Response { ok(&document()) }))
}

/// What bodies and answers look like, by name.
static SCHEMAS: LazyLock<Map<String, Value>> = LazyLock::new(|| {
    let text = include_str!("openapi/schemas.json");
    serde_json::from_str(text).expect("it is part of the program, and a test reads it")
});

/// The fields that the object of a schema may have.
pub(super) fn fields_of(schema: &str) -> Vec<&'static str> {
    let properties = SCHEMAS.get(schema).and_then(|schema| schema["properties"].as_object());
    properties.map_or_else(Vec::new, |fields| fields.keys().map(String::as_str).collect())
}

/// The whole document.
pub(super) fn document() -> Value {
    let mut paths: Map<String, Value> = Map::new();
    for route in ROUTES {
        let path = paths.entry(route.1.to_owned()).or_insert_with(|| json!({}));
        path[route.0] = operation(route);
    }
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Atelier",
            "description": "Any peer answers any call. Refusals say what was expected and what came.",
            "version": "1",
            "license": { "name": "Apache-2.0", "identifier": "Apache-2.0" },
        },
        "paths": paths,
        "components": { "schemas": *SCHEMAS },
    })
}

/// The media types of a body or an answer; a picture may have any of its.
fn kinds_of(schema: &str) -> &'static [&'static str] {
    match schema {
        "Events" | "PictureEvents" => &[EVENTS],
        "Bytes" => &["image/png", "image/jpeg", "image/webp"],
        "Text" => &["text/plain", "application/openmetrics-text"],
        "Edit" => &["multipart/form-data"],
        _ => &["application/json"],
    }
}

fn content(schema: &str) -> Value {
    let named = || json!({ "schema": { "$ref": format!("#/components/schemas/{schema}") } });
    kinds_of(schema).iter().map(|kind| ((*kind).to_owned(), named())).collect()
}

fn operation(route: &Route) -> Value {
    let (_, _, tag, summary, body, answer) = route;
    let mut answers = content(answer);
    if matches!(*body, "Generation" | "Edit") {
        answers[EVENTS] = content("PictureEvents")[EVENTS].take();
    }
    if *answer == "Inferred" {
        let about = "JSON, then tensors; Inference-Header-Content-Length says where they begin";
        answers["application/octet-stream"] =
            json!({ "schema": { "type": "string", "description": about } });
    }
    let refusal = match *tag {
        "sdapi" => "WebuiError",
        "openai" => "OpenAiError",
        "kserve" => "InferenceError",
        _ => "Error",
    };
    let refused = content(refusal);
    let mut operation = json!({
        "tags": [tag],
        "summary": summary,
        "parameters": parameters(route),
        "responses": {
            "2XX": { "description": "Done", "content": answers },
            "default": { "description": "Refused, in the dialect's own shape", "content": refused },
        },
    });
    if *answer == "Events" {
        let ended = "The client has heard the last event; browsers stop reconnecting";
        operation["responses"]["204"] = json!({ "description": ended });
    }
    if matches!(*answer, "Ready" | "Started" | "Healthy") {
        operation["responses"]["503"] =
            json!({ "description": "Not now", "content": content(answer) });
    }
    if !body.is_empty() {
        let needs = SCHEMAS[*body]["required"].as_array().is_some_and(|needed| !needed.is_empty());
        let required = needs || *body == "Bytes";
        operation["requestBody"] = json!({ "required": required, "content": content(body) });
    }
    operation
}

fn parameters((method, path, tag, _, body, answer): &Route) -> Vec<Value> {
    let names = path.split('{').skip(1).filter_map(|rest| rest.split('}').next());
    let in_path = |name: &str| {
        json!({
            "name": name,
            "in": "path",
            "required": true,
            "schema": { "type": "string" },
        })
    };
    let in_query = |(name, kind, about): &Parameter| {
        json!({
            "name": name,
            "in": "query",
            "description": about,
            "required": *name == "jobs",
            "schema": { "type": kind },
        })
    };
    let queries = QUERIES.iter().filter(|(of, _)| *method == "get" && of == path);
    let queries = queries.flat_map(|(_, parameters)| *parameters).map(in_query);
    let mut parameters: Vec<Value> = names.map(in_path).chain(queries).collect();
    let draws = ["/sdapi/v1/txt2img", "/sdapi/v1/img2img"].contains(path);
    let submits =
        *method == "post" && ["jobs", "openai", "kserve"].contains(tag) && *body != "Bytes";
    if draws || (submits && !body.is_empty()) {
        for (name, about) in HEADERS {
            let schema = json!({ "type": "string", "maxLength": 128 });
            let header =
                json!({ "name": name, "in": "header", "description": about, "schema": schema });
            parameters.push(header);
        }
    }
    if *answer == "Events" {
        let schema = json!({ "type": "string" });
        parameters.push(json!({ "name": "Last-Event-ID", "in": "header", "schema": schema }));
    }
    parameters
}
