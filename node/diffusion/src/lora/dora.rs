//! Applies a DoRA, which sets the length of each row or column of the changed weight.
//!
//! ```text
//! d  = magnitude / norm
//! W' = W + strength · (d ⊙ (W + Δ) − W) = (1 + strength · (d − 1)) ⊙ W + d ⊙ strength · Δ
//! ```
//!
//! So the weight stays as it was loaded, and gets a gain. `W` includes the LoRAs before this one.
//! Its norms come from the layer's own product with an identity matrix, which works for every
//! number format and backend.
//!
//! Source: ComfyUI `comfy/weight_adapter/base.py` (`weight_decompose`); peft `tuners/lora/dora.py`.

use std::ops::Range;

use burn_tensor::{DType, Tensor};

use super::changes::{Gain, Gains, Place, Term};
use super::delta::Delta;
use super::matrix::Matrix;
use crate::kernels::Kernels;
use crate::layers::Linear;
use crate::tap::values;

/// Columns of a weight that are measured at a time, and values in the result of that.
const COLUMNS_MAX: usize = 512;
const VALUES_MAX: usize = 1 << 23;

/// The lengths that a DoRA gives the rows or the columns.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Magnitudes {
    pub(super) values: Vec<f32>,
    pub(super) norm: Norm,
}

/// The norms that magnitudes are divided by.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Norm {
    /// Those of the rows of `W`, as ComfyUI takes them for a `dora_scale`.
    UnchangedRows,
    /// Those of the rows of `W + Δ`, as in PEFT.
    ChangedRows,
    /// Those of the columns of `W + Δ`.
    ChangedColumns,
}

impl Magnitudes {
    /// Keeps what belongs to a range of the rows.
    pub(super) fn slice(&self, rows: Range<usize>) -> Self {
        let values = match self.norm {
            Norm::ChangedColumns => self.values.clone(),
            Norm::UnchangedRows | Norm::ChangedRows => self.values[rows].to_vec(),
        };
        Self { values, norm: self.norm }
    }

    fn gain<'a, B: Kernels>(&self, gains: &'a mut Gains<B>) -> &'a mut Gain<B> {
        if self.norm == Norm::ChangedColumns { &mut gains.inputs } else { &mut gains.outputs }
    }
}

/// A DoRA's change to one part of a layer.
pub(super) struct Dora<'a> {
    /// An index into the layer's parts.
    pub(super) part: usize,
    pub(super) delta: &'a Delta,
    pub(super) magnitudes: &'a Magnitudes,
}

/// Attaches one file's DoRAs to the parts of a layer.
pub(super) fn attach<B: Kernels>(
    linear: &mut Linear<B>,
    doras: &[Dora],
    strength: f32,
    place: Place<B>,
) {
    let squares = measure(linear, doras, place);
    for (at, Dora { part, delta, magnitudes }) in doras.iter().enumerate() {
        // The columns of a fused `qkv` run through all three parts.
        let is_shared =
            |other: &Dora| magnitudes.norm == Norm::ChangedColumns && other.delta.key == delta.key;
        let summed: Vec<_> =
            (0..doras.len()).filter(|i| *i == at || is_shared(&doras[*i])).collect();
        let ratio = |(channel, magnitude): (usize, &f32)| {
            let square: f32 = summed.iter().map(|i| squares[*i][channel]).sum();
            magnitude / (square.sqrt() + f32::EPSILON)
        };
        let ratios: Vec<f32> = magnitudes.values.iter().enumerate().map(ratio).collect();
        let blended: Vec<f32> = ratios.iter().map(|ratio| 1.0 + strength * (ratio - 1.0)).collect();

        let changes = &mut linear.parts[*part].changes;
        let earlier = changes.terms.iter_mut().map(|term| &mut term.gains);
        for gains in earlier.chain([&mut changes.gains]) {
            magnitudes.gain(gains).multiply(&blended, place);
        }
        let mut term = Term::new(&delta.form, strength * delta.scale, place);
        magnitudes.gain(&mut term.gains).multiply(&ratios, place);
        changes.terms.push(term);
    }
}

/// Returns the squared norms that each DoRA needs.
fn measure<B: Kernels>(linear: &Linear<B>, doras: &[Dora], place: Place<B>) -> Vec<Vec<f32>> {
    let d_in = linear.parts[0].widths[0];
    let before = |part: usize| linear.parts[..part].iter().map(|it| it.widths[1]).sum::<usize>();
    let batch = (VALUES_MAX / before(linear.parts.len())).clamp(1, COLUMNS_MAX);
    let change = |Dora { delta, magnitudes, .. }: &Dora| {
        (magnitudes.norm != Norm::UnchangedRows).then(|| Term::new(&delta.form, delta.scale, place))
    };
    let changes: Vec<Option<Term<B>>> = doras.iter().map(change).collect();
    let mut squares: Vec<_> =
        doras.iter().map(|it| vec![0.0; it.magnitudes.values.len()]).collect();
    for first in (0..d_in).step_by(batch) {
        let x = unit_vectors(first..d_in.min(first + batch), d_in, place);
        // Each row of the product is a column of the weight.
        let columns = linear.without_bias(&x);
        for ((dora, change), squares) in doras.iter().zip(&changes).zip(&mut squares) {
            let own =
                columns.clone().narrow(1, before(dora.part), linear.parts[dora.part].widths[1]);
            let added = change.iter().map(|term| term.forward(&x).cast(DType::F32));
            let squared = added.fold(own.cast(DType::F32), Tensor::add).square();
            let (sums, into) = match dora.magnitudes.norm {
                Norm::ChangedColumns => (squared.sum_dim(1), &mut squares[first..]),
                Norm::UnchangedRows | Norm::ChangedRows => (squared.sum_dim(0), &mut squares[..]),
            };
            into.iter_mut().zip(values(sums)).for_each(|(all, sum)| *all += sum);
        }
    }
    squares
}

/// Returns a range of the rows of an identity matrix.
fn unit_vectors<B: Kernels>(rows: Range<usize>, width: usize, place: Place<B>) -> Tensor<B, 2> {
    let count = rows.len();
    let values = (0..count * count).map(|at| f32::from(at.is_multiple_of(count + 1))).collect();
    let identity = Matrix { values, rows: count, columns: count }.tensor(1.0, place);
    Tensor::zeros([count, width], place).slice_assign([0..count, rows], identity)
}
