//! A right factor that is laid out once for many products: the weight of a linear layer, the keys or values of a head.

use aligned_vec::AVec;
use half::bf16;
use rayon::prelude::*;

use super::product::{Product, Rows, tile_columns, zeros};
use super::{LANES, strips, vectorised};

/// Columns of a panel: those of the widest tile.
const PANEL: usize = 4 * LANES;

/// Rows of one task.
const TASK_ROWS: usize = 96;

/// Rows of BF16 that are widened at a time: of the text encoder's longest, they stay in a core's cache.
const NARROW_ROWS: usize = 12;

/// A matrix in the order in which a product reads it.
#[derive(Debug, Clone)]
pub struct Panels {
    /// `[columns / width, rows, width]`; the last panel is filled up with zeros.
    values: AVec<f32>,
    /// Columns of this processor's tile. Its rows are adjacent, so that they fill the L1 cache evenly.
    width: usize,
    /// Where each row of a tile begins.
    starts: Vec<usize>,
    pub(super) columns: usize,
}

impl Panels {
    /// Lays out the matrix that has `source[row * strides[0] + column * strides[1]]`.
    pub(super) fn new(source: &[f32], [rows, columns]: [usize; 2], strides: [usize; 2]) -> Self {
        let mut values = zeros(rows * columns.next_multiple_of(PANEL));
        let width = tile_columns();
        values.par_chunks_mut(rows * width).enumerate().for_each(|(tile, values)| {
            let own = tile * width..columns.min((tile + 1) * width);
            for (row, values) in values.chunks_exact_mut(width).enumerate() {
                for (value, column) in values.iter_mut().zip(own.clone()) {
                    *value = source[row * strides[0] + column * strides[1]];
                }
            }
        });
        Self { values, width, starts: (0..rows).map(|row| row * width).collect(), columns }
    }

    /// `x · self`, on all threads.
    ///
    /// # Shapes
    /// - x: `[count, rows]`; output: `[count, columns]`
    pub(super) fn linear(&self, x: &[f32]) -> Vec<f32> {
        let stride = self.starts.len();
        let mut output = vec![0.0; x.len() / stride * self.columns];
        let tasks = output.par_chunks_mut(TASK_ROWS * self.columns);
        tasks.zip(x.par_chunks(TASK_ROWS * stride)).for_each(|(output, values)| {
            let left = Rows { values, count: values.len() / stride, stride };
            strips(output.chunks_mut(self.columns), PANEL).for_each(|(panel, rows)| {
                let mut out = zeros(left.count * PANEL);
                self.add_panel(panel, left, &mut out, PANEL);
                for (row, out) in rows.into_iter().zip(out.as_chunks::<PANEL>().0) {
                    row.copy_from_slice(&out[..row.len()]);
                }
            });
        });
        output
    }

    /// The same of many rows in BF16.
    pub(super) fn linear_narrow(&self, x: &[bf16]) -> Vec<f32> {
        let stride = self.starts.len();
        let mut output = vec![0.0; x.len() / stride * self.columns];
        let tasks = output
            .par_chunks_mut(NARROW_ROWS * self.columns)
            .zip(x.par_chunks(NARROW_ROWS * stride));
        tasks.for_each_init(Vec::new, |values, (output, narrow)| {
            values.resize(narrow.len(), 0.0);
            vectorised(
                #[inline(always)]
                || {
                    for (wide, narrow) in values.iter_mut().zip(narrow) {
                        *wide = f32::from_bits(u32::from(narrow.to_bits()) << 16);
                    }
                },
            );
            let out = self.product(Rows { values, count: narrow.len() / stride, stride });
            for (row, out) in output.chunks_mut(self.columns).zip(out.chunks(self.stride())) {
                row.copy_from_slice(&out[..self.columns]);
            }
        });
        output
    }

    /// `left · self`, on this thread; rows begin [`Panels::stride`] apart.
    pub(super) fn product(&self, left: Rows) -> AVec<f32> {
        let mut out = zeros(left.count * self.stride());
        for panel in 0..self.columns.div_ceil(PANEL) {
            self.add_panel(panel, left, &mut out[panel * PANEL..], self.stride());
        }
        out
    }

    pub(super) fn stride(&self) -> usize {
        self.columns.next_multiple_of(LANES)
    }

    fn add_panel(&self, panel: usize, left: Rows, out: &mut [f32], out_stride: usize) {
        let (first, starts) = (panel * PANEL, &self.starts);
        for column in (first..self.stride().min(first + PANEL)).step_by(self.width) {
            let (right, out) = (&self.values[column * starts.len()..], &mut out[column - first..]);
            let columns = self.width.min(self.stride() - column);
            Product { left, right, starts, columns, out, out_stride }.add();
        }
    }
}
