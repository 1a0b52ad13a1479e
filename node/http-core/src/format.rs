//! Converts stored PNG images to the format that a client requests.

use super::HttpState;
use super::body::Body;
use super::error::Problem;
use super::fields::Fields;
use super::schema::{Schema, choice, object, range};
use atelier_prompt::embed;
use bytes::Bytes;

/// Quality of a JPEG where the client does not say.
const QUALITY_DEFAULT: u8 = 90;

/// How a picture is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    Png,
    /// Its quality, 1 to 100.
    Jpeg(u8),
    /// Without loss.
    Webp,
}

impl Body for Format {
    fn read(fields: &mut Fields) -> Format {
        Format::read(fields)
    }

    fn schema() -> Schema {
        object([
            ("output_format", choice(&["png", "jpeg", "webp"]).or("png")),
            ("output_compression", range(0, 100).about("The quality of a JPEG")),
        ])
    }
}

impl Format {
    /// The format of a name; none where it is another one.
    pub fn named(name: &str, quality: Option<u8>) -> Option<Format> {
        match name {
            "png" => Some(Format::Png),
            "jpeg" | "jpg" => Some(Format::Jpeg(quality.unwrap_or(QUALITY_DEFAULT))),
            "webp" => Some(Format::Webp),
            _ => None,
        }
    }

    /// Reads `output_format` and `output_compression`, as OpenAI names them.
    pub fn read(fields: &mut Fields) -> Format {
        let quality = fields.small("output_compression");
        let in_range = quality.and_then(|quality| u8::try_from(quality).ok());
        let in_range = in_range.filter(|quality| *quality <= 100).map(|quality| quality.max(1));
        if let Some(got) = quality.filter(|_| in_range.is_none()) {
            let message = format!("output_compression {got}: expected 0 to 100");
            fields.fault("output_compression", message, "value_error");
        }
        let Some(name) = fields.text("output_format") else { return Format::Png };
        Format::named(&name, in_range).unwrap_or_else(|| {
            let message = format!("output_format: expected one of png, webp, jpeg, got {name:?}");
            fields.fault("output_format", message, "value_error");
            Format::Png
        })
    }

    pub fn name(self) -> &'static str {
        match self {
            Format::Png => "png",
            Format::Jpeg(_) => "jpeg",
            Format::Webp => "webp",
        }
    }

    pub fn media_type(self) -> &'static str {
        match self {
            Format::Png => "image/png",
            Format::Jpeg(_) => "image/jpeg",
            Format::Webp => "image/webp",
        }
    }

    /// What distinguishes its bytes from those of other formats.
    pub fn label(self) -> String {
        match self {
            Format::Jpeg(quality) => format!("jpeg-{quality}"),
            other => other.name().to_owned(),
        }
    }

    /// What stands behind the question mark where a picture is asked for in this format.
    pub fn query(self) -> String {
        match self {
            Format::Png => String::new(),
            Format::Jpeg(quality) => format!("?format=jpeg&quality={quality}"),
            Format::Webp => "?format=webp".to_owned(),
        }
    }

    /// Makes the bytes of a kept picture, with a text that says how to draw it again where there is one.
    ///
    /// # Errors
    /// Where too many pictures are read at a time, and for what is no PNG.
    pub async fn of(
        self,
        http: &HttpState,
        png: Bytes,
        text: Option<&str>,
    ) -> Result<Bytes, Problem> {
        if self == Format::Png {
            return Ok(text.map_or_else(|| png.clone(), |text| embed::in_png(&png, text)));
        }
        let exif = text.filter(|text| !text.is_empty()).map(embed::as_exif);
        let written = http.gateway.requests.rewritten(move || {
            let picture = atelier_imaging::flatten(&atelier_imaging::decode_whole(&png)?);
            let converted = match self {
                Format::Jpeg(quality) => atelier_imaging::to_jpeg(&picture, quality, exif),
                Format::Png | Format::Webp => atelier_imaging::to_webp(&picture, exif),
            };
            Ok(atelier_imaging::label::carry(&png, converted))
        });
        Ok(written.await?)
    }
}
