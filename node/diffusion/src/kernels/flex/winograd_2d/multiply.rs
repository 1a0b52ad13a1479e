//! The matrix product of one point.
//!
//! The filters are too large for a cache, so they are stored in the order of their use and read
//! ahead. Each sum has the same order at every vector width.

use pulp::bytemuck::{cast_slice, cast_slice_mut};
use pulp::{Simd, WithSimd};

use super::{LANES, Lanes, RUNS};
use crate::isa::Cache;

/// Output channels that are summed together.
pub(super) const GROUP: usize = 6;
/// Terms that are summed in registers before they are added to the result.
const TERMS: usize = 256;
/// Values of the filters between a prefetch and their use.
const VALUES_AHEAD: usize = 768;

/// One channel of one point, in each run.
#[derive(Clone, Copy, Default)]
#[repr(C, align(64))]
pub(super) struct Line(pub(super) [Lanes; RUNS]);

/// `sums = filters · inputs`, in the first `runs` runs of each line.
pub(super) struct Product<'a> {
    /// `[out / GROUP, in]`
    pub(super) filters: &'a [[f32; GROUP]],
    pub(super) inputs: &'a [Line],
    pub(super) runs: usize,
    /// Whole groups. The next point is expected behind them.
    pub(super) sums: &'a mut [Line],
}

impl WithSimd for Product<'_> {
    type Output = ();

    #[inline(always)]
    fn with_simd<S: Simd>(self, simd: S) {
        let distance = self.sums.len();
        let groups = self.filters.chunks(self.inputs.len()).zip(self.sums.as_chunks_mut().0);
        for (filters, sums) in groups {
            let of_next_point = sums.as_ptr().wrapping_add(distance).cast::<Lanes>();
            (0..GROUP * RUNS).for_each(|at| Cache::L2.prefetch(of_next_point.wrapping_add(at)));
            *sums = [Line::default(); GROUP];
            for (filters, inputs) in filters.chunks(TERMS).zip(self.inputs.chunks(TERMS)) {
                let mut column = 0;
                while column < self.runs * LANES {
                    // Six rows of four vectors take 29 registers with their factors, of two 15.
                    column = match (self.runs * LANES - column) / S::F32_LANES {
                        4.. if S::REGISTER_COUNT >= 32 => {
                            tile::<S, 4>(simd, filters, inputs, column, sums)
                        }
                        2.. => tile::<S, 2>(simd, filters, inputs, column, sums),
                        _ => tile::<S, 1>(simd, filters, inputs, column, sums),
                    };
                }
            }
        }
    }
}

/// Adds the products of `VECTORS` vectors from a column on, and returns the next column.
#[inline(always)]
fn tile<S: Simd, const VECTORS: usize>(
    simd: S,
    filters: &[[f32; GROUP]],
    inputs: &[Line],
    column: usize,
    sums: &mut [Line; GROUP],
) -> usize {
    let first = column / S::F32_LANES;
    let mut tile = [[simd.splat_f32s(0.0); VECTORS]; GROUP];
    for (factors, line) in filters.iter().zip(inputs) {
        Cache::L1.prefetch(factors.as_ptr().wrapping_add(VALUES_AHEAD));
        let x: &[S::f32s] = &cast_slice(line.0.as_flattened())[first..][..VECTORS];
        for i in 0..GROUP {
            let factor = simd.splat_f32s(factors[i]);
            for j in 0..VECTORS {
                tile[i][j] = simd.mul_add_e_f32s(factor, x[j], tile[i][j]);
            }
        }
    }
    for (sums, tile) in sums.iter_mut().zip(tile) {
        let sums: &mut [S::f32s] =
            &mut cast_slice_mut(sums.0.as_flattened_mut())[first..][..VECTORS];
        for j in 0..VECTORS {
            sums[j] = simd.add_f32s(sums[j], tile[j]);
        }
    }
    column + VECTORS * S::F32_LANES
}
