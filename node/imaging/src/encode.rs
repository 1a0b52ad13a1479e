//! Encodes images. The same pixels always give the same bytes.

use bytes::Bytes;
use image::buffer::ConvertBuffer;
use image::codecs::jpeg::JpegEncoder;
use image::codecs::png::{CompressionType, FilterType, PngEncoder};
use image::codecs::webp::WebPEncoder;
use image::{ExtendedColorType, GrayImage, ImageEncoder, RgbImage};

/// Encodes an 8-bit RGB PNG without metadata, the only kind that engines read.
pub fn to_png(image: &RgbImage) -> Bytes {
    let mut bytes = Vec::new();
    let png = PngEncoder::new_with_quality(&mut bytes, CompressionType::Fast, FilterType::Paeth);
    write(png, image, None);
    bytes.into()
}

/// Encodes a mask as [`to_png`] does an image.
pub fn mask_to_png(mask: &GrayImage) -> Bytes {
    to_png(&mask.convert())
}

/// Encodes a JPEG with a quality from 1 to 100.
pub fn to_jpeg(image: &RgbImage, quality: u8, exif: Option<Vec<u8>>) -> Bytes {
    let mut bytes = Vec::new();
    write(JpegEncoder::new_with_quality(&mut bytes, quality), image, exif);
    bytes.into()
}

/// Encodes a lossless WebP.
pub fn to_webp(image: &RgbImage, exif: Option<Vec<u8>>) -> Bytes {
    let mut bytes = Vec::new();
    write(WebPEncoder::new_lossless(&mut bytes), image, exif);
    bytes.into()
}

fn write(mut encoder: impl ImageEncoder, image: &RgbImage, exif: Option<Vec<u8>>) {
    if let Some(exif) = exif {
        encoder.set_exif_metadata(exif).expect("JPEG and WebP support EXIF");
    }
    let (width, height) = image.dimensions();
    let written = encoder.write_image(image.as_raw(), width, height, ExtendedColorType::Rgb8);
    written.expect("writing to memory cannot fail, and every format takes sides of 14 bits");
}
