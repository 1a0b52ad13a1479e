//! Layer norm and softmax, a block for each row. Without autotuning, burn's reductions leave most of a GPU idle.

use burn_cuda::Cuda;
use burn_tensor::{DType, Tensor};
use cubecl::prelude::*;

use super::rows::{block_max, block_sum, squares};
use super::{BLOCK, THREADS, array, empty, tensor, vector_width};

/// As [`super::Kernels::standardize`].
pub(super) fn layer_norm(x: Tensor<Cuda, 3>, eps: f64) -> Tensor<Cuda, 3> {
    let (dims @ [batch, tokens, dim], dtype) = (x.dims(), x.dtype());
    let (width, output) = (vector_width(dim, dtype), empty(&x, dims, dtype));
    layer_norm_kernel::launch(
        &output.client,
        CubeCount::new_1d((batch * tokens) as u32),
        BLOCK,
        width,
        array(x),
        output.clone().into_array_arg(),
        dim / width,
        eps as f32,
        dtype.into(),
    );
    tensor(output)
}

/// `softmax(scale · scores)` over the last axis, of scores in F32, rounded to `dtype`.
pub(super) fn softmax(scores: Tensor<Cuda, 4>, scale: f32, dtype: DType) -> Tensor<Cuda, 4> {
    let dims @ [batch, heads, queries, keys] = scores.dims();
    let (width, output) = (vector_width(keys, dtype), empty(&scores, dims, dtype));
    softmax_kernel::launch(
        &output.client,
        CubeCount::new_1d((batch * heads * queries) as u32),
        BLOCK,
        width,
        array(scores),
        output.clone().into_array_arg(),
        keys / width,
        scale,
        dtype.into(),
    );
    tensor(output)
}

/// A row has `length` vectors.
#[cube(launch)]
fn layer_norm_kernel<E: Float, N: Size>(
    x: &Array<Vector<E, N>>,
    output: &mut Array<Vector<E, N>>,
    length: usize,
    eps: f32,
    #[define(E)] _dtype: StorageType,
) {
    let (first, count) = (CUBE_POS_X as usize * length, (length * x.vector_size()) as f32);
    let (own, end) = (first + UNIT_POS as usize, first + length);
    let mut sum = 0.0f32;
    for i in range_stepped(own, end, THREADS) {
        sum += total(Vector::<f32, N>::cast_from(x[i]));
    }
    let mean = Vector::<f32, N>::new(block_sum(sum) / count);
    let mut spread = 0.0f32;
    for i in range_stepped(own, end, THREADS) {
        spread += squares(Vector::<f32, N>::cast_from(x[i]) - mean);
    }
    let factor = Vector::new(1.0f32 / (block_sum(spread) / count + eps).sqrt());
    for i in range_stepped(own, end, THREADS) {
        output[i] = Vector::cast_from((Vector::<f32, N>::cast_from(x[i]) - mean) * factor);
    }
}

/// A row has `length` vectors.
#[cube(launch)]
fn softmax_kernel<E: Float, N: Size>(
    scores: &Array<Vector<f32, N>>,
    output: &mut Array<Vector<E, N>>,
    length: usize,
    scale: f32,
    #[define(E)] _dtype: StorageType,
) {
    let first = CUBE_POS_X as usize * length;
    let (own, end) = (first + UNIT_POS as usize, first + length);
    let (mut most, mut sum) = (scores[first][0], 0.0f32);
    for i in range_stepped(own, end, THREADS) {
        let values = scores[i];
        #[unroll]
        for j in 0..values.size() {
            most = max(most, values[j]);
        }
    }
    let (most, scale) = (Vector::<f32, N>::new(block_max::<f32>(most)), Vector::new(scale));
    for i in range_stepped(own, end, THREADS) {
        sum += total(((scores[i] - most) * scale).exp());
    }
    let share = Vector::new(1.0f32 / block_sum(sum));
    for i in range_stepped(own, end, THREADS) {
        output[i] = Vector::cast_from(((scores[i] - most) * scale).exp() * share);
    }
}

#[cube]
fn total<N: Size>(values: Vector<f32, N>) -> f32 {
    let mut sum = 0.0f32;
    #[unroll]
    for j in 0..values.size() {
        sum += values[j];
    }
    sum
}
