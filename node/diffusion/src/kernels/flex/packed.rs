//! The product of F32 activations and a weight that stays packed.
//!
//! `yᵀ = W · xᵀ`. The weight is read row by row as it is stored, and a few rows at a time are
//! converted into a buffer that fits the L1 cache. Only the activations are rearranged, once for
//! each product. Sums are F32, in an order that does not depend on the number of threads.
//!
//! | the processor has | BF16, F16, FP8 and INT8 weights | GGUF's block types |
//! |---|---|---|
//! | AMX | `amx` | `amx` |
//! | AVX-512 BF16 | `bf16` | `vnni` |
//! | AVX-512 VNNI | `float` | `vnni` |
//! | AVX-512, AVX2, NEON or nothing | `float` | `float` |

#[cfg(any(target_arch = "x86_64", test))]
mod amx;
#[cfg(any(target_arch = "x86_64", test))]
mod bf16;
mod float;
mod select;
#[cfg(any(target_arch = "x86_64", test))]
mod vector;
#[cfg(any(target_arch = "x86_64", test))]
mod vnni;

use std::ops::Range;

use rayon::prelude::*;

pub(crate) use self::select::instructions;
pub(super) use self::select::linear;
use super::strips;
use crate::weights::PackedMatrix;

/// Terms that are summed in registers; a multiple of every block size.
const DEPTH: usize = 256;
/// Tokens of a panel: two vectors of 512 bits.
const TOKENS: usize = 32;
/// Weight rows of a task; a multiple of every kernel's rows.
const TASK_ROWS: usize = 192;
/// Panels of a task at most. Their inputs and sums take 0.7 MB, and stay in the L2 cache.
const TASK_PANELS: usize = 12;

/// A value that begins at a cache line.
#[derive(Clone, Copy)]
#[repr(C, align(64))]
struct Aligned<T>(T);

/// The sums of one weight row, for each token of a panel.
type Sums = Aligned<[f32; TOKENS]>;

/// Up to [`DEPTH`] columns of one row of a weight.
#[derive(Clone, Copy)]
struct Span<'a> {
    matrix: &'a PackedMatrix,
    row: usize,
    first: usize,
}

impl<'a> Span<'a> {
    fn len(self) -> usize {
        DEPTH.min(self.matrix.shape()[1].saturating_sub(self.first))
    }

    /// Returns its bytes as they are stored.
    fn bytes(self) -> &'a [u8] {
        self.matrix.stored(self.row, self.first, self.len())
    }

    /// Converts it to f32, followed by zeros.
    fn widen(self, out: &mut [f32; DEPTH]) {
        let (values, rest) = out.split_at_mut(self.len());
        self.matrix.widen(self.row, self.first, values);
        rest.fill(0.0);
    }

    /// Asks the processor to load it: rows are too far apart for its own prefetcher.
    fn prefetch(self) {
        #[cfg(target_arch = "x86_64")]
        for line in self.bytes().chunks(64) {
            use std::arch::x86_64::{_MM_HINT_T1, _mm_prefetch};
            // SAFETY: every x86-64 processor has SSE, and a prefetch changes nothing.
            unsafe { _mm_prefetch::<_MM_HINT_T1>(line.as_ptr().cast()) };
        }
    }
}

/// The innermost product, for one instruction set.
trait Kernel: Copy + Sync {
    /// Weight rows that it takes at once.
    const ROWS: usize;
    /// [`DEPTH`] values of each of [`TOKENS`] tokens, in the order in which it reads them.
    type Panel: Copy + Send + Sync;
    /// [`DEPTH`] values of one weight row, in the type that it multiplies.
    type Row: Copy;
    const ZERO_PANEL: Self::Panel;
    const ZERO_ROW: Self::Row;

    fn put_token(panel: &mut Self::Panel, token: usize, values: &[f32; DEPTH]);

    fn put_row(row: &mut Self::Row, span: Span);

    /// `sums[panel * ROWS + row][token] += rows[row] · panels[panel][token]`
    fn accumulate(self, rows: &[Self::Row], panels: &[Self::Panel], sums: &mut [Sums]);
}

/// x → `x Wᵀ`, on all threads; `W` is the parts one after another.
///
/// # Shapes
/// - x: `[tokens, in]`; output: `[tokens, out]`
fn product<K: Kernel>(kernel: K, x: &[f32], parts: &[PackedMatrix]) -> Vec<f32> {
    let d_in = parts[0].shape()[1];
    let d_out: usize = parts.iter().map(|part| part.shape()[0]).sum();
    let tokens = x.len() / d_in;
    let mut output = vec![0.0; tokens * d_out];
    // Blocks of equal size: each converts the whole weight once.
    let panels = tokens.div_ceil(TOKENS).max(1);
    let block = panels.div_ceil(panels.div_ceil(TASK_PANELS)) * TOKENS;
    for (output, x) in output.chunks_mut(block * d_out).zip(x.chunks(block * d_in)) {
        let panels = rearranged::<K>(x, d_in);
        strips(output, d_out, TASK_ROWS).for_each(|(task, mut tokens)| {
            let first = task * TASK_ROWS;
            let spans = spans(parts, first..d_out.min(first + TASK_ROWS));
            let count = tokens.len().div_ceil(TOKENS);
            let sums = sums(kernel, &spans, &panels, count);
            for (tile, sums) in sums.chunks_exact(K::ROWS).enumerate() {
                let (row, token) = (tile / count * K::ROWS, tile % count * TOKENS);
                for (token, out) in tokens[token..].iter_mut().take(TOKENS).enumerate() {
                    out[row..].iter_mut().zip(sums).for_each(|(out, sums)| *out = sums.0[token]);
                }
            }
        });
    }
    output
}

/// Returns the activations as `[in / DEPTH, tokens / TOKENS]` panels, padded with zeros.
fn rearranged<K: Kernel>(x: &[f32], d_in: usize) -> Vec<K::Panel> {
    let count = (x.len() / d_in).div_ceil(TOKENS);
    let panel = |at: usize| {
        let (first, mut panel, mut values) = (at / count * DEPTH, K::ZERO_PANEL, [0.0; DEPTH]);
        let length = DEPTH.min(d_in - first);
        for (token, row) in x.chunks(d_in).skip(at % count * TOKENS).take(TOKENS).enumerate() {
            values[..length].copy_from_slice(&row[first..first + length]);
            K::put_token(&mut panel, token, &values);
        }
        panel
    };
    (0..d_in.div_ceil(DEPTH) * count).into_par_iter().map(panel).collect()
}

/// Returns the first span of each of some rows of the joined parts.
fn spans(parts: &[PackedMatrix], rows: Range<usize>) -> Vec<Span<'_>> {
    let (mut spans, mut start) = (Vec::with_capacity(rows.len()), 0);
    for matrix in parts {
        let end = start + matrix.shape()[0];
        let own = rows.start.max(start)..rows.end.min(end);
        spans.extend(own.map(|row| Span { matrix, row: row - start, first: 0 }));
        start = end;
    }
    spans
}

/// Multiplies some rows by `count` panels of tokens; returns `[rows / ROWS, count, ROWS]` sums.
fn sums<K: Kernel>(kernel: K, spans: &[Span], panels: &[K::Panel], count: usize) -> Vec<Sums> {
    let mut sums = vec![Aligned([0.0; TOKENS]); spans.len().next_multiple_of(K::ROWS) * count];
    let mut rows = vec![K::ZERO_ROW; K::ROWS];
    for (first, panels) in (0..).step_by(DEPTH).zip(panels.chunks_exact(count)) {
        for (group, sums) in sums.chunks_exact_mut(K::ROWS * count).enumerate() {
            for (at, row) in (group * K::ROWS..spans.len()).zip(&mut rows) {
                K::put_row(row, Span { first, ..spans[at] });
                match spans.get(at + K::ROWS) {
                    Some(next) => Span { first, ..*next }.prefetch(),
                    None if first + DEPTH < spans[0].matrix.shape()[1] => {
                        Span { first: first + DEPTH, ..spans[at % K::ROWS] }.prefetch();
                    }
                    None => {}
                }
            }
            kernel.accumulate(&rows, panels, sums);
        }
    }
    sums
}
