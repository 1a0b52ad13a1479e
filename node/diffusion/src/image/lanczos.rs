//! Lanczos resampling with Pillow's arithmetic, which ComfyUI and the webui enlarge with.
//!
//! The filter is applied in integers, so the bytes are the same on every machine.
//!
//! Source: Pillow `src/libImaging/Resample.c`.

use std::f64::consts::PI;

use super::Image;

/// Lobes of the filter on each side.
const SUPPORT: f64 = 3.0;
/// Fractional bits of a weight.
const WEIGHT_BITS: u32 = 22;

impl Image {
    /// Returns the image at a size that is at least its own in both directions.
    pub(crate) fn enlarged(&self, width: u32, height: u32) -> Self {
        assert!(width >= self.width && height >= self.height, "the filter does not shrink");
        let wide = enlarge_axis(&self.rgb, [self.width, width], 3);
        let rgb = enlarge_axis(&wide, [self.height, height], 3 * width as usize);
        Self { width, height, rgb }
    }
}

/// # Shapes
/// - bytes: `[outer, from, inner]`; output: `[outer, to, inner]`
fn enlarge_axis(bytes: &[u8], [from, to]: [u32; 2], inner: usize) -> Vec<u8> {
    let filters: Vec<_> = (0..to).map(|place| filter(place, [from, to])).collect();
    let mut out = Vec::with_capacity(bytes.len() / from as usize * to as usize);
    for line in bytes.chunks_exact(from as usize * inner) {
        for (first, weights) in &filters {
            out.extend((0..inner).map(|at| {
                let inputs = line[first * inner + at..].iter().step_by(inner);
                let sum: i32 = weights.iter().zip(inputs).map(|(w, x)| w * i32::from(*x)).sum();
                ((sum + (1 << (WEIGHT_BITS - 1))) >> WEIGHT_BITS).clamp(0, 255) as u8
            }));
        }
    }
    out
}

/// Returns the first input of an output place, and the weights from there on.
fn filter(place: u32, [from, to]: [u32; 2]) -> (usize, Vec<i32>) {
    let centre = (f64::from(place) + 0.5) * (f64::from(from) / f64::from(to));
    let first = (centre - SUPPORT + 0.5).max(0.0) as usize;
    let end = ((centre + SUPPORT + 0.5) as usize).min(from as usize);
    let sinc = |x: f64| if x == 0.0 { 1.0 } else { libm::sin(PI * x) / (PI * x) };
    let distances = (first..end).map(|input| input as f64 - centre + 0.5);
    let weights: Vec<f64> = distances.map(|x| sinc(x) * sinc(x / SUPPORT)).collect();
    let sum: f64 = weights.iter().sum();
    let fixed = |weight: &f64| (weight / sum * f64::from(1 << WEIGHT_BITS)).round() as i32;
    (first, weights.iter().map(fixed).collect())
}
