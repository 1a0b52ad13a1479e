//! Defines the tools, and reads their arguments. An agent pays for each word of a definition.

use crate::HttpState;
use crate::error::Problem;
use crate::fields::Fields;
use crate::request::HttpRequest;
use crate::schema::{Schema, at_least, parameter, range, string};
use atelier_api::{GenerateRequest, Interface};
use atelier_http_core::body::Body;
use atelier_http_core::request_bodies;
use atelier_state::JobId;
use serde_json::{Map, Value, json};
use std::time::Duration;

/// Clients give up after 60 s, and the generated proxies resend a silent request after 20 s.
const WAIT_S: u32 = 30;
const WAIT_S_MAX: u32 = 600;

request_bodies! {
    GenerateImage(strict: true) {
        /// Describes the image, in any language
        prompt: String = string().required(),
        /// In pixels; by default the model's own
        width: u32 = parameter("width"),
        /// In pixels; by default the model's own
        height: u32 = parameter("height"),
        /// Denoising steps; the default is usually best
        steps: u32 = parameter("steps"),
        /// The same seed and prompt give the same image; by default random
        seed: Value = at_least(-1),
        /// A pool or a model version; leave it out for the cluster's model
        model: String,
        wait_s: u32 = wait_schema(),
    }

    GetImage(strict: true) {
        /// From generate_image
        job_id: String = string().required(),
        wait_s: u32 = wait_schema(),
    }
}

fn wait_schema() -> Schema {
    range(0, WAIT_S_MAX)
        .or(WAIT_S)
        .about("Seconds to wait. Above 50, your client may give up, which cancels a new job")
}

#[derive(Clone, Copy)]
pub(super) enum Tool {
    Generate,
    Get,
}

/// What a call of a tool asks for.
pub(super) struct Order {
    pub(super) job: Source,
    pub(super) wait: Duration,
}

pub(super) enum Source {
    New(Box<GenerateRequest>),
    Existing(String),
}

pub(super) fn definitions() -> Value {
    json!([
        {
            "name": "generate_image",
            "description": "Generates an image from a description. Returns a small preview and a \
                link to the full image, or a job_id for get_image if the image is not ready yet.",
            "inputSchema": GenerateImage::schema().json(),
            "annotations": { "destructiveHint": false, "openWorldHint": false },
        },
        {
            "name": "get_image",
            "description": "Waits for the image of an earlier generate_image, and returns it.",
            "inputSchema": GetImage::schema().json(),
            "annotations": { "readOnlyHint": true, "openWorldHint": false },
        },
    ])
}

/// Returns the tool and the arguments that the parameters of `tools/call` name.
pub(super) fn find(params: &Value) -> Option<(Tool, Fields)> {
    let tool = match params["name"].as_str()? {
        "generate_image" => Tool::Generate,
        "get_image" => Tool::Get,
        _ => return None,
    };
    let arguments = match &params["arguments"] {
        Value::Null => Map::new(),
        arguments => arguments.as_object()?.clone(),
    };
    Some((tool, Fields::of(arguments)))
}

impl Tool {
    pub(super) async fn read(
        self,
        http: &HttpState,
        request: &HttpRequest,
        mut fields: Fields,
        body: &[u8],
    ) -> Result<Order, Problem> {
        let (job, wait_s) = match self {
            Tool::Get => {
                let sent = GetImage::read(&mut fields);
                if sent.job_id.as_ref().is_some_and(|id| id.parse::<JobId>().is_err()) {
                    let text = "job_id: expected the id that generate_image has returned";
                    fields.fault("job_id", text.to_owned(), "value_error");
                }
                (Source::Existing(sent.job_id.unwrap_or_default()), sent.wait_s)
            }
            Tool::Generate => {
                let sent = GenerateImage::read(&mut fields);
                fields.fill("seed", sent.seed.unwrap_or_default());
                let mut order =
                    GenerateRequest::new(Interface::Mcp, sent.prompt.unwrap_or_default());
                order.set_seed(fields.seed("seed"));
                order.image.width = sent.width.unwrap_or(0);
                order.image.height = sent.height.unwrap_or(0);
                order.image.steps = sent.steps.unwrap_or(0);
                order.job.model_version = sent.model.unwrap_or_default();
                order.job.idempotency_key = http.stored_key(request, "", request.key(body)?);

                // The prompt of a pool's job is not interpreted, so this node must know the pool.
                http.gateway.models.find_pool(&request.context(), &order.job.model_version).await;
                http.interpret_with_prompt(&mut fields, &mut order);
                (Source::New(Box::new(order)), sent.wait_s)
            }
        };

        let wait_s = wait_s.unwrap_or(WAIT_S);
        if wait_s > WAIT_S_MAX {
            fields.fault("wait_s", format!("wait_s: expected 0 to {WAIT_S_MAX}"), "value_error");
        }
        fields.end()?;
        Ok(Order { job, wait: Duration::from_secs(wait_s.into()) })
    }
}
