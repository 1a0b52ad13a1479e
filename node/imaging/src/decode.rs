//! Decodes a file under limits on pixels and memory.

use crate::container::{self, Profile};
use crate::{Error, color, format};
use image::metadata::Orientation;
use image::{DynamicImage, ImageDecoder, ImageFormat, ImageReader, Limits, RgbaImage};
use std::io::Cursor;
use std::sync::{Mutex, PoisonError};

/// An image with a shorter side is refused.
pub const INPUT_SIDE_MIN: u32 = 16;
/// An image with a longer side is refused.
pub const INPUT_SIDE_MAX: u32 = 16_384;
/// An image with more pixels is refused. Sensors sold as 50 megapixels have up to 50.4 million.
pub const INPUT_PIXELS_MAX: u64 = 51_000_000;
/// An image with a longer side is scaled down.
const DECODED_SIDE_MAX: u32 = 4096;
/// The most pixels that [`decode_whole`] keeps. A camera of 24 megapixels has up to 25.
pub const WHOLE_PIXELS_MAX: u64 = 26_000_000;
/// An image whose samples take more bytes is refused: 8-bit RGBA fits at every size.
const SAMPLE_BYTES_MAX: u64 = INPUT_PIXELS_MAX * 4;

/// Held while an image that needs scaling down is in memory, so that a process has one at a time.
static LARGE_IMAGE: Mutex<()> = Mutex::new(());

/// Decodes a PNG, JPEG or WebP to upright 8-bit sRGB, with its alpha channel if it has one.
///
/// An image with a side above 4,096 pixels is divided by the smallest integer that makes it fit.
///
/// # Errors
/// For another format, a damaged file, or a size out of range. The size is read from the header,
/// before any pixel is decoded.
pub fn decode(bytes: &[u8]) -> Result<DynamicImage, Error> {
    decode_checked(bytes).map(|decoded| decoded.image)
}

/// As [`decode`], but keeps the size of an image of up to [`WHOLE_PIXELS_MAX`].
///
/// # Errors
/// As [`decode`].
pub fn decode_whole(bytes: &[u8]) -> Result<DynamicImage, Error> {
    decode_keeping(bytes, WHOLE_PIXELS_MAX).map(|decoded| decoded.image)
}

/// Decodes files at their full size, without orientation and colour profile, and passes them to
/// `convert`. A process converts large ones one call at a time.
///
/// # Errors
/// As [`decode`], but no side is too short.
pub fn with_stored_pixels<const N: usize, T>(
    files: [&[u8]; N],
    convert: impl FnOnce([RgbaImage; N]) -> T,
) -> Result<T, Error> {
    let (mut alone, mut images) = (None, Vec::new());
    for bytes in files {
        let format = format::detect(bytes)?;
        let parts = container::split(bytes, format)?;
        let decoder = checked_decoder(bytes, &parts, format, 1)?;

        let (width, height) = decoder.dimensions();
        if width.max(height) > DECODED_SIDE_MAX && alone.is_none() {
            alone = Some(LARGE_IMAGE.lock().unwrap_or_else(PoisonError::into_inner));
        }
        images.push(DynamicImage::from_decoder(decoder).map_err(Error::corrupt)?.into_rgba8());
    }
    Ok(convert(images.try_into().expect("each file has an image")))
}

pub(crate) struct Decoded {
    pub(crate) image: DynamicImage,
    /// The file has an ICC profile that could not be applied.
    pub(crate) is_profile_ignored: bool,
    /// The file has more pixels than `image`.
    pub(crate) is_scaled_down: bool,
}

pub(crate) fn decode_checked(bytes: &[u8]) -> Result<Decoded, Error> {
    decode_keeping(bytes, 0)
}

/// An image of up to `whole_pixels_max` is not scaled down, whatever its sides.
pub(crate) fn decode_keeping(bytes: &[u8], whole_pixels_max: u64) -> Result<Decoded, Error> {
    let format = format::detect(bytes)?;
    let parts = container::split(bytes, format)?;
    let decoder = checked_decoder(bytes, &parts, format, INPUT_SIDE_MIN)?;
    let (width, height) = decoder.dimensions();

    let divisor = width.max(height).div_ceil(DECODED_SIDE_MAX);
    let _alone = (divisor > 1).then(|| LARGE_IMAGE.lock().unwrap_or_else(PoisonError::into_inner));
    let is_whole = u64::from(width) * u64::from(height) <= whole_pixels_max;
    let divisor = if is_whole { 1 } else { divisor };
    let mut image = DynamicImage::from_decoder(decoder).map_err(Error::corrupt)?;
    if divisor > 1 {
        image = divided(&image, divisor);
    }
    image = match image.color().has_alpha() {
        true => image.into_rgba8().into(),
        false => image.into_rgb8().into(),
    };
    let orientation = Orientation::from_exif_chunk(parts.exif);
    image.apply_orientation(orientation.unwrap_or(Orientation::NoTransforms));
    let is_profile_ignored = match parts.profile {
        Profile::Absent => false,
        Profile::Unusable => true,
        Profile::Present(icc) => color::to_srgb(&mut image, icc).is_none(),
    };
    Ok(Decoded { image, is_profile_ignored, is_scaled_down: divisor > 1 })
}

/// Reads a file's header, and refuses what would take too much memory.
fn checked_decoder<'a>(
    bytes: &[u8],
    parts: &'a container::Parts<'_>,
    format: ImageFormat,
    side_min: u32,
) -> Result<impl ImageDecoder + use<'a>, Error> {
    let mut limits = Limits::default();
    limits.max_alloc = Some(SAMPLE_BYTES_MAX);
    let mut reader = ImageReader::with_format(Cursor::new(&*parts.pixels), format);
    reader.limits(limits);
    let decoder = reader.into_decoder().map_err(Error::corrupt)?;

    let (width, height) = decoder.dimensions();
    if u64::from(width) * u64::from(height) > INPUT_PIXELS_MAX
        || decoder.total_bytes() > SAMPLE_BYTES_MAX
    {
        return Err(Error::TooManyPixels(width, height));
    }
    if width.min(height) < side_min || width.max(height) > INPUT_SIDE_MAX {
        return Err(Error::SideOutOfRange(width, height));
    }
    if parts.is_truncated {
        return Err(Error::corrupt("unexpected end of file"));
    }
    if format == ImageFormat::WebP {
        container::webp::check_frame(bytes, (width, height))?;
    }
    Ok(decoder)
}

/// Averages blocks of pixels. Unlike a Lanczos filter, this needs no floating-point copy.
pub(crate) fn divided(image: &DynamicImage, divisor: u32) -> DynamicImage {
    let side = |side: u32| (side / divisor).max(INPUT_SIDE_MIN);
    image.thumbnail_exact(side(image.width()), side(image.height()))
}
