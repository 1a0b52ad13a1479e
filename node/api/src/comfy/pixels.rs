//! The conversions of images that ComfyUI's mask editor asks for.
//!
//! Like ComfyUI, they apply neither an orientation nor a colour profile.

use super::Comfy;
use crate::input_images::Unreadable;
use atelier_artifacts::ARTIFACT_BYTES_MAX;
use atelier_imaging::with_stored_pixels;
use bytes::Bytes;
use image::{DynamicImage, ImageFormat, RgbaImage};
use std::io::Cursor;
use tonic::Status;

/// A part of an image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Channel {
    /// Its colours, without transparency.
    Rgb,
    /// Its transparency, on black.
    Alpha,
}

impl Comfy {
    /// Returns a part of an image as a PNG.
    ///
    /// # Errors
    /// As [`Requests::rewritten`](crate::services::Requests::rewritten).
    pub async fn image_channel(&self, image: Bytes, channel: Channel) -> Result<Bytes, Status> {
        let convert = move |[mut image]: [RgbaImage; 1]| {
            if channel == Channel::Rgb {
                let colors = DynamicImage::from(image).into_rgb8();
                return to_png(&colors.into());
            }
            image.pixels_mut().for_each(|pixel| pixel.0[..3].fill(0));
            to_png(&image.into())
        };
        self.requests.rewritten(move || Ok(with_stored_pixels([&image], convert)?)).await
    }

    /// Returns an image with the transparency of a mask, as a PNG.
    ///
    /// # Errors
    /// As [`Comfy::image_channel`]; INVALID_ARGUMENT if their sizes differ.
    pub async fn masked_image(&self, image: Bytes, mask: Bytes) -> Result<Bytes, Status> {
        let convert = |[mut image, mask]: [RgbaImage; 2]| {
            if image.dimensions() != mask.dimensions() {
                let size = |it: &RgbaImage| format!("{}x{}", it.width(), it.height());
                let text = crate::messages::comfy::mask_of_other_size(size(&mask), size(&image));
                return Err(Unreadable(text));
            }
            image.pixels_mut().zip(mask.pixels()).for_each(|(pixel, mask)| pixel[3] = mask[3]);

            let png = to_png(&image.into());
            if png.len() > ARTIFACT_BYTES_MAX {
                return Err(Unreadable(crate::messages::comfy::masked_too_large(
                    ARTIFACT_BYTES_MAX,
                )));
            }
            Ok(png)
        };
        self.requests.rewritten(move || with_stored_pixels([&image, &mask], convert)?).await
    }
}

fn to_png(image: &DynamicImage) -> Bytes {
    let mut png = Cursor::new(Vec::new());
    image.write_to(&mut png, ImageFormat::Png).expect("memory takes any image of 8 bits");
    png.into_inner().into()
}
