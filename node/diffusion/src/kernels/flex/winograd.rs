//! A convolution of 3×3 that keeps the size, with half the multiplications: four rows from six products instead of twelve.
//!
//! Along the height alone, so that each transform mixes whole rows and is a matrix product itself. Along the width the
//! taps are read where they lie, as in [`super::convolution`].
//!
//! Source: Lavin and Gray, *Fast Algorithms for Convolutional Neural Networks* (2015), F(4, 3), equation 15.

use std::ops::Range;

use aligned_vec::AVec;
use rayon::prelude::*;

use super::product::{Product, Rows, zeros};
use super::{LANES, strips};

/// With fewer channels, in or out, the transforms cost more than they save.
pub(super) const CHANNELS_MIN: usize = 32;
/// Columns that are computed at a time.
const COLUMNS: usize = 64;

/// `Bᵀ`
const OF_INPUT: [[f32; 6]; 6] = [
    [4.0, 0.0, -5.0, 0.0, 1.0, 0.0],
    [0.0, -4.0, -4.0, 1.0, 1.0, 0.0],
    [0.0, 4.0, -4.0, -1.0, 1.0, 0.0],
    [0.0, -2.0, -1.0, 2.0, 1.0, 0.0],
    [0.0, 2.0, -1.0, -2.0, 1.0, 0.0],
    [0.0, 4.0, 0.0, -5.0, 0.0, 1.0],
];
/// `24 G`
const OF_FILTER: [[f32; 3]; 6] = [
    [6.0, 0.0, 0.0],
    [-4.0, -4.0, -4.0],
    [-4.0, 4.0, -4.0],
    [1.0, 2.0, 4.0],
    [1.0, -2.0, 4.0],
    [0.0, 0.0, 24.0],
];
/// `Aᵀ`
const OF_OUTPUT: [[f32; 6]; 4] = [
    [1.0, 1.0, 1.0, 1.0, 1.0, 0.0],
    [0.0, 1.0, -1.0, 2.0, -2.0, 0.0],
    [0.0, 1.0, 1.0, 4.0, 4.0, 0.0],
    [0.0, 1.0, -1.0, 8.0, -8.0, 1.0],
];

/// A convolution, ready for images of any size.
pub(super) struct Filters {
    /// For each of the six transformed rows, `[out, in, 3]`.
    rows: Vec<Vec<f32>>,
    bias: Vec<f32>,
}

impl Filters {
    /// Transforms a weight of `[out, in, 3, 3]`.
    pub(super) fn new(weight: &[f32], bias: Vec<f32>) -> Self {
        let filter = |&[a, b, c]: &[f32; 3]| {
            let taps = |nine: &[f32; 9]| {
                [0, 1, 2].map(|x| a * nine[x] + b * nine[3 + x] + c * nine[6 + x])
            };
            weight.as_chunks().0.iter().map(taps).collect::<Vec<_>>().into_flattened()
        };
        Self { rows: OF_FILTER.par_iter().map(filter).collect(), bias }
    }

    /// As [`super::convolution::Convolution::apply`].
    pub(super) fn apply(
        &self,
        x: &[f32],
        [batch, channels, height, width]: [usize; 4],
        halo: [usize; 2],
    ) -> (Vec<f32>, [usize; 4]) {
        let (Self { rows: filters, bias }, own_rows) = (self, height - halo[0] - halo[1]);
        let plane = own_rows * width;
        let mut output = vec![0.0; batch * bias.len() * plane];
        let outputs = output.chunks_mut(bias.len() * plane);
        for (picture, output) in x.chunks(channels * height * width).zip(outputs) {
            strips(output.chunks_mut(plane), 4 * width).for_each(|(number, mut band)| {
                for first in (0..width).step_by(COLUMNS) {
                    let (top, own) = (halo[0] + 4 * number, first..width.min(first + COLUMNS));
                    let rows = mixed(&OF_INPUT, &six_rows(picture, [height, width], top, &own));
                    let columns = own.len().next_multiple_of(LANES);
                    let sums = mixed(&OF_OUTPUT, &filtered(filters, &rows, channels, columns));
                    for (channel, (band, bias)) in band.iter_mut().zip(bias).enumerate() {
                        for (to, sums) in band.chunks_mut(width).zip(sums.chunks(sums.len() / 4)) {
                            let pixels = to[own.clone()].iter_mut().zip(&sums[channel * columns..]);
                            pixels.for_each(|(to, sum)| *to = sum * (1.0 / 24.0) + bias);
                        }
                    }
                }
            });
        }
        (output, [batch, bias.len(), own_rows, width])
    }
}

/// Four rows from `top` on and their neighbours, with zeros beyond the picture: `[6, channels, columns + LANES]`.
fn six_rows(
    picture: &[f32],
    [height, width]: [usize; 2],
    top: usize,
    own: &Range<usize>,
) -> AVec<f32> {
    let (channels, line) =
        (picture.len() / (height * width), own.len().next_multiple_of(LANES) + LANES);
    let around = own.start.saturating_sub(1)..width.min(own.end + 1);
    let mut rows = zeros(6 * channels * line);
    for (channel, from) in picture.chunks(height * width).enumerate() {
        for row in top.saturating_sub(1)..height.min(top + 5) {
            let at = ((row + 1 - top) * channels + channel) * line + around.start + 1 - own.start;
            rows[at..][..around.len()].copy_from_slice(&from[row * width..][around.clone()]);
        }
    }
    rows
}

/// Each of six rows through its own filter of 1×3: `[6, out, columns]`.
fn filtered(filters: &[Vec<f32>], rows: &[f32], channels: usize, columns: usize) -> AVec<f32> {
    let (line, stride) = (columns + LANES, 3 * channels);
    let starts: Vec<usize> = (0..stride).map(|tap| tap / 3 * line + tap % 3).collect();
    let count = filters[0].len() / stride;
    let mut sums = zeros(6 * count * columns);
    let parts = rows.chunks(channels * line).zip(sums.chunks_mut(count * columns));
    for (values, (right, out)) in filters.iter().zip(parts) {
        let left = Rows { values, count, stride };
        Product { left, right, starts: &starts, columns, out, out_stride: columns }.add();
    }
    sums
}

/// A transform times six rows.
fn mixed(transform: &[[f32; 6]], right: &[f32]) -> AVec<f32> {
    let left = Rows { values: transform.as_flattened(), count: transform.len(), stride: 6 };
    let columns = right.len() / 6;
    let starts: [usize; 6] = std::array::from_fn(|row| row * columns);
    let mut out = zeros(left.count * columns);
    Product { left, right, starts: &starts, columns, out: &mut out, out_stride: columns }.add();
    out
}
