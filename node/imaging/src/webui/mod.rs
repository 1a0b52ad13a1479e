//! The image operations of stable-diffusion-webui's img2img, around a model that knows none of them.
//!
//! ```text
//!   image, mask ─► blur ─► resize, or crop to the mask ─► fill ─► pad ─► model
//!   result ◄─── blend into the input ◄─ crop the padding ◄───────────────┘
//! ```
//!
//! Source: AUTOMATIC1111/stable-diffusion-webui `modules/processing.py`, `masking.py`, `images.py`.

mod blur;
mod edit;
mod fill;
mod geometry;
mod input;
#[cfg(test)]
mod tests;

pub use edit::Edit;
pub use geometry::Resize;
pub use image::RgbImage;
pub use input::Input;

use super::mask::SELECTED_MIN;
use geometry::{Region, centred, resized};
use image::{GrayImage, Rgb, imageops};

/// Width and height in pixels.
pub type Size = (u32, u32);

/// Levels of a soft mask this near to black or white are compression noise.
const NOISE_MAX: u8 = 7;

/// The size that a client requested, and the size of the job that generates it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Frame {
    /// The requested size.
    pub size: Size,
    /// At least as large. The requested image is its centre.
    pub job: Size,
}

/// How a mask is applied.
#[derive(Clone, Copy, Debug, Default)]
pub struct Inpainting {
    /// Selects the dark areas instead.
    pub invert: bool,
    /// Standard deviation of the horizontal and the vertical blur, in pixels of the mask.
    pub blur: (u32, u32),
    /// Replaces the selected area with the colours around it before generating.
    pub fill: bool,
    /// Generates only the selected area and this many pixels around it, at the frame's size.
    pub only_masked: Option<u32>,
}

/// A mask that selects at least one pixel, after inversion and blur.
pub struct Selection {
    weights: GrayImage,
    bounds: Region,
    options: Inpainting,
    keeps_size: bool,
}

/// The inputs of a job, and what turns its images into the response.
pub struct Prepared {
    /// Has the job's size.
    pub image: RgbImage,
    /// Has the job's size. White is regenerated.
    pub mask: Option<RgbImage>,
    /// To be applied to each generated image.
    pub finish: Finish,
}

/// Turns a generated image into the one that the client expects.
pub struct Finish {
    frame: Frame,
    overlay: Option<Overlay>,
}

/// The image that a generated area is blended into.
struct Overlay {
    base: RgbImage,
    region: Region,
    /// Has the region's size. 255 takes the generated pixel.
    weights: GrayImage,
}

impl Selection {
    /// Reads the mask of an image of `size`. Returns `None` if it selects nothing.
    pub fn new(mask: GrayImage, size: Size, options: Inpainting) -> Option<Selection> {
        Selection::with_mode(mask, size, options, false)
    }

    /// As [`Selection::new`]. The grey levels of a soft mask blend, instead of being rounded.
    pub fn with_mode(
        mut mask: GrayImage,
        size: Size,
        options: Inpainting,
        is_soft: bool,
    ) -> Option<Selection> {
        if options.only_masked.is_some() {
            mask = resized(&mask, size, Resize::Stretch);
        }
        for value in mask.iter_mut() {
            *value = weight(if options.invert { u8::MAX - *value } else { *value }, is_soft);
        }
        blur::gaussian(&mut mask, options.blur);
        Some(Selection {
            bounds: Region::around(&mask)?,
            weights: mask,
            options,
            keeps_size: false,
        })
    }

    /// Blends the result into the image at its own size, whatever the frame's.
    #[must_use]
    pub fn keeping_size(self, keeps_size: bool) -> Selection {
        Selection { keeps_size, ..self }
    }
}

/// Returns the share of the generated pixel at a level of a mask.
fn weight(level: u8, is_soft: bool) -> u8 {
    match (level, is_soft) {
        (..=NOISE_MAX, true) | (..SELECTED_MIN, false) => 0,
        (level, true) if level < u8::MAX - NOISE_MAX => level,
        _ => u8::MAX,
    }
}

impl Frame {
    /// Resizes an image to the requested size.
    pub fn resize(self, image: &RgbImage, mode: Resize) -> RgbImage {
        resized(image, self.size, mode)
    }

    /// Prepares img2img without a mask.
    pub fn prepare(self, image: &RgbImage, mode: Resize) -> Prepared {
        let image = centred(&self.resize(image, mode), self.job);
        Prepared { image, mask: None, finish: self.into() }
    }

    /// Prepares inpainting. Returns `None` if resizing crops away all that is selected.
    pub fn inpaint(self, image: &RgbImage, mode: Resize, selection: Selection) -> Option<Prepared> {
        let Selection { weights, bounds, options, keeps_size } = selection;
        let (mut input, soft, overlay) = match options.only_masked {
            Some(padding) => {
                let region = bounds.grown(padding, self.size, image.dimensions());
                let weights = region.of(&weights);
                let input = resized(&region.of(image), self.size, Resize::Pad);
                let soft = resized(&weights, self.size, Resize::Pad);
                (input, soft, Overlay { base: image.clone(), region, weights })
            }
            None => {
                let (input, soft) = (self.resize(image, mode), resized(&weights, self.size, mode));
                let (base, mut weights) = match keeps_size {
                    true => (image.clone(), resized(&weights, image.dimensions(), Resize::Stretch)),
                    false => (input.clone(), soft.clone()),
                };
                // Doubled, so that the painted area is replaced and the blend lies outside it.
                weights.iter_mut().for_each(|weight| *weight = weight.saturating_mul(2));
                let region = Region { x: 0, y: 0, size: base.dimensions() };
                (input, soft, Overlay { base, region, weights })
            }
        };
        Region::around(&soft)?;
        if options.fill {
            fill::from_surroundings(&mut input, &soft);
        }
        Some(self.masked(&input, &soft, overlay))
    }

    /// Pads an image and its weights, which have the requested size.
    fn masked(self, input: &RgbImage, soft: &GrayImage, overlay: Overlay) -> Prepared {
        // The model copies unselected pixels from its input, so it must generate the whole blend.
        let soft = centred(soft, self.job);
        let white = |x, y| Rgb([if soft.get_pixel(x, y).0[0] > 0 { 255 } else { 0 }; 3]);
        Prepared {
            image: centred(input, self.job),
            mask: Some(RgbImage::from_fn(self.job.0, self.job.1, white)),
            finish: Finish { frame: self, overlay: Some(overlay) },
        }
    }
}

impl From<Frame> for Finish {
    fn from(frame: Frame) -> Finish {
        Finish { frame, overlay: None }
    }
}

impl Finish {
    /// Whether generated images are already what the client expects.
    pub fn is_identity(&self) -> bool {
        self.overlay.is_none() && self.frame.size == self.frame.job
    }

    /// Returns the bytes of pixels that this value holds.
    pub fn bytes(&self) -> usize {
        self.overlay.as_ref().map_or(0, |overlay| overlay.base.len() + overlay.weights.len())
    }

    /// Crops a generated image to the requested size, and blends it into the input image.
    pub fn apply(&self, generated: &RgbImage) -> RgbImage {
        let image = centred(&resized(generated, self.frame.job, Resize::Stretch), self.frame.size);
        let Some(Overlay { base, region, weights }) = &self.overlay else { return image };
        let mut patch = resized(&image, region.size, Resize::Crop);
        for ((x, y, new), weight) in patch.enumerate_pixels_mut().zip(weights.iter()) {
            let (old, weight) = (base.get_pixel(region.x + x, region.y + y), u32::from(*weight));
            for (new, old) in new.0.iter_mut().zip(old.0) {
                let sum = u32::from(*new) * weight + u32::from(old) * (255 - weight);
                *new = ((sum + 127) / 255) as u8;
            }
        }
        let mut result = base.clone();
        imageops::replace(&mut result, &patch, region.x.into(), region.y.into());
        result
    }
}
