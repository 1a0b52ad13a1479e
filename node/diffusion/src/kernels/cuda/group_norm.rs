//! Group norm in two passes that never hold an image in F32.
//!
//! x → moments of each channel in each stripe of a row → those of each group in the row → in the image
//!
//! rows of several tensors → normalised, activated → one tensor
//!
//! Source: Welford (1962) within a stripe; Chan, Golub and LeVeque (1979) to join them.

use burn_cuda::Cuda;
use burn_tensor::{DType, Tensor};
use cubecl::prelude::*;

use super::rows::{activated, block_sum, thread};
use super::{
    BLOCK, CHANNELS_LAST, CHANNELS_SECOND, LANES, THREADS, Then, array, blocks, empty,
    into_contiguous, raw, tensor, vector_width,
};
use crate::kernels::window::Window;

/// Pixels of a stripe, at most. Fewer would write more moments; more would leave a GPU idle on a strip.
const STRIPE_PIXELS: usize = 32;

/// As [`super::Kernels::row_moments`].
pub(super) fn row_moments(x: Tensor<Cuda, 4>, groups: usize) -> Tensor<Cuda, 2> {
    let ([batch, channels, height, pixels], dtype) = (x.dims(), x.dtype());
    let (rows, width) = (batch * height, vector_width(channels, dtype));
    let (vectors, stripes) = (channels / width, pixels.div_ceil(STRIPE_PIXELS));
    let of_stripes = empty(&x, [rows, stripes, 2, channels], DType::F32);
    let of_groups = empty(&x, [batch, height * groups * 2], DType::F32);
    stripes_kernel::launch(
        &of_groups.client,
        blocks(rows * stripes * vectors),
        BLOCK,
        width,
        array(x.permute(CHANNELS_LAST)),
        of_stripes.clone().into_array_arg(),
        pixels,
        stripes,
        vectors,
        dtype.into(),
    );
    groups_kernel::launch(
        &of_groups.client,
        blocks(rows * groups * LANES),
        BLOCK,
        of_stripes.into_array_arg(),
        of_groups.clone().into_array_arg(),
        pixels,
        stripes,
        channels,
        channels / groups,
    );
    tensor(of_groups)
}

/// As [`super::Kernels::statistics`].
pub(super) fn statistics(
    moments: Tensor<Cuda, 2>,
    channels: usize,
    groups: usize,
    eps: f64,
) -> Tensor<Cuda, 1> {
    let [batch, length] = moments.dims();
    let output = empty(&moments, [batch * 2 * channels], DType::F32);
    statistics_kernel::launch(
        &output.client,
        CubeCount::new_2d(groups as u32, batch as u32),
        BLOCK,
        array(moments),
        output.clone().into_array_arg(),
        length / (2 * groups),
        channels / groups,
        eps as f32,
    );
    tensor(output)
}

/// As [`super::Kernels::gather`].
pub(super) fn gather(window: Window<Cuda>) -> Tensor<Cuda, 4> {
    let [batch, channels, height, columns] = window.dims();
    let Window { parts, padding, norm } = window;
    let (dtype, last) = (parts[0].0.dtype(), parts.len() - 1);
    let output = empty(&parts[0].0, [batch, height, columns, channels], dtype);
    let width = vector_width(channels, dtype);
    let (line, mut top) = (columns * channels / width, 0);
    for (number, (x, rows)) in parts.into_iter().enumerate() {
        let held_rows = x.dims()[2];
        let x = into_contiguous(raw(x.permute(CHANNELS_LAST)));
        // The first and the last part also write the padding.
        let above = if number == 0 { padding[0] } else { 0 };
        let written = above + rows.len() + if number == last { padding[1] } else { 0 };
        let [statistics, weight, bias] = match norm {
            Some(norm) => {
                [&norm.statistics, &norm.affine[0], &norm.affine[1]].map(|x| array(x.clone()))
            }
            // Never read.
            None => [(); 3].map(|()| x.clone().into_array_arg()),
        };
        gather_kernel::launch(
            &output.client,
            blocks(batch * written * line),
            BLOCK,
            width,
            x.into_array_arg(),
            statistics,
            weight,
            bias,
            output.clone().into_array_arg(),
            SpanLaunch::new(held_rows * line, rows.start * line, rows.len() * line),
            SpanLaunch::new(height * line, top * line, written * line),
            above * line,
            norm.map(|norm| norm.then == Then::Silu),
            dtype.into(),
        );
        top += written;
    }
    tensor::<4>(output).permute(CHANNELS_SECOND)
}

/// Mean, and sum of squares around it; stripe `s` of a row has the pixels `s`, `s + stripes` and so on.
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

/// Mean and variance of a group of `members` channels in one row; a warp for each.
#[cube(launch)]
fn groups_kernel(
    of_stripes: &Array<f32>,
    of_groups: &mut Array<f32>,
    pixels: usize,
    stripes: usize,
    channels: usize,
    members: usize,
) {
    let (group, lane) = (thread() / LANES, UNIT_POS_X as usize);
    if 2 * group >= of_groups.len() {
        terminate!();
    }
    let (row, channel) = (group * members / channels, group * members % channels);
    let first = 2 * row * stripes * channels + channel;
    let mut sum = 0.0f32;
    for i in range_stepped(lane, stripes * members, LANES) {
        let at = first + i / members * 2 * channels + i % members;
        sum += of_stripes[at] * stripe_pixels(i / members, stripes, pixels);
    }
    let mean = plane_sum(sum) / (pixels * members) as f32;
    let mut squares = 0.0f32;
    for i in range_stepped(lane, stripes * members, LANES) {
        let at = first + i / members * 2 * channels + i % members;
        let (distance, count) =
            (of_stripes[at] - mean, stripe_pixels(i / members, stripes, pixels));
        squares += of_stripes[at + channels] + distance * distance * count;
    }
    let variance = plane_sum(squares) / (pixels * members) as f32;
    if lane == 0 {
        of_groups[2 * group] = mean;
        of_groups[2 * group + 1] = variance;
    }
}

/// Joins the moments of a group's rows, for each of its `members` channels; a block for each group of each item.
#[cube(launch)]
fn statistics_kernel(
    moments: &Array<f32>,
    output: &mut Array<f32>,
    rows: usize,
    members: usize,
    eps: f32,
) {
    let (group, groups, item) = (CUBE_POS_X as usize, CUBE_COUNT_X as usize, CUBE_POS_Y as usize);
    let first = 2 * (item * rows * groups + group);
    let mut sum = 0.0f32;
    for row in range_stepped(UNIT_POS as usize, rows, THREADS) {
        sum += moments[first + 2 * row * groups];
    }
    let mean = block_sum(sum) / rows as f32;
    let mut spread = 0.0f32;
    for row in range_stepped(UNIT_POS as usize, rows, THREADS) {
        let at = first + 2 * row * groups;
        spread += moments[at + 1] + (moments[at] - mean) * (moments[at] - mean);
    }
    let factor = 1.0f32 / (block_sum(spread) / rows as f32 + eps).sqrt();
    for member in range_stepped(UNIT_POS as usize, members, THREADS) {
        let at = (2 * item * groups + group) * members + member;
        output[at] = mean;
        output[at + groups * members] = factor;
    }
}

#[cube]
fn stripe_pixels(stripe: usize, stripes: usize, pixels: usize) -> f32 {
    (pixels - stripe).div_ceil(stripes) as f32
}

/// Consecutive vectors in each item of a batch.
#[derive(CubeLaunch, CubeType)]
struct Span {
    /// Vectors of a whole item.
    pitch: usize,
    start: usize,
    length: usize,
}

/// Fills the span `to` with `zeros` vectors of zeros, the span `from`, and zeros again.
///
/// `norm` is whether SiLU follows the norm, if there is one.
#[cube(launch)]
fn gather_kernel<E: Float, N: Size>(
    x: &Array<Vector<E, N>>,
    statistics: &Array<Vector<f32, N>>,
    weight: &Array<Vector<E, N>>,
    bias: &Array<Vector<E, N>>,
    output: &mut Array<Vector<E, N>>,
    from: Span,
    to: Span,
    zeros: usize,
    #[comptime] norm: Option<bool>,
    #[define(E)] _dtype: StorageType,
) {
    let (item, at) = (thread() / to.length, thread() % to.length);
    if item * to.pitch >= output.len() {
        terminate!();
    }
    let mut y = Vector::<E, N>::new(E::new(0.0f32));
    if at >= zeros && at < zeros + from.length {
        y = x[item * from.pitch + from.start + at - zeros];
        if comptime![norm.is_some()] {
            let vectors = weight.len();
            let channel = at % vectors;
            let mean = 2 * item * vectors + channel;
            let normal =
                (Vector::<f32, N>::cast_from(y) - statistics[mean]) * statistics[mean + vectors];
            y = Vector::<E, N>::cast_from(
                normal * Vector::cast_from(weight[channel]) + Vector::cast_from(bias[channel]),
            );
        }
        if comptime![norm == Some(true)] {
            y = activated(y);
        }
    }
    output[item * to.pitch + to.start + at] = y;
}
