//! Reads an image's generation parameters as a request for a job.

use super::responses::jobs::Warning;
use super::responses::schema_of;
use super::{Answer, invalid};
use crate::request::HttpRequest;
use crate::routes::{Route, post};
use crate::schema::{Schema, array, choice, object, reference};
use crate::source::{self, Picture};
use crate::{HttpState, ok};
use atelier_http_core::body::Body;
use atelier_http_core::request_bodies;
use atelier_prompt::infotext::as_written;
use atelier_prompt::options;
use atelier_proto::client::v1 as wire;
use axum::extract::{Request, State};
use serde_json::{Map, Value, json};

request_bodies! {
    /// Has either image or text
    ImportRequest(strict: true) {
        /// A PNG, JPEG or WebP, in base64 or as a data: URL
        image: String,
        /// Parameters that were copied as text
        text: String,
    }
}

pub(super) fn routes() -> Vec<Route> {
    vec![
        post("/api/v1/parameters", import)
            .named("importParameters", "Reads how an image was generated, as a request for a job")
            .body(ImportRequest::schema)
            .returns(response_schema),
    ]
}

fn response_schema() -> Schema {
    let needs = array(choice(&["image", "mask", "control_image"]));
    let warnings = array(schema_of::<Warning>()).about("Why the result may differ from the image");
    object([
        ("request", reference("JobRequest").about("Absent if there are no parameters")),
        ("needs", needs.about("The images that must be added to the request").required()),
        ("warnings", warnings.required()),
    ])
    .named("ImportedParameters")
}

async fn import(State(http): State<HttpState>, request: Request) -> Answer {
    // The call holds its share of the memory for bodies until the image was read.
    let (_call, mut fields, body) = HttpRequest::fields_with_pictures(&http, request).await?;
    drop(body);
    let ImportRequest { image, text } = ImportRequest::read(&mut fields);
    fields.end()?;
    let imported = match (image, text) {
        (None, Some(text)) => http.gateway.imports.import_text(text).await?,
        (Some(image), None) => {
            match http.gateway.requests.beside(move || Ok(source::in_base64(&image))).await? {
                Some(Picture::Sent(file)) => http.gateway.imports.import_image(file).await?,
                _ => return Err(invalid("image", "expected a file in base64, or a data: URL")),
            }
        }
        _ => return Err(invalid("image", "expected either image or text")),
    };
    let warnings: Vec<_> = imported.warnings.iter().map(Warning::new).collect();
    let mut body = json!({ "needs": imported.needs, "warnings": warnings });
    if let Some(image) = &imported.text_to_image {
        body["request"] = fields_of(image, imported.has_seed).into();
    }
    Ok(ok(&body))
}

/// Returns the fields of `POST /api/v1/jobs` that are set.
fn fields_of(image: &wire::TextToImage, has_seed: bool) -> Map<String, Value> {
    let guidance = image.guidance.as_ref();
    let negative_prompt = guidance.map(|it| &it.negative_prompt).filter(|text| !text.is_empty());
    let strength = image.source.as_ref().map(|it| it.strength).filter(|it| *it > 0.0);
    let loras = image.loras.iter().map(|it| json!({ "name": it.name, "weight": it.weight }));
    let positive = |number: u32| json!((number > 0).then_some(number));
    let basic = [
        ("prompt", json!(image.prompt)),
        ("negative_prompt", json!(negative_prompt)),
        ("loras", json!((!image.loras.is_empty()).then(|| Value::from_iter(loras)))),
        ("width", positive(image.width)),
        ("height", positive(image.height)),
        ("steps", positive(image.steps)),
        ("seed", json!(has_seed.then_some(image.seed))),
        ("guidance", json!(guidance.map(|it| as_written(it.scale)))),
        ("strength", json!(strength)),
    ];
    let fields = basic.into_iter().chain(options::values(image)).filter(|(_, it)| !it.is_null());
    fields.map(|(name, value)| (name.to_owned(), value)).collect()
}
