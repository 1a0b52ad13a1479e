//! The product of F32 activations and a weight that stays packed.
//!
//! `yᵀ = W · xᵀ`. The weight is read row by row as it is stored, and a few rows at a time are
//! converted into a buffer that fits the L1 cache. The activations are transposed and converted
//! once for each product, so that the lanes of a vector are tokens. Sums are F32, in an order that
//! does not depend on the number of threads or on the size of the cache.
//!
//! A [`Format`] is the type that both factors are converted to. A [`Kernel`] multiplies one format
//! with one instruction set, and `select` chooses among them.

// Only x86-64 has kernels other than `float`; elsewhere, tests run them on a model.
#![cfg_attr(not(target_arch = "x86_64"), allow(dead_code))]

mod amx;
mod attention;
mod bf16;
mod bytes;
mod float;
mod int8;
mod k_quants;
mod outliers;
mod select;
mod tasks;
#[cfg(test)]
mod tests;
mod transpose;
mod vector;
mod words;

use std::ops::Range;

use pulp::bytemuck::Zeroable;
use rayon::prelude::*;

pub(crate) use self::select::instructions;
pub(super) use self::select::{attend, linear};
use self::tasks::Tasks;
use super::{strips, vectorised};
use crate::isa::{Cache, one_by_one};
use crate::weights::PackedMatrix;

/// Terms that are summed in registers; a multiple of every block size.
const DEPTH: usize = 256;
/// A shorter depth is padded with zeros to a multiple of this.
const DEPTH_STEP: usize = 32;
/// Tokens of a panel: two vectors of 512 bits.
const TOKENS: usize = 32;

/// A value that begins at a cache line.
#[derive(Clone, Copy)]
#[repr(C, align(64))]
struct Aligned<T>(T);

// SAFETY: it has only a zeroable field and padding.
unsafe impl<T: Zeroable> Zeroable for Aligned<T> {}

/// One value for each token of a panel: a column of the activations, or the sums of a weight row.
type Line = Aligned<[f32; TOKENS]>;

/// Up to [`DEPTH`] columns of one row of a weight.
#[derive(Clone, Copy)]
struct Span<'a> {
    matrix: &'a PackedMatrix,
    row: usize,
    first: usize,
    /// The whole row as it is stored.
    stored: &'a [u8],
    /// Bytes of [`DEPTH`] columns.
    step: usize,
}

impl<'a> Span<'a> {
    /// Returns the first span of a row.
    fn new(matrix: &'a PackedMatrix, row: usize) -> Self {
        let stored = matrix.stored(row, 0, matrix.shape()[1]);
        Self { matrix, row, first: 0, stored, step: matrix.encoding().bytes(DEPTH) }
    }

    #[inline(always)]
    fn len(self) -> usize {
        DEPTH.min(self.matrix.shape()[1].saturating_sub(self.first))
    }

    /// Returns its bytes as they are stored.
    #[inline(always)]
    fn bytes(self) -> &'a [u8] {
        let rest = &self.stored[self.first / DEPTH * self.step..];
        &rest[..self.step.min(rest.len())]
    }

    /// Converts it to f32, followed by zeros.
    #[inline(always)]
    fn widen(self, out: &mut [f32; DEPTH]) {
        let (values, rest) = out.split_at_mut(self.len());
        self.matrix.encoding().convert(self.bytes(), values);
        if let Some(scales) = self.matrix.scales() {
            scales.apply(self.row, self.first, self.matrix.shape()[1], values);
        }
        if !rest.is_empty() {
            rest.fill(0.0);
        }
    }

    /// Asks the processor to load it: rows are too far apart for its own prefetcher.
    #[inline(always)]
    fn prefetch(self) {
        let bytes = self.bytes();
        for byte in bytes.iter().step_by(64).chain(bytes.last()) {
            Cache::L2.prefetch(byte);
        }
    }
}

/// How both factors are held for a kernel. Its methods are inlined into [`vectorised`] code.
trait Format: 'static {
    /// Up to [`DEPTH`] values of each of [`TOKENS`] tokens, in the order in which they are read.
    type Panel: Zeroable + Copy + Send + Sync;
    /// Up to [`DEPTH`] values of one weight row.
    type Row: Zeroable + Copy + Send + Sync;

    /// Converts a multiple of [`DEPTH_STEP`] columns, which it may overwrite.
    fn put_panel(panel: &mut Self::Panel, columns: &mut [Line]);

    fn put_row(row: &mut Self::Row, span: Span, scratch: &mut [f32; DEPTH]);
}

/// A kernel's input and output: `sums[group][panel][row][token] += rows[group][row] · panels[panel][token]`
struct Work<'a, F: Format> {
    /// Whole groups of [`Kernel::rows`].
    rows: &'a [F::Row],
    panels: &'a [F::Panel],
    /// Columns that the panels hold.
    depth: usize,
    sums: &'a mut [Line],
}

impl<'a, F: Format> Work<'a, F> {
    /// Returns each group of `ROWS` rows with each panel, and their sums.
    #[inline(always)]
    fn tiles<const ROWS: usize>(
        self,
    ) -> impl Iterator<Item = (&'a [F::Row; ROWS], &'a F::Panel, &'a mut [Line; ROWS])> {
        let (groups, panels) = (self.rows.as_chunks().0, self.panels);
        let pairs = groups.iter().flat_map(move |rows| panels.iter().map(move |one| (rows, one)));
        pairs.zip(self.sums.as_chunks_mut().0).map(|((rows, panel), sums)| (rows, panel, sums))
    }
}

/// `output = x Wᵀ`, where `W` is the parts one after another.
struct Product<'a, 'b> {
    /// `[tokens, in]`
    x: &'a [f32],
    parts: &'a [PackedMatrix],
    /// One slice of `[out]` for each token.
    output: &'a mut [&'b mut [f32]],
    /// The size of one thread's L2 cache.
    cache_bytes: usize,
}

/// The innermost product of a format, for one instruction set.
struct Kernel<F: Format> {
    /// Weight rows that it takes at once; a multiple of four.
    rows: usize,
    /// The processor must have its instructions.
    run: unsafe fn(Work<F>),
}

impl<F: Format> Kernel<F> {
    fn accumulate(&self, work: Work<F>) {
        // SAFETY: `select` builds a kernel only from a function whose instructions the processor has.
        unsafe { (self.run)(work) }
    }

    /// Computes a product on all threads.
    fn product(&self, product: Product) {
        let d_in = product.parts[0].shape()[1];
        let prepare = |x: &[f32]| (rearranged::<F>(x, d_in), |_: &[Span], _: &mut [Line]| {});
        self.in_tasks(product, prepare);
    }

    /// As [`Self::product`]. For a block of tokens, `prepare` returns what [`rearranged`] does, and
    /// a function that finishes the sums of one group of rows.
    fn in_tasks<Finish: Fn(&[Span], &mut [Line]) + Sync>(
        &self,
        Product { x, parts, output, cache_bytes }: Product,
        prepare: impl Fn(&[f32]) -> (Vec<F::Panel>, Finish) + Sync,
    ) {
        let d_in = parts[0].shape()[1];
        let d_out: usize = parts.iter().map(|part| part.shape()[0]).sum();
        let Tasks { tokens: block, rows } = Tasks::new(self, [output.len(), d_out], cache_bytes);
        output.par_chunks_mut(block).zip(x.par_chunks(block * d_in)).for_each(|(output, x)| {
            let (panels, finish) = prepare(x);
            let output = output.iter_mut().map(|token| &mut **token);
            strips(output, rows).for_each(|(task, mut tokens)| {
                let spans = spans(parts, task * rows..d_out.min((task + 1) * rows));
                let count = tokens.len().div_ceil(TOKENS);
                let mut sums = self.sums(&spans, &panels, count);
                for (spans, sums) in spans.chunks(self.rows).zip(sums.chunks_mut(self.rows * count))
                {
                    finish(spans, sums);
                }
                for (panel, tokens) in tokens.chunks_mut(TOKENS).enumerate() {
                    let groups = sums.chunks_exact(self.rows).skip(panel).step_by(count);
                    for (group, lines) in groups.enumerate() {
                        transpose::to_tokens(lines, tokens, group * self.rows);
                    }
                }
            });
        });
    }

    /// Multiplies some rows by `count` panels of tokens; returns sums as [`Work`] has them.
    fn sums(&self, spans: &[Span], panels: &[F::Panel], count: usize) -> Vec<Line> {
        let mut sums = vec![zeroed(); spans.len().next_multiple_of(self.rows) * count];
        let (mut rows, mut scratch) = (vec![zeroed(); self.rows], Aligned([0.0; DEPTH]));
        let d_in = spans[0].matrix.shape()[1];
        for (first, panels) in (0..).step_by(DEPTH).zip(panels.chunks_exact(count)) {
            let depth = DEPTH.min(d_in - first).next_multiple_of(DEPTH_STEP);
            for (group, sums) in sums.chunks_exact_mut(self.rows * count).enumerate() {
                vectorised(
                    #[inline(always)]
                    || {
                        for (at, row) in (group * self.rows..spans.len()).zip(&mut rows) {
                            F::put_row(row, Span { first, ..spans[at] }, &mut scratch.0);
                            match spans.get(at + self.rows) {
                                Some(next) => Span { first, ..*next }.prefetch(),
                                None if first + DEPTH < d_in => {
                                    let next = spans[at % self.rows];
                                    Span { first: first + DEPTH, ..next }.prefetch();
                                }
                                None => {}
                            }
                        }
                    },
                );
                self.accumulate(Work { rows: &rows, panels, depth, sums });
            }
        }
        sums
    }
}

/// Returns the activations as `[in / DEPTH, tokens / TOKENS]` panels, padded with zeros.
fn rearranged<F: Format>(x: &[f32], d_in: usize) -> Vec<F::Panel> {
    let count = (x.len() / d_in).div_ceil(TOKENS);
    let panel = |columns: &mut Vec<Line>, at: usize| {
        let first = at / count * DEPTH;
        let tokens = x.chunks(d_in).skip(at % count * TOKENS).take(TOKENS);
        let length = DEPTH.min(d_in - first);
        panel_of::<F>(tokens.map(|token| &token[first..first + length]), columns)
    };
    (0..d_in.div_ceil(DEPTH) * count).into_par_iter().map_init(Vec::new, panel).collect()
}

/// Converts up to [`TOKENS`] tokens of up to [`DEPTH`] values.
fn panel_of<'a, F: Format>(
    tokens: impl Iterator<Item = &'a [f32]>,
    columns: &mut Vec<Line>,
) -> F::Panel {
    transpose::to_lines(&tokens.collect::<Vec<_>>(), columns);
    let mut panel = zeroed();
    vectorised(
        #[inline(always)]
        || F::put_panel(&mut panel, columns),
    );
    panel
}

/// Returns the first span of each of some rows of the joined parts.
fn spans(parts: &[PackedMatrix], rows: Range<usize>) -> Vec<Span<'_>> {
    let (mut spans, mut start) = (Vec::with_capacity(rows.len()), 0);
    for matrix in parts {
        let end = start + matrix.shape()[0];
        let own = rows.start.max(start)..rows.end.min(end);
        spans.extend(own.map(|row| Span::new(matrix, row - start)));
        start = end;
    }
    spans
}

/// Returns the largest absolute value of each token; NaN where it has one.
#[inline(always)]
fn magnitudes(columns: &[Line]) -> [f32; TOKENS] {
    // Integers, because a maximum of floats does not become vector code.
    let mut most = [0; TOKENS];
    for column in one_by_one(columns) {
        for (most, value) in most.iter_mut().zip(&column.0) {
            *most = (value.to_bits() & 0x7FFF_FFFF).max(*most);
        }
    }
    per_token(
        #[inline(always)]
        |token| f32::from_bits(most[token]),
    )
}

/// Returns each token's sum of squares, after multiplying its values by its factor.
#[inline(always)]
fn squares(columns: &[Line], factors: &[f32; TOKENS]) -> [f32; TOKENS] {
    let mut sums = [0.0; TOKENS];
    for column in one_by_one(columns) {
        for token in 0..TOKENS {
            let value = column.0[token] * factors[token];
            sums[token] += value * value;
        }
    }
    sums
}

/// As [`std::array::from_fn`], which is not always inlined and then gets no wide vectors.
#[inline(always)]
fn per_token<T: Zeroable>(mut value: impl FnMut(usize) -> T) -> [T; TOKENS] {
    let mut all: [T; TOKENS] = zeroed();
    for (token, one) in all.iter_mut().enumerate() {
        *one = value(token);
    }
    all
}

#[inline(always)]
fn zeroed<T: Zeroable>() -> T {
    T::zeroed()
}
