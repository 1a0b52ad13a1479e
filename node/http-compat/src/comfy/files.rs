//! `/view`, `/upload/image` and `/upload/mask`.

use super::{Answer, Place, Refusal, invalid};
use crate::error::Problem;
use crate::multipart::Parts;
use crate::query::Query;
use crate::request::HttpRequest;
use crate::routes::{BYTES, Route, get, post};
use crate::schema::{binary, choice, object, record, string};
use crate::{HttpState, ok};
use atelier_api::comfy::{Channel, FilePath};
use atelier_api::messages::comfy_file_not_found;
use atelier_http_core::Open;
use atelier_http_core::artifact::{self, Entity};
use atelier_workflow::media::media_type;
use axum::Extension;
use axum::extract::{Request, State};
use axum::http::{HeaderValue, header};
use bytes::Bytes;
use serde_json::{Value, json};

pub(super) fn routes() -> Vec<Route> {
    let uploaded = || {
        record([("name", string()), ("subfolder", string()), ("type", string())])
            .named("ComfyUpload")
    };
    let form = || {
        object([
            ("image", binary().required()),
            ("subfolder", string()),
            ("type", choice(&["input", "output", "temp"])),
            ("overwrite", string().about("Unless it is true, a name that is taken gets a number")),
            ("original_ref", string().about("For a mask: the JSON {filename, subfolder, type}")),
        ])
    };
    vec![
        get("/view", view)
            .named("comfyView", "Downloads an output or an upload; supports Range")
            .query("filename", string().required().about("From /history or /upload/image"))
            .query("subfolder", string())
            .query("type", string().about("input, temp, or by default output"))
            .query("channel", choice(&["rgba", "rgb", "a"]).about("A part of an image, as a PNG"))
            .returns_as(BYTES, binary)
            .response("304", "The client has the file that If-None-Match names", None),
        post("/upload/image", upload_image)
            .named("comfyUpload", "Stores an input file under its name")
            .body_as("multipart/form-data", form)
            .returns(uploaded),
        post("/upload/mask", upload_mask)
            .named("comfyUploadMask", "Stores a file's image with the transparency of this one")
            .body_as("multipart/form-data", form)
            .returns(uploaded),
    ]
}

async fn view(
    State(http): State<HttpState>,
    Extension(open): Extension<Open>,
    query: Query,
    call: HttpRequest,
) -> Answer {
    let (comfy, context) = (&http.gateway.comfy, call.context());
    let path = stored_path([query.get("filename"), query.get("subfolder"), query.get("type")])?;
    let file = comfy.find_file(&context, &path).await?;
    let channel = match query.get("channel") {
        Some("rgb") => Some(Channel::Rgb),
        Some("a") => Some(Channel::Alpha),
        _ => None,
    };
    if let Some(result) = file.as_result().filter(|_| channel.is_none())
        && let Some(media_type) = result.packed_type()
    {
        return Ok(http.serve_packed(&open, &call, result, media_type).await?);
    }

    http.take_room(&open, file.as_result().map_or(file.bytes, |it| it.memory_bytes())).await?;
    let (mut bytes, mut tag) =
        (comfy.read_named_file(&context, &file).await?, file.digest.to_string());
    if let Some(channel) = channel {
        bytes = comfy.image_channel(bytes, channel).await?;
        tag = format!("{tag}-{channel:?}");
    }

    // From the bytes and never from the name: no type of that function is one that a browser runs.
    let media_type = media_type(&bytes).to_owned();
    let mut response = artifact::serve(Entity { bytes, media_type, tag }, &call.headers);
    if file.as_result().is_none() {
        let revalidate = HeaderValue::from_static("private, no-cache");
        response.headers_mut().insert(header::CACHE_CONTROL, revalidate);
    }
    Ok(response)
}

/// Joins `filename`, `subfolder` and `type`. A result is found whatever the last two say.
fn stored_path([name, subfolder, kind]: [Option<&str>; 3]) -> Result<FilePath, Refusal> {
    let (name, subfolder) = (name.unwrap_or_default(), subfolder.unwrap_or_default());
    if name.is_empty() {
        return Err(invalid("filename", "a name from /history or /upload/image").into());
    }

    let path = FilePath::parse(&format!("{subfolder}/{name}"), kind.unwrap_or("output"));
    let path = path.or_else(|| FilePath::parse(name, "output"));
    Ok(path.ok_or_else(|| Problem::not_found(comfy_file_not_found(name)))?)
}

async fn upload_image(State(http): State<HttpState>, place: Place, request: Request) -> Answer {
    let (call, parts, image) = read_upload(&http, &place, request).await?;
    store(&http, &call, parts, image).await
}

async fn upload_mask(State(http): State<HttpState>, place: Place, request: Request) -> Answer {
    let (call, mut parts, mask) = read_upload(&http, &place, request).await?;
    let (comfy, context) = (&http.gateway.comfy, call.context());
    let original =
        parts.fields.text("original_ref").and_then(|it| atelier_api::json::parse(it).ok());
    let original: Value =
        original.ok_or_else(|| invalid("original_ref", "JSON with a filename"))?;

    let path = stored_path(["filename", "subfolder", "type"].map(|name| original[name].as_str()))?;
    let original = comfy.find_file(&context, &path).await?;
    let masked =
        comfy.masked_image(comfy.read_named_file(&context, &original).await?, mask).await?;
    store(&http, &call, parts, masked).await
}

async fn read_upload(
    http: &HttpState,
    place: &Place,
    request: Request,
) -> Result<(HttpRequest, Parts, Bytes), Refusal> {
    let (call, mut parts) = Parts::read(http, request).await?;
    http.gateway.pools.comfy_pool(&call.context(), &place.pool).await?;
    let content = parts.picture("image")?.ok_or_else(|| invalid("image", "a file"))?;
    Ok((call, parts, content))
}

async fn store(http: &HttpState, call: &HttpRequest, mut parts: Parts, content: Bytes) -> Answer {
    let mut field = |name| parts.fields.text(name).filter(|it| !it.is_empty());
    let (subfolder, kind) = (field("subfolder").unwrap_or_default(), field("type"));
    let overwrite = field("overwrite").is_some_and(|it| it == "true" || it == "1");

    let name = Some(&*parts.image_file_name).filter(|it| !it.is_empty()).unwrap_or("upload");
    let path = FilePath::parse(&format!("{subfolder}/{name}"), kind.as_deref().unwrap_or("input"));
    let expected = "a file name and a subfolder of under 500 bytes without .., and the type input, output or temp";
    let path = path.ok_or_else(|| invalid("image", expected))?;
    let path = http.gateway.comfy.upload_file(&call.context(), path, overwrite, content).await?;
    Ok(ok(&json!({ "name": path.name, "subfolder": path.subfolder, "type": path.kind })))
}
