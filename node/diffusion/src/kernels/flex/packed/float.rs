//! The kernel of every processor: weights are widened to F32, and nothing else is rounded.
//!
//! Each sum has the same order at every vector width.

use std::ptr;

use pulp::bytemuck::{cast_slice, cast_slice_mut};
use pulp::{Simd, WithSimd};

use super::super::LANES;
use super::attention::FromValues;
use super::{Aligned, DEPTH, Format, Kernel, Line, Span, TOKENS, Work};
use crate::isa::{Cache, arch};

const ROWS: usize = 12;
/// How far a panel is read ahead, because it is too large to stay in the L1 cache.
const BYTES_AHEAD: usize = 8 * size_of::<Line>();

type Panel = [Line; DEPTH];
type Row = Aligned<[f32; DEPTH]>;

pub(super) struct Float;

pub(super) fn kernel() -> Kernel<Float> {
    Kernel { rows: ROWS, run: |work| arch().dispatch(work) }
}

impl Format for Float {
    type Panel = Panel;
    type Row = Row;

    #[inline(always)]
    fn put_panel(panel: &mut Panel, columns: &mut [Line]) {
        panel[..columns.len()].copy_from_slice(columns);
    }

    #[inline(always)]
    fn put_row(row: &mut Row, span: Span, _: &mut [f32; DEPTH]) {
        span.widen(&mut row.0);
    }
}

impl FromValues for Float {
    #[inline(always)]
    fn put_values(row: &mut Row, values: &[f32]) {
        row.0[..values.len()].copy_from_slice(values);
    }
}

impl WithSimd for Work<'_, Float> {
    type Output = ();

    #[inline(always)]
    fn with_simd<S: Simd>(self, simd: S) {
        let depth = self.depth.min(DEPTH);
        for (rows, panel, sums) in self.tiles::<ROWS>() {
            let panel = &panel[..depth];
            // Twelve rows of two vectors take 27 registers with their factors, six rows take 15.
            if S::REGISTER_COUNT >= 32 {
                tiles::<S, ROWS>(simd, rows, panel, sums);
            } else {
                tiles::<S, 6>(simd, rows, panel, sums);
            }
        }
    }
}

#[inline(always)]
fn tiles<S: Simd, const N: usize>(simd: S, rows: &[Row], panel: &[Line], sums: &mut [Line]) {
    let width = 2 * S::F32_LANES;
    for (rows, sums) in rows.as_chunks::<N>().0.iter().zip(sums.as_chunks_mut::<N>().0) {
        for first in (0..TOKENS / width).map(|tile| tile * width) {
            let mut tile = [[simd.splat_f32s(0.0); 2]; N];
            for (k, line) in panel.iter().enumerate() {
                let x: &[S::f32s] = cast_slice(&line.0[first..first + width]);
                for vector in x.iter().step_by(LANES / S::F32_LANES) {
                    Cache::L1.prefetch(ptr::from_ref(vector).wrapping_byte_add(BYTES_AHEAD));
                }
                for i in 0..N {
                    let weight = simd.splat_f32s(rows[i].0[k]);
                    tile[i][0] = simd.mul_add_e_f32s(weight, x[0], tile[i][0]);
                    tile[i][1] = simd.mul_add_e_f32s(weight, x[1], tile[i][1]);
                }
            }
            for i in 0..N {
                let sums: &mut [S::f32s] = cast_slice_mut(&mut sums[i].0[first..first + width]);
                sums[0] = simd.add_f32s(sums[0], tile[i][0]);
                sums[1] = simd.add_f32s(sums[1], tile[i][1]);
            }
        }
    }
}
