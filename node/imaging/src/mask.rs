//! The meaning of a mask: which pixels are regenerated. Every interface reads masks here.

use crate::{Error, Greys, greys};
use image::{DynamicImage, GenericImageView, GrayImage, Luma};
use std::collections::BTreeSet;

/// Mask values from here up are regenerated.
pub(crate) const SELECTED_MIN: u8 = 128;
/// The most that a feather changes from one pixel to the next. Antialiased edges are steeper.
const FEATHER_STEP_MAX: u8 = 64;
/// A feather counts if it is at least one in so many pixels of the selection's outline.
const FEATHER_ONE_IN: usize = 50;
/// A layer with more colours, at 4 bits a channel, is a picture and not paint.
const PAINT_COLORS_MAX: usize = 12;
/// A pixel is coloured if its channels differ by more. A pixel below this is black.
const COLOR_NOISE_MAX: u8 = 32;

/// What an image selects.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Mask {
    /// White is regenerated, and black is kept.
    pub levels: GrayImage,
    /// Whether the levels come from the alpha channel.
    pub is_from_alpha: bool,
    /// Whether a part of the selection's edge fades over four pixels or more.
    pub has_feather: bool,
    /// Why its author may have meant something else.
    pub doubt: Option<MaskDoubt>,
}

/// Why a reading of a mask may be wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum MaskDoubt {
    /// A layer is mostly opaque or holds a picture, so its transparent area may be meant.
    Hole,
    /// An opaque image has colours, and no black background.
    Colors,
    /// The alpha channel was asked for, and the image is opaque. Its light areas were read.
    NoAlpha,
}

impl Mask {
    /// Reads the `channel` of an image: `opacity`, `transparency`, `red`, `green` or `blue`.
    /// With any other, the image decides:
    ///
    /// - On a transparent layer the paint is selected, whatever its colour.
    /// - In an opaque image the light pixels are selected. On a dark background that includes
    ///   strokes of any bright colour.
    ///
    /// Opacity is relative to the strongest stroke, so that a translucent brush selects fully.
    pub fn read(image: &DynamicImage, channel: &str) -> Mask {
        let alphas = || image.pixels().map(|(_, _, pixel)| pixel[3]);
        let alpha_min = if image.color().has_alpha() { alphas().min() } else { None };
        let alpha_min = alpha_min.unwrap_or(u8::MAX);
        let opacity = || {
            let max = u32::from(alphas().max().unwrap_or(0).max(1));
            mapped(image, |[.., alpha]| ((510 * u32::from(alpha) + max) / (2 * max)) as u8)
        };

        let (levels, is_from_alpha, doubt) = match channel {
            "red" => (mapped(image, |pixel| pixel[0]), false, None),
            "green" => (mapped(image, |pixel| pixel[1]), false, None),
            "blue" => (mapped(image, |pixel| pixel[2]), false, None),
            "opacity" | "transparency" if alpha_min == u8::MAX => {
                (lightness(image), false, Some(MaskDoubt::NoAlpha))
            }
            "opacity" => (opacity(), true, None),
            "transparency" => (mapped(image, |[.., alpha]| u8::MAX - alpha), true, None),
            _ if alpha_min < SELECTED_MIN => {
                (opacity(), true, may_be_hole(image).then_some(MaskDoubt::Hole))
            }
            _ => (lightness(image), false, is_colorful(image).then_some(MaskDoubt::Colors)),
        };
        Mask { has_feather: has_feather(&levels), levels, is_from_alpha, doubt }
    }

    /// Whether it has a feather or a gradient, so that it is soft by default.
    pub fn blends(&self) -> bool {
        self.has_feather || self.has_gradient()
    }

    /// Whether much of it is a transition. The antialiased edges of a layer's thin strokes are not.
    pub fn has_gradient(&self) -> bool {
        !self.is_from_alpha && greys(&self.levels) == Greys::Gradient
    }

    /// Returns the levels. Those of a layer are rounded unless the mask is soft.
    pub fn into_levels(self, is_soft: bool) -> GrayImage {
        if self.is_from_alpha && !is_soft { rounded(self.levels) } else { self.levels }
    }
}

/// Reads an image as OpenAI's kind of mask, in which the transparent area is regenerated.
///
/// # Errors
/// [`Error::NoTransparency`] if that would select nothing.
pub fn mask_of_transparency(image: &DynamicImage) -> Result<GrayImage, Error> {
    let mask = Mask::read(image, "transparency");
    if !mask.is_from_alpha || selects_nothing(&mask.levels) {
        return Err(Error::NoTransparency);
    }
    Ok(mask.into_levels(false))
}

/// Returns whether no pixel of a mask would be regenerated.
pub fn selects_nothing(mask: &GrayImage) -> bool {
    mask.iter().all(|value| *value < SELECTED_MIN)
}

/// Rounds a mask to black and white.
fn rounded(mut mask: GrayImage) -> GrayImage {
    mask.iter_mut().for_each(|level| *level = u8::MAX * u8::from(*level >= SELECTED_MIN));
    mask
}

/// Whether an input image has transparency outside its mask, which spans it at any size.
pub fn loses_transparency(image: &DynamicImage, mask: Option<&GrayImage>) -> bool {
    let is_kept = |x, y| {
        mask.is_none_or(|mask| {
            mask[(x * mask.width() / image.width(), y * mask.height() / image.height())][0] == 0
        })
    };
    image.color().has_alpha() && image.pixels().any(|(x, y, it)| it[3] < u8::MAX && is_kept(x, y))
}

fn mapped(image: &DynamicImage, level: impl Fn([u8; 4]) -> u8) -> GrayImage {
    GrayImage::from_fn(image.width(), image.height(), |x, y| Luma([level(image.get_pixel(x, y).0)]))
}

fn brightest([red, green, blue, _]: [u8; 4]) -> u8 {
    red.max(green).max(blue)
}

fn lightness(image: &DynamicImage) -> GrayImage {
    if image.pixels().any(|(_, _, pixel)| brightest(pixel.0) < SELECTED_MIN) {
        return mapped(image, brightest);
    }
    mapped(image, |[color @ .., _]| (color.map(u16::from).iter().sum::<u16>() / 3) as u8)
}

fn may_be_hole(layer: &DynamicImage) -> bool {
    let (mut opaque, mut colors) = (0, BTreeSet::new());
    for (_, _, pixel) in layer.pixels().filter(|(_, _, pixel)| pixel[3] == u8::MAX) {
        opaque += 1;
        colors.insert(pixel.0.map(|level| level >> 4));
        if colors.len() > PAINT_COLORS_MAX {
            return true;
        }
    }
    opaque * 2 > layer.width() * layer.height()
}

fn is_colorful(image: &DynamicImage) -> bool {
    let (mut colored, mut black, mut light) = (0_u64, 0, 0);
    for (_, _, pixel) in image.pixels() {
        let (max, min) = (brightest(pixel.0), pixel[0].min(pixel[1]).min(pixel[2]));
        if max - min > COLOR_NOISE_MAX {
            colored += 1;
        } else if max < COLOR_NOISE_MAX {
            black += 1;
        } else {
            light += 1;
        }
    }
    colored * 100 > light && light >= black
}

/// Looks only at the outline along which rounding would cut, so the selection's area is irrelevant.
fn has_feather(levels: &GrayImage) -> bool {
    let (mut outline, mut gentle) = (0, 0);
    for y in 1..levels.height().saturating_sub(1) {
        for x in 1..levels.width().saturating_sub(1) {
            let level = levels[(x, y)][0];
            let around = [(x - 1, y), (x + 1, y), (x, y - 1), (x, y + 1)].map(|at| levels[at][0]);
            if level < SELECTED_MIN && around.iter().any(|other| *other >= SELECTED_MIN) {
                outline += 1;
                let is_gentle = |other: &u8| other.abs_diff(level) <= FEATHER_STEP_MAX;
                gentle += usize::from(around.iter().all(is_gentle));
            }
        }
    }
    gentle > 0 && gentle * FEATHER_ONE_IN >= outline
}
