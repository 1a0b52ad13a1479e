//! `/sdapi/v1`, the API of AUTOMATIC1111's stable-diffusion-webui.
//!
//! Their calls carry no job id, so a caller's jobs are found by their idempotency key, which begins
//! with the caller: progress, interrupt and skip concern the caller's own jobs, at any peer, and
//! never those of others. The model has one sampler, and Turbo no guidance: `steps` is honoured, what
//! the model cannot do is left out and said in `extra_generation_params`.

mod ignored_params;
mod interrupt;
mod metadata;
mod png_info;
mod progress;
mod results;

use super::error::Problem;
use super::fields::Fields;
use super::generate::{Order, guidance};
use super::infotext::{self, SAMPLER};
use super::job::strength_of;
use super::key_lookup::{key_of, lately, unfinished};
use super::loras;
use super::request::{Call, PICTURE_BODY_BYTES_MAX, digits};
use super::source::{self, Given};
use super::{Front, headers, ok};
use crate::messages;
use atelier_api::beside;
use atelier_api::png_header;
use atelier_engine::text_to_image::{
    IMAGES_MAX, SIDE_MAX, SIDE_MIN, SIDE_MULTIPLE, STEPS_MAX, STRENGTH_MIN, check_images,
};
use atelier_proto::peer::v1::Drawer;
use atelier_state::CancelCause;
use axum::Router;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use results::Drawn;
use serde_json::{Map, Value, json};
use time::OffsetDateTime;

/// What the idempotency keys of these calls begin with.
const KEY: &str = "sdapi:";
/// How much of a picture is drawn anew where the client does not say; the webui's own default.
const DENOISING_DEFAULT: f64 = 0.75;

pub(super) fn router() -> Router<Front> {
    Router::new()
        .route("/sdapi/v1/txt2img", post(txt2img))
        .route("/sdapi/v1/img2img", post(img2img))
        .route("/sdapi/v1/extra-single-image", post(unsupported))
        .route("/sdapi/v1/extra-batch-images", post(unsupported))
        .route("/sdapi/v1/interrogate", post(unsupported))
        .route("/sdapi/v1/png-info", post(png_info))
        .merge(progress::router())
        .merge(interrupt::router())
        .merge(metadata::router())
}

/// The calls of one caller.
fn keys_of(call: &Call) -> String {
    format!("{KEY}{}:", call.caller)
}

/// The calls of a task that the client named.
fn keys_of_task(call: &Call, task: &str) -> String {
    format!("{}task-{}:", keys_of(call), digits(task.as_bytes()))
}

/// What the key of a call is made of.
struct Name {
    keys: String,
    unique: String,
    /// Equal calls of the task are the same one while it goes on.
    is_task: bool,
    /// The keys among which a call is looked for that its client named by a key of its own.
    among: Option<String>,
}

impl Name {
    /// By the task that the client named, and by its own key or the id that its proxy gave, else a new one.
    fn read(front: &Front, call: &Call, fields: &mut Fields, body: &[u8]) -> Result<Name, Problem> {
        let task = fields.text("force_task_id").filter(|task| !task.is_empty());
        let new = || front.gateway.new_job_id().to_string();
        // A digest, so that it fits behind the caller's.
        let own = call.idempotency_key()?.map(|key| format!("key-{}", digits(key.as_bytes())));
        let of_task = |task: &String| match own {
            Some(_) => keys_of_task(call, task),
            None => format!("{}{}:", keys_of_task(call, task), digits(body)),
        };
        // A client that does not show who it is may have another address at another peer, of which the keys are made; and any
        // may name another task when it tries again. Else the key is known, and the queue need not be searched.
        let among = match call.header("authorization").is_some_and(|shown| !shown.is_empty()) {
            false => Some(KEY.to_owned()),
            true => task.is_some().then(|| keys_of(call)),
        };
        Ok(Name {
            keys: task.as_ref().map_or_else(|| keys_of(call), of_task),
            is_task: task.is_some() && own.is_none(),
            among: among.filter(|_| own.is_some()),
            unique: own.or_else(|| call.request_name(body)).unwrap_or_else(new),
        })
    }

    /// The key; that of an equal call, where one of the same task goes on: its client has lost the line and calls again.
    ///
    /// As at the webui a task's id may be used again, so once its job has ended an equal call draws anew, also for a client
    /// that lost the answer: it cannot be told from one that has a single id for all its calls, and would get the first
    /// picture for good.
    async fn key(self, front: &Front, call: &Call) -> Result<String, Problem> {
        let Name { keys, unique, is_task, among } = self;
        if !is_task && among.is_none() {
            return Ok(keys + &unique);
        }
        let (state, now_ms) = (front.newest_state().await, front.gateway.clock().wall_ms());
        let tenant = call.tenant().to_owned();
        let known = move || {
            let known = match &among {
                None => unfinished(&state, &keys).into_iter().find_map(key_of),
                Some(among) => {
                    // What was called off is drawn anew, for whoever calls now.
                    let cancelled = lately(state.cancelled(), among, now_ms)
                        .filter(|job| job.cancel_cause() != Some(CancelCause::Disconnected));
                    unfinished(&state, among)
                        .into_iter()
                        .chain(lately(state.succeeded(), among, now_ms))
                        .chain(lately(state.failed(), among, now_ms))
                        .chain(cancelled)
                        .filter(|job| *job.submit.tenant == *tenant)
                        .filter_map(key_of)
                        .find(|key| key.ends_with(&unique))
                }
            };
            known.map_or_else(|| format!("{keys}{unique}"), str::to_owned)
        };
        Ok(beside(known).await?)
    }
}

/// A call, and what of it the model cannot do.
struct Asked {
    order: Order,
    sends_images: bool,
    negative_prompt: String,
    /// How many pictures there are to a batch, as the client counts.
    batch_size: u32,
    notes: Map<String, Value>,
}

async fn txt2img(State(front): State<Front>, request: Request) -> Response {
    match draw(&front, request).await {
        Ok(response) => response,
        Err(problem) => problem.sdapi(),
    }
}

async fn draw(front: &Front, request: Request) -> Result<Response, Problem> {
    // Clients send pictures for scripts along, though none is used here.
    let (mut call, mut fields, body) = Call::fields_with_pictures(front, request).await?;
    let name = Name::read(front, &call, &mut fields, &body)?;
    drop(body);
    let notes = png_info::fill(&mut fields, &front.model_name());
    let echo = fields.echo();
    let mut asked = asked(front, &front.gateway.model_defaults().await, &mut fields);
    asked.notes.extend(notes);
    fields.end()?;
    call.taken = None;
    finish(front, &call, name, asked, echo).await
}

async fn finish(
    front: &Front,
    call: &Call,
    name: Name,
    mut asked: Asked,
    echo: Value,
) -> Result<Response, Problem> {
    asked.order.key = Some(name.key(front, call).await?);
    let drawn = Drawn::of(front, call, &asked.order).await?;
    if drawn.interrupted {
        let note = "by the client: these are the finished images, or a preview if there are none";
        asked.notes.insert("interrupted".to_owned(), json!(note));
    }
    if !drawn.skipped.is_empty() {
        let numbers: Vec<String> = drawn.skipped.iter().map(|at| (at + 1).to_string()).collect();
        let numbers = numbers.join(", ");
        let note =
            format!("by the client: image {numbers}; a preview is returned if no image is left");
        asked.notes.insert("skipped".to_owned(), json!(note));
    }
    if let Some(why) = &drawn.broken {
        asked.notes.insert("unfinished".to_owned(), json!(why));
    }
    let body = answer(front, &drawn, &asked, echo);
    let mut response = ok(&body);
    headers::tell_job(front, &drawn.job, response.headers_mut());
    headers::tell_replayed(&drawn.accepted, response.headers_mut());
    Ok(response)
}

async fn img2img(State(front): State<Front>, request: Request) -> Response {
    match redraw(&front, request).await {
        Ok(response) => response,
        Err(problem) => problem.sdapi(),
    }
}

async fn redraw(front: &Front, request: Request) -> Result<Response, Problem> {
    let (mut call, mut fields, body) = Call::fields_with_pictures(front, request).await?;
    let name = Name::read(front, &call, &mut fields, &body)?;
    drop(body);
    let pasted = png_info::fill(&mut fields, &front.model_name());
    let (given, notes) = given(front, &mut fields).await?;
    // Without the pictures, as the webui leaves them out.
    let echo = fields.echo();
    let mut asked = asked(front, &front.gateway.model_defaults().await, &mut fields);
    asked.notes.extend(pasted.into_iter().chain(notes));
    fields.end()?;
    asked.order.source = front.source(&mut call, "init_images", given).await?;
    finish(front, &call, name, asked, echo).await
}

/// The picture to begin from, its mask, and what of the call the model cannot do.
async fn given(front: &Front, fields: &mut Fields) -> Result<(Given, Map<String, Value>), Problem> {
    let mut notes = Map::new();
    let sent = match fields.take("init_images") {
        Some(Value::Array(images)) => images,
        _ => Vec::new(),
    };
    if sent.len() > 1 {
        notes.insert("init_images".to_owned(), json!(format!("the first of {} used", sent.len())));
    }
    let Some(first) = sent.into_iter().next() else {
        return Err(Problem::not_found(messages::init_image_missing()));
    };
    let image = first.as_str().and_then(source::in_base64);
    if image.is_none() {
        let message = "init_images: expected images in base64, got something else".to_owned();
        fields.fault("init_images", message, "value_error");
    }
    let mask = source::picture(fields, "mask");
    let mask = front.painted(mask, fields.flag_or_number("inpainting_mask_invert")).await?;
    if fields.small("resize_mode").unwrap_or(0) != 0 {
        notes.insert(
            "resize_mode".to_owned(),
            json!("0 used: the image is scaled to the requested size"),
        );
    }
    if mask.is_some() && fields.flag_or_number("inpaint_full_res") {
        notes
            .insert("inpaint_full_res".to_owned(), json!("not used: the whole image is generated"));
    }
    let strength = fields.float("denoising_strength").unwrap_or(DENOISING_DEFAULT);
    // The webui takes 0, and draws as good as nothing anew.
    let strength = if strength == 0.0 { STRENGTH_MIN } else { strength };
    Ok((Given { image, mask, strength }, notes))
}

fn asked(front: &Front, drawer: &Drawer, fields: &mut Fields) -> Asked {
    let mut notes = ignored_params::notes(front, fields);
    let mut note = |name: &str, text: String| {
        notes.insert(name.to_owned(), Value::String(text));
    };
    let steps = match fields.small("steps") {
        Some(steps) if steps > STEPS_MAX => {
            note("steps", format!("{steps} requested, {STEPS_MAX} used, which is the limit"));
            STEPS_MAX
        }
        steps => steps.unwrap_or(0),
    };
    let batch_size = fields.small("batch_size").unwrap_or(1).max(1);
    let images = batch_size.saturating_mul(fields.small("n_iter").unwrap_or(1).max(1));
    if check_images(images).is_err() {
        let message = format!(
            "batch_size times n_iter is {images}, expected at most {IMAGES_MAX}; send several requests"
        );
        fields.fault("batch_size", message, "value_error");
    }
    let negative_prompt = fields.text("negative_prompt").unwrap_or_default();
    let scale = fields.float("cfg_scale");
    // The webui's number counts the prompt's own prediction.
    let guidance = guidance(drawer, scale.map(|scale| scale - 1.0), &negative_prompt);
    let is_unguided = guidance.as_ref().is_none_or(|guidance| guidance.scale == 0.0);
    if is_unguided && !negative_prompt.is_empty() {
        note("negative_prompt", "not used: this model is distilled without guidance".to_owned());
    }
    if let Some(scale) = scale.filter(|scale| is_unguided && *scale > 1.0) {
        note("cfg_scale", format!("{scale} requested, not used: the model has no guidance"));
    }
    let prompt = fields.text("prompt").unwrap_or_default();
    let (prompt, loras) = loras::of_prompt(fields, &prompt);
    // The webui's sides are multiples of 8.
    let mut side = |name: &str| {
        let asked = fields.small(name).unwrap_or(0);
        if !(SIDE_MIN..SIDE_MAX).contains(&asked) || asked.is_multiple_of(SIDE_MULTIPLE) {
            return asked;
        }
        let drawn = asked.next_multiple_of(SIDE_MULTIPLE);
        note(
            name,
            format!("{asked} requested, {drawn} used, the next multiple of {SIDE_MULTIPLE}"),
        );
        drawn
    };
    let (width, height) = (side("width"), side("height"));
    let order = Order {
        prompt,
        width,
        height,
        steps,
        seed: fields.seed("seed"),
        images,
        guidance,
        loras,
        model_version: front.pin_if_version(metadata::checkpoint(fields)),
        ..Order::default()
    };
    let sends_images = fields.flag("send_images").unwrap_or(true);
    Asked { order, sends_images, negative_prompt, batch_size, notes }
}

fn answer(front: &Front, drawn: &Drawn, asked: &Asked, echo: Value) -> Value {
    let model = front.model_of(&drawn.job);
    let text = |(at, png): &(u32, Bytes)| infotext::infotext(&drawn.asked, *at, png, &model);
    let texts: Vec<String> = drawn.pictures.iter().map(text).collect();
    let told = |((_, png), text): (&(u32, Bytes), &String)| {
        STANDARD.encode(infotext::with_text(png, text))
    };
    let images: Vec<String> = match asked.sends_images {
        true => drawn.pictures.iter().zip(&texts).map(told).collect(),
        false => Vec::new(),
    };
    // Text within text: so the clients read it.
    let info = info(front, drawn, asked, &texts).to_string();
    json!({ "images": images, "parameters": echo, "info": info })
}

fn info(front: &Front, whole: &Drawn, asked: &Asked, texts: &[String]) -> Value {
    let (job, drawn) = (&whole.job, &whole.asked);
    let size = whole.pictures.first().and_then(|(_, png)| png_header::size_of(png));
    let prompt = loras::written_in(drawn);
    let count = texts.len();
    let seed = |(at, _): &(u32, Bytes)| drawn.seed.saturating_add((*at).into());
    let seeds: Vec<u64> = whole.pictures.iter().map(seed).collect();
    let first = seeds.first().copied().unwrap_or(drawn.seed);
    let (width, height) = size.unwrap_or((drawn.width, drawn.height));
    json!({
        "prompt": prompt,
        "all_prompts": vec![&prompt; count],
        "negative_prompt": asked.negative_prompt,
        "all_negative_prompts": vec![&asked.negative_prompt; count],
        "seed": first,
        "all_seeds": seeds,
        "subseed": first,
        "all_subseeds": seeds,
        "subseed_strength": 0,
        "width": width,
        "height": height,
        "sampler_name": SAMPLER,
        "cfg_scale": infotext::cfg_scale(drawn),
        "steps": drawn.steps,
        "batch_size": asked.batch_size,
        "restore_faces": false,
        "face_restoration_model": null,
        "sd_model_name": infotext::name_of(&front.model_of(job)),
        "sd_model_hash": infotext::hash_of(&front.model_of(job)),
        "sd_vae_name": null,
        "sd_vae_hash": null,
        "seed_resize_from_w": 0,
        "seed_resize_from_h": 0,
        "denoising_strength": drawn.source.as_ref().map(strength_of),
        "extra_generation_params": asked.notes,
        "index_of_first_image": 0,
        "infotexts": texts,
        "styles": [],
        "job_timestamp": timestamp(job.submitted_ms),
        "clip_skip": 1,
        "is_using_inpainting_conditioning": false,
        "job_id": job.job_id,
    })
}

/// A moment as the webui writes it, `20261121164500`, in UTC.
fn timestamp(unix_ms: u64) -> String {
    let seconds = i64::try_from(unix_ms / 1_000).unwrap_or_default();
    let at = OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    let (hour, minute, second) = at.to_hms();
    let (year, month, day) = (at.year(), u8::from(at.month()), at.day());
    format!("{year:04}{month:02}{day:02}{hour:02}{minute:02}{second:02}")
}

/// What this model cannot do. The body is read, so that its client hears the answer.
async fn unsupported(State(front): State<Front>, request: Request) -> Response {
    let path = request.uri().path().to_owned();
    let read = Call::read(&front, request, PICTURE_BODY_BYTES_MAX).await;
    let problem = match read {
        Err(problem) => problem,
        Ok(_) => {
            let text = messages::not_implemented(path);
            Problem::new(StatusCode::NOT_IMPLEMENTED, "NotImplementedError", text)
        }
    };
    problem.sdapi()
}

async fn png_info(State(front): State<Front>, request: Request) -> Response {
    match read_info(&front, request).await {
        Ok(response) => response,
        Err(problem) => problem.sdapi(),
    }
}

async fn read_info(front: &Front, request: Request) -> Result<Response, Problem> {
    // Held until the picture was read: so many at a time.
    let (_call, body) = Call::read(front, request, PICTURE_BODY_BYTES_MAX).await?;
    let mut fields = Fields::read(&body)?;
    let image = fields.text("image").unwrap_or_default();
    let base64 = image.rsplit_once("base64,").map_or(image.as_str(), |(_, base64)| base64);
    let picture = source::bytes_of(base64);
    if picture.is_none() {
        let message = "image: expected an image in base64, got something else".to_owned();
        fields.fault("image", message, "value_error");
    }
    fields.end()?;
    let text = move || Ok(infotext::text_of(&picture.unwrap_or_default()).unwrap_or_default());
    let text = front.gateway.beside(text).await?;
    let parameters = png_info::parameters_of(&text);
    let items = match text.is_empty() {
        true => json!({}),
        false => json!({ "parameters": text }),
    };
    Ok(ok(&json!({ "info": text, "items": items, "parameters": parameters })).into_response())
}
