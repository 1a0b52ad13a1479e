//! The kernel for AVX-512 BF16: both factors are rounded to BF16, and sums are F32.

use pulp::bytemuck::cast_slice_mut;

use super::vector::Vector;
use super::{Aligned, DEPTH, Kernel, Span, Sums, TOKENS};
use crate::weights::Encoding;

/// For each pair of columns, that pair of each token.
pub(super) type Panel = Aligned<[[u32; TOKENS]; DEPTH / 2]>;
/// Pairs of columns.
pub(super) type Row = Aligned<[u32; DEPTH / 2]>;

/// A kernel on BF16 pairs that takes `ROWS` rows; AMX reads the same layout.
#[derive(Clone, Copy)]
pub(super) struct Pairs<const ROWS: usize>(
    pub(super) unsafe fn(&[Row; ROWS], &[Panel], &mut [Sums]),
);

impl<const ROWS: usize> Kernel for Pairs<ROWS> {
    const ROWS: usize = ROWS;
    type Panel = Panel;
    type Row = Row;
    const ZERO_PANEL: Panel = Aligned([[0; TOKENS]; DEPTH / 2]);
    const ZERO_ROW: Row = Aligned([0; DEPTH / 2]);

    fn put_token(panel: &mut Panel, token: usize, values: &[f32; DEPTH]) {
        let mut pairs = [0_u32; DEPTH / 2];
        // Rounding could carry a NaN with every bit set into the sign; arithmetic makes none such.
        Encoding::Bf16.quantize(values, cast_slice_mut(&mut pairs));
        panel.0.iter_mut().zip(pairs).for_each(|(line, pair)| line[token] = pair);
    }

    fn put_row(row: &mut Row, span: Span) {
        let (out, matrix) = (cast_slice_mut(&mut row.0), span.matrix);
        if *matrix.encoding() == Encoding::Bf16 && matrix.scales().is_none() && span.len() == DEPTH
        {
            out.copy_from_slice(span.bytes());
        } else {
            let mut values = Aligned([0.0; DEPTH]);
            span.widen(&mut values.0);
            Encoding::Bf16.quantize(&values.0, out);
        }
    }

    fn accumulate(self, rows: &[Row], panels: &[Panel], sums: &mut [Sums]) {
        // SAFETY: a kernel is only built from a function whose instructions the processor has.
        unsafe { self.0(rows.try_into().expect("the kernel's own rows"), panels, sums) }
    }
}

/// Returns the kernel, if the processor has its instructions.
#[cfg(target_arch = "x86_64")]
pub(super) fn detect() -> Option<Pairs<12>> {
    #[target_feature(enable = "avx512f,avx512bf16")]
    unsafe fn hardware(rows: &[Row; 12], panels: &[Panel], sums: &mut [Sums]) {
        // SAFETY: this function requires the instructions that it uses.
        unsafe { accumulate::<std::arch::x86_64::__m512>(rows, panels, sums) }
    }
    is_x86_feature_detected!("avx512bf16").then_some(Pairs(hardware))
}

/// As [`Kernel::accumulate`].
///
/// # Safety
/// As [`Vector`].
#[inline(always)]
pub(super) unsafe fn accumulate<V: Vector>(rows: &[Row; 12], panels: &[Panel], sums: &mut [Sums]) {
    for (panel, sums) in panels.iter().zip(sums.as_chunks_mut::<12>().0) {
        // SAFETY: the caller guarantees the instructions.
        unsafe {
            let mut tile = [[V::splat(0); 2]; 12];
            for (k, line) in panel.0.iter().enumerate() {
                let line = line.as_chunks().0;
                let x = [V::load(line[0]), V::load(line[1])];
                for i in 0..12 {
                    let weights = V::splat(rows[i].0[k]);
                    tile[i] =
                        [tile[i][0].dot_bf16(x[0], weights), tile[i][1].dot_bf16(x[1], weights)];
                }
            }
            for i in 0..12 {
                let sums = sums[i].0.as_chunks_mut().0;
                tile[i][0].add_to(&mut sums[0]);
                tile[i][1].add_to(&mut sums[1]);
            }
        }
    }
}
