//! The form in which an uploaded image is stored.
//!
//! An upload may later serve as an input image or as a mask, so it keeps its transparency.

use crate::Error;
use crate::decode::{decode_checked, divided};
use bytes::Bytes;
use image::DynamicImage;
use png::{BitDepth, ColorType, DeflateCompression, Filter};
use std::io::Cursor;

/// The keyword of a text chunk that marks an upload whose ICC profile could not be applied.
const PROFILE_IGNORED: &str = "atelier:profile-ignored";
/// The keyword of a text chunk that names the tenant who uploaded the image.
const TENANT: &str = "atelier:tenant";
/// No job uses an image with a longer side as it is stored.
const JOB_SIDE_MAX: u32 = 2_048;
/// A PNG that would grow by more than this factor is compressed again, more thoroughly.
const GROWTH_MAX: usize = 8;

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
    let encoded = |image: &DynamicImage, compression| {
        encode(image, compression, decoded.is_profile_ignored, tenant).map_err(Error::corrupt)
    };
    let png = encoded(&image, DeflateCompression::FdeflateUltraFast)?;
    if png.len() > bytes_max {
        return encoded(&divided(&image, 2), DeflateCompression::FdeflateUltraFast);
    }
    // The fast encoder finds only runs of zeros, not repeated patterns. A smaller image keeps its
    // encoding, because a job names its digest, and a retry must get the same one on every version.
    let has_grown = bytes.starts_with(b"\x89PNG") && png.len() / GROWTH_MAX > bytes.len();
    if !has_grown || image.width().max(image.height()) <= JOB_SIDE_MAX {
        return Ok(png);
    }
    let thorough = encoded(&image, DeflateCompression::Level(2))?;
    Ok(if thorough.len() < png.len() { thorough } else { png })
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
    compression: DeflateCompression,
    is_profile_ignored: bool,
    tenant: Option<&str>,
) -> Result<Bytes, png::EncodingError> {
    let mut bytes = Vec::new();
    let mut encoder = png::Encoder::new(&mut bytes, image.width(), image.height());
    encoder.set_color(if image.color().has_alpha() { ColorType::Rgba } else { ColorType::Rgb });
    encoder.set_deflate_compression(compression);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_repetitive_png_stays_small() {
        let noise = |x: u32, y: u32| ((x % 64 + 64 * (y % 2)).pow(3) * 31 % 251) as u8;
        let image = image::RgbImage::from_fn(4_096, 64, |x, y| image::Rgb([noise(x, y); 3]));
        let sent = encode(&image.clone().into(), DeflateCompression::Level(9), false, None);
        let stored = normalize(&sent.expect("a PNG"), usize::MAX, None).expect("an image");
        assert!(stored.len() < image.len() / 10, "{} bytes", stored.len());
        assert!(crate::decode(&stored).expect("an image").to_rgb8() == image);
    }
}
