//! Functions of earlier releases, which the product does not call.

use crate::Mask;
use image::{DynamicImage, GrayImage};

/// As [`Mask::read`] without a channel, but rounds the paint on a transparent layer.
pub fn mask(image: &DynamicImage) -> GrayImage {
    Mask::read(image, "").into_levels(false)
}
