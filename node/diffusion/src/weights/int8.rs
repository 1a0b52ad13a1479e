//! The format of `--precision int8`, for weights and activations alike.
//!
//! row → Hadamard rotation of each group of columns → signed bytes with one scale
//!
//! The rotation spreads a very large channel over its group, so that one scale serves a whole row.
//! It is orthogonal and applied to both factors, so their product stays the same. Sums of bytes are
//! exact in any order. Every backend performs the operations of [`quantize_row`] and [`rescaled`] in
//! this order, and therefore gets the same bits from the same input.
//!
//! Source: ComfyUI's "convrot", `comfy_kitchen/tensor/int8_utils.py`.

use std::collections::BTreeMap;

use pulp::bytemuck::cast_slice;
use rayon::prelude::*;

use super::quantize::{magnitude, to_byte};
use super::{Encoding, PackedMatrix, Scales, Wanted};
use crate::isa::{one_by_one, vectorised};

/// The largest group: a GPU rotates one in the registers of a warp.
pub(crate) const GROUP_MAX: usize = 256;
/// The longest row: a GPU holds one in the registers of a block. No sum of so many products overflows.
const COLUMNS_MAX: usize = 16_384;
/// A row whose rotated values are all smaller becomes zeros.
pub(crate) const MAGNITUDE_MIN: f32 = 1e-30;

/// Returns the group size for a matrix; `None` if tensor cores cannot multiply its shape in INT8.
fn group_for([rows, columns]: [usize; 2]) -> Option<usize> {
    let group = [GROUP_MAX, 64, 16].into_iter().find(|group| columns.is_multiple_of(*group));
    group.filter(|_| rows.is_multiple_of(8) && columns <= COLUMNS_MAX)
}

/// Returns the tensors of a component that are multiplied in INT8, each with its group size.
///
/// These are the matrices of the blocks that meet every token. The parts of a fused layer are chosen
/// together, and share the group size in which a file has the first of them.
pub(crate) fn groups(
    wanted: &[Wanted],
    stored_group: impl Fn(&Wanted) -> Option<usize>,
) -> BTreeMap<String, usize> {
    let mut layers = BTreeMap::new();
    for one in wanted {
        let is_chosen = one.is_large() && !one.is_table() && !one.name.contains("adaLN");
        let group = is_chosen.then(|| group_for([one.shape[0], one.shape[1]])).flatten();
        let layer = layers.entry(one.layer()).or_insert_with(|| stored_group(one).or(group));
        layer.take_if(|_| group.is_none());
    }
    wanted.iter().filter_map(|one| Some((one.name.clone(), layers[one.layer()]?))).collect()
}

/// Multiplies each group by the regular Hadamard matrix, which is its own inverse.
pub(super) fn rotate(values: &mut [f32], group: usize) {
    mix(values, group);
    let norm = norm(group);
    values.iter_mut().for_each(|value| *value *= norm);
}

/// The factor that makes [`mix`] orthogonal; a power of two.
#[inline(always)]
pub(crate) fn norm(group: usize) -> f32 {
    1.0 / (group as f32).sqrt()
}

/// Multiplies each group by a Kronecker power of the 4×4 matrix of ones whose antidiagonal is -1.
#[inline(always)]
fn mix(values: &mut [f32], group: usize) {
    #[inline(always)]
    fn stage(values: &mut [f32], stride: usize) {
        for block in one_by_one(values.chunks_exact_mut(4 * stride)) {
            let (low, high) = block.split_at_mut(2 * stride);
            let ((a, b), (c, d)) = (low.split_at_mut(stride), high.split_at_mut(stride));
            for i in 0..stride {
                let (sums, differences) = ([a[i] + b[i], c[i] + d[i]], [a[i] - b[i], c[i] - d[i]]);
                [a[i], b[i]] = [sums[0] + differences[1], sums[0] - differences[1]];
                [c[i], d[i]] = [sums[1] + differences[0], sums[1] - differences[0]];
            }
        }
    }
    for stride in (0..group.ilog2() / 2).map(|level| 1 << (2 * level)) {
        // A short stride becomes vector code only as a constant.
        match stride {
            1 => one_by_one(values.as_chunks_mut::<4>().0).for_each(|four| {
                let [a, b, c, d] = *four;
                let (sums, others) = ([a + b, b + a, c + d, d + c], [c - d, d - c, a - b, b - a]);
                *four = [0, 1, 2, 3].map(|i| sums[i] + others[i]);
            }),
            4 => stage(values, 4),
            16 => stage(values, 16),
            _ => stage(values, stride),
        }
    }
}

/// Rotates and rounds a row, which it overwrites, and returns its scale.
///
/// A value that is not finite makes the scale so too.
pub(crate) fn quantize_row(values: &mut [f32], group: usize, bytes: &mut [u8]) -> f32 {
    let mut most = 0.0;
    vectorised(
        #[inline(always)]
        || {
            mix(values, group);
            most = magnitude(values);
            let factor = if most < MAGNITUDE_MIN { 0.0 } else { 127.0 / most };
            for (byte, value) in bytes.iter_mut().zip(&*values) {
                *byte = to_byte(value * factor);
            }
        },
    );
    most * (norm(group) / 127.0)
}

/// Returns the exact product of two quantised rows.
pub(crate) fn dot(left: &[u8], right: &[u8]) -> i32 {
    let (left, right) = (cast_slice::<_, i8>(left), cast_slice::<_, i8>(right));
    left.iter().zip(right).map(|(a, b)| i32::from(*a) * i32::from(*b)).sum()
}

/// Returns the value that a sum stands for.
#[inline(always)]
pub(crate) fn rescaled(sum: i32, token_scale: f32, weight_scale: f32) -> f32 {
    sum as f32 * (token_scale * weight_scale)
}

impl PackedMatrix {
    /// Quantises an `[out, in]` matrix for products in INT8; `None` for a shape that they do not take.
    ///
    /// # Panics
    /// When the number of values does not match the shape.
    #[must_use]
    pub fn int8(mut values: Vec<f32>, shape @ [rows, columns]: [usize; 2]) -> Option<Self> {
        assert_eq!(values.len(), rows * columns);
        let (group, mut bytes) = (group_for(shape)?, vec![0; values.len()]);
        let scales = quantize_rows(&mut values, columns, group, &mut bytes);
        Some(Self::rotated(shape, group, bytes, scales))
    }

    /// Wraps rows that are rotated and quantised already, each with its scale.
    ///
    /// # Panics
    /// For a shape that products in INT8 do not take, a group other than 4, 16, 64 or 256 or one that
    /// does not divide a row, and bytes or scales that do not match the shape.
    #[must_use]
    pub fn rotated(shape: [usize; 2], group: usize, bytes: Vec<u8>, scales: Vec<f32>) -> Self {
        assert!(group_for(shape).is_some());
        assert!([4, 16, 64, GROUP_MAX].contains(&group));
        let scales = Scales { values: scales, tile: [1, shape[1]] };
        Self::new(Encoding::I8, shape, bytes, Some(scales)).with_rotation(group)
    }

    /// Returns the scale of each row of a matrix that [has a rotation](Self::rotation).
    pub(crate) fn row_scales(&self) -> &[f32] {
        &self.scales().expect("a rotated matrix has a scale for each row").values
    }

    /// Joins rotated matrices of one group size along `out`, so that they are a single product.
    pub(super) fn joined(parts: &[Self]) -> Self {
        let group = parts[0].rotation().expect("only rotated matrices are joined");
        assert!(parts.iter().all(|part| part.rotation() == Some(group)));
        let shape = [parts.iter().map(|part| part.shape()[0]).sum(), parts[0].shape()[1]];
        let bytes = parts.iter().map(Self::bytes).collect::<Vec<_>>().concat();
        let scales = parts.iter().flat_map(Self::row_scales).copied().collect();
        Self::rotated(shape, group, bytes, scales)
    }
}

/// As [`quantize_row`] for each row of `columns` values, on all threads.
pub(super) fn quantize_rows(
    values: &mut [f32],
    columns: usize,
    group: usize,
    bytes: &mut [u8],
) -> Vec<f32> {
    let rows = values.par_chunks_mut(columns).zip(bytes.par_chunks_mut(columns));
    rows.map(|(values, bytes)| quantize_row(values, group, bytes)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::noise::{Purpose, normal};

    #[test]
    fn the_rotation_is_the_kronecker_power_of_comfyuis_matrix() {
        let four = |a: usize, b: usize| if a % 4 + b % 4 == 3 { -0.5 } else { 0.5 };
        for levels in 1..=5 {
            let group = 1 << (2 * levels);
            for one in [0, 3, group / 3, group - 1] {
                let mut values = vec![0.0; 2 * group];
                values[group + one] = 1.0;
                rotate(&mut values, group);
                let entry =
                    |i: usize| (0..levels).map(|l| four(i >> (2 * l), one >> (2 * l))).product();
                assert!(values[..group].iter().all(|value| *value == 0.0));
                assert_eq!(values[group..], (0..group).map(entry).collect::<Vec<f32>>());
            }
        }
    }

    #[test]
    fn a_quantised_matrix_widens_to_its_values() {
        let values = normal(1, 0, Purpose::Latents, 8 * 192);
        let (matrix, mut row) = (PackedMatrix::int8(values.clone(), [8, 192]), [0.0; 192]);
        let matrix = matrix.expect("a shape for INT8");
        matrix.widen_row(7, &mut row);
        assert_eq!(matrix.rotation(), Some(64));
        assert!(row.iter().zip(&values[7 * 192..]).all(|(got, value)| (got - value).abs() < 0.03));
    }

    #[test]
    fn shapes_that_tensor_cores_do_not_take_have_no_group() {
        let shapes = [[8, 3840], [8, 160], [8, 24], [7, 256], [8, 32_768]];
        assert_eq!(shapes.map(group_for), [Some(256), Some(16), None, None, None]);
    }
}
