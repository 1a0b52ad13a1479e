//! Resizes, crops and pads images.

use super::Size;
use image::imageops::{self, FilterType};
use image::{GrayImage, ImageBuffer, Pixel};

type Image<P> = ImageBuffer<P, Vec<u8>>;

/// What happens to an image whose aspect ratio differs from the target's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resize {
    /// Distorts it.
    Stretch,
    /// Covers the target, and keeps the centre.
    Crop,
    /// Fits inside the target, and repeats its edges outwards.
    Pad,
}

/// A rectangle inside an image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Region {
    pub(super) x: u32,
    pub(super) y: u32,
    pub(super) size: Size,
}

impl Region {
    /// Returns the bounding box of the non-zero pixels.
    pub(super) fn around(mask: &GrayImage) -> Option<Region> {
        let set = mask.enumerate_pixels().filter(|(_, _, pixel)| pixel.0[0] > 0);
        let (left, top, right, bottom) = set
            .map(|(x, y, _)| (x, y, x, y))
            .reduce(|a, b| (a.0.min(b.0), a.1.min(b.1), a.2.max(b.2), a.3.max(b.3)))?;
        Some(Region { x: left, y: top, size: (right - left + 1, bottom - top + 1) })
    }

    /// Adds padding, then extends one side towards the aspect ratio of `shape`, within `limit`.
    pub(super) fn grown(self, padding: u32, shape: Size, limit: Size) -> Region {
        let padded = |start: u32, length: u32, limit: u32| {
            let first = start.saturating_sub(padding);
            (first, (start + length).saturating_add(padding).min(limit) - first)
        };
        let (x, width) = padded(self.x, self.size.0, limit.0);
        let (y, height) = padded(self.y, self.size.1, limit.1);
        let extended = |start: u32, length: u32, wanted: u32, limit: u32| {
            let wanted = wanted.clamp(length, limit);
            (start.saturating_sub((wanted - length) / 2).min(limit - wanted), wanted)
        };
        let (x, new_width) = extended(x, width, scaled(height, shape.0, shape.1), limit.0);
        let (y, new_height) = extended(y, height, scaled(width, shape.1, shape.0), limit.1);
        Region { x, y, size: (new_width, new_height) }
    }

    /// Copies this part of an image.
    pub(super) fn of<P: Pixel<Subpixel = u8> + 'static>(self, image: &Image<P>) -> Image<P> {
        imageops::crop_imm(image, self.x, self.y, self.size.0, self.size.1).to_image()
    }
}

/// Scales an image to `size` with a Lanczos filter.
pub(super) fn resized<P>(image: &Image<P>, size: Size, mode: Resize) -> Image<P>
where
    P: Pixel<Subpixel = u8> + 'static,
{
    let scale = |image: &Image<P>, size: Size| match image.dimensions() == size {
        true => image.clone(),
        false => imageops::resize(image, size.0, size.1, FilterType::Lanczos3),
    };
    match mode {
        Resize::Stretch => scale(image, size),
        // Cropping first bounds the memory that a very narrow image takes.
        Resize::Crop => scale(&centred(image, fitted(size, image.dimensions())), size),
        Resize::Pad => centred(&scale(image, fitted(image.dimensions(), size)), size),
    }
}

/// Centres an image on `size` without scaling: crops what is outside, and repeats the edges.
pub(super) fn centred<P: Pixel<Subpixel = u8>>(image: &Image<P>, size: Size) -> Image<P> {
    let source = |at: u32, own: u32, new: u32| {
        let shift = (i64::from(own) - i64::from(new)) / 2;
        (i64::from(at) + shift).clamp(0, i64::from(own) - 1) as u32
    };
    let (width, height) = image.dimensions();
    ImageBuffer::from_fn(size.0, size.1, |x, y| {
        *image.get_pixel(source(x, width, size.0), source(y, height, size.1))
    })
}

/// Returns the largest size with the aspect ratio of `shape` that fits in `limit`.
fn fitted(shape: Size, limit: Size) -> Size {
    let (width, height) = (scaled(limit.1, shape.0, shape.1), scaled(limit.0, shape.1, shape.0));
    (width.min(limit.0), height.min(limit.1))
}

fn scaled(length: u32, numerator: u32, denominator: u32) -> u32 {
    let exact = u64::from(length) * u64::from(numerator) / u64::from(denominator);
    u32::try_from(exact).unwrap_or(u32::MAX).max(1)
}
