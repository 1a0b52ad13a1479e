//! `/view` and `/upload/image`.

use super::{Answer, Place, invalid};
use crate::multipart::Parts;
use crate::query::Query;
use crate::request::HttpRequest;
use crate::routes::{BYTES, Route, get, post};
use crate::schema::{binary, choice, object, record, string};
use crate::{HttpState, ok};
use atelier_http_core::Open;
use atelier_http_core::artifact::{self, Entity};
use atelier_workflow::media::media_type;
use axum::Extension;
use axum::extract::{Request, State};
use serde_json::json;

pub(super) fn routes() -> Vec<Route> {
    let uploaded = || {
        record([("name", string()), ("subfolder", string()), ("type", string())])
            .named("ComfyUpload")
    };
    vec![
        get("/view", view)
            .named("comfyView", "Downloads an output or an upload unchanged; supports Range")
            .query("filename", string().required().about("From /history or /upload/image"))
            .query("channel", choice(&["rgba"]).about("Single channels are not supported"))
            .returns_as(BYTES, binary)
            .response("304", "The client has the file that If-None-Match names", None),
        post("/upload/image", upload)
            .named("comfyUpload", "Stores an input file, which a graph names as the reply does")
            .body_as("multipart/form-data", || object([("image", binary().required())]))
            .returns(uploaded),
    ]
}

/// The name alone identifies a file, whatever `type` and `subfolder` say.
async fn view(
    State(http): State<HttpState>,
    Extension(open): Extension<Open>,
    query: Query,
    call: HttpRequest,
) -> Answer {
    let missing = || invalid("filename", "a name from /history or /upload/image");
    let (name, context) = (query.get("filename").ok_or_else(missing)?, call.context());
    // `Query` has refused any other value.
    debug_assert!(query.get("channel").is_none_or(|channel| channel == "rgba"));
    let file = http.gateway.comfy.find_named_file(&context, name).await?;
    http.take_room(&open, file.bytes).await?;
    let bytes = http.gateway.comfy.read_named_file(&context, &file).await?;
    // From the bytes and never from the name: no type of that function is one that a browser runs.
    let (media_type, tag) = (media_type(&bytes).to_owned(), file.digest.to_string());
    Ok(artifact::serve(Entity { bytes, media_type, tag }, &call.headers))
}

/// A name follows from the content, so `overwrite` and `subfolder` have no effect.
async fn upload(State(http): State<HttpState>, place: Place, request: Request) -> Answer {
    let (call, mut parts) = Parts::read(&http, request).await?;
    let context = call.context();
    http.gateway.pools.comfy_pool(&context, &place.pool).await?;
    let content = parts.picture("image")?.ok_or_else(|| invalid("image", "a file"))?;
    let input =
        http.gateway.comfy.put_prompt_input(&context, &parts.image_file_name, content).await?;
    Ok(ok(&json!({ "name": input.name, "subfolder": "", "type": "input" })))
}
