//! Converts colours to opaque sRGB.

use image::{DynamicImage, Rgb, RgbImage};
use moxcms::{ColorProfile, DataColorSpace, Layout, TransformOptions};

/// Composites an image over white.
pub fn flatten(image: &DynamicImage) -> RgbImage {
    flatten_on(image, 255)
}

/// Composites an edge, pose or depth map over black, which means "nothing" in such a map.
pub fn flatten_map(image: &DynamicImage) -> RgbImage {
    flatten_on(image, 0)
}

fn flatten_on(image: &DynamicImage, grey: u32) -> RgbImage {
    if !image.color().has_alpha() {
        return image.to_rgb8();
    }
    let mut opaque = RgbImage::new(image.width(), image.height());
    for (pixel, from) in opaque.pixels_mut().zip(image.to_rgba8().pixels()) {
        let [colors @ .., alpha] = from.0.map(u32::from);
        *pixel =
            Rgb(colors.map(|color| ((color * alpha + grey * (255 - alpha) + 127) / 255) as u8));
    }
    opaque
}

/// Converts 8-bit RGB or RGBA from an RGB or grey ICC profile to sRGB, in place.
///
/// Returns `None` for a damaged profile, and for CMYK: the JPEG decoder has already turned the
/// inks into RGB by a formula.
pub(crate) fn to_srgb(image: &mut DynamicImage, icc: &[u8]) -> Option<()> {
    let profile = ColorProfile::new_from_slice(icc).ok()?;
    let (layout, source_channels) = match profile.color_space {
        DataColorSpace::Rgb => (Layout::Rgb, 3),
        DataColorSpace::Gray => (Layout::Gray, 1),
        _ => return None,
    };
    let (srgb, options) = (ColorProfile::new_srgb(), TransformOptions::default());
    let transform = profile.create_transform_8bit(layout, &srgb, Layout::Rgb, options).ok()?;
    let width = image.width() as usize;
    let (samples, channels): (&mut [u8], usize) = match image {
        DynamicImage::ImageRgb8(image) => (image, 3),
        DynamicImage::ImageRgba8(image) => (image, 4),
        _ => return None,
    };
    let (mut source, mut converted) = (Vec::new(), vec![0; width * 3]);
    for row in samples.chunks_exact_mut(width * channels) {
        source.clear();
        source.extend(row.chunks_exact(channels).flat_map(|pixel| &pixel[..source_channels]));
        transform.transform(&source, &mut converted).ok()?;
        for (pixel, color) in row.chunks_exact_mut(channels).zip(converted.chunks_exact(3)) {
            pixel[..3].copy_from_slice(color);
        }
    }
    Some(())
}
