//! Reads input images from request bodies, by digest or in base64.

use super::HttpState;
use super::body::{Body, Field};
use super::error::{Fault, Problem};
use super::fields::Fields;
use super::request::HttpRequest;
use super::schema::{Schema, object, parameter, string};
use atelier_engine::text_to_image::check_strength;
use atelier_prompt::options::editing::keeps_size;
use atelier_proto::client::v1 as wire;
use atelier_state::Digest;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_PAD_INDIFFERENT as BASE64;
use bytes::Bytes;

/// One picture.
pub enum Picture {
    /// One that was sent before.
    Kept(String),
    /// As it was sent.
    Sent(Bytes),
}

/// What a call gives to begin from.
#[derive(Default)]
pub struct Given {
    pub image: Option<Picture>,
    /// As [`atelier_imaging::Mask::read`] reads it.
    pub mask: Option<Picture>,
    /// 0: the default.
    pub strength: f64,
}

impl Given {
    /// Reads `image`, `mask` and `strength`.
    pub fn read(fields: &mut Fields) -> Given {
        let image = picture(fields, "image");
        let mask = picture(fields, "mask");
        let strength = fields.float("strength");
        if image.is_none() && (mask.is_some() || strength.is_some()) {
            let message =
                "image: expected an input image with mask or strength; add one, or remove them"
                    .to_owned();
            fields.fault("image", message, "missing");
        }
        // 0 leaves it to the default on the wire, and here it is a number that somebody wrote.
        if let Some(Err(error)) = strength.map(check_strength) {
            fields.out_of_range("strength", error);
        }
        Given { image, mask, strength: strength.unwrap_or(0.0) }
    }
}

impl Body for Given {
    fn read(fields: &mut Fields) -> Given {
        Given::read(fields)
    }

    fn schema() -> Schema {
        let image = "The input image for img2img: its digest, or PNG, JPEG or WebP in base64";
        let mask = "Like image. Light areas are repainted; with transparency, opaque areas are";
        object([
            ("image", string().about(image)),
            ("mask", string().about(mask)),
            ("strength", parameter("strength")),
        ])
    }
}

impl Field for Picture {
    fn read(fields: &mut Fields, name: &str) -> Option<Picture> {
        picture(fields, name)
    }

    fn schema() -> Schema {
        string().about("An image's digest, or PNG, JPEG or WebP in base64")
    }
}

/// Reads a picture: a digest, or base64, with the head of a `data:` address or without. The field is taken out, since it
/// is long.
pub fn picture(fields: &mut Fields, name: &str) -> Option<Picture> {
    let text = fields.take_text(name).filter(|text| !text.is_empty())?;
    if text.parse::<Digest>().is_ok() {
        return Some(Picture::Kept(text));
    }
    let sent = in_base64(&text);
    if sent.is_none() {
        let message =
            format!("{name}: expected an image in base64, or its digest, got something else");
        fields.fault(name, message, "value_error");
    }
    sent
}

/// A picture in base64; none where it is none.
pub fn in_base64(text: &str) -> Option<Picture> {
    let base64 = text.split_once("base64,").map_or(text, |(_, base64)| base64);
    Some(Picture::Sent(bytes_of(base64)?))
}

/// Decodes base64, with or without padding and line breaks; `None` if it is invalid or empty.
pub fn bytes_of(base64: &str) -> Option<Bytes> {
    let bytes = match base64.contains(|c: char| c.is_ascii_whitespace()) {
        true => BASE64.decode(base64.split_ascii_whitespace().collect::<String>()),
        false => BASE64.decode(base64),
    };
    bytes.ok().filter(|bytes| !bytes.is_empty()).map(Bytes::from)
}

/// A fault of a field, where a picture is at fault.
fn of_field(name: &str, status: tonic::Status) -> Problem {
    match status.code() {
        tonic::Code::InvalidArgument => refused(name, status.message()),
        _ => status.into(),
    }
}

fn refused(name: &str, message: &str) -> Problem {
    let (field, message) = (name.to_owned(), format!("{name}: {message}"));
    Problem::invalid(vec![Fault { field, message, kind: "value_error" }])
}

impl HttpState {
    /// Keeps the pictures of a call and names them; `field` is what the dialect calls the one to begin from. Its body is
    /// of no use afterwards, so what it took is given back.
    ///
    /// # Errors
    /// For what is no picture, and where it cannot be kept.
    pub async fn source(
        &self,
        call: &mut HttpRequest,
        field: &str,
        given: Given,
    ) -> Result<Option<wire::Source>, Problem> {
        self.source_of(call, field, given, &wire::TextToImage::default()).await
    }

    /// As [`HttpState::source`], but the images keep their size if the options of `job` need that.
    ///
    /// # Errors
    /// As [`HttpState::source`].
    pub async fn source_of(
        &self,
        call: &mut HttpRequest,
        field: &str,
        given: Given,
        job: &wire::TextToImage,
    ) -> Result<Option<wire::Source>, Problem> {
        let is_whole = keeps_size(job) || given.mask.is_some() && (job.width, job.height) == (0, 0);
        let Some(image) = given.image else {
            call.taken = None;
            return Ok(None);
        };
        let image = self.kept(call, field, image, is_whole).await?;
        let mask = match given.mask {
            Some(mask) => self.kept(call, "mask", mask, is_whole).await?,
            None => String::new(),
        };
        call.taken = None;
        Ok(Some(wire::Source { image, strength: given.strength, mask }))
    }

    /// Stores a request's control image, if it has one, and names it in `image`.
    ///
    /// # Errors
    /// As [`HttpState::source`].
    pub async fn attach_control_image(
        &self,
        call: &HttpRequest,
        given: Option<Picture>,
        image: &mut wire::TextToImage,
    ) -> Result<(), Problem> {
        if let Some(given) = given {
            let digest = self.kept(call, "control_image", given, false).await?;
            image.control.get_or_insert_default().image = digest;
        }
        Ok(())
    }

    async fn kept(
        &self,
        call: &HttpRequest,
        name: &str,
        picture: Picture,
        is_whole: bool,
    ) -> Result<String, Problem> {
        let sent = match picture {
            Picture::Kept(digest) => return Ok(digest),
            Picture::Sent(bytes) => bytes,
        };
        let kept = match is_whole {
            true => self.gateway.inputs.store_whole_image(&call.context(), sent).await,
            false => self.gateway.inputs.store_image(&call.context(), sent).await,
        };
        kept.map(|(artifact, _)| artifact.digest).map_err(|status| of_field(name, status))
    }

    /// Converts the file of a field on a blocking thread.
    ///
    /// # Errors
    /// For an unreadable file, and when the node is busy with other images.
    pub async fn converted<T: Send + 'static>(
        &self,
        name: &str,
        file: Bytes,
        convert: impl FnOnce(&[u8]) -> Result<T, atelier_imaging::Error> + Send + 'static,
    ) -> Result<T, Problem> {
        let done = self.gateway.requests.beside(move || Ok(convert(&file)?)).await;
        done.map_err(|status| of_field(name, status))
    }
}
