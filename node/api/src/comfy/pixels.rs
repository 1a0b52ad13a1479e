//! The conversions of images that ComfyUI's mask editor asks for.

use super::Comfy;
use crate::input_images::Unreadable;
use crate::messages::errors;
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
        let convert = move || {
            let mut image = decode(&image)?;
            if channel == Channel::Rgb {
                return Ok(to_png(&DynamicImage::from(image).into_rgb8().into()));
            }
            image.pixels_mut().for_each(|pixel| pixel.0[..3].fill(0));
            Ok(to_png(&image.into()))
        };
        self.requests.rewritten(convert).await
    }

    /// Returns an image with the transparency of a mask, as a PNG.
    ///
    /// # Errors
    /// As [`Comfy::image_channel`]; INVALID_ARGUMENT if their sizes differ.
    pub async fn masked_image(&self, image: Bytes, mask: Bytes) -> Result<Bytes, Status> {
        let convert = move || {
            let (mut image, mask) = (decode(&image)?, decode(&mask)?);
            if image.dimensions() != mask.dimensions() {
                let size = |it: &RgbaImage| format!("{}x{}", it.width(), it.height());
                let text = crate::messages::comfy::mask_of_other_size(size(&mask), size(&image));
                return Err(Unreadable(text));
            }
            image.pixels_mut().zip(mask.pixels()).for_each(|(pixel, mask)| pixel[3] = mask[3]);
            Ok(to_png(&image.into()))
        };
        self.requests.rewritten(convert).await
    }
}

/// Applies neither an orientation nor a colour profile, since ComfyUI does not.
fn decode(image: &[u8]) -> Result<RgbaImage, Unreadable> {
    // It refuses an image of too many pixels.
    atelier_imaging::header(image)?;
    let decoded = image::load_from_memory(image);
    Ok(decoded.map_err(|error| Unreadable(errors::image_corrupt(error)))?.into_rgba8())
}

fn to_png(image: &DynamicImage) -> Bytes {
    let mut png = Cursor::new(Vec::new());
    image.write_to(&mut png, ImageFormat::Png).expect("memory takes any image of 8 bits");
    png.into_inner().into()
}
