//! The kernel of every processor: weights are widened to F32, and nothing else is rounded.
//!
//! Each sum has the same order at every vector width.

use pulp::bytemuck::{cast_slice, cast_slice_mut};
use pulp::{Arch, Simd, WithSimd};

use super::{Aligned, DEPTH, Kernel, Span, Sums, TOKENS};

const ROWS: usize = 12;

type Panel = Aligned<[[f32; TOKENS]; DEPTH]>;
type Row = Aligned<[f32; DEPTH]>;

#[derive(Clone, Copy)]
pub(super) struct Float(pub(super) Arch);

impl Kernel for Float {
    const ROWS: usize = ROWS;
    type Panel = Panel;
    type Row = Row;
    const ZERO_PANEL: Panel = Aligned([[0.0; TOKENS]; DEPTH]);
    const ZERO_ROW: Row = Aligned([0.0; DEPTH]);

    fn put_token(panel: &mut Panel, token: usize, values: &[f32; DEPTH]) {
        panel.0.iter_mut().zip(values).for_each(|(line, value)| line[token] = *value);
    }

    fn put_row(row: &mut Row, span: Span) {
        span.widen(&mut row.0);
    }

    fn accumulate(self, rows: &[Row], panels: &[Panel], sums: &mut [Sums]) {
        self.0.dispatch(Accumulate { rows, panels, sums });
    }
}

struct Accumulate<'a> {
    rows: &'a [Row],
    panels: &'a [Panel],
    sums: &'a mut [Sums],
}

impl WithSimd for Accumulate<'_> {
    type Output = ();

    #[inline(always)]
    fn with_simd<S: Simd>(self, simd: S) {
        for (panel, sums) in self.panels.iter().zip(self.sums.chunks_exact_mut(ROWS)) {
            // Twelve rows of two vectors take 27 registers with their factors, six rows take 15.
            if S::REGISTER_COUNT >= 32 {
                tiles::<S, ROWS>(simd, self.rows, panel, sums);
            } else {
                tiles::<S, 6>(simd, self.rows, panel, sums);
            }
        }
    }
}

#[inline(always)]
fn tiles<S: Simd, const N: usize>(simd: S, rows: &[Row], panel: &Panel, sums: &mut [Sums]) {
    let width = 2 * S::F32_LANES;
    for (rows, sums) in rows.as_chunks::<N>().0.iter().zip(sums.as_chunks_mut::<N>().0) {
        for first in (0..TOKENS / width).map(|tile| tile * width) {
            let mut tile = [[simd.splat_f32s(0.0); 2]; N];
            for k in 0..DEPTH {
                let x: &[S::f32s] = cast_slice(&panel.0[k][first..first + width]);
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
