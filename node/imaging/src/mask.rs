//! The meaning of a mask: which pixels are regenerated.

use crate::Error;
use image::{DynamicImage, GenericImageView, GrayImage, Luma};

/// Mask values from here up are regenerated.
const SELECTED_MIN: u8 = 128;

/// Reads an image as a mask in which light pixels are regenerated.
///
/// - On a transparent layer the paint is selected, whatever its colour or opacity.
/// - In an opaque image the light pixels are selected. On a dark background that includes strokes
///   of any bright colour. Grey levels are kept.
pub fn mask(image: &DynamicImage) -> GrayImage {
    let (width, height) = image.dimensions();
    let alphas = || image.pixels().map(|(_, _, pixel)| pixel[3]);
    if image.color().has_alpha() && alphas().any(|alpha| alpha < SELECTED_MIN) {
        // Relative to the strongest stroke, so that a translucent brush counts.
        let painted_min = alphas().max().unwrap_or(0).div_ceil(2).max(1);
        let is_painted = |x, y| image.get_pixel(x, y)[3] >= painted_min;
        return GrayImage::from_fn(width, height, |x, y| Luma([255 * u8::from(is_painted(x, y))]));
    }
    let colors = image.to_rgb8();
    let brightest = |[red, green, blue]: [u8; 3]| red.max(green).max(blue);
    let has_dark = colors.pixels().any(|pixel| brightest(pixel.0) < SELECTED_MIN);
    GrayImage::from_fn(width, height, |x, y| {
        let color = colors.get_pixel(x, y).0;
        let mean = color.map(u16::from).iter().sum::<u16>() / 3;
        Luma([if has_dark { brightest(color) } else { mean as u8 }])
    })
}

/// Reads an image as OpenAI's kind of mask, in which the transparent area is regenerated.
///
/// # Errors
/// [`Error::NoTransparency`] if that would select nothing.
pub fn mask_of_transparency(image: &DynamicImage) -> Result<GrayImage, Error> {
    let is_hole = |x, y| image.get_pixel(x, y)[3] < SELECTED_MIN;
    let (width, height) = image.dimensions();
    let mask = GrayImage::from_fn(width, height, |x, y| Luma([255 * u8::from(is_hole(x, y))]));
    if selects_nothing(&mask) { Err(Error::NoTransparency) } else { Ok(mask) }
}

/// Returns whether no pixel of a mask would be regenerated.
pub fn selects_nothing(mask: &GrayImage) -> bool {
    mask.iter().all(|value| *value < SELECTED_MIN)
}
