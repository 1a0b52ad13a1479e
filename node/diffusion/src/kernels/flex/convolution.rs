//! Convolutions as products that read the picture where it lies.
//!
//! A block of pixels is copied with a border of one, row behind row. Moving by a tap is then the same step for every
//! pixel, so the block itself, from that step on, is a row of the right factor. What this computes for the border is
//! thrown away. With stride 2 the block is copied as four phases, by the parity of row and column.

use std::ops::Range;

use rayon::prelude::*;

use super::product::{Product, Rows, zeros};
use super::{LANES, buffer, strips};

/// Rows and columns of a block: with 128 channels it and its result stay in the second cache.
const BLOCK: [usize; 2] = [8, 64];

/// A convolution, ready for pictures of any size.
pub(super) struct Convolution {
    /// One for each of the `scale²` pixels that a pixel becomes, row by row.
    filters: Vec<Filter>,
    scale: usize,
    stride: usize,
    bias: Vec<f32>,
}

struct Filter {
    /// `[out, in, taps]`
    weight: Vec<f32>,
    /// Phase, then row and column among a pixel's neighbours, of which it is `[1, 1]` itself.
    taps: Vec<[usize; 3]>,
}

impl Convolution {
    /// One that keeps the size; `weight` is `[out, in, edge, edge]` with an edge of 1 or 3.
    pub(super) fn same(weight: &[f32], edge: usize, bias: Vec<f32>) -> Self {
        let taps = square([1 - edge / 2; 2], edge);
        Self { filters: vec![Filter { weight: weight.into(), taps }], scale: 1, stride: 1, bias }
    }

    /// One of 3×3 with stride 2, and zeros below and to the right.
    pub(super) fn halving(weight: &[f32], bias: Vec<f32>) -> Self {
        let in_phase = |[_, y, x]: [usize; 3]| [y % 2 * 2 + x % 2, 1 + y / 2, 1 + x / 2];
        let taps = square([0, 0], 3).into_iter().map(in_phase).collect();
        Self { filters: vec![Filter { weight: weight.into(), taps }], scale: 1, stride: 2, bias }
    }

    /// One of 3×3 over the picture at twice its size.
    ///
    /// Nine neighbours there are only four pixels here. With their weights summed it is 4/9 of the work, and the large
    /// picture is never made.
    pub(super) fn doubling(weight: &[f32], bias: Vec<f32>) -> Self {
        let filter = |[_, y, x]: [usize; 3]| {
            let halves = |first: usize, [a, b, c]: [f32; 3]| {
                if first == 0 { [a, b + c] } else { [a + b, c] }
            };
            let summed = weight.as_chunks::<3>().0.as_chunks::<3>().0.iter().map(|nine| {
                let rows = nine.map(|row| halves(x, row));
                let [left, right] = [0, 1].map(|column| halves(y, rows.map(|row| row[column])));
                [left[0], right[0], left[1], right[1]]
            });
            Filter { weight: summed.collect::<Vec<_>>().into_flattened(), taps: square([y, x], 2) }
        };
        Self {
            filters: square([0, 0], 2).into_iter().map(filter).collect(),
            scale: 2,
            stride: 1,
            bias,
        }
    }

    /// Convolves images of `[batch, in, height, width]` without the rows of their halo; returns the
    /// result and its shape.
    pub(super) fn apply(
        &self,
        x: &[f32],
        [batch, channels, height, width]: [usize; 4],
        halo: [usize; 2],
    ) -> (Vec<f32>, [usize; 4]) {
        let grid = [height - halo[0] - halo[1], width].map(|length| length / self.stride);
        let shape = [batch, self.bias.len(), self.scale * grid[0], self.scale * grid[1]];
        // Lower blocks where a strip would leave threads idle; the sums are the same.
        let block_rows = grid[0].div_ceil(rayon::current_num_threads()).clamp(2, BLOCK[0]);
        let (plane, band) = (shape[2] * shape[3], self.scale * block_rows * shape[3]);
        let mut output = buffer(shape.iter().product());
        for (picture, output) in
            x.chunks(channels * height * width).zip(output.chunks_mut(shape[1] * plane))
        {
            strips(output.chunks_mut(plane), band).for_each(|(number, mut band)| {
                let rows = number * block_rows..grid[0].min((number + 1) * block_rows);
                // With stride 2 there is no halo above.
                let rows = rows.start + halo[0]..rows.end + halo[0];
                for first in (0..grid[1]).step_by(BLOCK[1]) {
                    let columns = first..grid[1].min(first + BLOCK[1]);
                    let block =
                        Block { rows: rows.clone(), columns, of: [channels, height, width] };
                    let copy =
                        if self.stride == 1 { block.copy(picture) } else { block.phases(picture) };
                    self.block(&block, &copy, &mut band);
                }
            });
        }
        (output, shape)
    }

    /// Computes a block into its band, which has whole rows of each channel.
    fn block(&self, block: &Block, right: &[f32], band: &mut [&mut [f32]]) {
        let (channels, width, scale) = (block.of[0], block.of[2] / self.stride, self.scale);
        let (line, plane) = (block.line(), block.plane());
        let columns = (block.rows.len() * line).next_multiple_of(LANES);
        for (pixel, Filter { weight, taps }) in self.filters.iter().enumerate() {
            let starts_of = |channel| {
                let first = channel * self.stride * self.stride;
                taps.iter().map(move |[phase, y, x]| (first + phase) * plane + y * line + x)
            };
            let starts: Vec<usize> = (0..channels).flat_map(starts_of).collect();
            let left = Rows { values: weight, count: band.len(), stride: starts.len() };
            let mut out = zeros(band.len() * columns);
            Product { left, right, starts: &starts, columns, out: &mut out, out_stride: columns }
                .add();
            let first = (pixel / scale * width + block.columns.start) * scale + pixel % scale;
            for ((band, out), bias) in band.iter_mut().zip(out.chunks(columns)).zip(&self.bias) {
                for (to, sums) in band.chunks_mut(scale * scale * width).zip(out.chunks(line)) {
                    let (to, sums) = (&mut to[first..], &sums[..block.columns.len()]);
                    match scale {
                        // Apart, since this one becomes vector code.
                        1 => to.iter_mut().zip(sums).for_each(|(to, sum)| *to = sum + bias),
                        _ => {
                            sums.iter().enumerate().for_each(|(x, sum)| to[x * scale] = sum + bias)
                        }
                    }
                }
            }
        }
    }
}

/// Returns the most values that a thread holds for one block: its four phases, and its sums.
pub(super) fn scratch_values(channels: usize) -> usize {
    channels * (4 * (BLOCK[0] + 2) + BLOCK[0]) * (BLOCK[1] + 2)
}

/// Some pixels of a picture.
struct Block {
    rows: Range<usize>,
    columns: Range<usize>,
    /// Channels, height and width of the picture.
    of: [usize; 3],
}

impl Block {
    /// Values of a row, with its border.
    fn line(&self) -> usize {
        self.columns.len() + 2
    }

    /// Values of a channel, with its border.
    fn plane(&self) -> usize {
        (self.rows.len() + 2) * self.line()
    }

    /// Its pixels and their neighbours, zeros beyond the picture, and room for the last vector to be read whole.
    fn copy(&self, picture: &[f32]) -> Vec<f32> {
        let [channels, height, width] = self.of;
        let around =
            |own: &Range<usize>, end: usize| own.start.saturating_sub(1)..end.min(own.end + 1);
        let columns = around(&self.columns, width);
        let indent = columns.start + 1 - self.columns.start;
        let mut copy = vec![0.0; channels * self.plane() + LANES + 2];
        for (from, to) in picture.chunks(height * width).zip(copy.chunks_mut(self.plane())) {
            for row in around(&self.rows, height) {
                let to = &mut to[(row + 1 - self.rows.start) * self.line() + indent..];
                to[..columns.len()].copy_from_slice(&from[row * width..][columns.clone()]);
            }
        }
        copy
    }

    /// As [`Self::copy`], for a block that counts in pairs of rows and columns: four planes for each channel.
    fn phases(&self, picture: &[f32]) -> Vec<f32> {
        let [channels, height, width] = self.of;
        let mut copy = vec![0.0; 4 * channels * self.plane() + LANES + 2];
        for (number, to) in copy.chunks_exact_mut(self.plane()).take(4 * channels).enumerate() {
            let plane = &picture[number / 4 * height * width..][..height * width];
            let lines = plane.chunks(width).skip(2 * self.rows.start + number / 2 % 2).step_by(2);
            for (to, from) in to.chunks_mut(self.line()).skip(1).zip(lines) {
                let from = from.iter().skip(2 * self.columns.start + number % 2).step_by(2);
                to[1..].iter_mut().zip(from).for_each(|(to, from)| *to = *from);
            }
        }
        copy
    }
}

/// The places of a square from its corner on, row by row, in the first phase.
fn square([y, x]: [usize; 2], edge: usize) -> Vec<[usize; 3]> {
    (0..edge * edge).map(|i| [0, y + i / edge, x + i % edge]).collect()
}
