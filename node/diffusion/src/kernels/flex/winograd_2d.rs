//! A convolution of 3×3 with a quarter of the multiplications: a tile of 4×4 pixels from 36
//! products instead of 144.
//!
//! Each of the 36 points of a transformed tile is one matrix product over the channels. The
//! transforms cost more than those of [`super::winograd`], so it is for many channels.
//!
//! Source: Lavin and Gray, *Fast Algorithms for Convolutional Neural Networks* (2015), F(4×4, 3×3).

mod multiply;
mod tiles;

use std::sync::{Mutex, MutexGuard, PoisonError};

use rayon::prelude::*;

use self::multiply::{GROUP, Line, Product};
use self::tiles::{Image, Read, Write};
use super::{LANES, buffer, strips, vectorised};
use crate::isa::{Cache, arch};

/// With fewer channels, in or out, one dimension is as fast.
pub(super) const CHANNELS_MIN: usize = 128;
/// Pixels across a run: [`LANES`] tiles side by side, which are transformed together.
const RUN: usize = 4 * LANES;
/// Runs of one matrix product.
const RUNS: usize = 4;

/// One value of each tile of a run.
type Lanes = [f32; LANES];

/// A convolution, ready for images of any size.
pub(super) struct Filters {
    /// As [`filters`] returns them.
    points: Vec<f32>,
    bias: Vec<f32>,
    scale: usize,
    /// Scratch memory that no thread is using.
    spare: Mutex<Vec<Points>>,
}

impl Filters {
    /// Transforms a weight of `[out, in, 3, 3]`, for images in which each pixel is first made
    /// `scale` by `scale`, where that is 1 or 2.
    pub(super) fn new(weight: &[f32], bias: Vec<f32>, scale: usize) -> Self {
        let points = filters(weight, weight.len() / 9 / bias.len());
        Self { points, bias, scale, spare: Mutex::default() }
    }

    /// As [`super::convolution::Convolution::apply`].
    pub(super) fn apply(
        &self,
        x: &[f32],
        [batch, channels, height, width]: [usize; 4],
        halo: [usize; 2],
    ) -> (Vec<f32>, [usize; 4]) {
        let (scale, c_out) = (self.scale, self.bias.len());
        let size = [scale * (height - halo[0] - halo[1]), scale * width];
        let mut output = buffer(batch * c_out * size[0] * size[1]);
        let band_rows = 4 * (RUNS / size[1].div_ceil(RUN)).max(1);
        let outputs = output.chunks_mut(c_out * size[0] * size[1]);
        for (values, output) in x.chunks(channels * height * width).zip(outputs) {
            let image = Image { values, size: [height, width], scale };
            let bands: Vec<_> =
                strips(output.chunks_mut(size[0] * size[1]), band_rows * size[1]).collect();
            let workers = bands.len().min(rayon::current_num_threads());
            let bands = Mutex::new(bands.into_iter());
            // A fixed number of workers, which the memory plan counts on: a thread that waits for
            // a product would otherwise begin another band, with more scratch memory.
            (0..workers).into_par_iter().with_max_len(1).for_each(|_| {
                let taken = lock(&self.spare).pop();
                let mut scratch = taken.unwrap_or_else(|| Points::new(channels.max(c_out)));
                let next = || lock(&bands).next();
                while let Some((number, mut band)) = next() {
                    self.band(
                        &image,
                        scale * halo[0] + number * band_rows,
                        &mut scratch,
                        &mut band,
                    );
                }
                lock(&self.spare).push(scratch);
            });
        }
        (output, [batch, c_out, size[0], size[1]])
    }

    /// Computes a band, which has whole rows of each channel, from the row `top` of the scaled image on.
    fn band(&self, image: &Image, top: usize, points: &mut Points, band: &mut [&mut [f32]]) {
        let width = self.scale * image.size[1];
        let across = width.div_ceil(RUN);
        let count = (band[0].len() / width).div_ceil(4) * across;
        let corners: Vec<_> =
            (0..count).map(|run| [run / across * 4, run % across * RUN]).collect();
        for corners in corners.chunks(RUNS) {
            arch().dispatch(Read { image, top, corners, points });
            self.multiply(points, corners.len());
            arch().dispatch(Write { points, bias: &self.bias, corners, width, band });
        }
    }

    /// Replaces each point of some runs by its product with the filters.
    fn multiply(&self, points: &mut Points, runs: usize) {
        let d_out = self.bias.len().next_multiple_of(GROUP);
        let filters = self.points.par_chunks(self.points.len() / 36);
        // In parallel too, since a small image has few bands.
        let each = points.lines.par_chunks_mut(points.stride).zip(filters).enumerate();
        each.for_each(|(point, (lines, filters))| {
            // Where pixels come in equal pairs, the third point of a row or column is always zero.
            if self.scale == 1 || (point / 6 != 2 && point % 6 != 2) {
                let inputs = lines[..filters.len() / d_out].to_vec();
                let (filters, sums) = (filters.as_chunks().0, &mut lines[..d_out]);
                arch().dispatch(Product { filters, inputs: &inputs, runs, sums });
            }
        });
    }
}

/// Returns the values of the transformed filters and of one worker's scratch memory, for `channels` in and out.
pub(super) fn scratch_values(channels: usize) -> [usize; 2] {
    // The points, and a copy of one of them.
    [36 * channels * channels.next_multiple_of(GROUP), 37 * Points::stride(channels) * RUN]
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Transformed tiles: for each of the 36 points, a line for each channel.
struct Points {
    lines: Vec<Line>,
    /// Lines from one point to the next.
    stride: usize,
}

impl Points {
    fn new(channels: usize) -> Self {
        let stride = Self::stride(channels);
        Self { lines: vec![Line::default(); 36 * stride], stride }
    }

    /// It is odd, because a power of two would thrash the cache.
    fn stride(channels: usize) -> usize {
        channels.next_multiple_of(GROUP) + 1
    }

    /// Returns one run of a channel, and requests the same of the next channel.
    #[inline(always)]
    fn lanes(&mut self, point: usize, channel: usize, run: usize) -> &mut Lanes {
        let lanes = &mut self.lines[point * self.stride + channel].0[run];
        Cache::L2.prefetch(lanes.as_ptr().wrapping_add(RUN));
        lanes
    }
}

/// Returns `24² G g Gᵀ` of each filter: `[36, out / GROUP, in, GROUP]`, padded with zeros.
fn filters(weight: &[f32], channels: usize) -> Vec<f32> {
    let point = (weight.len() / 9).next_multiple_of(GROUP * channels);
    let mut filters = buffer(36 * point);
    strips(filters.chunks_mut(point), GROUP * channels).for_each(|(group, mut points)| {
        let weight = &weight.as_chunks::<9>().0[group * GROUP * channels..];
        vectorised(
            #[inline(always)]
            || {
                for first in (0..GROUP * channels).step_by(LANES) {
                    let own = first..(GROUP * channels).min(first + LANES);
                    let mut taps = [[[0.0; LANES]; 3]; 3];
                    for (lane, at) in own.clone().enumerate() {
                        let nine = weight.get(at % GROUP * channels + at / GROUP);
                        for (tap, value) in nine.unwrap_or(&[0.0; 9]).iter().enumerate() {
                            taps[tap / 3][tap % 3][lane] = *value;
                        }
                    }
                    let rows = [of_filter(&taps[0]), of_filter(&taps[1]), of_filter(&taps[2])];
                    for j in 0..6 {
                        let column = of_filter(&[rows[0][j], rows[1][j], rows[2][j]]);
                        for (i, lanes) in column.iter().enumerate() {
                            copy_some(lanes, &mut points[6 * i + j][first..]);
                        }
                    }
                }
            },
        );
    });
    filters
}

/// Copies as many values as fit.
#[inline(always)]
fn copy_some<const N: usize>(from: &[f32; N], to: &mut [f32]) {
    match to.first_chunk_mut() {
        Some(whole) => *whole = *from,
        None => to.copy_from_slice(&from[..to.len()]),
    }
}

/// Applies a transform to each lane.
#[inline(always)]
fn each_lane<const FROM: usize, const TO: usize>(
    from: &[Lanes; FROM],
    transform: impl Fn([f32; FROM]) -> [f32; TO],
) -> [Lanes; TO] {
    let mut to = [[0.0; LANES]; TO];
    for lane in 0..LANES {
        let mut values = [0.0; FROM];
        for i in 0..FROM {
            values[i] = from[i][lane];
        }
        let values = transform(values);
        for i in 0..TO {
            to[i][lane] = values[i];
        }
    }
    to
}

/// `24 G g`
#[inline(always)]
fn of_filter(three: &[Lanes; 3]) -> [Lanes; 6] {
    each_lane(three, |[a, b, c]| {
        let (p, q) = (a + c, a + 4.0 * c);
        [6.0 * a, -4.0 * (p + b), -4.0 * (p - b), q + 2.0 * b, q - 2.0 * b, 24.0 * c]
    })
}
