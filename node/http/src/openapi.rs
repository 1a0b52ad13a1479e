//! `/openapi.json`, the OpenAPI 3.1 description of all routes.
//!
//! It is built from a table of paths, the response types of `/api/v1`, and `openapi/schemas.json`, which has the
//! request bodies, the errors and the other APIs. Tests ask the router for each path, compare the
//! document with its golden file, so that a change of the contract is seen, and hold every answer that they get against it.

use super::{HttpState, ok};
use atelier_auth::{Permission, Rule};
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
    ("stale", "boolean", "Reads this node's state without contacting the leader");
const PREVIEWS: Parameter =
    ("previews", "boolean", "Adds a preview image to step events, as a data: URL");

const HOLDERS: Parameter =
    ("holders", "boolean", "Asks the members which files they store; not for generate keys");

const FORMAT: Parameter = ("format", "string", "png, jpeg or webp; by default the stored bytes");
const QUALITY: Parameter = ("quality", "integer", "JPEG quality, 1 to 100");
const THUMBNAIL: Parameter =
    ("thumbnail", "integer", "Returns a JPEG with no side above this, 16 to 1024 pixels");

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
                "queued, running (or leased), succeeded, failed or cancelled; comma-separated or repeated",
            ),
            ("limit", "integer", "1 to 1000 jobs"),
            ("after", "string", "The next cursor of the previous page"),
            ("served_model", "string", "List the requests to this model instead of image jobs"),
            ("tenant", "string", "Only this tenant's jobs"),
            ("node", "integer", "Only jobs that this node runs or ran last"),
            ("search", "string", "Only jobs whose prompt contains this text, in any case"),
            STALE,
        ],
    ),
    (
        "/api/v1/kept",
        &[
            ("limit", "integer", "1 to 100 jobs; by default 50"),
            ("after", "string", "The next cursor of the previous page"),
            ("purged", "boolean", "Only those that /api/v1/jobs no longer lists"),
            STALE,
        ],
    ),
    (
        "/api/v1/usage",
        &[
            ("since", "string", "A date such as 2026-12-01, or days up to today; by default 30d"),
            ("until", "string", "The last day, as a date; by default today"),
            ("tenant", "string", "Only this tenant"),
            ("daily", "boolean", "One row for each day and tenant"),
            STALE,
        ],
    ),
    ("/api/v1/jobs/{id}", &[STALE]),
    ("/api/v1/jobs/{id}/events", &[PREVIEWS]),
    ("/api/v1/jobs/{id}/images/{index}", &[FORMAT, QUALITY, THUMBNAIL, STALE]),
    ("/api/v1/events", &[("jobs", "string", "1 to 64 comma-separated job ids"), PREVIEWS]),
    ("/api/v1/artifacts/{digest}", &[FORMAT, QUALITY, THUMBNAIL]),
    ("/api/v1/queue", &[STALE]),
    ("/api/v1/keys", &[STALE]),
    ("/api/v1/config", &[STALE]),
    ("/api/v1/config/history", &[STALE]),
    ("/api/v1/trail", &[("limit", "integer", "Number of records; 0 returns all"), STALE]),
    ("/api/v1/models", &[HOLDERS]),
    (
        "/api/v1/loras",
        &[("refresh", "boolean", "Every node lists its loras/ folder again"), HOLDERS],
    ),
    (
        "/api/v1/inventory",
        &[
            ("registered", "boolean", "Only model versions, LoRAs and ControlNets, which is cheap"),
            ("without", "integer", "Reports as if this member were gone"),
        ],
    ),
    (
        "/sdapi/v1/progress",
        &[
            ("task_id", "string", "A request's force_task_id; by default the client's first job"),
            ("skip_current_image", "boolean", "Omits the preview"),
        ],
    ),
];

/// Every path that programs use.
pub(super) const ROUTES: &[Route] = &[
    (
        "post",
        "/api/v1/jobs",
        "jobs",
        "Submits a job. With wait, responds when it ends; the job survives a disconnect",
        "Order",
        "Job",
    ),
    ("get", "/api/v1/jobs", "jobs", "Lists jobs, newest first", "", "Jobs"),
    ("get", "/api/v1/kept", "jobs", "Lists kept jobs, including purged ones", "", "KeptJobs"),
    (
        "post",
        "/api/v1/jobs/delete",
        "jobs",
        "Deletes finished jobs that are not kept, with their images",
        "JobIds",
        "DeletedJobs",
    ),
    ("get", "/api/v1/jobs/{id}", "jobs", "Reads a job", "", "Job"),
    ("delete", "/api/v1/jobs/{id}", "jobs", "Cancels a job", "", "Job"),
    ("post", "/api/v1/jobs/{id}/cancel", "jobs", "Cancels a job", "", "Job"),
    ("post", "/api/v1/jobs/{id}/keep", "jobs", "Archives a job's results", "", "Job"),
    ("delete", "/api/v1/jobs/{id}/keep", "jobs", "Stops keeping an unarchived job", "", "Job"),
    ("post", "/api/v1/jobs/{id}/retry", "jobs", "Submits a failed job again", "", "Accepted"),
    (
        "get",
        "/api/v1/jobs/{id}/events",
        "jobs",
        "Streams a job's events; resumes from Last-Event-ID",
        "",
        "Events",
    ),
    (
        "get",
        "/api/v1/jobs/{id}/images/{index}",
        "jobs",
        "Downloads an image with its parameters embedded",
        "",
        "Bytes",
    ),
    ("get", "/api/v1/events", "jobs", "Streams the events of several jobs", "", "Events"),
    (
        "post",
        "/api/v1/artifacts",
        "jobs",
        "Uploads an input image: raw PNG, JPEG or WebP",
        "Bytes",
        "Kept",
    ),
    (
        "get",
        "/api/v1/artifacts/{digest}",
        "jobs",
        "Downloads an artifact without embedded parameters; supports Range",
        "",
        "Bytes",
    ),
    ("get", "/api/v1/capabilities", "jobs", "What a job may request", "", "Takes"),
    ("get", "/api/v1/cluster", "cluster", "The members and this node's Raft status", "", "Cluster"),
    ("get", "/api/v1/regions", "cluster", "Regions, worker health, the last drill", "", "Regions"),
    ("get", "/api/v1/queue", "cluster", "Queue statistics by priority and tenant", "", "Queue"),
    ("post", "/api/v1/queue/pause", "cluster", "Pauses the queue", "Act", "Queue"),
    ("post", "/api/v1/queue/resume", "cluster", "Resumes the queue", "Act", "Queue"),
    ("get", "/api/v1/config", "cluster", "The settings of the cluster", "", "Config"),
    (
        "patch",
        "/api/v1/config",
        "cluster",
        "Changes settings, with optional compare-and-set",
        "Changes",
        "Config",
    ),
    (
        "get",
        "/api/v1/config/history",
        "cluster",
        "The history of the settings",
        "",
        "ConfigHistory",
    ),
    ("get", "/api/v1/trail", "cluster", "The audit log, newest first", "", "Trail"),
    (
        "get",
        "/api/v1/findings",
        "cluster",
        "Diagnostics of every node, with remedies",
        "",
        "Findings",
    ),
    (
        "post",
        "/api/v1/members/{node}/drain",
        "cluster",
        "Drains a member: it gets no new jobs",
        "Act",
        "Member",
    ),
    (
        "post",
        "/api/v1/members/{node}/resume",
        "cluster",
        "Resumes a drained member",
        "Act",
        "Member",
    ),
    (
        "post",
        "/api/v1/cluster/transfer-leader",
        "cluster",
        "Transfers leadership to a given voter, or to the most up-to-date one",
        "Transfer",
        "Leader",
    ),
    ("get", "/api/v1/inventory", "cluster", "Which members store what", "", "Inventory"),
    ("get", "/api/v1/scaling", "cluster", "The slots that the backlog needs", "", "Scaling"),
    ("get", "/api/v1/usage", "cluster", "The usage of each tenant", "", "Usage"),
    ("get", "/api/v1/backups", "cluster", "Lists backups", "", "Backups"),
    (
        "post",
        "/api/v1/backups",
        "cluster",
        "Backs up to object storage; 202 if it continues after 10 s",
        "BackupRequest",
        "StartedBackup",
    ),
    ("get", "/api/v1/auth/whoami", "keys", "The caller's key and role", "", "Caller"),
    ("get", "/api/v1/keys", "keys", "Lists API keys by name", "", "Keys"),
    ("post", "/api/v1/keys", "keys", "Creates a key and returns it once", "KeyRequest", "NewKey"),
    ("delete", "/api/v1/keys/{name}", "keys", "Revokes a key", "", "Key"),
    ("get", "/api/v1/models", "models", "Model versions and the rollout", "", "Registry"),
    ("post", "/api/v1/models/rollout", "models", "Starts a rollout", "RolloutPlan", "Registry"),
    (
        "post",
        "/api/v1/models/promote",
        "models",
        "Ends the canary phase and switches the other nodes",
        "RolloutAction",
        "Registry",
    ),
    (
        "post",
        "/api/v1/models/rollback",
        "models",
        "Aborts the rollout, or reverts it if it has succeeded",
        "RolloutAction",
        "Registry",
    ),
    ("get", "/api/v1/loras", "models", "Registered LoRAs and those in loras/ folders", "", "Loras"),
    (
        "post",
        "/sdapi/v1/txt2img",
        "sdapi",
        "Generates images from a prompt",
        "Txt2Img",
        "WebuiPictures",
    ),
    (
        "post",
        "/sdapi/v1/img2img",
        "sdapi",
        "Generates images from an input image",
        "Img2Img",
        "WebuiPictures",
    ),
    ("get", "/sdapi/v1/progress", "sdapi", "Progress of the client's own job", "", "WebuiProgress"),
    (
        "post",
        "/sdapi/v1/interrupt",
        "sdapi",
        "Interrupts the client's jobs, which return their finished images",
        "",
        "Nothing",
    ),
    (
        "post",
        "/sdapi/v1/skip",
        "sdapi",
        "Skips the client's current image and continues with the rest",
        "",
        "Nothing",
    ),
    (
        "get",
        "/sdapi/v1/options",
        "sdapi",
        "The options, including the served model",
        "",
        "WebuiOptions",
    ),
    (
        "post",
        "/sdapi/v1/options",
        "sdapi",
        "Accepts options; cannot change the model",
        "WebuiOptions",
        "WebuiIgnoredOptions",
    ),
    ("get", "/sdapi/v1/sd-models", "sdapi", "The model", "", "WebuiModels"),
    ("get", "/sdapi/v1/samplers", "sdapi", "The samplers", "", "WebuiNames"),
    ("get", "/sdapi/v1/schedulers", "sdapi", "The noise schedules", "", "WebuiNames"),
    ("get", "/sdapi/v1/scripts", "sdapi", "Empty; for compatibility", "", "NoScripts"),
    ("get", "/sdapi/v1/sd-vae", "sdapi", "Empty; for compatibility", "", "None"),
    ("get", "/sdapi/v1/latent-upscale-modes", "sdapi", "Empty; for compatibility", "", "None"),
    ("get", "/sdapi/v1/loras", "sdapi", "The available LoRAs", "", "WebuiNames"),
    ("get", "/controlnet/version", "sdapi", "The extension's API version", "", "WebuiControlNet"),
    ("get", "/controlnet/model_list", "sdapi", "The ControlNets", "", "WebuiControlNet"),
    ("get", "/controlnet/module_list", "sdapi", "The preprocessors", "", "WebuiControlNet"),
    ("get", "/controlnet/control_types", "sdapi", "Both lists by type", "", "WebuiControlNet"),
    ("get", "/controlnet/settings", "sdapi", "The number of units", "", "WebuiControlNet"),
    ("get", "/sdapi/v1/hypernetworks", "sdapi", "Empty; for compatibility", "", "None"),
    ("get", "/sdapi/v1/face-restorers", "sdapi", "Empty; for compatibility", "", "None"),
    ("get", "/sdapi/v1/realesrgan-models", "sdapi", "Empty; for compatibility", "", "None"),
    ("get", "/sdapi/v1/prompt-styles", "sdapi", "Empty; for compatibility", "", "None"),
    ("get", "/sdapi/v1/script-info", "sdapi", "Empty; for compatibility", "", "None"),
    ("get", "/sdapi/v1/extensions", "sdapi", "Empty; for compatibility", "", "None"),
    ("get", "/sdapi/v1/sd-modules", "sdapi", "Empty; for compatibility", "", "None"),
    ("get", "/sdapi/v1/upscalers", "sdapi", "The upscaler of the hires fix", "", "WebuiNames"),
    ("get", "/sdapi/v1/embeddings", "sdapi", "Empty; for compatibility", "", "NoEmbeddings"),
    ("get", "/sdapi/v1/cmd-flags", "sdapi", "Empty; for compatibility", "", "Nothing"),
    ("get", "/sdapi/v1/memory", "sdapi", "RAM and GPU memory", "", "WebuiMemory"),
    ("post", "/sdapi/v1/refresh-checkpoints", "sdapi", "Does nothing", "", "Nothing"),
    ("post", "/sdapi/v1/refresh-vae", "sdapi", "Does nothing", "", "Nothing"),
    ("post", "/sdapi/v1/refresh-loras", "sdapi", "Lists the loras/ folders again", "", "Nothing"),
    ("post", "/sdapi/v1/extra-single-image", "sdapi", "Not supported: returns 501", "", "Nothing"),
    ("post", "/sdapi/v1/extra-batch-images", "sdapi", "Not supported: returns 501", "", "Nothing"),
    ("post", "/sdapi/v1/interrogate", "sdapi", "Not supported: returns 501", "", "Nothing"),
    (
        "post",
        "/sdapi/v1/png-info",
        "sdapi",
        "Reads the parameters embedded in an image",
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
    ("get", "/internal/pendingTasks", "sdapi", "The client's unfinished jobs", "", "WebuiTasks"),
    ("get", "/internal/ping", "sdapi", "Returns an empty object", "", "Nothing"),
    (
        "post",
        "/v1/images/generations",
        "openai",
        "Generates images from a prompt",
        "Generation",
        "Pictures",
    ),
    (
        "post",
        "/v1/images/edits",
        "openai",
        "Edits an input image, with an optional mask",
        "Edit",
        "Pictures",
    ),
    ("post", "/v1/chat/completions", "openai", "Completes a chat", "Relayed", "ChatCompletion"),
    ("post", "/v1/completions", "openai", "Completes a text", "Relayed", "Completion"),
    ("post", "/v1/embeddings", "openai", "Embeds text", "Relayed", "Embeddings"),
    ("post", "/v1/audio/speech", "openai", "Synthesizes speech", "Relayed", "Audio"),
    ("get", "/v1/models", "openai", "The image model and the served models", "", "Models"),
    ("get", "/v1/models/{model}", "openai", "One model", "", "Model"),
    ("get", "/v2", "kserve", "The server", "", "InferenceServer"),
    ("get", "/v2/health/live", "kserve", "Alive", "", "Live"),
    ("get", "/v2/health/ready", "kserve", "Ready", "", "Ready"),
    ("get", "/v2/models/{model}", "kserve", "Inputs and outputs", "", "InferenceModel"),
    ("get", "/v2/models/{model}/ready", "kserve", "Ready", "", "Ready"),
    ("post", "/v2/models/{model}/infer", "kserve", "Generates images", "Inference", "Inferred"),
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
        "Generates images",
        "Inference",
        "Inferred",
    ),
    ("get", "/livez", "probes", "Liveness; never depends on a quorum", "", "Alive"),
    ("get", "/readyz", "probes", "Readiness, with the reasons if not ready", "", "Ready"),
    (
        "get",
        "/startupz",
        "probes",
        "Whether the node has been ready since it started",
        "",
        "Started",
    ),
    ("get", "/entrancez", "probes", "Whether a load balancer should use this node", "", "Ready"),
    ("get", "/entrancez/active", "probes", "The same, in the active region only", "", "Ready"),
    ("get", "/health", "probes", "Readiness as healthy or unhealthy", "", "Healthy"),
    ("get", "/metrics", "probes", "OpenMetrics", "", "Text"),
];

/// Headers of every call that has pictures drawn, and what they mean.
const HEADERS: &[(&str, &str)] = &[
    (
        "Idempotency-Key",
        "A retry with the same key gets the same job. Omitted fields take the first request's values; \
         any other difference is rejected",
    ),
    ("X-Tenant", "The tenant whose fair share and quota the request counts against"),
];

pub(super) fn router() -> Router<HttpState> {
    Router::new().route("/openapi.json", get(async || -> Response { ok(&document()) }))
}

/// What bodies and answers look like, by name.
static SCHEMAS: LazyLock<Map<String, Value>> = LazyLock::new(|| {
    let text = include_str!("openapi/schemas.json");
    let written: Map<String, Value> =
        serde_json::from_str(text).expect("it is part of the program, and a test reads it");
    // A written schema replaces a derived one: it has bounds or values that the Rust type lacks.
    crate::native::responses::schemas().into_iter().chain(written).collect()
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
            "description": "Any node handles any request. Errors give the cause and the remedy.",
            "version": "1",
            "license": { "name": "Apache-2.0", "identifier": "Apache-2.0" },
        },
        "paths": paths,
        "components": {
            "schemas": *SCHEMAS,
            "securitySchemes": {
                "bearer": { "type": "http", "scheme": "bearer", "description": "An API key" },
                "basic": {
                    "type": "http",
                    "scheme": "basic",
                    "description": "Any user name, and an API key as the password",
                },
            },
        },
    })
}

/// The media types of a body or an answer; a picture may have any of its.
fn kinds_of(schema: &str) -> &'static [&'static str] {
    match schema {
        "Events" | "PictureEvents" | "ChatEvents" => &[EVENTS],
        "Audio" => &["audio/*", EVENTS],
        "Bytes" => &["image/png", "image/jpeg", "image/webp"],
        "Text" => &["text/plain", "application/openmetrics-text"],
        "Edit" => &["multipart/form-data", "application/json"],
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
    if matches!(*answer, "ChatCompletion" | "Completion") {
        answers[EVENTS] = content("ChatEvents")[EVENTS].take();
    }
    if *answer == "Inferred" {
        let about = "JSON, then tensors; Inference-Header-Content-Length says where they begin";
        answers["application/octet-stream"] =
            json!({ "schema": { "type": "string", "description": about } });
    }
    let refusal = match *tag {
        "sdapi" => "WebuiError",
        "openai" if *body == "Relayed" => "RelayedError",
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
            "2XX": { "description": "Success", "content": answers },
            "default": { "description": "An error, in this API's format", "content": refused },
        },
    });
    let rule = Rule::of_http(&route.0.to_uppercase(), route.1);
    if let Some(rule) = rule.filter(|rule| !rule.ignores_keys()) {
        // The empty requirement stands for clusters that admit anonymous callers.
        operation["security"] = json!([{ "bearer": [] }, { "basic": [] }, {}]);
        if rule.permission != Permission::Open {
            operation["x-permission"] = json!(rule.permission.code());
        }
    }
    if *answer == "Events" {
        let ended = "The client has received the last event; browsers stop reconnecting";
        operation["responses"]["204"] = json!({ "description": ended });
    }
    if matches!(*answer, "Ready" | "Started" | "Healthy") {
        operation["responses"]["503"] =
            json!({ "description": "Not ready", "content": content(answer) });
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
    let submits = *method == "post"
        && ["jobs", "openai", "kserve"].contains(tag)
        && !["Bytes", "JobIds"].contains(body);
    if draws || (submits && !body.is_empty()) {
        let applies = |name: &str| *body != "Relayed" || name != "Idempotency-Key";
        for (name, about) in HEADERS.iter().filter(|(name, _)| applies(name)) {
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
