//! A convolution of 3×3 with a quarter of the multiplications: a tile of 4×4 pixels from 36
//! products instead of 144.
//!
//! Each of the 36 points of a transformed tile is one matrix product over the channels. The
//! transforms cost more than those of [`super::winograd`], so it is for many channels.
//!
//! Source: Lavin and Gray, *Fast Algorithms for Convolutional Neural Networks* (2015), F(4×4, 3×3).

use std::sync::{Mutex, MutexGuard, PoisonError};

use aligned_vec::AVec;
use rayon::prelude::*;

use super::product::{Product, Rows, zeros};
use super::{LANES, buffer, strips, vectorised};

/// With fewer channels, in or out, one dimension is as fast.
pub(super) const CHANNELS_MIN: usize = 128;
/// Pixels across a run: [`LANES`] tiles side by side, which are transformed together.
const RUN: usize = 4 * LANES;
/// Runs of one matrix product.
const RUNS: usize = 4;
/// Values from one channel of a point to the next; not a power of two, which would thrash the cache.
const LINE: usize = (RUNS + 1) * LANES;
/// Output channels whose filters stay in the L2 cache.
const FILTER_ROWS: usize = 96;

/// One value of each tile of a run.
type Lanes = [f32; LANES];

/// A convolution, ready for images of any size.
pub(super) struct Filters {
    /// As [`filters`] returns them.
    points: Vec<f32>,
    bias: Vec<f32>,
    scale: usize,
    /// Scratch memory that no thread is using: the inputs and the sums of one matrix product.
    spare: Mutex<Vec<[Points; 2]>>,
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
                let mut scratch = taken.unwrap_or_else(|| [channels, c_out].map(Points::new));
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
    fn band(
        &self,
        image: &Image,
        top: usize,
        [inputs, sums]: &mut [Points; 2],
        band: &mut [&mut [f32]],
    ) {
        let width = self.scale * image.size[1];
        let across = width.div_ceil(RUN);
        let count = (band[0].len() / width).div_ceil(4) * across;
        let corners: Vec<_> =
            (0..count).map(|run| [run / across * 4, run % across * RUN]).collect();
        for corners in corners.chunks(RUNS) {
            vectorised(
                #[inline(always)]
                || image.transform(top, corners, inputs),
            );
            multiply(&self.points, inputs, corners.len(), self.scale, sums);
            vectorised(
                #[inline(always)]
                || write(sums, &self.bias, corners, width, band),
            );
        }
    }
}

/// Returns the values of the transformed filters and of one worker's scratch memory, for `channels` in and out.
pub(super) fn scratch_values(channels: usize) -> [usize; 2] {
    [36 * channels * channels.next_multiple_of(LANES), 2 * Points::length(channels)]
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Transformed tiles: `[36, channels, LINE]`.
struct Points {
    values: AVec<f32>,
    channels: usize,
}

impl Points {
    fn new(channels: usize) -> Self {
        Self { values: zeros(Self::length(channels)), channels }
    }

    fn length(channels: usize) -> usize {
        36 * (channels * LINE + LANES)
    }

    /// Returns where a run of a channel begins. Points are padded as lines are.
    #[inline(always)]
    fn start(&self, point: usize, channel: usize, run: usize) -> usize {
        point * (self.channels * LINE + LANES) + channel * LINE + run * LANES
    }
}

/// One item of the batch.
struct Image<'a> {
    values: &'a [f32],
    size: [usize; 2],
    scale: usize,
}

impl Image<'_> {
    /// Transforms the runs at some corners, which are relative to the row `top`.
    #[inline(always)]
    fn transform(&self, top: usize, corners: &[[usize; 2]], points: &mut Points) {
        for (channel, plane) in self.values.chunks(self.size[0] * self.size[1]).enumerate() {
            for (run, &[y, x]) in corners.iter().enumerate() {
                let mut rows = [[[0.0; LANES]; 6]; 6];
                for (i, row) in rows.iter_mut().enumerate() {
                    *row = of_input(&self.row(plane, (top + y + i).wrapping_sub(1), x));
                }
                #[expect(clippy::needless_range_loop, reason = "it indexes the columns")]
                for j in 0..6 {
                    let column =
                        [rows[0][j], rows[1][j], rows[2][j], rows[3][j], rows[4][j], rows[5][j]];
                    for (i, lanes) in of_input(&column).iter().enumerate() {
                        let start = points.start(6 * i + j, channel, run);
                        points.values[start..][..LANES].copy_from_slice(lanes);
                    }
                }
            }
        }
    }

    /// Returns the six pixels of each tile in one row of the scaled image, with zeros beyond it.
    #[inline(always)]
    fn row(&self, plane: &[f32], y: usize, x: usize) -> [Lanes; 6] {
        let [height, width] = self.size;
        let (y, x, mut six) = (y / self.scale, x / self.scale, [[0.0; LANES]; 6]);
        if y >= height {
            return six;
        }
        let (row, mut padded) = (&plane[y * width..][..width], [0.0; RUN + 8]);
        let inside = row.get(x.wrapping_sub(1)..).and_then(<[f32]>::first_chunk::<{ RUN + 8 }>);
        let pixels = inside.unwrap_or_else(|| {
            let from = &row[x.saturating_sub(1)..width.min(x + RUN + 1)];
            padded[usize::from(x == 0)..][..from.len()].copy_from_slice(from);
            &padded
        });
        if self.scale == 1 {
            for (j, lanes) in six.iter_mut().enumerate() {
                for tile in 0..LANES {
                    lanes[tile] = pixels[4 * tile + j];
                }
            }
        } else {
            for (j, lanes) in six.iter_mut().enumerate() {
                for tile in 0..LANES {
                    lanes[tile] = pixels[2 * tile + j.div_ceil(2)];
                }
            }
        }
        six
    }
}

/// Returns `24² G g Gᵀ` of each filter: `[out, 36, in]`, with `in` padded to whole lanes.
fn filters(weight: &[f32], channels: usize) -> Vec<f32> {
    let padded = channels.next_multiple_of(LANES);
    let mut filters = buffer(4 * weight.len() / channels * padded);
    let rows = filters.par_chunks_mut(36 * padded).zip(weight.par_chunks(9 * channels));
    rows.for_each(|(points, weight)| {
        vectorised(
            #[inline(always)]
            || {
                for (group, nines) in weight.as_chunks::<9>().0.chunks(LANES).enumerate() {
                    let mut taps = [[[0.0; LANES]; 3]; 3];
                    for (lane, nine) in nines.iter().enumerate() {
                        for tap in 0..9 {
                            taps[tap / 3][tap % 3][lane] = nine[tap];
                        }
                    }
                    let rows = [of_filter(&taps[0]), of_filter(&taps[1]), of_filter(&taps[2])];
                    for j in 0..6 {
                        let column = of_filter(&[rows[0][j], rows[1][j], rows[2][j]]);
                        for (i, lanes) in column.iter().enumerate() {
                            let to = &mut points[(6 * i + j) * padded + group * LANES..];
                            to[..LANES].copy_from_slice(lanes);
                        }
                    }
                }
            },
        );
    });
    filters
}

/// Multiplies each point of some runs by its filters.
fn multiply(filters: &[f32], inputs: &Points, runs: usize, scale: usize, sums: &mut Points) {
    let starts: Vec<usize> = (0..inputs.channels).map(|channel| channel * LINE).collect();
    let (padded, d_out) = (inputs.channels.next_multiple_of(LANES), sums.channels);
    let length = sums.start(1, 0, 0);
    // In parallel too, since a small image has few bands.
    sums.values.par_chunks_mut(length).enumerate().for_each(|(point, sums)| {
        // Where pixels come in equal pairs, the third point of a row or column is always zero.
        if scale == 2 && (point / 6 == 2 || point % 6 == 2) {
            return;
        }
        let (right, stride) = (&inputs.values[inputs.start(point, 0, 0)..], 36 * padded);
        for (part, out) in sums[..d_out * LINE].chunks_mut(FILTER_ROWS * LINE).enumerate() {
            let values = &filters[part * FILTER_ROWS * stride + point * padded..];
            let left = Rows { values, count: out.len() / LINE, stride };
            out.fill(0.0);
            Product { left, right, starts: &starts, columns: runs * LANES, out, out_stride: LINE }
                .add();
        }
    });
}

/// Transforms sums back into the band, which has rows of `width` of each channel.
#[inline(always)]
fn write(
    sums: &Points,
    bias: &[f32],
    corners: &[[usize; 2]],
    width: usize,
    band: &mut [&mut [f32]],
) {
    for (channel, (band, bias)) in band.iter_mut().zip(bias).enumerate() {
        for (run, &[y, x]) in corners.iter().enumerate() {
            let mut columns = [[[0.0; LANES]; 4]; 6];
            for (j, column) in columns.iter_mut().enumerate() {
                let mut six = [[0.0; LANES]; 6];
                for (i, lanes) in six.iter_mut().enumerate() {
                    lanes.copy_from_slice(
                        &sums.values[sums.start(6 * i + j, channel, run)..][..LANES],
                    );
                }
                *column = of_output(&six);
            }
            for (i, row) in band[y * width..].chunks_mut(width).take(4).enumerate() {
                let c = &columns;
                let four = of_output(&[c[0][i], c[1][i], c[2][i], c[3][i], c[4][i], c[5][i]]);
                let mut pixels = [[0.0; 4]; LANES];
                for (tile, pixels) in pixels.iter_mut().enumerate() {
                    for j in 0..4 {
                        pixels[j] = four[j][tile] * (1.0 / 576.0) + bias;
                    }
                }
                let (row, pixels) = (&mut row[x..], pixels.as_flattened());
                match row.first_chunk_mut::<RUN>() {
                    Some(whole) => whole.copy_from_slice(pixels),
                    None => row.copy_from_slice(&pixels[..row.len()]),
                }
            }
        }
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

/// `Bᵀ d`
#[inline(always)]
fn of_input(six: &[Lanes; 6]) -> [Lanes; 6] {
    each_lane(six, |[a, b, c, d, e, f]| {
        let (p, q, r, s) = (e - 4.0 * c, d - 4.0 * b, e - c, 2.0 * (d - b));
        [4.0 * (a - c) + r, p + q, p - q, r + s, r - s, f - d - 2.0 * s]
    })
}

/// `24 G g`
#[inline(always)]
fn of_filter(three: &[Lanes; 3]) -> [Lanes; 6] {
    each_lane(three, |[a, b, c]| {
        let (p, q) = (a + c, a + 4.0 * c);
        [6.0 * a, -4.0 * (p + b), -4.0 * (p - b), q + 2.0 * b, q - 2.0 * b, 24.0 * c]
    })
}

/// `Aᵀ m`
#[inline(always)]
fn of_output(six: &[Lanes; 6]) -> [Lanes; 4] {
    each_lane(six, |[a, b, c, d, e, f]| {
        let (p, q, r, s) = (b + c, b - c, d + e, d - e);
        [a + p + r, q + 2.0 * s, p + 4.0 * r, q + 8.0 * s + f]
    })
}
