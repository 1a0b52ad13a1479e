//! Separates a file's pixel data from its metadata.
//!
//! The decoders inflate, copy and sort metadata before any limit applies. They therefore get a file
//! without it, and the little that is needed is read here, in one pass and without building lists.

mod jpeg;
mod lossless;
pub(crate) mod png;
pub(crate) mod webp;

use crate::Error;
use image::ImageFormat;
use std::borrow::Cow;

/// A longer ICC profile is not applied. Those of cameras and displays have up to 2 MB.
pub(crate) const PROFILE_BYTES_MAX: usize = 4 << 20;

/// The parts of a file that affect the decoded image.
pub(crate) struct Parts<'a> {
    /// The file that the decoder reads.
    pub(crate) pixels: Cow<'a, [u8]>,
    /// A TIFF structure; empty if the file has none.
    pub(crate) exif: &'a [u8],
    pub(crate) profile: Profile,
    /// A JPEG lacks its end marker. The decoder would fill the missing part with grey.
    pub(crate) is_truncated: bool,
}

/// A file's ICC profile.
pub(crate) enum Profile {
    Absent,
    /// It is too long, or cannot be decompressed.
    Unusable,
    Present(Vec<u8>),
}

impl Profile {
    fn joined(pieces: &[&[u8]]) -> Profile {
        match pieces.iter().map(|piece| piece.len()).sum::<usize>() {
            0 => Profile::Absent,
            1..=PROFILE_BYTES_MAX => Profile::Present(pieces.concat()),
            _ => Profile::Unusable,
        }
    }
}

/// Splits a file whose format [`crate::format::detect`] has returned.
pub(crate) fn split(file: &[u8], format: ImageFormat) -> Result<Parts<'_>, Error> {
    match format {
        ImageFormat::Png => Ok(png::split(file)),
        ImageFormat::Jpeg => jpeg::split(file),
        _ => Ok(webp::split(file)),
    }
}

/// Returns the first `length` bytes, or all if there are fewer.
fn up_to(bytes: &[u8], length: usize) -> &[u8] {
    &bytes[..length.min(bytes.len())]
}
