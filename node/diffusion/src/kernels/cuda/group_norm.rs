//! Group norm that reads a picture twice and never has it in F32.
//!
//! x → moments of each channel in each stripe of pixels → those of each group → output
//!
//! Source: Welford (1962) within a stripe; Chan, Golub and LeVeque (1979) to join them.

use burn::backend::cuda::Cuda;
use burn::tensor::{DType, Tensor};
use cubecl::prelude::*;

use super::rows::{activated, thread};
use super::{BLOCK, LANES, Then, array, blocks, empty, into_contiguous, raw, tensor, vector_width};

/// Threads that take the moments of one picture, at most: enough to fill a card.
const THREADS_MAX: usize = 1 << 16;
/// Pixels of a stripe, at least.
const STRIPE_PIXELS_MIN: usize = 16;
/// The block that joins a group's stripes. It has one warp for each lane, so that a warp can sum their results.
const GROUP_BLOCK: CubeDim = CubeDim::new_2d(LANES as u32, LANES as u32);
const GROUP_THREADS: usize = LANES * LANES;

/// As [`super::Kernels::group_norm`], of `[batch, height, width, channels]`.
pub(super) fn group_norm(
    x: Tensor<Cuda, 4>,
    [weight, bias]: [Tensor<Cuda, 1>; 2],
    groups: usize,
    eps: f64,
    then: Then,
) -> Tensor<Cuda, 4> {
    let (dims @ [batch, rows, columns, channels], dtype) = (x.dims(), x.dtype());
    let (pixels, width) = (rows * columns, vector_width(channels, dtype));
    let vectors = channels / width;
    let stripes = pixels.div_ceil(STRIPE_PIXELS_MIN).min(THREADS_MAX / vectors);
    let of_stripes = empty(&x, [batch, stripes, 2, channels], DType::F32);
    let of_groups = empty(&x, [batch, 2, channels], DType::F32);
    let output = empty(&x, dims, dtype);
    let x = into_contiguous(raw(x));
    stripes_kernel::launch(
        &x.client,
        blocks(batch * stripes * vectors),
        BLOCK,
        width,
        x.clone().into_array_arg(),
        of_stripes.clone().into_array_arg(),
        pixels,
        stripes,
        vectors,
        dtype.into(),
    );
    groups_kernel::launch(
        &x.client,
        CubeCount::new_1d((batch * groups) as u32),
        GROUP_BLOCK,
        of_stripes.into_array_arg(),
        of_groups.clone().into_array_arg(),
        pixels,
        stripes,
        channels,
        channels / groups,
        eps as f32,
    );
    normalise_kernel::launch(
        &output.client,
        blocks(batch * pixels * vectors),
        BLOCK,
        width,
        x.into_array_arg(),
        of_groups.into_array_arg(),
        array(weight),
        array(bias),
        output.clone().into_array_arg(),
        pixels,
        then == Then::Silu,
        dtype.into(),
    );
    tensor(output)
}

/// Mean, and sum of squares around it; stripe `s` has the pixels `s`, `s + stripes` and so on.
#[cube(launch)]
fn stripes_kernel<E: Float, N: Size>(
    x: &Array<Vector<E, N>>,
    moments: &mut Array<Vector<f32, N>>,
    pixels: usize,
    stripes: usize,
    vectors: usize,
    #[define(E)] _dtype: StorageType,
) {
    if 2 * thread() >= moments.len() {
        terminate!();
    }
    let (stripe, channel) = (thread() / vectors, thread() % vectors);
    let first = stripe / stripes * pixels;
    let mut count = 0.0f32;
    let mut mean = Vector::<f32, N>::new(0.0f32);
    let mut squares = Vector::<f32, N>::new(0.0f32);
    for pixel in range_stepped(stripe % stripes, pixels, stripes) {
        let value = Vector::<f32, N>::cast_from(x[(first + pixel) * vectors + channel]);
        let distance = value - mean;
        count += 1.0f32;
        mean += distance * Vector::new(1.0f32 / count);
        squares += distance * (value - mean);
    }
    moments[2 * stripe * vectors + channel] = mean;
    moments[(2 * stripe + 1) * vectors + channel] = squares;
}

/// Mean and inverse deviation of a group, for each of its `members` channels; a block for each group.
#[cube(launch)]
fn groups_kernel(
    of_stripes: &Array<f32>,
    of_groups: &mut Array<f32>,
    pixels: usize,
    stripes: usize,
    channels: usize,
    members: usize,
    eps: f32,
) {
    let (group, unit) = (CUBE_POS_X as usize, UNIT_POS as usize);
    let (item, channel) = (group * members / channels, group * members % channels);
    let first = 2 * item * stripes * channels + channel;
    let mut of_warps = SharedMemory::<f32>::new(LANES);
    let mut sum = 0.0f32;
    for i in range_stepped(unit, stripes * members, GROUP_THREADS) {
        let at = first + i / members * 2 * channels + i % members;
        sum += of_stripes[at] * stripe_pixels(i / members, stripes, pixels);
    }
    let mean = block_sum(sum, &mut of_warps) / (pixels * members) as f32;
    let mut squares = 0.0f32;
    for i in range_stepped(unit, stripes * members, GROUP_THREADS) {
        let at = first + i / members * 2 * channels + i % members;
        let (distance, count) =
            (of_stripes[at] - mean, stripe_pixels(i / members, stripes, pixels));
        squares += of_stripes[at + channels] + distance * distance * count;
    }
    let variance = block_sum(squares, &mut of_warps) / (pixels * members) as f32;
    let scale = 1.0f32 / (variance + eps).sqrt();
    for member in range_stepped(unit, members, GROUP_THREADS) {
        of_groups[2 * item * channels + channel + member] = mean;
        of_groups[(2 * item + 1) * channels + channel + member] = scale;
    }
}

/// Sums a value over the threads of a [`GROUP_BLOCK`], in a fixed order.
#[cube]
fn block_sum(value: f32, of_warps: &mut SharedMemory<f32>) -> f32 {
    let of_warp = plane_sum(value);
    if UNIT_POS_X == 0 {
        of_warps[UNIT_POS_Y as usize] = of_warp;
    }
    sync_cube();
    let sum = plane_sum(of_warps[UNIT_POS_X as usize]);
    // The next sum overwrites the same memory.
    sync_cube();
    sum
}

#[cube]
fn stripe_pixels(stripe: usize, stripes: usize, pixels: usize) -> f32 {
    (pixels - stripe).div_ceil(stripes) as f32
}

#[cube(launch)]
fn normalise_kernel<E: Float, N: Size>(
    x: &Array<Vector<E, N>>,
    moments: &Array<Vector<f32, N>>,
    weight: &Array<Vector<E, N>>,
    bias: &Array<Vector<E, N>>,
    output: &mut Array<Vector<E, N>>,
    pixels: usize,
    #[comptime] activates: bool,
    #[define(E)] _dtype: StorageType,
) {
    let (at, vectors) = (thread(), weight.len());
    if at < x.len() {
        let channel = at % vectors;
        let mean = 2 * (at / vectors / pixels) * vectors + channel;
        let normal = (Vector::<f32, N>::cast_from(x[at]) - moments[mean]) * moments[mean + vectors];
        let y = normal * Vector::cast_from(weight[channel]) + Vector::cast_from(bias[channel]);
        let y = Vector::<E, N>::cast_from(y);
        output[at] = if activates { activated(y) } else { y };
    }
}
