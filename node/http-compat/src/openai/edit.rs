//! Reads the input image and the mask of an edit, from a multipart or a JSON body.

use crate::error::Problem;
use crate::fields::Fields;
use crate::multipart::Parts;
use crate::request::HttpRequest;
use crate::schema::{Schema, array, binary, object, parameter, record, string};
use crate::source::{self, Given, Picture, bytes_of};
use crate::{HttpState, messages};
use atelier_engine::text_to_image::check_strength;
use atelier_imaging::{self as imaging, Error};
use atelier_prompt::options::editing::denoise;
use atelier_proto::client::v1 as wire;
use axum::extract::Request;
use axum::http::header::CONTENT_TYPE;
use bytes::Bytes;
use serde_json::Value;

/// The images of an edit, as they were sent.
pub(super) struct Edit {
    image: Option<Bytes>,
    mask: Option<Bytes>,
    strength: Option<f64>,
    /// Without a mask, the image's own transparent area is regenerated.
    is_dall_e_2: bool,
    pub(super) control_image: Option<Picture>,
}

const MASK_HELP: &str =
    "Transparent areas are repainted. For dall-e-2 the default is the image's own transparency";

impl Edit {
    pub(super) fn json_schema() -> Schema {
        let image = record([("image_url", string().with("pattern", "^data:"))]).named("ImageUrl");
        let images = array(image.clone()).with("minItems", 1).with("maxItems", 1).required();
        object([("images", images), ("mask", image), ("strength", parameter("strength"))])
            .about(&format!("The mask: {MASK_HELP}"))
            .named("ImageEditRequest")
    }

    pub(super) fn form_schema() -> Schema {
        object([
            ("image", binary().about("A PNG, JPEG or WebP").required()),
            ("mask", binary().about(MASK_HELP)),
            ("control_image", binary()),
            ("loras", string().about("As in a JSON request, encoded as JSON")),
            ("image_size", string().about("Such as 1024x768")),
            ("strength", parameter("strength")),
        ])
        .named("ImageEditForm")
    }

    /// Reads a request. Also returns its other fields, and bytes that are equal for a retry.
    ///
    /// # Errors
    /// For a body that is neither JSON nor multipart. Errors in fields are added to the fields.
    pub(super) async fn read(
        http: &HttpState,
        request: Request,
    ) -> Result<(HttpRequest, Edit, Fields, Bytes), Problem> {
        let kind = crate::headers::text(request.headers(), CONTENT_TYPE.as_str());
        if kind.is_some_and(|kind| kind.to_ascii_lowercase().starts_with("application/json")) {
            let (call, mut fields, body) = HttpRequest::fields_with_pictures(http, request).await?;
            let name = if fields.value("images").is_some() { "images" } else { "image" };
            let (image, mask) = (inline(&mut fields, name), inline(&mut fields, "mask"));
            let control_image = source::picture(&mut fields, "control_image");
            let edit = Edit { control_image, ..Edit::new(name, image, mask, &mut fields) };
            // Only the hash is held while the job runs.
            let hash = http.gateway.requests.beside(move || Ok(blake3::hash(&body))).await?;
            return Ok((call, edit, fields, Bytes::copy_from_slice(hash.as_bytes())));
        }
        let (call, mut parts) = Parts::read(http, request).await?;
        let (image, mask) = (parts.picture("image")?, parts.picture("mask")?);
        let control_image = parts.picture("control_image")?.map(Picture::Sent);
        let edit = Edit { control_image, ..Edit::new("image", image, mask, &mut parts.fields) };
        Ok((call, edit, parts.fields, parts.name.into()))
    }

    fn new(name: &str, image: Option<Bytes>, mask: Option<Bytes>, fields: &mut Fields) -> Edit {
        if image.is_none() {
            fields.fault(name, messages::edit_image_missing(name).to_string(), "missing");
        }
        let strength = fields.float("strength");
        if let Some(Err(error)) = strength.map(check_strength) {
            fields.out_of_range("strength", error);
        }
        let is_dall_e_2 = fields.value("model").is_some_and(|model| model == "dall-e-2");
        Edit { image, mask, strength, is_dall_e_2, control_image: None }
    }

    /// Returns the images. The cluster regenerates the transparent area of this API's masks.
    ///
    /// # Errors
    /// For an unreadable file, and for a mask without transparency.
    pub(super) async fn given(
        self,
        http: &HttpState,
        job: &wire::TextToImage,
    ) -> Result<Given, Problem> {
        let names_channel = job.editing.as_ref().is_some_and(|it| !it.mask_channel.is_empty());
        let check = move |file: &[u8]| match names_channel {
            true => Ok(()),
            false => imaging::mask_of_transparency(&imaging::decode(file)?).map(drop),
        };
        let mask = match (self.mask, &self.image) {
            (Some(mask), _) => {
                http.converted("mask", mask.clone(), check).await?;
                Some(Picture::Sent(mask))
            }
            (None, Some(image)) if self.is_dall_e_2 => {
                let has_hole = move |file: &[u8]| match check(file) {
                    Err(Error::NoTransparency) => Ok(false),
                    checked => checked.map(|()| true),
                };
                let has_hole = http.converted("image", image.clone(), has_hole).await?;
                has_hole.then(|| Picture::Sent(image.clone()))
            }
            (None, _) => None,
        };
        // A masked area is regenerated entirely; 0 selects the default strength.
        let is_entire = mask.is_some() && denoise(job).is_none();
        let strength = self.strength.unwrap_or(if is_entire { 1.0 } else { 0.0 });
        Ok(Given { image: self.image.map(Picture::Sent), mask, strength })
    }
}

/// Takes a `data:` URL, alone or as `{"image_url": …}`, or a list of one. No URL is ever fetched.
fn inline(fields: &mut Fields, name: &str) -> Option<Bytes> {
    let value = match fields.take(name)? {
        Value::Null => return None,
        Value::Array(list) if list.len() > 1 => {
            let message = messages::edit_images_several(name, list.len());
            fields.fault(name, message.to_string(), "value_error");
            return None;
        }
        Value::Array(mut list) => list.pop()?,
        value => value,
    };
    let url = value.get("image_url").unwrap_or(&value).as_str();
    let data = url.filter(|url| url.starts_with("data:")).and_then(|url| url.split_once("base64,"));
    let bytes = data.and_then(|(_, base64)| bytes_of(base64));
    if bytes.is_none() {
        fields.fault(name, messages::data_url_required(name).to_string(), "value_error");
    }
    bytes
}
