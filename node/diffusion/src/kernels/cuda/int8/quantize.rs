//! The row kernel before a product in INT8: a norm or SwiGLU, then [`crate::weights::int8::quantize_row`].
//!
//! A block takes one token and keeps it in registers, because its scale is known only at the end. A
//! lane holds eight neighbouring values, so a warp holds a whole group of the rotation.

use burn_cuda::Cuda;
use burn_tensor::{DType, Tensor};
use cubecl::prelude::*;
use half::bf16;

use super::super::rows::{
    Input, activated, block_max, inverse_rms, loaded, normalised, token_scale,
};
use super::super::{BLOCK, LANES, Raw, THREADS, array, empty_beside};
use super::TOKENS_STEP;
use crate::kernels::fused::RowNorm;
use crate::weights::int8::{GROUP_MAX, MAGNITUDE_MIN, norm};

/// Values that a lane holds together.
const WIDTH: usize = 8;
const _: () = assert!(GROUP_MAX == LANES * WIDTH);

/// The input of a product.
pub(super) struct Quantized {
    /// `[tokens, in]`, i8, and unwritten rows up to a multiple of [`TOKENS_STEP`].
    pub(super) values: Raw,
    /// `[tokens]`, f32
    pub(super) scales: Raw,
    pub(super) tokens: usize,
}

impl Quantized {
    pub(super) fn empty(beside: &Raw, [tokens, d_in]: [usize; 2]) -> Self {
        let values = empty_beside(beside, [tokens.next_multiple_of(TOKENS_STEP), d_in], DType::I8);
        Self { values, scales: empty_beside(beside, [tokens], DType::F32), tokens }
    }

    /// Quantises the tokens of `x`, after a norm if one is given.
    pub(super) fn of(x: Tensor<Cuda, 3>, before: Option<&RowNorm<Cuda>>, group: usize) -> Self {
        let ([batch, tokens, d_in], x) = (x.dims(), Input::of(x));
        let quantized = Self::empty(&x.values, [batch * tokens, d_in]);
        quantized.fill(&x, before, group);
        quantized
    }

    /// Writes the tokens that `x` has. Sums go through SwiGLU, and values through `before`.
    pub(super) fn fill(&self, x: &Input, before: Option<&RowNorm<Cuda>>, group: usize) {
        let length = self.values.meta.shape()[1] / WIDTH;
        let factor = before.and_then(|norm| norm.factor.clone());
        let item_tokens = self.tokens / factor.as_ref().map_or(1, |factor| factor.dims()[0]);
        let options = [x.scales.is_some(), before.is_some(), factor.is_some()];
        quantize_kernel::launch(
            &self.values.client,
            CubeCount::new_1d(x.rows.len() as u32),
            BLOCK,
            WIDTH,
            x.array(),
            x.token_scales(),
            x.weight_scales(),
            before.map(|norm| array(norm.weight.clone())).into(),
            factor.map(array).into(),
            self.values.clone().into_array_arg(),
            self.scales.clone().into_array_arg(),
            x.rows.start,
            x.pitch / WIDTH,
            item_tokens,
            before.map_or(0.0, |norm| norm.eps as f32),
            norm(group) / 127.0,
            length,
            group.ilog2() as usize / 2,
            options[0],
            options,
            x.values.dtype.into(),
        );
    }
}

/// A row of the output has `length` vectors.
#[cube(launch)]
fn quantize_kernel<I: Numeric, N: Size>(
    x: &Array<Vector<I, N>>,
    token_scales: &ComptimeOption<Array<f32>>,
    weight_scales: &ComptimeOption<Array<Vector<f32, N>>>,
    weight: &ComptimeOption<Array<Vector<bf16, N>>>,
    factor: &ComptimeOption<Array<Vector<bf16, N>>>,
    output: &mut Array<Vector<i8, N>>,
    scales: &mut Array<f32>,
    first_row: usize,
    pitch: usize,
    item_tokens: usize,
    eps: f32,
    step: f32,
    #[comptime] length: usize,
    #[comptime] levels: usize,
    #[comptime] is_gated: bool,
    // CubeCL's cache on disk does not see which options are given.
    #[comptime] _options: [bool; 3],
    #[define(I)] _dtype: StorageType,
) {
    let (row, first) = (first_row + CUBE_POS_X as usize, CUBE_POS_X as usize * pitch);
    let (own, token) = (UNIT_POS as usize, token_scale(token_scales, row));
    let rounds = comptime![length.div_ceil(THREADS)];
    let mut inverse = 0.0f32;
    #[comptime]
    if let ComptimeOption::Some(_) = weight {
        inverse = inverse_rms::<I, bf16, N>(x, weight_scales, token, first, eps, length);
    }
    let (mut held, mut most) = (Sequence::<Vector<f32, N>>::new(), 0u32);
    #[unroll]
    for round in 0..rounds {
        let (i, mut values) = (round * THREADS + own, Vector::<f32, N>::new(0.0f32));
        if i < length {
            let mut y = loaded::<I, bf16, N>(x, weight_scales, token, first, i);
            if is_gated {
                y = activated(y) * loaded::<I, bf16, N>(x, weight_scales, token, first, length + i);
            }
            #[comptime]
            if let ComptimeOption::Some(weight) = weight {
                y = normalised(y, inverse, weight[i]);
            }
            #[comptime]
            if let ComptimeOption::Some(factor) = factor {
                y *= factor[row / item_tokens * length + i];
            }
            values = Vector::cast_from(y);
        }
        let mixed = mixed(values, levels);
        most = max(most, magnitude(mixed));
        held.push(mixed);
    }
    let most = f32::reinterpret(block_max::<u32>(most));
    let to_bytes = Vector::new(select(most < MAGNITUDE_MIN, 0.0f32, 127.0f32 / most));
    #[unroll]
    for round in 0..rounds {
        let i = round * THREADS + own;
        if i < length {
            let whole = Vector::<i32, N>::cast_from((held[round] * to_bytes).round());
            output[row * length + i] = Vector::cast_from(whole);
        }
    }
    if own == 0 {
        scales[row] = most * step;
    }
}

/// The bits of the largest absolute value. As an integer, a NaN is larger than any number.
#[cube]
fn magnitude<N: Size>(values: Vector<f32, N>) -> u32 {
    let mut most = 0u32;
    #[unroll]
    for j in 0..WIDTH {
        most = max(most, u32::reinterpret(values[j]) & 0x7FFF_FFFFu32);
    }
    most
}

/// The rotation without its norm, over groups of `4^levels` values.
#[cube]
fn mixed<N: Size>(values: Vector<f32, N>, #[comptime] levels: usize) -> Vector<f32, N> {
    let mut values = values;
    #[unroll]
    for level in 0..levels {
        let other = partner(values, comptime![2 * level]);
        values = (values + other) + partner(values - other, comptime![2 * level + 1]);
    }
    values
}

/// For each value, the one whose column differs in this bit.
#[cube]
fn partner<N: Size>(values: Vector<f32, N>, #[comptime] bit: usize) -> Vector<f32, N> {
    let mut others = Vector::<f32, N>::empty();
    #[unroll]
    for j in 0..WIDTH {
        if comptime![1 << bit < WIDTH] {
            others[j] = values[comptime![j ^ (1 << bit)]];
        } else {
            others[j] = plane_shuffle_xor(values[j], comptime![((1 << bit) / WIDTH) as u32]);
        }
    }
    others
}
