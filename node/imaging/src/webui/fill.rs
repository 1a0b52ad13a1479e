//! Fills a masked area with the colours around it, by push-pull interpolation.

use super::SELECTED_MIN;
use image::imageops::{self, FilterType};
use image::{DynamicImage, GrayImage, RgbImage, Rgba, Rgba32FImage};

/// Side of the pixel blocks that the finest level averages. The fill has no finer detail.
const BLOCK: u32 = 4;

/// Replaces the selected pixels. The result does not depend on their old values.
pub(super) fn from_surroundings(image: &mut RgbImage, mask: &GrayImage) {
    let (width, height) = image.dimensions();
    // Colours are premultiplied by the share of unselected pixels.
    let mut known = Rgba32FImage::new(width.div_ceil(BLOCK), height.div_ceil(BLOCK));
    for ((x, y, pixel), weight) in image.enumerate_pixels().zip(mask.iter()) {
        if *weight < SELECTED_MIN {
            let ([red, green, blue], block) = (pixel.0, known.get_pixel_mut(x / BLOCK, y / BLOCK));
            for (sum, value) in block.0.iter_mut().zip([red, green, blue, 255]) {
                *sum += f32::from(value) / (255 * BLOCK * BLOCK) as f32;
            }
        }
    }
    let colours = DynamicImage::from(completed(known)).into_rgb8();
    let colours = imageops::resize(&colours, width, height, FilterType::Triangle);
    for ((pixel, colour), weight) in image.pixels_mut().zip(colours.pixels()).zip(mask.iter()) {
        if *weight >= SELECTED_MIN {
            *pixel = *colour;
        }
    }
}

/// Makes a level opaque by laying it over its own completed half-size copy.
fn completed(mut level: Rgba32FImage) -> Rgba32FImage {
    let (width, height) = level.dimensions();
    if (width, height) == (1, 1) {
        let sum = level.get_pixel(0, 0).0;
        let mean = if sum[3] > 0.0 { sum.map(|it| it / sum[3]) } else { [0.5, 0.5, 0.5, 1.0] };
        return Rgba32FImage::from_pixel(1, 1, Rgba(mean));
    }
    let half = (width.div_ceil(2), height.div_ceil(2));
    let coarse = completed(imageops::resize(&level, half.0, half.1, FilterType::Triangle));
    let coarse = imageops::resize(&coarse, width, height, FilterType::Triangle);
    for (pixel, below) in level.pixels_mut().zip(coarse.pixels()) {
        let missing = 1.0 - pixel.0[3];
        pixel.0.iter_mut().zip(below.0).for_each(|(value, below)| *value += missing * below);
    }
    level
}
