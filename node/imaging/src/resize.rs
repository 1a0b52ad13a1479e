//! Fits an image to another size without stretching it.

use image::imageops::{self, FilterType};
use image::{DynamicImage, GrayImage, Luma, RgbImage};

/// The centred part of an image that has the aspect ratio of a target size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Crop {
    from: (u32, u32),
    width: u32,
    height: u32,
}

impl Crop {
    /// Returns the largest such part. Sizes are width and height, and not zero.
    pub fn new(from: (u32, u32), to: (u32, u32)) -> Crop {
        let side = |other: u32, along: u32, across: u32| {
            (f64::from(other) * f64::from(along) / f64::from(across)).round() as u32
        };
        let width = side(from.1, to.0, to.1).clamp(1, from.0);
        let height = side(from.0, to.1, to.0).clamp(1, from.1);
        Crop { from, width, height }
    }

    /// Returns the share of the image that is cut off, from 0 to 1.
    pub fn lost(&self) -> f64 {
        let area = |width: u32, height: u32| f64::from(width) * f64::from(height);
        1.0 - area(self.width, self.height) / area(self.from.0, self.from.1)
    }

    fn corner(&self) -> (u32, u32) {
        ((self.from.0 - self.width) / 2, (self.from.1 - self.height) / 2)
    }
}

/// Crops an image at its centre to the aspect ratio of `size`, then scales it to `size`.
pub fn cover(image: &RgbImage, size: (u32, u32)) -> RgbImage {
    let crop = Crop::new(image.dimensions(), size);
    let (x, y) = crop.corner();
    let part = imageops::crop_imm(image, x, y, crop.width, crop.height).to_image();
    imageops::resize(&part, size.0, size.1, FilterType::Lanczos3)
}

/// Scales an image down until no side exceeds `side_max`. A smaller image stays as it is.
pub fn thumbnail(image: RgbImage, side_max: u32) -> RgbImage {
    if image.width().max(image.height()) <= side_max {
        return image;
    }
    DynamicImage::from(image).thumbnail(side_max, side_max).into_rgb8()
}

/// Does to a mask what [`cover`] does to its image, which has `image_size`.
///
/// A mask of another size spans the whole image. No new grey levels appear: a pixel takes the
/// lightest of those that it replaces, so that shrinking keeps a thin stroke.
pub fn cover_mask(mask: &GrayImage, image_size: (u32, u32), size: (u32, u32)) -> GrayImage {
    let crop = Crop::new(image_size, size);
    let (left, top) = crop.corner();
    // The mask's pixels whose centres lie in a pixel of the result, or else the nearest one.
    let replaced = |at: u32, target: u32, start: u32, kept: u32, image: u32, mask: u32| {
        let in_mask = |offset: f64| {
            let in_image =
                f64::from(start) + (f64::from(at) + offset) * f64::from(kept) / f64::from(target);
            in_image * f64::from(mask) / f64::from(image)
        };
        let [first, end] = [0.0, 1.0].map(|edge| ((in_mask(edge) - 0.5).ceil() as u32).min(mask));
        let nearest = (in_mask(0.5) as u32).min(mask - 1);
        first.min(nearest)..end.max(nearest + 1)
    };
    let columns: Vec<_> = (0..size.0)
        .map(|x| replaced(x, size.0, left, crop.width, image_size.0, mask.width()))
        .collect();
    let rows: Vec<_> = (0..size.1)
        .map(|y| replaced(y, size.1, top, crop.height, image_size.1, mask.height()))
        .collect();
    GrayImage::from_fn(size.0, size.1, |x, y| {
        let line = |y| columns[x as usize].clone().map(move |x| mask.get_pixel(x, y).0[0]);
        Luma([rows[y as usize].clone().flat_map(line).max().unwrap_or(0)])
    })
}
