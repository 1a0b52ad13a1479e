//! Uploads of images, and downloads of images and other files.

use super::responses::jobs::Upload;
use super::responses::schema_of;
use super::{Answer, invalid};
use crate::artifact::{self, Entity};
use crate::error::Problem;
use crate::format::Format;
use crate::headers::tell_job;
use crate::query::Query;
use crate::request::{HttpRequest, PICTURE_BODY_BYTES_MAX, digits};
use crate::routes::{BYTES, Route, get, post};
use crate::schema::{binary, choice, range, string};
use crate::{HttpState, Open, job, messages, reply};
use atelier_api::EdgesRequest;
use atelier_api::messages::file_not_convertible;
use atelier_prompt::options::SIDES;
use atelier_proto::client::v1 as wire;
use atelier_workflow::media;
use axum::Extension;
use axum::extract::{Path, Request, State};
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::IntoResponse;
use bytes::Bytes;

/// The media types that can be decoded.
const CONVERTIBLE: [&str; 3] = ["image/png", "image/jpeg", "image/webp"];

pub(super) fn routes() -> Vec<Route> {
    let download = |route: Route| {
        let thumbnail = "Returns a JPEG with no side above this; not with format or quality";
        let route = route
            .query("format", choice(&["png", "jpeg", "jpg", "webp"]).about("By default as stored"))
            .query("quality", range(1, 100).about("The quality of a JPEG"))
            .query("thumbnail", range(16, 1024).about(thumbnail))
            .response("304", "The client has the image that If-None-Match names", None);
        let media_types = [BYTES, "image/png", "image/jpeg", "image/webp", "*/*"];
        media_types.into_iter().fold(route, |route, it| route.returns_as(it, binary))
    };
    vec![
        download(get("/api/v1/jobs/{id}/images/{index}", image))
            .named("downloadImage", "Downloads an image with its parameters, or a workflow's file")
            .allows_stale(),
        download(get("/api/v1/artifacts/{digest}", bytes))
            .named("downloadArtifact", "Downloads a file as it is stored; supports Range")
            .query("as", choice(&["mask"]).about("Returns what the image selects, in white")),
        post("/api/v1/artifacts", put)
            .named("uploadImage", "Uploads an input image: raw PNG, JPEG or WebP")
            .body_as(BYTES, binary)
            .returns(schema_of::<Upload>),
        edges_route(),
    ]
}

fn edges_route() -> Route {
    let side = || range(*SIDES.start(), *SIDES.end()).about("As in a job");
    let threshold = || range(1, 255).about("As in a job");
    let image = "The digest of the job's input image, which decides the sides that are left out";
    post("/api/v1/artifacts/{digest}/edges", edges)
        .named("previewEdges", "The Canny map that a job would get from this control image")
        .query("canny_low", threshold())
        .query("canny_high", threshold())
        .query("width", side())
        .query("height", side())
        .query("image", string().with("pattern", "^[0-9A-Fa-f]{64}$").about(image))
        .for_tenant()
        .returns_as(BYTES, binary)
        .returns_as("image/png", binary)
}

async fn edges(
    State(http): State<HttpState>,
    Path(digest): Path<String>,
    query: Query,
    call: HttpRequest,
) -> Answer {
    let mut request = EdgesRequest::default();
    request.control_image = digest;
    request.image = query.get("image").unwrap_or_default().to_owned();
    request.size = (query.number("width").unwrap_or(0), query.number("height").unwrap_or(0));
    request.thresholds =
        (query.number("canny_low").unwrap_or(0), query.number("canny_high").unwrap_or(0));
    let png = http.gateway.inputs.preview_edges(&call.context(), request).await?;
    Ok(([(header::CONTENT_TYPE, "image/png")], png).into_response())
}

/// Takes a picture to begin from.
async fn put(State(http): State<HttpState>, request: Request) -> Answer {
    let (call, body) = HttpRequest::read(&http, request, PICTURE_BODY_BYTES_MAX).await?;
    let (kept, size) = http.gateway.inputs.store_whole_image(&call.context(), body).await?;
    let location =
        http.links(&call.identity).signed(&format!("/api/v1/artifacts/{}", kept.digest), "");
    let mut response = reply(StatusCode::CREATED, &Upload::new(&kept, size));
    let location = HeaderValue::try_from(location).ok();
    response.headers_mut().extend(location.map(|location| (header::LOCATION, location)));
    Ok(response)
}

async fn bytes(
    State(http): State<HttpState>,
    Extension(open): Extension<Open>,
    Path(digest): Path<String>,
    query: Query,
    call: HttpRequest,
) -> Answer {
    http.take_room(&open, http.gateway.results.artifact_bytes(&digest).await).await?;
    if query.get("as").is_none() {
        return serve_file(&http, &call, &query, &digest, None).await;
    }
    if query.get("format").or(query.get("quality")).or(query.get("thumbnail")).is_some() {
        return Err(invalid("as", "a mask is a PNG; leave out format, quality and thumbnail"));
    }
    let bytes = http.picture(&call, &digest).await?;
    let convert = async { Ok(http.gateway.inputs.as_mask(bytes).await?) };
    serve_converted(&call, format!("{digest}-mask"), "image/png", convert).await
}

/// Serves a file as it is stored, or the conversion of an image that the query asks for. It reads
/// the file only if the response, the file's type or the caller's access depends on its bytes.
async fn serve_file(
    http: &HttpState,
    call: &HttpRequest,
    query: &Query,
    digest: &str,
    job: Option<&wire::Job>,
) -> Answer {
    let (side, results) = (thumbnail_side(query)?, &http.gateway.results);
    let visible = results.visible_file(&call.context(), digest, job).await?;
    let (media_type, known) = match visible.and(listed_type(http, digest, job)) {
        Some(media_type) => (media_type, None),
        None => {
            // Reading it checks that the caller may see it.
            let bytes = http.picture(call, digest).await?;
            let sniffed = || media::media_type(&bytes).to_owned();
            (listed_type(http, digest, job).unwrap_or_else(sniffed), Some(bytes))
        }
    };
    let read = async {
        match known {
            Some(bytes) => Ok(bytes),
            None => http.picture(call, digest).await,
        }
    };

    let is_as_stored = |format: &Format| match format {
        Format::Jpeg(_) if query.get("quality").is_some() => false,
        _ => format.media_type() == media_type,
    };
    let format = format(query).filter(|format| !is_as_stored(format));
    if (side.is_some() || format.is_some()) && !CONVERTIBLE.contains(&media_type.as_str()) {
        let text = file_not_convertible(media_type);
        return Err(Problem::new(StatusCode::BAD_REQUEST, "invalid_argument", text));
    }

    if let Some(side) = side {
        let make = async { Ok(http.gateway.inputs.thumbnail(read.await?, side).await?) };
        let thumbnail = async {
            match visible {
                Some(file) => results.cached_thumbnail(file, side, make).await,
                None => make.await,
            }
        };
        let tag = format!("{digest}-thumbnail-{side}");
        return serve_converted(call, tag, "image/jpeg", Box::pin(thumbnail)).await;
    }
    let Some(format) = format else {
        return serve_converted(call, digest.to_owned(), &media_type, read).await;
    };
    let convert = async {
        match format {
            Format::Png => Ok(http.gateway.inputs.as_png(read.await?).await?),
            _ => format.of(http, read.await?, None).await,
        }
    };
    serve_converted(call, format!("{digest}-{}", format.label()), format.media_type(), convert)
        .await
}

/// Serves a conversion of an image, which does not run for a client that has its result.
async fn serve_converted(
    call: &HttpRequest,
    tag: String,
    media_type: &str,
    convert: impl Future<Output = Result<Bytes, Problem>>,
) -> Answer {
    if let Some(response) = artifact::not_modified(&tag, media_type, &call.headers) {
        return Ok(response);
    }
    let (bytes, media_type) = (convert.await?, media_type.to_owned());
    Ok(artifact::serve(Entity { bytes, media_type, tag }, &call.headers))
}

/// The format that a query asks for.
fn format(query: &Query) -> Option<Format> {
    Format::named(query.get("format")?, query.number("quality"))
}

/// A picture of a job by its number, with the text that says how to draw it again.
async fn image(
    State(http): State<HttpState>,
    Extension(open): Extension<Open>,
    Path((job_id, index)): Path<(String, String)>,
    query: Query,
    call: HttpRequest,
) -> Answer {
    let format = format(&query).unwrap_or(Format::Png);
    let found = job_with_files(&http, &call, &query, &job_id).await?;
    let at: Option<u32> = index.parse().ok();
    let Some((at, named)) = at.and_then(|at| Some((at, found.artifacts.get(at as usize)?))) else {
        let (id, count) = (&found.job_id, found.artifacts.len());
        let phase = job::phase_name(found.phase());
        let text = messages::image_index_not_found(id, phase, count, index);
        return Err(Problem::not_found(text));
    };
    http.take_room(&open, named.bytes).await?;
    // A workflow's files have ComfyUI's own metadata, and only a PNG takes the text.
    let is_plain_image = found.workflow.is_none() && named.media_type == "image/png";
    if !is_plain_image || thumbnail_side(&query)?.is_some() {
        return serve_file(&http, &call, &query, &named.digest, Some(&found)).await;
    }

    // The text follows from the job, so the two digests name these bytes.
    let text_and_tag = |png: &[u8]| {
        let text = http.gateway.jobs.image_parameters(&found, at, png);
        let tag = format!("{}-{}-{}", named.digest, digits(text.as_bytes()), format.label());
        (text, tag)
    };
    // Without the image, the text has the job's size. If that is wrong, no client has this tag.
    let (_, likely_tag) = text_and_tag(&[]);
    let mut response = match artifact::not_modified(&likely_tag, format.media_type(), &call.headers)
    {
        Some(response) => {
            http.gateway.results.visible_file(&call.context(), &named.digest, Some(&found)).await?;
            response
        }
        None => {
            let bytes = http.picture(&call, &named.digest).await?;
            let (text, tag) = text_and_tag(&bytes);
            let convert = format.of(&http, bytes, Some(&text));
            serve_converted(&call, tag, format.media_type(), convert).await?
        }
    };
    tell_job(&http, &found, response.headers_mut());
    Ok(response)
}

/// Reads a job for its files. Those of a finished job never change, so that needs no leader.
pub(super) async fn job_with_files(
    http: &HttpState,
    call: &HttpRequest,
    query: &Query,
    job_id: &str,
) -> Result<wire::Job, Problem> {
    let context = call.read_context(query);
    match http.gateway.jobs.read_job_locally(&context, job_id).await {
        Ok(job) if job::is_terminal(job.phase()) => Ok(job),
        _ => Ok(http.gateway.jobs.read_job(&context, job_id).await?),
    }
}

/// Returns the type that a job gives a file, unless a browser might run that.
fn listed_type(http: &HttpState, digest: &str, job: Option<&wire::Job>) -> Option<String> {
    let of_job = || job?.artifacts.iter().find(|it| it.digest == digest);
    let named = http.gateway.jobs.media_type(digest).or_else(|| Some(of_job()?.media_type.clone()));
    named.filter(|it| media::extension(it) != media::extension(media::UNKNOWN))
}

/// Returns the longer side of the thumbnail that a query asks for.
fn thumbnail_side(query: &Query) -> Result<Option<u32>, Problem> {
    let side = query.number("thumbnail");
    if side.is_some() && query.get("format").or(query.get("quality")).is_some() {
        return Err(invalid("thumbnail", "it is always a JPEG; leave out format and quality"));
    }
    Ok(side)
}
