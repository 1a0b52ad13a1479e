//! Soft masks, mask blur, "only masked" and outpainting, as an engine applies them.
//!
//! The input image with its margins is the canvas, and the result has the canvas's size. One region
//! of it is scaled to the frame, generated, scaled back and blended in.

use super::geometry::{Region, Resize, centred, resized};
use super::{Finish, Frame, Overlay, Prepared, blur, weight};
use image::{GrayImage, Luma, RgbImage, imageops};

/// How a mask is applied to an input image.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Edit {
    /// Grey levels blend the new pixels with the old ones, instead of being rounded.
    pub is_soft: bool,
    /// Standard deviation of the mask's blur, in pixels.
    pub blur: u32,
    /// Generates only the selected area and this many pixels around it.
    pub only_masked: Option<u32>,
    /// Pixels that are added and generated: left, top, right and bottom.
    pub margins: [u32; 4],
}

impl Edit {
    /// Prepares a pass. A mask has the image's size; without one, only the margins are selected.
    pub fn prepare(self, frame: Frame, image: RgbImage, mask: Option<&GrayImage>) -> Prepared {
        let weights = self.weights(image.dimensions(), mask);
        let base = self.extended(image);
        let size = base.dimensions();
        let around = |padding| Some(Region::around(&weights)?.grown(padding, frame.size, size));
        let region = self.only_masked.and_then(around).unwrap_or(Region { x: 0, y: 0, size });
        let weights = region.of(&weights);
        let input = resized(&region.of(&base), frame.size, Resize::Pad);
        let soft = resized(&weights, frame.size, Resize::Pad);
        frame.masked(&input, &soft, Overlay { base, region, weights })
    }

    /// Returns the share of the generated pixel at each place of the canvas.
    fn weights(self, (width, height): (u32, u32), mask: Option<&GrayImage>) -> GrayImage {
        let [left, top, right, bottom] = self.margins;
        let mut inner = mask.cloned().unwrap_or_else(|| GrayImage::new(width, height));
        inner.iter_mut().for_each(|level| *level = weight(*level, self.is_soft));
        let mut weights =
            GrayImage::from_pixel(left + width + right, top + height + bottom, Luma([u8::MAX]));
        imageops::replace(&mut weights, &inner, left.into(), top.into());
        if self.blur == 0 {
            return weights;
        }
        let mut blurred = weights.clone();
        blur::gaussian(&mut blurred, (self.blur, self.blur));
        // What is selected stays so, and the fade lies outside it. At an edge the blur gives half.
        let gain = if self.is_soft { 1 } else { 2 };
        for (weight, blurred) in weights.iter_mut().zip(blurred.iter()) {
            *weight = (*weight).max(blurred.saturating_mul(gain));
        }
        weights
    }

    /// Adds the margins, which repeat the image's edges.
    fn extended(self, image: RgbImage) -> RgbImage {
        let ([left, top, right, bottom], (width, height)) = (self.margins, image.dimensions());
        if self.margins == [0; 4] {
            return image;
        }
        RgbImage::from_fn(left + width + right, top + height + bottom, |x, y| {
            let nearest = |at: u32, start, length: u32| at.saturating_sub(start).min(length - 1);
            *image.get_pixel(nearest(x, left, width), nearest(y, top, height))
        })
    }
}

impl Finish {
    /// Returns the part of a control image that the model sees, at the requested size. The control
    /// image spans the result, at any resolution.
    pub fn visible(&self, control: &RgbImage) -> RgbImage {
        let Some(Overlay { base, region, .. }) = &self.overlay else { return control.clone() };
        let span = |start: u32, length: u32, own: u32, whole: u32| {
            let scaled = |at: u32| (u64::from(at) * u64::from(own) / u64::from(whole)) as u32;
            (scaled(start), (scaled(start + length) - scaled(start)).max(1))
        };
        let (x, width) = span(region.x, region.size.0, control.width(), base.width());
        let (y, height) = span(region.y, region.size.1, control.height(), base.height());
        resized(&Region { x, y, size: (width, height) }.of(control), self.frame.size, Resize::Pad)
    }
}

impl Frame {
    /// Pads an image of the requested size to that of the job, by repeating its edges.
    pub fn padded(self, image: &RgbImage) -> RgbImage {
        centred(image, self.job)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use image::Rgb;

    const FRAME: Frame = Frame { size: (64, 64), job: (64, 64) };

    /// Returns one row of the result, if the input is black and the model generates white.
    fn row(edit: Edit, size: (u32, u32), level: impl Fn(u32, u32) -> u8, y: u32) -> Vec<u8> {
        let mask = GrayImage::from_fn(size.0, size.1, |x, y| Luma([level(x, y)]));
        let prepared = edit.prepare(FRAME, RgbImage::new(size.0, size.1), Some(&mask));
        let result = prepared.finish.apply(&RgbImage::from_pixel(64, 64, Rgb([255; 3])));
        (0..result.width()).map(|x| result.get_pixel(x, y)[0]).collect()
    }

    #[test]
    fn grey_blends_only_in_a_soft_mask() {
        let of = |is_soft| {
            let row = row(Edit { is_soft, ..Edit::default() }, (64, 64), |x, _| 4 * x as u8, 0);
            [1, 16, 48, 63].map(|x| row[x])
        };
        assert_eq!([of(true), of(false)], [[0, 64, 192, 255], [0, 0, 255, 255]]);
    }

    #[test]
    fn a_blur_fades_outwards_and_keeps_a_thin_stroke() {
        let stroke = |x, _| if x == 32 { 255 } else { 0 };
        let row = row(Edit { blur: 4, ..Edit::default() }, (64, 64), stroke, 0);
        assert_eq!((row[32], row[10]), (255, 0));
        assert!(row[33] > row[38] && row[38] > 0, "{row:?}");
    }

    #[test]
    fn only_the_masked_area_is_seen_and_changed() {
        let edit = Edit { only_masked: Some(8), ..Edit::default() };
        let is_selected = |x, y| (500..516).contains(&x) && (100..116).contains(&y);
        let level = |x, y| 255 * u8::from(is_selected(x, y));
        let row = row(edit, (601, 203), level, 108);
        assert_eq!(row, Vec::from_iter((0..601).map(|x| level(x, 108))));

        let mask = GrayImage::from_fn(600, 200, |x, y| Luma([level(x, y)]));
        let prepared = edit.prepare(FRAME, RgbImage::new(600, 200), Some(&mask));
        let control = RgbImage::from_fn(300, 100, |x, y| Rgb([level(2 * x, 2 * y); 3]));
        for seen in [prepared.finish.visible(&control), prepared.mask.expect("a mask")] {
            let at = |at| seen.get_pixel(at, at)[0] > 128;
            assert_eq!([4, 20, 43, 59].map(at), [false, true, true, false]);
        }
    }

    #[test]
    fn margins_are_generated_and_the_input_is_not() {
        let edit = Edit { margins: [10, 0, 30, 5], ..Edit::default() };
        let expected = [vec![255; 10], vec![0; 100], vec![255; 30]].concat();
        assert_eq!(row(edit, (100, 50), |_, _| 0, 49), expected);
        assert_eq!(row(edit, (100, 50), |_, _| 0, 54), vec![255; 140]);
    }
}
