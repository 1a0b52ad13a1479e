//! Expands a LoHa, `(up₁ · down₁) ⊙ (up₂ · down₂)`, into matrices that a layer can multiply by.
//!
//! The element-wise product of two products of rank r and s is one product of rank `r · s`: each
//! pair of their columns of `up` gives a column, and each pair of their rows of `down` a row. Where
//! that has more values than the layer, the whole matrix is formed instead.

use burn_flex::{Flex, FlexDevice};
use burn_tensor::DType;

use super::delta::Factor;
use super::matrix::Matrix;
use crate::tap::values;

/// Returns the number of values that [`expand`] yields.
pub(super) fn count(downs: &[Matrix; 2], ups: &[Matrix; 2]) -> usize {
    let [factorised, full] = counts(downs, ups);
    factorised.min(full)
}

/// Returns the smaller of the two forms.
pub(super) fn expand(downs: &[Matrix; 2], ups: &[Matrix; 2]) -> Factor {
    let (rows, columns) = (ups[0].rows, downs[0].columns);
    let [factorised, full] = counts(downs, ups);
    if full <= factorised {
        let on_host = |matrix: &Matrix| matrix.tensor::<Flex>(1.0, (&FlexDevice, DType::F32));
        let [first, second] = [0, 1].map(|i| values(on_host(&ups[i]).matmul(on_host(&downs[i]))));
        return Factor { down: None, up: Matrix { values: times(&first, &second), rows, columns } };
    }
    let rank = downs[0].rows * downs[1].rows;
    let (mut down, mut up) = (Vec::with_capacity(rank * columns), Vec::with_capacity(rows * rank));
    for first in downs[0].each_row() {
        downs[1].each_row().for_each(|second| down.extend(times(first, second)));
    }
    for (first, second) in ups[0].each_row().zip(ups[1].each_row()) {
        first.iter().for_each(|a| up.extend(second.iter().map(|b| a * b)));
    }
    Factor {
        down: Some(Matrix { values: down, rows: rank, columns }),
        up: Matrix { values: up, rows, columns: rank },
    }
}

/// Multiplies a vector by the change without expanding it.
pub(super) fn apply(downs: &[Matrix; 2], ups: &[Matrix; 2], x: &[f32]) -> Vec<f32> {
    let mut y = vec![0.0; ups[0].rows];
    for (k, row) in downs[0].each_row().enumerate() {
        let second = ups[1].apply(&downs[1].apply(&times(row, x)));
        for ((y, first), second) in y.iter_mut().zip(ups[0].each_row()).zip(second) {
            *y += first[k] * second;
        }
    }
    y
}

/// The values of the factorised form, and of the whole matrix.
fn counts(downs: &[Matrix; 2], ups: &[Matrix; 2]) -> [usize; 2] {
    let (rows, columns) = (ups[0].rows, downs[0].columns);
    let rank = downs[0].rows.saturating_mul(downs[1].rows);
    [rank.saturating_mul(rows + columns), rows.saturating_mul(columns)]
}

fn times(left: &[f32], right: &[f32]) -> Vec<f32> {
    left.iter().zip(right).map(|(a, b)| a * b).collect()
}
