//! `/sdapi/v1`, the API of AUTOMATIC1111's stable-diffusion-webui.
//!
//! Their calls carry no job id, so a caller's jobs are found by their idempotency key, which begins
//! with the caller: progress, interrupt and skip concern the caller's own jobs, at any peer, and
//! never those of others. Each field that would change the image is applied or causes a warning.

mod controlnet;
mod hires;
mod ignored_params;
mod img2img;
mod interrupt;
mod metadata;
mod params;
mod png_info;
mod progress;
mod response;
mod results;
mod sampling;
mod txt2img;

use super::error::Problem;
use super::fields::Fields;
use super::request::{HttpRequest, PICTURE_BODY_BYTES_MAX, digits};
use super::{HttpState, ok, source};
use crate::messages;
use crate::routes::{Route, post};
use crate::schema::{Schema, any, map, record, string};
use atelier_api::Keys;
use atelier_engine::text_to_image::SIDE_MULTIPLE;
use atelier_http_core::body::Body;
use atelier_http_core::request_bodies;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::Response;

/// What the idempotency keys of these calls begin with.
const KEY: &str = "sdapi:";

pub(super) fn routes() -> Vec<Route> {
    let missing = |path, id| post(path, unsupported).named(id, "Not supported: returns 501");
    let own = vec![
        post("/sdapi/v1/txt2img", txt2img)
            .named("webuiTxt2img", "Generates images from a prompt")
            .submits_job()
            .body(|| params::schema().and(hires::schema()).named("Txt2ImgRequest"))
            .returns(response::schema),
        post("/sdapi/v1/img2img", img2img)
            .named("webuiImg2img", "Generates images from an input image")
            .submits_job()
            .body(|| params::schema().and(img2img::schema()).named("Img2ImgRequest"))
            .returns(response::schema),
        post("/sdapi/v1/png-info", png_info)
            .named("webuiPngInfo", "Reads the parameters embedded in an image")
            .body(PngInfoRequest::schema)
            .returns(|| {
                let pairs = record([("items", map(string())), ("parameters", map(string()))]);
                pairs.and(record([("info", string())])).named("PngInfo")
            }),
        missing("/sdapi/v1/extra-single-image", "webuiExtraSingleImage"),
        missing("/sdapi/v1/extra-batch-images", "webuiExtraBatchImages"),
        missing("/sdapi/v1/interrogate", "webuiInterrogate"),
    ];
    let groups =
        [own, progress::routes(), interrupt::routes(), metadata::routes(), controlnet::routes()];
    groups.into_iter().flatten().collect()
}

request_bodies! {
    PngInfoRequest(strict: false) {
        /// An image in base64
        image: String = string().required(),
    }
}

/// Describes a response without content, which is `{}` or `null`.
fn empty() -> Schema {
    any().with("type", "object").nullable().with("maxProperties", 0)
}

/// The calls of one caller.
fn keys_of(call: &HttpRequest) -> Keys {
    Keys::new(&call.identity, format!("{KEY}{}:", call.caller))
}

/// The calls of a task that the client named.
fn keys_of_task(call: &HttpRequest, task: &str) -> Keys {
    Keys::new(
        &call.identity,
        format!("{}task-{}:", keys_of(call).prefix(), digits(task.as_bytes())),
    )
}

/// What the key of a call is made of.
#[derive(Clone)]
struct Name {
    keys: Keys,
    unique: String,
    /// Equal calls of the task are the same one while it goes on.
    is_task: bool,
    /// The keys among which a call is looked for that its client named by a key of its own.
    among: Option<Keys>,
    /// Ends such a key, so that another caller finds the request only with the same body.
    body: String,
}

impl Name {
    /// By the task that the client named, and by its own key or the id that its proxy gave, else a new one.
    fn read(
        http: &HttpState,
        call: &mut HttpRequest,
        fields: &mut Fields,
        body: &[u8],
    ) -> Result<Name, Problem> {
        let task = fields.text("force_task_id").filter(|task| !task.is_empty());
        let new = || http.gateway.admission.new_job_id().to_string();
        let own = call.idempotency_key()?;
        let of_task = |task: &String| match own {
            Some(_) => keys_of_task(call, task),
            None => Keys::new(
                &call.identity,
                format!("{}{}:", keys_of_task(call, task).prefix(), digits(body)),
            ),
        };
        let keys = task.as_ref().map_or_else(|| keys_of(call), of_task);

        // A digest, so that it fits behind the caller's.
        let shortened = |key: &str| format!("key-{}", digits(key.as_bytes()));
        let own = own.map(|key| {
            let earlier = format!("{}{}", keys.prefix(), shortened(&key));
            let is_earlier = http.gateway.jobs.needs_earlier_key(call.tenant(), &earlier);
            shortened(&call.shared_key(&key).filter(|_| !is_earlier).unwrap_or(key))
        });
        let name = Name {
            keys,
            is_task: task.is_some() && own.is_none(),
            // A retry may have another address, API key or task, of which the keys are made.
            among: own.is_some().then(|| Keys::new(&call.identity, KEY.to_owned())),
            body: match own.is_some() && http.gateway.jobs.keys_may_name_bodies() {
                true => format!("={}", digits(body)),
                false => String::new(),
            },
            unique: own.or_else(|| call.request_name(body)).unwrap_or_else(new),
        };
        if name.is_task {
            // The key may be that of another request of the task.
            call.headers.remove(crate::request::UNIQUE_ID);
        }
        Ok(name)
    }

    /// The key; that of an equal call, where one of the same task goes on: its client has lost the line and calls again.
    ///
    /// As at the webui a task's id may be used again, so once its job has ended an equal call draws anew, also for a client
    /// that lost the answer: it cannot be told from one that has a single id for all its calls, and would get the first
    /// picture for good.
    async fn key(self, http: &HttpState, call: &HttpRequest) -> Result<String, Problem> {
        let Name { keys, unique, is_task, among, body } = self;
        let (jobs, tenant) = (&http.gateway.jobs, call.tenant());
        let own = format!("{}{unique}", keys.prefix());

        let known = match among {
            Some(among) => {
                let recent = |suffix| jobs.recent_request(among.clone(), tenant.to_owned(), suffix);
                let same = recent(format!("{unique}{body}")).await?;
                match jobs.request_with_prefix(tenant, &own).or(same) {
                    // The key of a request from before the upgrade names no body.
                    None if !body.is_empty() => recent(unique).await?,
                    known => known,
                }
            }
            None if is_task => jobs.request_in_progress(keys).await?,
            None => None,
        };
        Ok(known.unwrap_or(own + &body))
    }

    /// Returns what the sides of its jobs are rounded up to: 1, unless older nodes cropped the
    /// images of its first attempt, or may have to.
    async fn side_multiple(&self, http: &HttpState, call: &HttpRequest) -> Result<u32, Problem> {
        let key = self.clone().key(http, call).await?;
        Ok(if http.gateway.models.takes_any_size(call.tenant(), &key) { 1 } else { SIDE_MULTIPLE })
    }

    /// Refuses a request past its key's limits before its images are stored, unless it is a resend.
    /// `place` is that of its first job if it may run in several passes.
    async fn check_key_limits(
        &self,
        http: &HttpState,
        call: &HttpRequest,
        order: &atelier_api::GenerateRequest,
        place: Option<results::Place>,
    ) -> Result<(), Problem> {
        let context = call.context();
        if http.gateway.admission.check_key_limits(&context, order).await.is_ok() {
            return Ok(());
        }
        let mut resent = order.clone();
        resent.job.idempotency_key = self.clone().key(http, call).await?;
        let checked = http.gateway.admission.check_key_limits(&context, &resent).await;
        if checked.is_ok() || place.is_none() {
            return Ok(checked?);
        }
        resent.job.idempotency_key = results::part_key(&resent, place, &(0..order.image.images));
        Ok(http.gateway.admission.check_key_limits(&context, &resent).await?)
    }
}

async fn txt2img(State(http): State<HttpState>, request: Request) -> Response {
    txt2img::handle(&http, request).await.unwrap_or_else(|problem| problem.sdapi())
}

async fn img2img(State(http): State<HttpState>, request: Request) -> Response {
    img2img::handle(&http, request).await.unwrap_or_else(|problem| problem.sdapi())
}

/// What this model cannot do. The body is read, so that its client hears the answer.
async fn unsupported(State(http): State<HttpState>, request: Request) -> Response {
    let path = request.uri().path().to_owned();
    let read = HttpRequest::read(&http, request, PICTURE_BODY_BYTES_MAX).await;
    let problem = match read {
        Err(problem) => problem,
        Ok(_) => {
            let text = messages::not_implemented(path);
            Problem::new(StatusCode::NOT_IMPLEMENTED, "NotImplementedError", text)
        }
    };
    problem.sdapi()
}

async fn png_info(State(http): State<HttpState>, request: Request) -> Response {
    match read_info(&http, request).await {
        Ok(response) => response,
        Err(problem) => problem.sdapi(),
    }
}

async fn read_info(http: &HttpState, request: Request) -> Result<Response, Problem> {
    // Held until the picture was read: so many at a time.
    let (_call, body) = HttpRequest::read(http, request, PICTURE_BODY_BYTES_MAX).await?;
    let mut fields = Fields::read(&body)?;
    let image = PngInfoRequest::read(&mut fields).image.unwrap_or_default();
    let base64 = image.rsplit_once("base64,").map_or(image.as_str(), |(_, base64)| base64);
    let picture = source::bytes_of(base64);
    if picture.is_none() {
        let message = "image: expected an image in base64, got something else".to_owned();
        fields.fault("image", message, "value_error");
    }
    fields.end()?;
    let respond = move || {
        let found = atelier_api::image_parameters::read(&picture.unwrap_or_default());
        Ok(found.map(|found| ok(&png_info::response(found))))
    };
    let refusal = |message| Problem::new(StatusCode::BAD_REQUEST, "invalid_argument", message);
    http.gateway.requests.beside(respond).await?.map_err(refusal)
}
