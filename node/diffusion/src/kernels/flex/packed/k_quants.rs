//! Q4_K, Q5_K and Q6_K as they are stored, times 8-bit activations, for processors without VNNI.
//!
//! A weight is `scale · group's scale · number - offset · group's offset`. Products of such small
//! numbers can be summed in 16 bits for a run of columns, which saves most of the widening; the
//! widening applies the group's scale. The offsets meet the activations' sum over each group.
//!
//! Source: ggml `src/ggml-common.h`.

use pulp::bytemuck::{Zeroable, cast, cast_slice, cast_slice_mut};

use super::outliers::{Outliers, quantize};
use super::vector::{ROWS, Tiled, Vector};
use super::{Aligned, DEPTH, Format, Line, Span, TOKENS, per_token};
use crate::isa::one_by_one;
use crate::weights::blocks::{half, scales_and_offsets};
use crate::weights::quantize::{inverse, magnitude, to_integer};

const GROUPS_MAX: usize = 16;
/// Three rows of two vectors, in 16 and in 32 bits, take 16 registers with their factors.
const TILE_ROWS: usize = 3;

/// The K-quant of `BITS` bits.
pub(super) struct KQuant<const BITS: usize>;

#[derive(Clone, Copy)]
#[repr(C)]
pub(super) struct Panel {
    /// For each four columns, their signed bytes of each token.
    quads: Aligned<[[u32; TOKENS]; DEPTH / 4]>,
    scales: Line,
    outliers: Outliers,
    /// For each two groups, the sums of their bytes as i16.
    group_sums: Aligned<[[u32; TOKENS]; GROUPS_MAX / 2]>,
}

#[derive(Clone, Copy)]
#[repr(C, align(64))]
pub(super) struct Row {
    /// Unsigned bytes.
    quads: [u32; DEPTH / 4],
    scales: Scales,
}

#[derive(Clone, Copy, Default)]
struct Scales {
    /// Each is there twice, for both halves of a lane.
    group_scales: [[i16; 2]; GROUPS_MAX],
    group_offsets: [i16; GROUPS_MAX],
    scale: f32,
    offset: f32,
}

// SAFETY: it holds only numbers.
unsafe impl Zeroable for Panel {}
// SAFETY: it holds only numbers.
unsafe impl Zeroable for Row {}

impl<const BITS: usize> KQuant<BITS> {
    /// Columns of a group.
    const GROUP: usize = if BITS == 6 { 16 } else { 32 };
    /// Quads whose sum fits 16 bits: each adds at most `2 · 127 · (2^BITS - 1)`.
    const RUN: usize = 128 >> BITS;

    #[inline(always)]
    fn weight(row: &Row, column: usize) -> f32 {
        let (group, number) = (column / Self::GROUP, cast_slice::<_, u8>(&row.quads)[column]);
        row.scales.scale * f32::from(row.scales.group_scales[group][0]) * f32::from(number)
            - row.scales.offset * f32::from(row.scales.group_offsets[group])
    }

    /// Writes a block's numbers, one to a byte, and returns its scales. The layouts are those of
    /// [`crate::weights::blocks`], read four bytes at a time.
    #[inline(always)]
    fn unpacked(span: Span, quads: &mut [u32; DEPTH / 4]) -> Scales {
        let block = &span.bytes()[..[144, 176, 210][BITS - 4]];
        let words = |at: usize| -> [u32; 8] {
            cast::<[u8; 32], _>(*block[at..].first_chunk().expect("a block has them"))
        };
        for (run, quads) in quads.as_chunks_mut::<8>().0.iter_mut().enumerate() {
            let (low, low_shift, high, high_shift, high_mask) = match BITS {
                4 => (16 + run / 2 * 32, run % 2 * 4, 16, 0, 0),
                5 => (48 + run / 2 * 32, run % 2 * 4, 16, run, 0x0101_0101),
                _ => {
                    let low = run / 4 * 64 + run % 2 * 32;
                    (low, run / 2 % 2 * 4, 128 + run / 4 * 32, run % 4 * 2, 0x0303_0303)
                }
            };
            let (low, high) = (words(low), words(high));
            for i in 0..8 {
                quads[i] =
                    low[i] >> low_shift & 0x0F0F_0F0F | (high[i] >> high_shift & high_mask) << 4;
            }
        }
        let mut all = Scales::default();
        if BITS == 6 {
            all.scale = half(block, 208);
            all.offset = 32.0 * all.scale;
            for (group, scale) in block[192..208].iter().enumerate() {
                all.group_offsets[group] = scale.cast_signed().into();
                all.group_scales[group] = [scale.cast_signed().into(); 2];
            }
        } else {
            (all.scale, all.offset) = (half(block, 0), half(block, 2));
            let [scales, offsets] = scales_and_offsets(block);
            for group in 0..8 {
                all.group_scales[group] = [scales[group].into(); 2];
                all.group_offsets[group] = offsets[group].into();
            }
        }
        all
    }

    /// Rounds a block's weights to signed bytes with one scale, which it returns.
    #[inline(always)]
    pub(super) fn requantize(span: Span, quads: &mut [u32; DEPTH / 4]) -> f32 {
        let all = Self::unpacked(span, quads);
        let (mut steps, mut offsets) = ([0.0; GROUPS_MAX], [0.0; GROUPS_MAX]);
        let mut tops = [0.0; GROUPS_MAX];
        for group in 0..DEPTH / Self::GROUP {
            steps[group] = all.scale * f32::from(all.group_scales[group][0]);
            offsets[group] = all.offset * f32::from(all.group_offsets[group]);
            tops[group] = steps[group] * f32::from((1_u8 << BITS) - 1) - offsets[group];
        }
        // Half a step is left for the rounding of `steps`.
        let scale = magnitude(&[magnitude(&offsets), magnitude(&tops)]) * (1.0 / 126.5);
        // With eight bits of fraction, the high byte of `number · step + start` is the result.
        let factor = 256.0 * inverse(scale);
        let (mut fixed_steps, mut starts) = ([0; GROUPS_MAX], [0; GROUPS_MAX]);
        for group in 0..DEPTH / Self::GROUP {
            fixed_steps[group] = to_integer(steps[group] * factor) as u16;
            starts[group] = to_integer(128.0 - offsets[group] * factor) as u16;
        }
        // One of each for every two numbers: a flat loop becomes better vector code.
        let (mut steps, mut all_starts) = ([0; DEPTH / 2], [0; DEPTH / 2]);
        for group in 0..DEPTH / Self::GROUP {
            steps[group * Self::GROUP / 2..][..Self::GROUP / 2].fill(fixed_steps[group]);
            all_starts[group * Self::GROUP / 2..][..Self::GROUP / 2].fill(starts[group]);
        }
        for (at, pair) in cast_slice_mut::<_, u16>(quads).iter_mut().enumerate() {
            let fixed = |number: u16| number.wrapping_mul(steps[at]).wrapping_add(all_starts[at]);
            *pair = fixed(*pair & 0xFF) >> 8 | fixed(*pair >> 8) & 0xFF00;
        }
        scale
    }
}

impl<const BITS: usize> Format for KQuant<BITS> {
    type Panel = Panel;
    type Row = Row;

    #[inline(always)]
    fn put_panel(panel: &mut Panel, columns: &mut [Line]) {
        panel.outliers.take(columns);
        panel.scales.0 = quantize(columns, &mut panel.quads.0);
        for (sums, two) in
            one_by_one(panel.group_sums.0.iter_mut().zip(panel.quads.0.chunks(Self::GROUP / 2)))
        {
            let (low, high) = two.split_at(Self::GROUP / 4);
            let (low, high) = (byte_sums(low), byte_sums(high));
            *sums = per_token(|token| low[token] & 0xFFFF | high[token] << 16);
        }
    }

    #[inline(always)]
    fn put_row(row: &mut Row, span: Span, _: &mut [f32; DEPTH]) {
        row.scales = Self::unpacked(span, &mut row.quads);
    }
}

/// Returns the sum of each token's signed bytes.
#[inline(always)]
fn byte_sums(quads: &[[u32; TOKENS]]) -> [u32; TOKENS] {
    let mut sums = [0_u32; TOKENS];
    for line in one_by_one(quads) {
        for shift in [0, 8, 16, 24] {
            for (sum, quad) in sums.iter_mut().zip(line) {
                *sum = sum.wrapping_add_signed((quad << shift).cast_signed() >> 24);
            }
        }
    }
    sums
}

impl<const BITS: usize> Tiled for KQuant<BITS> {
    #[inline(always)]
    unsafe fn tile<V: Vector>(
        rows: &[Row; ROWS],
        panel: &Panel,
        _depth: usize,
        strip: usize,
        sums: &mut [Line; ROWS],
    ) {
        let tiles = rows.as_chunks().0.iter().zip(sums.as_chunks_mut::<TILE_ROWS>().0);
        // SAFETY: the caller guarantees the instructions.
        unsafe {
            for (rows, sums) in tiles {
                let dots = Self::numbers::<V>(rows, panel, strip);
                let scales = V::load(&panel.scales.0, strip);
                for i in 0..TILE_ROWS {
                    V::add_scaled(&mut sums[i], strip, dots[i], scales, rows[i].scales.scale);
                }
                for i in 0..TILE_ROWS {
                    let dots = Self::offsets::<V>(&rows[i], panel, strip);
                    V::add_scaled(&mut sums[i], strip, dots, scales, -rows[i].scales.offset);
                }
            }
            panel.outliers.add_products::<V, _>(rows, Self::weight, strip, sums);
        }
    }
}

impl<const BITS: usize> KQuant<BITS> {
    /// Returns the sums of `group's scale · number · activation`.
    #[inline(always)]
    unsafe fn numbers<V: Vector>(
        rows: &[Row; TILE_ROWS],
        panel: &Panel,
        strip: usize,
    ) -> [[V; 2]; TILE_ROWS] {
        // SAFETY: the caller guarantees the instructions.
        unsafe {
            let mut dots = [[V::splat(0); 2]; TILE_ROWS];
            for group in 0..DEPTH / Self::GROUP {
                for run in 0..Self::GROUP / 4 / Self::RUN {
                    let (first, mut short) = (group * Self::GROUP / 4 + run * Self::RUN, dots);
                    for (k, line) in panel.quads.0[first..][..Self::RUN].iter().enumerate() {
                        let x = V::load(line, strip);
                        for (short, row) in short.iter_mut().zip(rows) {
                            let quad = V::splat(row.quads[first..][k]);
                            for j in 0..2 {
                                short[j] = match k {
                                    0 => quad.byte_pairs(x[j]),
                                    _ => short[j].dot_byte_pairs(quad, x[j]),
                                };
                            }
                        }
                    }
                    for i in 0..TILE_ROWS {
                        let scale = V::splat(cast(rows[i].scales.group_scales[group]));
                        for j in 0..2 {
                            dots[i][j] = dots[i][j].dot_words(short[i][j], scale);
                        }
                    }
                }
            }
            dots
        }
    }

    /// Returns the sums of `group's offset · activation`.
    #[inline(always)]
    unsafe fn offsets<V: Vector>(row: &Row, panel: &Panel, strip: usize) -> [V; 2] {
        let pairs = row.scales.group_offsets[..DEPTH / Self::GROUP].as_chunks::<2>().0;
        // SAFETY: the caller guarantees the instructions.
        unsafe {
            let mut dots = [V::splat(0); 2];
            for (pair, sums) in pairs.iter().zip(&panel.group_sums.0) {
                let (x, pair) = (V::load(sums, strip), V::splat(cast(*pair)));
                dots = [dots[0].dot_words(x[0], pair), dots[1].dot_words(x[1], pair)];
            }
            dots
        }
    }
}
