//! Detects the edges of a control image.

use crate::{Error, decode, flatten, mask_to_png};
use bytes::Bytes;
use image::imageops::grayscale;

/// The library blurs the image first, which halves the gradient at an edge. OpenCV does not.
const BLUR_GAIN: f32 = 0.5;

/// Returns a PNG with an image's Canny edges, white on black. The thresholds count as OpenCV's.
///
/// # Errors
/// As [`decode`].
pub fn canny(file: &[u8], low: u32, high: u32) -> Result<Bytes, Error> {
    let grey = grayscale(&flatten(&decode(file)?));
    // The library panics for a threshold of 0, and for thresholds in the wrong order.
    let [low, high] = [low.min(high), high].map(|it| it.max(1) as f32 * BLUR_GAIN);
    Ok(mask_to_png(&imageproc::edges::canny(&grey, low, high)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use image::{Rgb, RgbImage};

    /// Returns the columns that have edges, in an image whose right half is lighter.
    fn columns(contrast: u8, low: u32, high: u32) -> Vec<u32> {
        let image = RgbImage::from_fn(32, 32, |x, _| Rgb([contrast * u8::from(x >= 16); 3]));
        let edges = canny(&crate::to_png(&image), low, high).expect("a PNG");
        let edges = flatten(&decode(&edges).expect("a PNG"));
        (0..32).filter(|x| edges.get_pixel(*x, 16)[0] == 255).collect()
    }

    #[test]
    fn a_step_is_an_edge_from_the_contrast_at_which_opencv_finds_it() {
        // OpenCV's gradient is four times the contrast.
        assert!(columns(40, 100, 200).is_empty());
        let found = columns(60, 100, 200);
        assert!(!found.is_empty() && found.iter().all(|x| (15..=16).contains(x)), "{found:?}");
        assert!(!columns(40, 0, 0).is_empty());
    }
}
