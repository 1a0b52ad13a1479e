//! Each kernel in plain burn operations: what it means, and what a backend without its own does.

use std::iter::repeat_n;

use burn_tensor::backend::Backend;
use burn_tensor::module::{attention, conv2d, interpolate};
use burn_tensor::ops::{AttentionModuleOptions, ConvOptions, InterpolateMode, InterpolateOptions};
use burn_tensor::{Bool, DType, Tensor, TensorData, activation};

use super::window::Window;
use super::{ConvKind, Kernels, Mask, Pairs, Rope, Then};
use crate::tap::values;

/// As [`super::Kernels::upload`].
pub fn upload<B: Backend>(data: TensorData, device: &B::Device) -> Tensor<B, 1> {
    let dtype = data.dtype;
    Tensor::from_data(data, (device, dtype))
}

/// Adds `added` to the columns of `y` from `first` on.
pub(crate) fn add_to_columns<B: Backend>(
    y: Tensor<B, 2>,
    first: usize,
    added: Tensor<B, 2>,
) -> Tensor<B, 2> {
    let [rows, columns] = added.dims();
    let place = [0..rows, first..first + columns];
    let sum = added + y.clone().slice(place.clone());
    if columns == y.dims()[1] { sum } else { y.slice_assign(place, sum) }
}

/// As [`super::Kernels::convolve`].
pub fn convolve<B: Backend>(
    x: Tensor<B, 4>,
    weight: Tensor<B, 4>,
    bias: Tensor<B, 1>,
    kind: ConvKind,
) -> Tensor<B, 4> {
    let (x, options) = resampled(x, kind);
    conv2d(x, weight, Some(bias), options)
}

/// As [`Kernels::convolution_of_windows`]: it convolves the halo too, and drops those rows.
pub(super) fn convolution_of_windows<B: Kernels>(
    weight: Tensor<B, 4>,
    bias: Tensor<B, 1>,
    kind: ConvKind,
) -> Box<dyn Fn(Tensor<B, 4>) -> Tensor<B, 4>> {
    Box::new(move |x| {
        let y = B::convolve(x, weight.clone(), bias.clone(), kind);
        let rows = kind.own_rows(y.dims()[2]);
        y.narrow(2, rows.start, rows.len())
    })
}

/// As [`Kernels::row_moments`].
pub(super) fn row_moments<B: Backend>(x: Tensor<B, 4>, groups: usize) -> Tensor<B, 2> {
    let [batch, channels, height, width] = x.dims();
    let rows = x.cast(DType::F32).swap_dims(1, 2);
    let rows = rows.reshape([batch, height * groups, channels / groups * width]);
    let mean = rows.clone().mean_dim(2);
    let variance = (rows - mean.clone()).square().mean_dim(2);
    Tensor::cat(vec![mean, variance], 2).flatten(1, 2)
}

/// As [`Kernels::statistics`], on the host.
///
/// Source: Chan, Golub and LeVeque (1979), for parts of equal size.
pub(super) fn statistics<B: Backend>(
    moments: Tensor<B, 2>,
    channels: usize,
    groups: usize,
    eps: f64,
) -> Tensor<B, 1> {
    let ([_, length], device) = (moments.dims(), moments.device());
    let mut statistics = Vec::new();
    for item in values(moments).chunks(length) {
        let of_group = |group| {
            let rows = item.as_chunks::<2>().0.iter().skip(group).step_by(groups);
            let (count, rows) = (rows.len() as f64, rows.map(|row| row.map(f64::from)));
            let mean = rows.clone().map(|[mean, _]| mean).sum::<f64>() / count;
            let spread = rows.map(|[own, variance]| variance + (own - mean) * (own - mean));
            (mean as f32, (spread.sum::<f64>() / count + eps).sqrt().recip() as f32)
        };
        let of_channels = |group| repeat_n(of_group(group), channels / groups);
        let (means, factors): (Vec<_>, Vec<_>) = (0..groups).flat_map(of_channels).unzip();
        statistics.extend(means.into_iter().chain(factors));
    }
    let shape = [statistics.len()];
    Tensor::from_data(TensorData::new(statistics, shape), (&device, DType::F32))
}

/// As [`Kernels::gather`].
pub(super) fn gather<B: Backend>(window: Window<B>) -> Tensor<B, 4> {
    let dims @ [batch, channels, height, width] = window.dims();
    let parts = window.parts.into_iter().map(|(x, rows)| x.narrow(2, rows.start, rows.len()));
    let mut x = Tensor::cat(parts.collect(), 2);
    let dtype = x.dtype();
    if let Some(norm) = window.norm {
        let statistics = norm.statistics.clone().reshape([batch, 2 * channels, 1, 1]);
        let [mean, factor] =
            [0, channels].map(|first| statistics.clone().narrow(1, first, channels));
        let [weight, bias] =
            norm.affine.clone().map(|t| t.cast(DType::F32).reshape([1, channels, 1, 1]));
        let y = ((x.cast(DType::F32) - mean) * factor * weight + bias).cast(dtype);
        x = if norm.then == Then::Silu { silu(y) } else { y };
    }
    let rows = window.padding[0]..height - window.padding[1];
    Tensor::zeros(dims, (&x.device(), dtype))
        .slice_assign([0..batch, 0..channels, rows, 0..width], x)
}

/// What an ordinary convolution has to be given to be one of a kind.
pub(super) fn resampled<B: Backend>(
    x: Tensor<B, 4>,
    kind: ConvKind,
) -> (Tensor<B, 4>, ConvOptions<2>) {
    let [_, _, height, width] = x.dims();
    let nearest = InterpolateOptions::new(InterpolateMode::Nearest);
    let (x, stride, padding) = match kind {
        ConvKind::Same => (x, 1, 1),
        ConvKind::Down => (pad_down(x), 2, 0),
        ConvKind::Up => (interpolate(x, [2 * height, 2 * width], nearest), 1, 1),
        ConvKind::Point => (x, 1, 0),
    };
    (x, ConvOptions::new([stride; 2], [padding; 2], [1; 2], 1))
}

/// Puts zeros below and to the right. Not by `pad`, whose zeros are of the backend's own type.
fn pad_down<B: Backend>(x: Tensor<B, 4>) -> Tensor<B, 4> {
    let [batch, channels, height, width] = x.dims();
    let zeros = Tensor::zeros([batch, channels, height + 1, width + 1], (&x.device(), x.dtype()));
    zeros.slice_assign(x.dims().map(|length| 0..length), x)
}

/// As [`super::Kernels::rms_norm`].
pub fn rms_norm<B: Backend, const D: usize>(
    x: Tensor<B, D>,
    weight: Tensor<B, 1>,
    eps: f64,
) -> Tensor<B, D> {
    let dtype = x.dtype();
    let x = x.cast(DType::F32);
    let square = x.clone().square().mean_dim(D - 1);
    (x / (square + eps).sqrt()).cast(dtype) * weight.unsqueeze()
}

/// As [`super::Kernels::standardize`].
pub fn layer_norm<B: Backend>(x: Tensor<B, 3>, eps: f64) -> Tensor<B, 3> {
    let dtype = x.dtype();
    let x = x.cast(DType::F32);
    let centred = x.clone() - x.mean_dim(2);
    let variance = centred.clone().square().mean_dim(2);
    (centred / (variance + eps).sqrt()).cast(dtype)
}

/// What [`super::Kernels::rms_norm_rotated`] does after the norm.
pub fn rotate<B: Backend>(x: Tensor<B, 4>, rope: &Rope<B>, pairs: Pairs) -> Tensor<B, 4> {
    let (dtype, dims) = (x.dtype(), x.dims());
    let [batch, tokens, heads, head_dim] = dims;
    let half = head_dim / 2;
    let (shape, axis) = match pairs {
        Pairs::Adjacent => ([batch, tokens, heads, half, 2], 4),
        Pairs::Halves => ([batch, tokens, heads, 2, half], 3),
    };
    let x = x.cast(DType::F32).reshape(shape);
    let a = x.clone().narrow(axis, 0, 1).reshape([batch, tokens, heads, half]);
    let b = x.narrow(axis, 1, 1).reshape([batch, tokens, heads, half]);
    let cos: Tensor<B, 4> = rope.cos.clone().unsqueeze_dim(2);
    let sin: Tensor<B, 4> = rope.sin.clone().unsqueeze_dim(2);
    let turned_a = a.clone() * cos.clone() - b.clone() * sin.clone();
    let turned_b = a * sin + b * cos;
    Tensor::stack::<5>(vec![turned_a, turned_b], axis).reshape(dims).cast(dtype)
}

/// As [`super::Kernels::attend`].
pub fn attend<B: Backend>(
    q: Tensor<B, 4>,
    k: Tensor<B, 4>,
    v: Tensor<B, 4>,
    mask: &Mask,
) -> Tensor<B, 3> {
    let [batch, tokens, heads, head_dim] = q.dims();
    let k = repeat_heads(k, heads).swap_dims(1, 2);
    let v = repeat_heads(v, heads).swap_dims(1, 2);
    let keys = k.dims()[2];
    let is_causal = matches!(mask, Mask::Causal);
    let options = AttentionModuleOptions { scale: None, softcap: None, is_causal };
    let hidden = hidden(mask, keys, &q.device());
    let rows = if is_causal { tokens } else { QUERY_ROWS_MAX };
    let mut parts = Vec::new();
    for start in (0..tokens).step_by(rows) {
        let length = rows.min(tokens - start);
        let part = q.clone().narrow(1, start, length).swap_dims(1, 2);
        let hidden = hidden.clone().map(|m| m.expand([batch, heads, length, keys]));
        parts.push(attention(part, k.clone(), v.clone(), hidden, None, options));
    }
    Tensor::cat(parts, 2).swap_dims(1, 2).reshape([batch, tokens, heads * head_dim])
}

/// The keys beyond each item's length, where a mask has lengths. `[batch, 1, 1, keys]`
pub(super) fn hidden<B: Backend>(
    mask: &Mask,
    keys: usize,
    device: &B::Device,
) -> Option<Tensor<B, 4, Bool>> {
    let Mask::Lengths(lengths) = mask else { return None };
    let marks = lengths.iter().flat_map(|&length| (0..keys).map(move |key| key >= length));
    Some(Tensor::from_data(TensorData::new(marks.collect(), [lengths.len(), 1, 1, keys]), device))
}

/// Queries that are answered at once.
///
/// Bounds the score matrix where a backend keeps it: the autoencoder's one head of 65,536 tokens
/// would need 17 GB at 2048×2048. Queries are independent, so the answer does not change.
const QUERY_ROWS_MAX: usize = 8192;

/// Repeats each key or value head for the query heads that share it.
pub(super) fn repeat_heads<B: Backend>(x: Tensor<B, 4>, heads: usize) -> Tensor<B, 4> {
    let [batch, tokens, kv_heads, head_dim] = x.dims();
    if kv_heads == heads {
        return x;
    }
    let shared = heads / kv_heads;
    let x: Tensor<B, 5> = x.unsqueeze_dim(3);
    x.repeat_dim(3, shared).reshape([batch, tokens, heads, head_dim])
}

/// As [`super::Kernels::silu`].
pub fn silu<B: Backend, const D: usize>(x: Tensor<B, D>) -> Tensor<B, D> {
    let dtype = x.dtype();
    activation::silu(x.cast(DType::F32)).cast(dtype)
}

/// As [`super::Kernels::swiglu`].
pub fn swiglu<B: Backend, const D: usize>(x: Tensor<B, D>) -> Tensor<B, D> {
    let dim = x.dims()[D - 1] / 2;
    silu(x.clone().narrow(D - 1, 0, dim)) * x.narrow(D - 1, dim, dim)
}

/// As [`super::Kernels::group_norm`].
pub fn group_norm<B: Backend>(
    x: Tensor<B, 4>,
    [weight, bias]: [Tensor<B, 1>; 2],
    groups: usize,
    eps: f64,
    then: Then,
) -> Tensor<B, 4> {
    let (dtype, dims) = (x.dtype(), x.dims());
    let [batch, channels, height, width] = dims;
    let members = channels / groups * height * width;
    let x = x.cast(DType::F32).reshape([batch, groups, members]);
    let centred = x.clone() - x.mean_dim(2);
    let variance = centred.clone().square().mean_dim(2);
    let normal = (centred / (variance + eps).sqrt()).reshape(dims);
    let per_channel = |t: Tensor<B, 1>| t.cast(DType::F32).reshape([1, channels, 1, 1]);
    let y = (normal * per_channel(weight) + per_channel(bias)).cast(dtype);
    match then {
        Then::Nothing => y,
        Then::Silu => silu(y),
    }
}
