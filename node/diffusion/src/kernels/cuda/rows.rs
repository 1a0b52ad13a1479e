//! What lies between the products of a block: norms with what follows them, a warp for each row; and the activation.

use burn::backend::cuda::Cuda;
use burn::tensor::Tensor;
use cubecl::prelude::*;

use super::{BLOCK, Heads, LANES, Pairs, Rope, WARPS, array, blocks, empty, tensor, vector_width};

/// As [`super::Kernels::rms_norm_modulated`].
pub(super) fn rms_norm<const D: usize>(
    x: Tensor<Cuda, D>,
    weight: Tensor<Cuda, 1>,
    eps: f64,
    factor: Option<Tensor<Cuda, D>>,
    residual: Option<Tensor<Cuda, D>>,
) -> Tensor<Cuda, D> {
    let (dims, dtype) = (x.dims(), x.dtype());
    let (rows, output) = (x.shape().num_elements() / dims[D - 1], empty(&x, dims, dtype));
    let has_factor = factor.is_some();
    rms_norm_kernel::launch(
        &output.client,
        blocks(rows * LANES),
        BLOCK,
        vector_width(dims[D - 1], dtype),
        array(x),
        array(weight),
        factor.map(array).into(),
        residual.map(array).into(),
        output.clone().into_array_arg(),
        rows / dims[0],
        eps as f32,
        has_factor,
        dtype.into(),
    );
    tensor(output)
}

#[cube(launch)]
fn rms_norm_kernel<E: Float, N: Size>(
    x: &Array<Vector<E, N>>,
    weight: &Array<Vector<E, N>>,
    factor: &ComptimeOption<Array<Vector<E, N>>>,
    residual: &ComptimeOption<Array<Vector<E, N>>>,
    output: &mut Array<Vector<E, N>>,
    tokens: usize,
    eps: f32,
    // CubeCL's cache on disk does not see which of two options is given, and would take the one kernel for the other.
    #[comptime] _has_factor: bool,
    #[define(E)] _dtype: StorageType,
) {
    let (row, length) = (warp(), weight.len());
    let first = row * length;
    if first >= x.len() {
        terminate!();
    }
    let scale = inverse_rms(x, first, length, eps);
    for i in range_stepped(UNIT_POS_X as usize, length, LANES) {
        let mut y = normalised(x[first + i], scale, weight[i]);
        #[comptime]
        if let ComptimeOption::Some(factor) = factor {
            y *= factor[row / tokens * length + i];
        }
        #[comptime]
        if let ComptimeOption::Some(residual) = residual {
            y += residual[first + i];
        }
        output[first + i] = y;
    }
}

/// As [`super::Kernels::rms_norm_rotated`].
pub(super) fn rms_norm_rotated(
    x: Tensor<Cuda, 4>,
    weight: Tensor<Cuda, 1>,
    eps: f64,
    rope: &Rope<Cuda>,
    pairs: Pairs,
) -> Tensor<Cuda, 4> {
    let (dims @ [batch, tokens, heads, head_dim], dtype) = (x.dims(), x.dtype());
    let output = empty(&x, dims, dtype);
    let is_adjacent = pairs == Pairs::Adjacent;
    // Four for each lane are a whole head of the real model.
    let width = vector_width(if is_adjacent { head_dim } else { head_dim / 2 }, dtype).min(4);
    let x = Heads::of(x);
    rms_norm_rotated_kernel::launch(
        &output.client,
        blocks(batch * tokens * heads * LANES),
        BLOCK,
        width,
        x.array(),
        array(weight),
        array(rope.cos.clone()),
        array(rope.sin.clone()),
        output.clone().into_array_arg(),
        heads,
        x.pitch / width,
        eps as f32,
        is_adjacent,
        dtype.into(),
    );
    tensor(output)
}

/// Tokens of `x` are `pitch` vectors apart.
#[cube(launch)]
fn rms_norm_rotated_kernel<E: Float, N: Size>(
    x: &Array<Vector<E, N>>,
    weight: &Array<Vector<E, N>>,
    cos: &Array<f32>,
    sin: &Array<f32>,
    output: &mut Array<Vector<E, N>>,
    heads: usize,
    pitch: usize,
    eps: f32,
    #[comptime] is_adjacent: bool,
    #[define(E)] _dtype: StorageType,
) {
    let (row, length) = (warp(), weight.len());
    let width = x.vector_size().comptime();
    if row * length >= output.len() {
        terminate!();
    }
    let first = row / heads * pitch + row % heads * length;
    let scale = inverse_rms(x, first, length, eps);
    // The angles of one item may serve a whole batch.
    let angles = row / heads * (length * width / 2) % cos.len();
    for i in range_stepped(UNIT_POS_X as usize, length, LANES) {
        let own = Vector::<f32, N>::cast_from(normalised(x[first + i], scale, weight[i]));
        let mut y = own;
        if is_adjacent {
            #[unroll]
            for j in 0..width / 2 {
                let (a, b, at) = (own[2 * j], own[2 * j + 1], angles + i * width / 2 + j);
                y[2 * j] = a * cos[at] - b * sin[at];
                y[2 * j + 1] = a * sin[at] + b * cos[at];
            }
        } else {
            let k = (i + length / 2) % length;
            let other = Vector::<f32, N>::cast_from(normalised(x[first + k], scale, weight[k]));
            let sign = select(i < k, -1.0f32, 1.0f32);
            #[unroll]
            for j in 0..width {
                let at = angles + i.min(k) * width + j;
                y[j] = own[j] * cos[at] + sign * other[j] * sin[at];
            }
        }
        output[row * length + i] = Vector::cast_from(y);
    }
}

/// `silu(x)`; where gated, of the first half of each row, times the second.
pub(super) fn silu<const D: usize>(x: Tensor<Cuda, D>, is_gated: bool) -> Tensor<Cuda, D> {
    let (mut dims, dtype) = (x.dims(), x.dtype());
    dims[D - 1] /= if is_gated { 2 } else { 1 };
    let (width, output) = (vector_width(dims[D - 1], dtype), empty(&x, dims, dtype));
    silu_kernel::launch(
        &output.client,
        blocks(dims.iter().product::<usize>() / width),
        BLOCK,
        width,
        array(x),
        output.clone().into_array_arg(),
        dims[D - 1] / width,
        is_gated,
        dtype.into(),
    );
    tensor(output)
}

/// A row of the output has `length` vectors.
#[cube(launch)]
fn silu_kernel<E: Float, N: Size>(
    x: &Array<Vector<E, N>>,
    output: &mut Array<Vector<E, N>>,
    length: usize,
    #[comptime] is_gated: bool,
    #[define(E)] _dtype: StorageType,
) {
    let at = thread();
    if at < output.len() {
        if is_gated {
            let gate = at + at / length * length;
            output[at] = activated(x[gate]) * x[gate + length];
        } else {
            output[at] = activated(x[at]);
        }
    }
}

/// This warp's number among all.
#[cube]
pub(super) fn warp() -> usize {
    CUBE_POS_X as usize * WARPS + UNIT_POS_Y as usize
}

/// This thread's number among all.
#[cube]
pub(super) fn thread() -> usize {
    warp() * LANES + UNIT_POS_X as usize
}

/// SiLU.
#[cube]
pub(super) fn activated<E: Float, N: Size>(x: Vector<E, N>) -> Vector<E, N> {
    let x = Vector::<f32, N>::cast_from(x);
    Vector::cast_from(x / (Vector::new(1.0f32) + (x * Vector::new(-1.0f32)).exp()))
}

/// `1 / sqrt(mean(x²) + eps)` of a row, by the whole warp.
#[cube]
fn inverse_rms<E: Float, N: Size>(
    x: &Array<Vector<E, N>>,
    first: usize,
    length: usize,
    eps: f32,
) -> f32 {
    let mut squares = 0.0f32;
    for i in range_stepped(UNIT_POS_X as usize, length, LANES) {
        let values = Vector::<f32, N>::cast_from(x[first + i]);
        #[unroll]
        for j in 0..values.size() {
            squares += values[j] * values[j];
        }
    }
    1.0f32 / (plane_sum(squares) / (length * x.vector_size()) as f32 + eps).sqrt()
}

#[cube]
fn normalised<E: Float, N: Size>(
    x: Vector<E, N>,
    scale: f32,
    weight: Vector<E, N>,
) -> Vector<E, N> {
    Vector::<E, N>::cast_from(Vector::<f32, N>::cast_from(x) * Vector::new(scale)) * weight
}
