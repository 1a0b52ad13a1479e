//! Converts colours to opaque sRGB.

use image::{DynamicImage, Rgb, RgbImage};
use moxcms::{ColorProfile, DataColorSpace, Layout, TransformOptions};

/// The tags of an ICC profile that define its conversion to another colour space.
const USED_TAGS: [&[u8; 4]; 14] = [
    b"rXYZ", b"gXYZ", b"bXYZ", b"rTRC", b"gTRC", b"bTRC", b"kTRC", b"wtpt", b"bkpt", b"chad",
    b"cicp", b"A2B0", b"A2B1", b"A2B2",
];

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
pub(crate) fn to_srgb(image: &mut DynamicImage, mut icc: Vec<u8>) -> Option<()> {
    drop_unused_tags(&mut icc)?;
    let profile = ColorProfile::new_from_slice(&icc).ok()?;
    drop(icc);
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
        for (pixel, color) in row.chunks_exact_mut(channels).zip(converted.as_chunks::<3>().0) {
            pixel[..3].copy_from_slice(color);
        }
    }
    Some(())
}

/// Erases the names of all tags but the last of each used one.
///
/// Tags, and the translations within a text tag, may all point at the same bytes, and `moxcms`
/// copies those for each of them.
pub(crate) fn drop_unused_tags(icc: &mut [u8]) -> Option<()> {
    let (count, rest) = icc.get_mut(128..)?.split_first_chunk_mut::<4>()?;
    let tags = rest.as_chunks_mut::<12>().0.get_mut(..u32::from_be_bytes(*count) as usize)?;
    let mut unseen = USED_TAGS.to_vec();
    for tag in tags.iter_mut().rev() {
        match unseen.iter().position(|name| tag.starts_with(*name)) {
            Some(at) => _ = unseen.swap_remove(at),
            None => tag[..4].fill(0),
        }
    }
    Some(())
}
