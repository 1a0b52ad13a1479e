//! Decodes the input image of a request.

use crate::decode::decode_checked;
use crate::{Error, flatten};
use image::{ImageReader, RgbImage};
use std::io::Cursor;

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
        let decoded = decode_checked(bytes)?;
        let image = flatten(&decoded.image);
        let reader = ImageReader::new(Cursor::new(bytes)).with_guessed_format().ok();
        let own = reader.and_then(|reader| reader.into_dimensions().ok());
        let is_scaled_down =
            own.is_some_and(|own| own.0.max(own.1) > image.width().max(image.height()));
        Ok(Input { image, is_profile_ignored: decoded.is_profile_ignored, is_scaled_down })
    }
}
