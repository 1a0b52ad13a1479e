//! What lies between the products of a block: norms with what follows them, a warp for each row; and the activation.

use burn::tensor::Tensor;
use burn_cuda::Cuda;
use cubecl::prelude::*;

use super::{BLOCK, LANES, Pairs, Rope, WARPS, array, blocks, empty, tensor, vector_width};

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
    let (step, apart) = if pairs == Pairs::Adjacent { (2, 1) } else { (1, head_dim / 2) };
    rms_norm_rotated_kernel::launch(
        &output.client,
        blocks(batch * tokens * heads * LANES),
        BLOCK,
        array(x),
        array(weight),
        array(rope.cos.clone()),
        array(rope.sin.clone()),
        output.clone().into_array_arg(),
        heads,
        step,
        apart,
        eps as f32,
        dtype.into(),
    );
    tensor(output)
}

/// Pair `j` is the channels `j * step` and `j * step + apart`.
#[cube(launch)]
fn rms_norm_rotated_kernel<E: Float>(
    x: &Array<Vector<E, Const<1>>>,
    weight: &Array<Vector<E, Const<1>>>,
    cos: &Array<f32>,
    sin: &Array<f32>,
    output: &mut Array<E>,
    heads: usize,
    step: usize,
    apart: usize,
    eps: f32,
    #[define(E)] _dtype: StorageType,
) {
    let (row, length) = (warp(), weight.len());
    let first = row * length;
    if first >= x.len() {
        terminate!();
    }
    let scale = inverse_rms(x, first, length, eps);
    // The angles of one item may serve a whole batch.
    let angles = row / heads * (length / 2) % cos.len();
    for j in range_stepped(UNIT_POS_X as usize, length / 2, LANES) {
        let (i, k) = (j * step, j * step + apart);
        let a = f32::cast_from(normalised(x[first + i], scale, weight[i]));
        let b = f32::cast_from(normalised(x[first + k], scale, weight[k]));
        output[first + i] = E::cast_from(a * cos[angles + j] - b * sin[angles + j]);
        output[first + k] = E::cast_from(a * sin[angles + j] + b * cos[angles + j]);
    }
}

/// `silu(gate)`, times `up` where there is one.
pub(super) fn swiglu<const D: usize>(
    gate: Tensor<Cuda, D>,
    up: Option<Tensor<Cuda, D>>,
) -> Tensor<Cuda, D> {
    let (count, dtype) = (gate.shape().num_elements(), gate.dtype());
    let (width, output) = (vector_width(count, dtype), empty(&gate, gate.dims(), dtype));
    swiglu_kernel::launch(
        &output.client,
        blocks(count / width),
        BLOCK,
        width,
        array(gate),
        up.map(array).into(),
        output.clone().into_array_arg(),
        dtype.into(),
    );
    tensor(output)
}

#[cube(launch)]
fn swiglu_kernel<E: Float, N: Size>(
    gate: &Array<Vector<E, N>>,
    up: &ComptimeOption<Array<Vector<E, N>>>,
    output: &mut Array<Vector<E, N>>,
    #[define(E)] _dtype: StorageType,
) {
    let at = thread();
    if at < gate.len() {
        let mut y = silu(gate[at]);
        #[comptime]
        if let ComptimeOption::Some(up) = up {
            y *= up[at];
        }
        output[at] = y;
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

#[cube]
pub(super) fn silu<E: Float, N: Size>(x: Vector<E, N>) -> Vector<E, N> {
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
