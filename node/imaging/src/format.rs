//! Recognises a file's format from its first bytes.

use crate::Error;
use image::ImageFormat;

/// Returns the format if it is supported; otherwise the error names it.
pub(crate) fn detect(bytes: &[u8]) -> Result<ImageFormat, Error> {
    if bytes.is_empty() {
        return Err(Error::Empty);
    }
    let name = match image::guess_format(bytes) {
        Ok(format @ (ImageFormat::Png | ImageFormat::Jpeg | ImageFormat::WebP)) => {
            return Ok(format);
        }
        _ if bytes.get(4..8) == Some(b"ftyp") => container(bytes),
        Ok(ImageFormat::Gif) => Some("GIF"),
        Ok(ImageFormat::Bmp) => Some("BMP"),
        Ok(ImageFormat::Tiff) => Some("TIFF or camera raw"),
        Ok(ImageFormat::Ico) => Some("ICO"),
        Ok(ImageFormat::OpenExr) => Some("OpenEXR"),
        Ok(other) => other.extensions_str().first().copied(),
        Err(_) => SIGNATURES.iter().find(|it| bytes.starts_with(it.0)).map(|it| it.1),
    };
    Err(name.map_or(Error::UnknownFormat(bytes.len()), Error::UnsupportedFormat))
}

/// Formats that `image` does not recognise.
const SIGNATURES: &[(&[u8], &str)] = &[
    (b"\xff\x0a", "JPEG XL"),
    (b"\0\0\0\x0cJXL ", "JPEG XL"),
    (b"\0\0\0\x0cjP  ", "JPEG 2000"),
    (b"8BPS", "PSD"),
    (b"%PDF", "PDF"),
    (b"<svg", "SVG"),
    (b"<?xml", "SVG or other XML"),
];

/// Names an ISO base media file by the brands in its `ftyp` box.
fn container(bytes: &[u8]) -> Option<&'static str> {
    let length = u32::from_be_bytes(*bytes.first_chunk()?) as usize;
    let brands = bytes.get(8..length.min(bytes.len()))?;
    let has =
        |wanted: &[&[u8; 4]]| brands.as_chunks().0.iter().any(|brand| wanted.contains(&brand));
    Some(if has(&[b"avif", b"avis"]) {
        "AVIF"
    } else if has(&[b"heic", b"heix", b"hevc", b"mif1", b"msf1"]) {
        "HEIC (HEIF)"
    } else if has(&[b"crx "]) {
        "camera raw"
    } else {
        "MP4 or QuickTime video"
    })
}
