//! Decodes the input image of a request.

use crate::decode::{Decoded, decode_checked};
use crate::{Error, flatten};
use image::RgbImage;

/// An input image, and what was lost in decoding it.
pub struct Input {
    /// Upright, in sRGB, with transparency on white.
    pub image: RgbImage,
    /// The file has an ICC profile that could not be applied.
    pub is_profile_ignored: bool,
    /// The file has more pixels than `image`.
    pub is_scaled_down: bool,
}

impl Input {
    /// Decodes a file.
    ///
    /// # Errors
    /// As [`crate::decode`].
    pub fn read(bytes: &[u8]) -> Result<Input, Error> {
        let Decoded { image, is_profile_ignored, is_scaled_down } = decode_checked(bytes)?;
        Ok(Input { image: flatten(&image), is_profile_ignored, is_scaled_down })
    }
}
