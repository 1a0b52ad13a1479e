//! Transforms the pixels of an image into points, and points back into pixels.
//!
//! The lanes of a vector are tiles. Their order is whichever the processor shuffles fastest, and
//! the transform back undoes it.

use pulp::bytemuck::{bytes_of, cast_slice, cast_slice_mut, pod_read_unaligned};
use pulp::{Simd, WithSimd};

use super::{LANES, Lanes, Points, RUN, copy_some, each_lane};
use crate::isa::Cache;

/// The pixels of one row of a run, from its left neighbour on.
type Pixels = [f32; RUN + 4];

/// One item of the batch.
pub(super) struct Image<'a> {
    pub(super) values: &'a [f32],
    pub(super) size: [usize; 2],
    pub(super) scale: usize,
}

/// Transforms the runs at some corners, which are relative to the row `top`.
pub(super) struct Read<'a> {
    pub(super) image: &'a Image<'a>,
    pub(super) top: usize,
    pub(super) corners: &'a [[usize; 2]],
    pub(super) points: &'a mut Points,
}

impl WithSimd for Read<'_> {
    type Output = ();

    #[inline(always)]
    fn with_simd<S: Simd>(self, simd: S) {
        let Self { image, top, corners, points } = self;
        let mut copy = [0.0; RUN + 4];
        for (channel, plane) in image.values.chunks(image.size[0] * image.size[1]).enumerate() {
            for (run, &[y, x]) in corners.iter().enumerate() {
                let mut rows = [[[0.0; LANES]; 6]; 6];
                for (i, row) in rows.iter_mut().enumerate() {
                    let pixels = image.pixels(plane, [(top + y + i).wrapping_sub(1), x], &mut copy);
                    let [a, b, c, d] = to_lanes(simd, &pixels[..RUN]);
                    let [e, f, ..] = to_lanes(simd, &pixels[4..]);
                    *row = of_input(&[a, b, c, d, e, f]);
                }
                for j in 0..6 {
                    let column =
                        [rows[0][j], rows[1][j], rows[2][j], rows[3][j], rows[4][j], rows[5][j]];
                    for (i, lanes) in of_input(&column).iter().enumerate() {
                        *points.lanes(6 * i + j, channel, run) = *lanes;
                    }
                }
            }
        }
    }
}

impl Image<'_> {
    /// Returns a run's pixels in one row of the scaled image, with zeros beyond it.
    #[inline(always)]
    fn pixels<'a>(&self, plane: &'a [f32], at: [usize; 2], copy: &'a mut Pixels) -> &'a Pixels {
        let [height, width] = self.size;
        let [y, x] = if self.scale == 1 { at } else { [at[0] / 2, at[1] / 2] };
        if y >= height {
            return &[0.0; RUN + 4];
        }
        let row = &plane[y * width..][..width];
        for line in 0..RUN / LANES {
            let of_next_channel = row.as_ptr().wrapping_add(plane.len() + x + line * LANES);
            Cache::L2.prefetch(of_next_channel);
        }
        match row.get(x.wrapping_sub(1)..).and_then(<[f32]>::first_chunk) {
            Some(inside) if self.scale == 1 => return inside,
            Some(inside) => *copy = *inside,
            None => {
                let from = &row[x.saturating_sub(1)..width.min(x + RUN + 1)];
                *copy = [0.0; RUN + 4];
                copy[usize::from(x == 0)..][..from.len()].copy_from_slice(from);
            }
        }
        if self.scale == 2 {
            let single = *copy;
            for (at, pair) in copy.as_chunks_mut().0.iter_mut().enumerate() {
                *pair = [single[at], single[at + 1]];
            }
        }
        copy
    }
}

/// Transforms sums back into the band, which has rows of `width` of each channel.
pub(super) struct Write<'a, 'b> {
    pub(super) points: &'a mut Points,
    pub(super) bias: &'a [f32],
    pub(super) corners: &'a [[usize; 2]],
    pub(super) width: usize,
    pub(super) band: &'a mut [&'b mut [f32]],
}

impl WithSimd for Write<'_, '_> {
    type Output = ();

    #[inline(always)]
    fn with_simd<S: Simd>(self, simd: S) {
        let Self { points, bias, corners, width, band } = self;
        for (channel, (band, bias)) in band.iter_mut().zip(bias).enumerate() {
            for (run, &[y, x]) in corners.iter().enumerate() {
                let mut columns = [[[0.0; LANES]; 4]; 6];
                for (j, column) in columns.iter_mut().enumerate() {
                    let mut six = [[0.0; LANES]; 6];
                    for (i, lanes) in six.iter_mut().enumerate() {
                        *lanes = *points.lanes(6 * i + j, channel, run);
                    }
                    *column = of_output(&six);
                }
                for (i, row) in band[y * width..].chunks_mut(width).take(4).enumerate() {
                    let c = &columns;
                    let mut four =
                        of_output(&[c[0][i], c[1][i], c[2][i], c[3][i], c[4][i], c[5][i]]);
                    for value in four.as_flattened_mut() {
                        *value = *value * (1.0 / 576.0) + bias;
                    }
                    copy_some(&to_pixels(simd, &four), &mut row[x..]);
                }
            }
        }
    }
}

/// Returns the first, second, third and fourth of each four pixels.
#[inline(always)]
fn to_lanes<S: Simd>(simd: S, pixels: &[f32]) -> [Lanes; 4] {
    let (mut four, count) = ([[0.0; LANES]; 4], S::F32_LANES);
    for part in 0..LANES / count {
        let pixels = cast_slice(&pixels[4 * part * count..][..4 * count]);
        let vectors = simd.deinterleave_shfl_f32s::<[S::f32s; 4]>(pod_read_unaligned(pixels));
        for (lanes, vector) in four.iter_mut().zip(&vectors) {
            cast_slice_mut(&mut lanes[part * count..][..count]).copy_from_slice(bytes_of(vector));
        }
    }
    four
}

/// The inverse of [`to_lanes`].
#[inline(always)]
fn to_pixels<S: Simd>(simd: S, four: &[Lanes; 4]) -> [f32; RUN] {
    let (mut pixels, count) = ([0.0; RUN], S::F32_LANES);
    for (part, pixels) in pixels.chunks_exact_mut(4 * count).enumerate() {
        let mut vectors = [simd.splat_f32s(0.0); 4];
        for (vector, lanes) in vectors.iter_mut().zip(four) {
            *vector = pod_read_unaligned(cast_slice(&lanes[part * count..][..count]));
        }
        cast_slice_mut(pixels).copy_from_slice(bytes_of(&simd.interleave_shfl_f32s(vectors)));
    }
    pixels
}

/// `Bᵀ d`
#[inline(always)]
fn of_input(six: &[Lanes; 6]) -> [Lanes; 6] {
    each_lane(six, |[a, b, c, d, e, f]| {
        let (p, q, r, s) = (e - 4.0 * c, d - 4.0 * b, e - c, 2.0 * (d - b));
        [4.0 * (a - c) + r, p + q, p - q, r + s, r - s, f - d - 2.0 * s]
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
