//! Products of [rotated INT8 matrices](crate::weights::int8), with exact sums.
//!
//! The instructions want one factor unsigned, so 128 is added to the activations, and 128 times the
//! sum of a row's weights is subtracted at the end. Until then a [`Line`] holds the bits of i32 sums.
//!
//! Without VNNI, the sum of two neighbouring products saturates at 16 bits. That needs two weights
//! whose sum exceeds 128, as one pair in two hundred does. With `SPLITS`, the second weight of such
//! a pair is multiplied separately.

use pulp::bytemuck::{Zeroable, cast, cast_slice, cast_slice_mut};
use rayon::prelude::*;

use super::vector::{ROWS, Tiled, Vector};
use super::{
    Aligned, DEPTH, Format, Kernel, Line, Product, Span, TOKENS, Work, per_token, transpose,
    vectorised, zeroed,
};
use crate::weights::int8::{quantize_row, rescaled};

const QUADS: usize = DEPTH / 4;

pub(super) struct Int8<const SPLITS: bool>;

/// For each four columns, their bytes of each token.
pub(super) type Panel = Aligned<[[u32; TOKENS]; QUADS]>;

#[derive(Clone, Copy)]
#[repr(C, align(64))]
pub(super) struct Row {
    quads: [u32; QUADS],
    /// The weights that were taken out of `quads`.
    rests: [u32; QUADS],
    /// A bit for each of `rests` that is not zero.
    places: u64,
}

// SAFETY: it holds only numbers.
unsafe impl Zeroable for Row {}

impl<const SPLITS: bool> Format for Int8<SPLITS> {
    type Panel = Panel;
    type Row = Row;

    /// Each column holds four quantised ones.
    #[inline(always)]
    fn put_panel(panel: &mut Panel, columns: &mut [Line]) {
        for (quads, column) in panel.0.iter_mut().zip(columns) {
            *quads = per_token(|token| column.0[token].to_bits() ^ 0x8080_8080);
        }
    }

    #[inline(always)]
    fn put_row(row: &mut Row, span: Span, _: &mut [f32; DEPTH]) {
        match span.bytes().first_chunk::<DEPTH>() {
            Some(bytes) => row.quads = cast(*bytes),
            None => {
                row.quads = zeroed();
                cast_slice_mut(&mut row.quads)[..span.len()].copy_from_slice(span.bytes());
            }
        }
        if SPLITS {
            let pairs = cast_slice_mut::<_, i16>(&mut row.quads).iter_mut();
            for (pair, rest) in pairs.zip(cast_slice_mut::<_, i16>(&mut row.rests)) {
                let sum = (*pair << 8 >> 8).wrapping_add(*pair >> 8);
                *rest = if sum.wrapping_abs() > 128 { *pair & !0xFF } else { 0 };
                *pair ^= *rest;
            }
            let places = row.rests.iter().enumerate().map(|(k, rest)| u64::from(*rest != 0) << k);
            row.places = places.fold(0, |all, place| all | place);
        }
    }
}

impl<const SPLITS: bool> Tiled for Int8<SPLITS> {
    #[inline(always)]
    unsafe fn tile<V: Vector>(
        rows: &[Row; ROWS],
        panel: &Panel,
        _depth: usize,
        strip: usize,
        sums: &mut [Line; ROWS],
    ) {
        // SAFETY: the caller guarantees the instructions.
        unsafe {
            // Widening the products takes two more registers.
            match SPLITS {
                true => Self::tiles::<V, 4>(rows, panel, strip, sums),
                false => Self::tiles::<V, 6>(rows, panel, strip, sums),
            }
        }
    }
}

impl<const SPLITS: bool> Int8<SPLITS> {
    #[inline(always)]
    unsafe fn tiles<V: Vector, const N: usize>(
        rows: &[Row],
        panel: &Panel,
        strip: usize,
        sums: &mut [Line],
    ) {
        for (rows, sums) in rows.as_chunks::<N>().0.iter().zip(sums.as_chunks_mut::<N>().0) {
            // SAFETY: the caller guarantees the instructions.
            unsafe {
                let mut dots = [[V::splat(0); 2]; N];
                for i in 0..N {
                    dots[i] = V::load(&sums[i].0, strip);
                }
                for (k, line) in panel.0.iter().enumerate() {
                    let x = V::load(line, strip);
                    for i in 0..N {
                        dots[i] = Self::add::<V>(dots[i], x, rows[i].quads[k]);
                    }
                }
                for i in 0..N {
                    let mut places = if SPLITS { rows[i].places } else { 0 };
                    while places != 0 {
                        let k = places.trailing_zeros() as usize;
                        dots[i] = Self::add(dots[i], V::load(&panel.0[k], strip), rows[i].rests[k]);
                        places &= places - 1;
                    }
                    V::store(&mut sums[i], strip, dots[i]);
                }
            }
        }
    }

    /// Adds the products of four weights and two vectors of tokens.
    #[inline(always)]
    unsafe fn add<V: Vector>([a, b]: [V; 2], x: [V; 2], quad: u32) -> [V; 2] {
        // SAFETY: the caller guarantees the instructions.
        unsafe {
            let (quad, ones) = (V::splat(quad), V::splat(0x0001_0001));
            match SPLITS {
                true => [
                    a.dot_words(x[0].byte_pairs(quad), ones),
                    b.dot_words(x[1].byte_pairs(quad), ones),
                ],
                false => [a.dot_bytes(x[0], quad), b.dot_bytes(x[1], quad)],
            }
        }
    }
}

/// The kernel of every processor. It sums in F32, where 256 such products are exact.
pub(super) fn portable() -> Kernel<Int8<false>> {
    let run = |work: Work<Int8<false>>| {
        for (rows, panel, sums) in work.tiles::<ROWS>() {
            let mut dots = [[0.0; TOKENS]; ROWS];
            for (k, line) in panel.0.iter().enumerate() {
                let x =
                    [0, 8, 16, 24].map(|shift| per_token(|t| f32::from((line[t] >> shift) as u8)));
                for (dots, row) in dots.iter_mut().zip(rows) {
                    let [a, b, c, d] = cast::<_, [i8; 4]>(row.quads[k]).map(f32::from);
                    *dots = per_token(|t| {
                        dots[t] + a * x[0][t] + b * x[1][t] + c * x[2][t] + d * x[3][t]
                    });
                }
            }
            for (line, dots) in sums.iter_mut().zip(dots) {
                line.0 = per_token(|t| cast(cast::<_, i32>(line.0[t]) + dots[t] as i32));
            }
        }
    };
    Kernel { rows: ROWS, run }
}

impl<const SPLITS: bool> Kernel<Int8<SPLITS>> {
    /// As [`Kernel::product`], for rotated parts of one group size.
    pub(super) fn exact_product(&self, product: Product) {
        let parts = product.parts;
        let (d_in, group) = (parts[0].shape()[1], parts[0].rotation().expect("a rotated matrix"));
        assert!(parts.iter().all(|part| part.rotation() == Some(group)));
        self.in_tasks(product, |x| {
            let quantized = x.par_chunks(TOKENS * d_in).map(|x| quantized(x, d_in, group));
            let (by_tokens, scales): (Vec<_>, Vec<_>) = quantized.unzip();
            let of_depth = |depth: usize| by_tokens.iter().map(move |panels| panels[depth]);
            let panels = (0..d_in.div_ceil(DEPTH)).flat_map(of_depth).collect();
            (panels, move |spans: &[Span], sums: &mut [Line]| rescale(spans, &scales, sums))
        });
    }
}

/// Returns the panels of up to [`TOKENS`] tokens, and their scales.
fn quantized(x: &[f32], d_in: usize, group: usize) -> (Vec<Panel>, Line) {
    let (mut quads, mut scales) = (vec![0.0_f32; x.len() / 4], zeroed::<Line>());
    let (mut values, mut lines) = (vec![0.0; d_in], Vec::new());
    for ((token, quads), scale) in x.chunks(d_in).zip(quads.chunks_mut(d_in / 4)).zip(&mut scales.0)
    {
        values.copy_from_slice(token);
        *scale = quantize_row(&mut values, group, cast_slice_mut(quads));
    }
    transpose::to_lines(&quads.chunks(d_in / 4).collect::<Vec<_>>(), &mut lines);
    let mut panels = vec![zeroed(); d_in.div_ceil(DEPTH)];
    for (panel, columns) in panels.iter_mut().zip(lines.chunks_mut(QUADS)) {
        Int8::<false>::put_panel(panel, columns);
    }
    (panels, scales)
}

/// Turns the sums of one group of rows, `[panel][row]`, into their values.
fn rescale(spans: &[Span], token_scales: &[Line], sums: &mut [Line]) {
    let rows = sums.len() / token_scales.len();
    vectorised(
        #[inline(always)]
        || {
            for (row, span) in spans.iter().enumerate() {
                let weights = cast_slice::<_, i8>(span.stored);
                let offset = 128 * weights.iter().fold(0, |sum, w| i32::from(*w).wrapping_add(sum));
                let scale = span.matrix.row_scales()[span.row];
                for (lines, tokens) in sums.chunks_exact_mut(rows).zip(token_scales) {
                    let sum = |token| cast::<_, i32>(lines[row].0[token]).wrapping_sub(offset);
                    lines[row].0 = per_token(|token| rescaled(sum(token), tokens.0[token], scale));
                }
            }
        },
    );
}
