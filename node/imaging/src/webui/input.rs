//! Decodes the input image of a request.

use crate::decode::{Decoded, WHOLE_PIXELS_MAX, decode_keeping};
use crate::{Error, flatten, loses_transparency};
use image::{GrayImage, RgbImage};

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
        Ok(Input::read_with_mask(bytes, None, false)?.0)
    }

    /// As [`Input::read`], or with `is_whole` as [`crate::decode_whole`]. Also returns whether
    /// transparency outside the mask was lost.
    ///
    /// # Errors
    /// As [`crate::decode`].
    pub fn read_with_mask(
        bytes: &[u8],
        mask: Option<&GrayImage>,
        is_whole: bool,
    ) -> Result<(Input, bool), Error> {
        let Decoded { image, is_profile_ignored, is_scaled_down } =
            decode_keeping(bytes, if is_whole { WHOLE_PIXELS_MAX } else { 0 })?;
        let input = Input { image: flatten(&image), is_profile_ignored, is_scaled_down };
        Ok((input, loses_transparency(&image, mask)))
    }
}
