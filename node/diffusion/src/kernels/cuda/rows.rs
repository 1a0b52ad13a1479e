//! What lies between the products of a block: norms with what follows them, a block for each token; and the activation.
//!
//! A kernel reads values, or the sums of a product in INT8, which it rescales as it loads them.

use std::ops::Range;

use burn_cuda::Cuda;
use burn_tensor::Tensor;
use cubecl::cuda::CudaRuntime;
use cubecl::prelude::*;
use half::bf16;

use super::{
    BLOCK, Heads, LANES, Pairs, Raw, Rope, THREADS, WARPS, array, blocks, empty, into_contiguous,
    raw, tensor, vector_width,
};
use crate::kernels::fused::RowNorm;

/// Some tokens that a kernel reads.
#[derive(Clone)]
pub(super) struct Input {
    /// Begins at the first value of the first of them.
    pub(super) values: Raw,
    /// Values of a token, and from one token to the next.
    width: usize,
    pub(super) pitch: usize,
    /// Their numbers among all tokens of the batch.
    pub(super) rows: Range<usize>,
    /// For sums: the scales of all tokens, and those of the columns.
    pub(super) scales: Option<[Raw; 2]>,
}

impl Input {
    /// # Shapes
    /// - x: `[batch, tokens, width]`
    pub(super) fn of(x: Tensor<Cuda, 3>) -> Self {
        let ([batch, tokens, width], values) = (x.dims(), into_contiguous(raw(x)));
        Self { values, width, pitch: width, rows: 0..batch * tokens, scales: None }
    }

    pub(super) fn of_sums(sums: Raw, rows: Range<usize>, scales: [Raw; 2]) -> Self {
        let width = sums.meta.shape()[1];
        Self { values: sums, width, pitch: width, rows, scales: Some(scales) }
    }

    pub(super) fn columns(&self, columns: Range<usize>) -> Self {
        let mut part = Self { width: columns.len(), ..self.clone() };
        for x in [&mut part.values].into_iter().chain(part.scales.as_mut().map(|[_, of]| of)) {
            x.handle = x.handle.clone().offset_start((columns.start * x.dtype.size()) as u64);
        }
        part
    }

    pub(super) fn array(&self) -> ArrayArg<CudaRuntime> {
        whole(&self.values)
    }

    pub(super) fn token_scales<T: From<Option<ArrayArg<CudaRuntime>>>>(&self) -> T {
        self.scales.as_ref().map(|[tokens, _]| whole(tokens)).into()
    }

    pub(super) fn weight_scales<T: From<Option<ArrayArg<CudaRuntime>>>>(&self) -> T {
        self.scales.as_ref().map(|[_, columns]| whole(columns)).into()
    }
}

fn whole(x: &Raw) -> ArrayArg<CudaRuntime> {
    Heads { held: x.clone(), pitch: 0 }.array()
}

/// As [`super::Kernels::rms_norm_modulated`].
pub(super) fn rms_norm(
    x: Tensor<Cuda, 3>,
    weight: Tensor<Cuda, 1>,
    eps: f64,
    factor: Option<Tensor<Cuda, 3>>,
    residual: Option<Tensor<Cuda, 3>>,
) -> Tensor<Cuda, 3> {
    let output = empty(&x, x.dims(), x.dtype());
    rms_norm_into(&Input::of(x), &RowNorm { weight, eps, factor }, residual, &output);
    tensor(output)
}

/// As [`rms_norm`], into the rows of `output` that `x` has.
pub(super) fn rms_norm_into(
    x: &Input,
    norm: &RowNorm<Cuda>,
    residual: Option<Tensor<Cuda, 3>>,
    output: &Raw,
) {
    let width = vector_width(x.width, output.dtype);
    rms_norm_kernel::launch(
        &output.client,
        CubeCount::new_1d(x.rows.len() as u32),
        BLOCK,
        width,
        x.array(),
        x.token_scales(),
        x.weight_scales(),
        array(norm.weight.clone()),
        norm.factor.clone().map(array).into(),
        residual.map(array).into(),
        output.clone().into_array_arg(),
        x.rows.start,
        output.meta.shape()[1],
        norm.eps as f32,
        x.width / width,
        norm.factor.is_some(),
        x.values.dtype.into(),
        output.dtype.into(),
    );
}

/// A token has `length` vectors.
#[cube(launch)]
fn rms_norm_kernel<I: Numeric, E: Float, N: Size>(
    x: &Array<Vector<I, N>>,
    token_scales: &ComptimeOption<Array<f32>>,
    weight_scales: &ComptimeOption<Array<Vector<f32, N>>>,
    weight: &Array<Vector<E, N>>,
    factor: &ComptimeOption<Array<Vector<E, N>>>,
    residual: &ComptimeOption<Array<Vector<E, N>>>,
    output: &mut Array<Vector<E, N>>,
    first_row: usize,
    tokens: usize,
    eps: f32,
    #[comptime] length: usize,
    // CubeCL's cache on disk does not see which of two options is given, and would take the one kernel for the other.
    #[comptime] _has_factor: bool,
    #[define(I)] _input: StorageType,
    #[define(E)] _dtype: StorageType,
) {
    let (row, first) = (first_row + CUBE_POS_X as usize, CUBE_POS_X as usize * length);
    let token = token_scale(token_scales, row);
    let scale = inverse_rms::<I, E, N>(x, weight_scales, token, first, eps, length);
    #[unroll]
    for round in 0..comptime![length.div_ceil(THREADS)] {
        let i = round * THREADS + UNIT_POS as usize;
        if i < length {
            let values = loaded::<I, E, N>(x, weight_scales, token, first, i);
            let mut y = normalised(values, scale, weight[i]);
            #[comptime]
            if let ComptimeOption::Some(factor) = factor {
                y *= factor[row / tokens * length + i];
            }
            #[comptime]
            if let ComptimeOption::Some(residual) = residual {
                y += residual[row * length + i];
            }
            output[row * length + i] = y;
        }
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
    let dims @ [batch, tokens, heads, head_dim] = x.dims();
    let (output, Heads { held, pitch }) = (empty(&x, dims, x.dtype()), Heads::of(x));
    let x = Input {
        values: held,
        width: heads * head_dim,
        pitch,
        rows: 0..batch * tokens,
        scales: None,
    };
    rms_norm_rotated_into(&x, &RowNorm { weight, eps, factor: None }, rope, pairs, &output);
    tensor(output)
}

/// As [`rms_norm_rotated`], into the rows of `output` that `x` has.
pub(super) fn rms_norm_rotated_into(
    x: &Input,
    norm: &RowNorm<Cuda>,
    rope: &Rope<Cuda>,
    pairs: Pairs,
    output: &Raw,
) {
    let ([_, _, heads, head_dim], is_adjacent) =
        (output.meta.shape().dims(), pairs == Pairs::Adjacent);
    let width = vector_width(if is_adjacent { head_dim } else { head_dim / 2 }, output.dtype);
    rms_norm_rotated_kernel::launch(
        &output.client,
        CubeCount::new_1d(x.rows.len() as u32),
        BLOCK,
        width,
        x.array(),
        x.token_scales(),
        x.weight_scales(),
        array(norm.weight.clone()),
        array(rope.cos.clone()),
        array(rope.sin.clone()),
        output.clone().into_array_arg(),
        x.rows.start,
        x.pitch / width,
        norm.eps as f32,
        heads,
        head_dim / width,
        is_adjacent,
        x.values.dtype.into(),
        output.dtype.into(),
    );
}

/// Tokens of `x` are `pitch` vectors apart, and a head has `length`. A team of lanes takes one head at a time.
#[cube(launch)]
fn rms_norm_rotated_kernel<I: Numeric, E: Float, N: Size>(
    x: &Array<Vector<I, N>>,
    token_scales: &ComptimeOption<Array<f32>>,
    weight_scales: &ComptimeOption<Array<Vector<f32, N>>>,
    weight: &Array<Vector<E, N>>,
    cos: &Array<f32>,
    sin: &Array<f32>,
    output: &mut Array<Vector<E, N>>,
    first_row: usize,
    pitch: usize,
    eps: f32,
    #[comptime] heads: usize,
    #[comptime] length: usize,
    #[comptime] is_adjacent: bool,
    #[define(I)] _input: StorageType,
    #[define(E)] _dtype: StorageType,
) {
    let width = x.vector_size().comptime();
    let team = comptime![length.next_power_of_two().min(LANES)];
    let (row, first) = (first_row + CUBE_POS_X as usize, CUBE_POS_X as usize * pitch);
    let (member, token) = (UNIT_POS as usize % team, token_scale(token_scales, row));
    // The angles of one item may serve a whole batch.
    let angles = row * (length * width / 2) % cos.len();
    #[unroll]
    for round in 0..comptime![heads.div_ceil(THREADS / team)] {
        // A team without a head repeats the last, since all lanes of a warp must shuffle.
        let head = min(round * (THREADS / team) + UNIT_POS as usize / team, heads - 1) * length;
        let mut sum = 0.0f32;
        #[unroll]
        for turn in 0..comptime![length.div_ceil(team)] {
            let i = turn * team + member;
            if i < length {
                sum += squares(loaded::<I, E, N>(x, weight_scales, token, first, head + i));
            }
        }
        #[unroll]
        for bit in 0..comptime![team.ilog2()] {
            sum += plane_shuffle_xor(sum, comptime![1u32 << bit]);
        }
        let scale = 1.0f32 / (sum / (length * width) as f32 + eps).sqrt();

        #[unroll]
        for turn in 0..comptime![length.div_ceil(team)] {
            let i = turn * team + member;
            if i < length {
                let k = if is_adjacent { i } else { (i + length / 2) % length };
                let own = loaded::<I, E, N>(x, weight_scales, token, first, head + i);
                let other = loaded::<I, E, N>(x, weight_scales, token, first, head + k);
                let own = normalised(own, scale, weight[i]);
                let other = normalised(other, scale, weight[k]);
                output[row * heads * length + head + i] =
                    turned(own, other, cos, sin, angles, i, k, is_adjacent);
            }
        }
    }
}

/// Turns vector `i` of a head. Unless pairs are adjacent, their other halves are `other`, which is vector `k`.
#[cube]
fn turned<E: Float, N: Size>(
    own: Vector<E, N>,
    other: Vector<E, N>,
    cos: &Array<f32>,
    sin: &Array<f32>,
    angles: usize,
    i: usize,
    k: usize,
    #[comptime] is_adjacent: bool,
) -> Vector<E, N> {
    let (own, other) = (Vector::<f32, N>::cast_from(own), Vector::<f32, N>::cast_from(other));
    let width = own.size().comptime();
    let mut y = own;
    if is_adjacent {
        #[unroll]
        for j in 0..width / 2 {
            let (a, b, at) = (own[2 * j], own[2 * j + 1], angles + i * (width / 2) + j);
            y[2 * j] = a * cos[at] - b * sin[at];
            y[2 * j + 1] = a * sin[at] + b * cos[at];
        }
    } else {
        let sign = select(i < k, -1.0f32, 1.0f32);
        #[unroll]
        for j in 0..width {
            let at = angles + i.min(k) * width + j;
            y[j] = own[j] * cos[at] + sign * other[j] * sin[at];
        }
    }
    Vector::cast_from(y)
}

/// Writes what sums stand for to the first columns of their rows of `output`, which are `pitch` values apart.
pub(super) fn rescale_into(sums: &Input, output: &Raw, pitch: usize) {
    let width = vector_width(sums.width, output.dtype);
    rescale_kernel::launch(
        &output.client,
        blocks(sums.rows.len() * sums.width / width),
        BLOCK,
        width,
        sums.array(),
        sums.token_scales(),
        sums.weight_scales(),
        output.clone().into_array_arg(),
        sums.rows.start,
        sums.rows.len(),
        sums.width / width,
        sums.pitch / width,
        pitch / width,
    );
}

/// A row has `length` vectors.
#[cube(launch)]
fn rescale_kernel<N: Size>(
    sums: &Array<Vector<i32, N>>,
    token_scales: &ComptimeOption<Array<f32>>,
    weight_scales: &ComptimeOption<Array<Vector<f32, N>>>,
    output: &mut Array<Vector<bf16, N>>,
    first_row: usize,
    rows: usize,
    length: usize,
    pitch: usize,
    output_pitch: usize,
) {
    let (row, i) = (thread() / length, thread() % length);
    if row < rows {
        let token = token_scale(token_scales, first_row + row);
        output[(first_row + row) * output_pitch + i] =
            loaded::<i32, bf16, N>(sums, weight_scales, token, row * pitch, i);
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

/// This thread's number among all.
#[cube]
pub(super) fn thread() -> usize {
    CUBE_POS_X as usize * THREADS + UNIT_POS as usize
}

/// Returns the value of each warp of the block to all its threads.
#[cube]
fn of_warps<T: Numeric>(own: T) -> SharedMemory<T> {
    let mut all = SharedMemory::<T>::new(WARPS);
    if UNIT_POS_X == 0 {
        all[UNIT_POS_Y as usize] = own;
    }
    sync_cube();
    all
}

#[cube]
pub(super) fn block_sum(own: f32) -> f32 {
    let (all, mut sum) = (of_warps::<f32>(plane_sum(own)), 0.0f32);
    #[unroll]
    for warp in 0..WARPS {
        sum += all[warp];
    }
    sum
}

#[cube]
pub(super) fn block_max<T: Numeric>(own: T) -> T {
    let (all, mut most) = (of_warps::<T>(plane_max(own)), own);
    #[unroll]
    for warp in 0..WARPS {
        most = max(most, all[warp]);
    }
    most
}

/// SiLU, by the GPU's approximate instructions, whose error is far below a rounding to BF16.
#[cube(fast_math = FastMath::all())]
pub(super) fn activated<E: Float, N: Size>(x: Vector<E, N>) -> Vector<E, N> {
    let x = Vector::<f32, N>::cast_from(x);
    Vector::cast_from(x / (Vector::new(1.0f32) + (x * Vector::new(-1.0f32)).exp()))
}

/// The scale of a token's sums; unused for values.
#[cube]
pub(super) fn token_scale(token_scales: &ComptimeOption<Array<f32>>, row: usize) -> f32 {
    let mut scale = 1.0f32;
    #[comptime]
    if let ComptimeOption::Some(scales) = token_scales {
        scale = scales[row];
    }
    scale
}

/// Vector `column` of the token that begins at `first`; sums as [`crate::weights::int8::rescaled`].
#[cube]
pub(super) fn loaded<I: Numeric, E: Float, N: Size>(
    x: &Array<Vector<I, N>>,
    weight_scales: &ComptimeOption<Array<Vector<f32, N>>>,
    token: f32,
    first: usize,
    column: usize,
) -> Vector<E, N> {
    #[comptime]
    match weight_scales {
        ComptimeOption::Some(scales) => {
            let sums = Vector::<f32, N>::cast_from(x[first + column]);
            Vector::<E, N>::cast_from(sums * (Vector::new(token) * scales[column]))
        }
        ComptimeOption::None => Vector::<E, N>::cast_from(x[first + column]),
    }
}

/// `1 / sqrt(mean(x²) + eps)` of the `length` vectors of a token, by the whole block.
#[cube]
pub(super) fn inverse_rms<I: Numeric, E: Float, N: Size>(
    x: &Array<Vector<I, N>>,
    weight_scales: &ComptimeOption<Array<Vector<f32, N>>>,
    token: f32,
    first: usize,
    eps: f32,
    #[comptime] length: usize,
) -> f32 {
    let mut sum = 0.0f32;
    #[unroll]
    for round in 0..comptime![length.div_ceil(THREADS)] {
        // Loaded in any case, so that no branch keeps the loads of all rounds from starting together.
        let i = round * THREADS + UNIT_POS as usize;
        let values = loaded::<I, E, N>(x, weight_scales, token, first, min(i, length - 1));
        sum += select(i < length, squares(values), 0.0f32);
    }
    1.0f32 / (block_sum(sum) / (length * x.vector_size()) as f32 + eps).sqrt()
}

#[cube]
pub(super) fn squares<E: Float, N: Size>(values: Vector<E, N>) -> f32 {
    let (values, mut sum) = (Vector::<f32, N>::cast_from(values), 0.0f32);
    #[unroll]
    for j in 0..values.size() {
        sum += values[j] * values[j];
    }
    sum
}

#[cube]
pub(super) fn normalised<E: Float, N: Size>(
    x: Vector<E, N>,
    scale: f32,
    weight: Vector<E, N>,
) -> Vector<E, N> {
    Vector::<E, N>::cast_from(Vector::<f32, N>::cast_from(x) * Vector::new(scale)) * weight
}
