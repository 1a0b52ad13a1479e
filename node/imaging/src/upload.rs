//! The form in which an uploaded image is stored.
//!
//! An upload may later serve as an input image or as a mask, so it keeps its transparency.

use crate::Error;
use crate::decode::{decode_checked, divided};
use bytes::Bytes;
use image::DynamicImage;
use png::{BitDepth, ColorType, Compression, Filter};
use std::io::Cursor;

/// The keyword of a text chunk that marks an upload whose ICC profile could not be applied.
const PROFILE_IGNORED: &str = "atelier:profile-ignored";
/// The keyword of a text chunk that names the tenant who uploaded the image.
const TENANT: &str = "atelier:tenant";

/// What the header of a stored PNG says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// Width and height.
    pub size: (u32, u32),
    /// Whether it is 8-bit RGB without transparency, which an engine can read.
    pub is_rgb: bool,
    /// Whether the uploaded file had an ICC profile that could not be applied.
    pub is_profile_ignored: bool,
}

/// Converts a file to an upright sRGB PNG without the file's metadata.
///
/// The image is halved if its PNG would be longer than `bytes_max`. A `tenant` is recorded in the
/// PNG, where [`tenant_of`] reads it.
///
/// # Errors
/// As [`crate::decode`].
pub fn normalize(bytes: &[u8], bytes_max: usize, tenant: Option<&str>) -> Result<Bytes, Error> {
    let decoded = decode_checked(bytes)?;
    let image = match decoded.image {
        DynamicImage::ImageRgba8(image) if image.pixels().all(|pixel| pixel[3] == 255) => {
            DynamicImage::from(image).into_rgb8().into()
        }
        image => image,
    };
    let encoded = |image| encode(image, decoded.is_profile_ignored, tenant).map_err(Error::corrupt);
    let png = encoded(&image)?;
    if png.len() <= bytes_max { Ok(png) } else { encoded(&divided(&image, 2)) }
}

/// Reads the header of a stored PNG.
///
/// # Errors
/// [`Error::Corrupt`] if it is not a PNG.
pub fn header(png: &[u8]) -> Result<Header, Error> {
    let reader = png::Decoder::new(Cursor::new(png)).read_info().map_err(Error::corrupt)?;
    let info = reader.info();
    let mut texts = info.uncompressed_latin1_text.iter();
    Ok(Header {
        size: info.size(),
        is_rgb: (info.color_type, info.bit_depth) == (ColorType::Rgb, BitDepth::Eight),
        is_profile_ignored: texts.any(|text| text.keyword == PROFILE_IGNORED),
    })
}

/// Returns the tenant that a stored PNG names. Only [`normalize`] writes one.
pub fn tenant_of(png: &[u8]) -> Option<String> {
    let reader = png::Decoder::new(Cursor::new(png)).read_info().ok()?;
    reader.info().utf8_text.iter().find(|text| text.keyword == TENANT)?.get_text().ok()
}

fn encode(
    image: &DynamicImage,
    is_profile_ignored: bool,
    tenant: Option<&str>,
) -> Result<Bytes, png::EncodingError> {
    let mut bytes = Vec::new();
    let mut encoder = png::Encoder::new(&mut bytes, image.width(), image.height());
    encoder.set_color(if image.color().has_alpha() { ColorType::Rgba } else { ColorType::Rgb });
    encoder.set_compression(Compression::Fast);
    encoder.set_filter(Filter::Paeth);
    if is_profile_ignored {
        encoder.add_text_chunk(PROFILE_IGNORED.to_owned(), String::new())?;
    }
    if let Some(tenant) = tenant {
        encoder.add_itxt_chunk(TENANT.to_owned(), tenant.to_owned())?;
    }
    let mut writer = encoder.write_header()?;
    writer.write_image_data(image.as_bytes())?;
    writer.finish()?;
    Ok(bytes.into())
}
