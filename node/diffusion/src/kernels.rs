//! The computations that are worth a path of their own on a backend.
//!
//! Owns the trait [`Kernels`]: a burn backend only says how it keeps a matrix, since all else falls
//! back to [`plain`] burn operations, which are also its meaning. A backend overrides a method where
//! its own operations are slow; [`flex`] does so for the CPU and `cuda` for a card. A kernel must not
//! know the model, only shapes.

#[cfg(any(feature = "cuda", test))]
pub(crate) mod cache;
#[cfg(feature = "cuda")]
pub(crate) mod cuda;
pub mod flex;
pub(crate) mod fused;
pub(crate) mod pages;
pub(crate) mod pixels;
pub mod plain;
pub(crate) mod window;

use burn_tensor::backend::Backend;
use burn_tensor::{Tensor, TensorData};

use self::fused::Fused;
use self::pixels::Flaw;
use self::window::{Norm, Window};
use crate::planner::AttentionCompiler;
use crate::tap::values;
use crate::weights::PackedMatrix;

/// Cosines and sines of the rotary angles of each token.
#[derive(Debug, Clone)]
pub struct Rope<B: Backend> {
    /// `[batch, tokens, head_dim / 2]`, f32
    pub cos: Tensor<B, 3>,
    /// `[batch, tokens, head_dim / 2]`, f32
    pub sin: Tensor<B, 3>,
}

/// Which channels a rotary embedding turns together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pairs {
    /// Channel `2 j` with `2 j + 1`: the transformer.
    Adjacent,
    /// Channel `j` with `j + head_dim / 2`: the text encoder.
    Halves,
}

/// Which keys a query may see.
#[derive(Debug, Clone)]
pub enum Mask {
    /// All.
    None,
    /// Its own and earlier ones.
    Causal,
    /// So many at the begin of its batch item, one or more. `[batch]`
    Lengths(Vec<usize>),
}

impl Mask {
    /// How many of so many keys the last query of a batch item sees.
    fn length(&self, item: usize, keys: usize) -> usize {
        match self {
            Self::None | Self::Causal => keys,
            Self::Lengths(lengths) => lengths[item],
        }
    }
}

/// How a convolution treats the border and the size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConvKind {
    /// 3×3, one zero on every side: keeps the size.
    Same,
    /// 3×3, stride 2, one zero at the right and at the bottom only: halves the size.
    Down,
    /// As `Same`, after each pixel was made four: doubles the size.
    Up,
    /// 1×1.
    Point,
}

impl ConvKind {
    /// Taps along a side of its filter.
    #[must_use]
    pub fn edge(self) -> usize {
        if self == Self::Point { 1 } else { 3 }
    }

    /// Rows above and below a strip of its input that it also reads.
    pub(crate) fn halo(self) -> [usize; 2] {
        match self {
            Self::Same | Self::Up => [1, 1],
            Self::Down => [0, 1],
            Self::Point => [0, 0],
        }
    }

    /// Of the `rows` that it makes of a strip with its halo, those that belong to the strip.
    fn own_rows(self, rows: usize) -> std::ops::Range<usize> {
        match self {
            Self::Same => 1..rows - 1,
            Self::Up => 2..rows - 2,
            Self::Down | Self::Point => 0..rows,
        }
    }
}

/// Waits for values that are on their way to the host.
pub type Reading = Box<dyn FnOnce() -> Vec<f32> + Send>;

/// A burn backend with the computations of this crate.
pub trait Kernels: Backend {
    /// The weight of a linear layer, in the order that this backend multiplies fastest by.
    type Matrix: Clone + std::fmt::Debug + Send + Sync;

    /// Puts a weight on the device, in the type that it has, and keeps no other copy of it.
    fn upload(data: TensorData, device: &Self::Device) -> Tensor<Self, 1> {
        plain::upload(data, device)
    }

    /// Lays out a weight, once.
    ///
    /// # Shapes
    /// - weight: `[out, in]`, as in the file
    fn matrix(weight: Tensor<Self, 2>) -> Self::Matrix;

    /// Puts a weight on the device without widening it, and keeps no other copy of it.
    ///
    /// Optional, like [`Self::stack`]: a pipeline loads dense weights unless it is asked for packed
    /// ones or the backend [can stream](Self::can_stream).
    ///
    /// # Panics
    /// If the backend does not implement it.
    fn packed(_weight: PackedMatrix, _device: &Self::Device) -> Self::Matrix {
        panic!("this backend does not implement `Kernels::packed`; load the weights as dense")
    }

    /// Whether [`Self::streamed`] saves device memory.
    #[must_use]
    fn can_stream() -> bool {
        false
    }

    /// Keeps a weight on the host, from where each product copies it to the device.
    ///
    /// Products have the same bytes as with the weight on the device.
    fn streamed(weight: PackedMatrix, device: &Self::Device) -> Self::Matrix {
        Self::packed(weight, device)
    }

    /// Lets a streamed weight stay on the device from its next product on, if it fits into
    /// `spare_bytes`, which it reduces. Otherwise it leaves the device.
    #[doc(hidden)]
    fn keep_resident(_weight: &Self::Matrix, _spare_bytes: &mut u64) {}

    /// Returns operations that are faster than the separate ones for these weights.
    #[doc(hidden)]
    fn fused(_weights: [&Self::Matrix; 4]) -> Option<&'static dyn Fused<Self>> {
        None
    }

    /// Joins results of [`Self::packed`], or of [`Self::streamed`], along `out`; they may differ in
    /// their encoding.
    ///
    /// # Panics
    /// If the backend does not implement it. A GPU also if one of several parts has a
    /// [rotation](PackedMatrix::rotation); those are joined on the host.
    fn stack(_parts: Vec<Self::Matrix>) -> Self::Matrix {
        panic!("this backend does not implement `Kernels::stack`; load the weights as dense")
    }

    /// x → `x Wᵀ`
    ///
    /// # Shapes
    /// - x: `[rows, in]`; output: `[rows, out]`
    fn project(x: Tensor<Self, 2>, weight: &Self::Matrix) -> Tensor<Self, 2>;

    /// `left · right`, as this backend's attention multiplies where it has no fused kernel.
    fn matmul(left: Tensor<Self, 2>, right: Tensor<Self, 2>) -> Tensor<Self, 2> {
        left.matmul(right)
    }

    /// Adds `x Wᵀ` to the columns of `y` from `first` on.
    ///
    /// # Shapes
    /// - x: `[rows, in]`; y, output: `[rows, first + out or more]`
    fn add_projection(
        y: Tensor<Self, 2>,
        first: usize,
        x: Tensor<Self, 2>,
        weight: &Self::Matrix,
    ) -> Tensor<Self, 2> {
        plain::add_to_columns(y, first, Self::project(x, weight))
    }

    /// Runs the kernels of a forward pass, on the thread from which they start soonest.
    fn pass<T: Send>(kernels: impl FnOnce() -> T + Send) -> T {
        kernels()
    }

    /// Whether kernels only join a queue, so that the host can work while they run.
    #[doc(hidden)]
    const IS_QUEUED: bool = false;

    /// Starts to copy values of f32 to the host. The copy waits for no later kernel.
    #[doc(hidden)]
    fn start_reading(x: Tensor<Self, 4>) -> Reading {
        let values = values(x);
        Box::new(move || values)
    }

    /// Convolves pictures, and adds a bias.
    ///
    /// # Shapes
    /// - x: `[batch, in, height, width]`; weight: `[out, in, edge, edge]`; bias: `[out]`
    /// - output: `[batch, out, height, width]`, or the size that `kind` makes
    fn convolve(
        x: Tensor<Self, 4>,
        weight: Tensor<Self, 4>,
        bias: Tensor<Self, 1>,
        kind: ConvKind,
    ) -> Tensor<Self, 4> {
        plain::convolve(x, weight, bias, kind)
    }

    /// Prepares [`Self::convolve`] for many strips, each of which comes with the rows of its halo.
    #[doc(hidden)]
    fn convolution_of_windows(
        weight: Tensor<Self, 4>,
        bias: Tensor<Self, 1>,
        kind: ConvKind,
    ) -> Box<dyn Fn(Tensor<Self, 4>) -> Tensor<Self, 4>> {
        plain::convolution_of_windows(weight, bias, kind)
    }

    /// Mean and variance of each group of channels in each row.
    ///
    /// # Shapes
    /// - x: `[batch, channels, height, width]`; output: `[batch, height * groups * 2]`, f32
    #[doc(hidden)]
    fn row_moments(x: Tensor<Self, 4>, groups: usize) -> Tensor<Self, 2> {
        plain::row_moments(x, groups)
    }

    /// Joins the results of [`Self::row_moments`] for a whole image.
    ///
    /// # Shapes
    /// - output: `[batch * 2 * channels]`, f32: each channel's mean, then its inverse deviation
    #[doc(hidden)]
    fn statistics(
        moments: Tensor<Self, 2>,
        channels: usize,
        groups: usize,
        eps: f64,
    ) -> Tensor<Self, 1> {
        plain::statistics(moments, channels, groups, eps)
    }

    /// Rounds a decoded image to the bytes of its pixels.
    ///
    /// # Shapes
    /// - x: `[1, 3, height, width]`, f32, about -1..1
    #[doc(hidden)]
    fn pixels(x: Tensor<Self, 4>) -> Result<Vec<u8>, Flaw> {
        pixels::of_planes(values(x))
    }

    /// Copies the rows of a window into one tensor, through its norm.
    #[doc(hidden)]
    fn gather(window: Window<Self>) -> Tensor<Self, 4> {
        plain::gather(window)
    }

    /// `x + y`, in the order in which this backend keeps pictures.
    ///
    /// # Shapes
    /// - x, y, output: `[batch, channels, height, width]`
    fn add_pictures(x: Tensor<Self, 4>, y: Tensor<Self, 4>) -> Tensor<Self, 4> {
        x + y
    }

    /// Root-mean-square norm over the last axis, times a weight.
    ///
    /// x → f32 → `x / sqrt(mean(x²) + eps)` → back → `· weight`
    ///
    /// # Shapes
    /// - x, output: `[.., dim]`; weight: `[dim]`
    fn rms_norm<const D: usize>(
        x: Tensor<Self, D>,
        weight: Tensor<Self, 1>,
        eps: f64,
    ) -> Tensor<Self, D> {
        plain::rms_norm(x, weight, eps)
    }

    /// x → `residual + rms_norm(x) · factor`, with those of the two that are given.
    ///
    /// # Shapes
    /// - x, residual, output: `[batch, tokens, dim]`; weight: `[dim]`; factor: `[batch, 1, dim]`
    fn rms_norm_modulated(
        x: Tensor<Self, 3>,
        weight: Tensor<Self, 1>,
        eps: f64,
        factor: Option<Tensor<Self, 3>>,
        residual: Option<Tensor<Self, 3>>,
    ) -> Tensor<Self, 3> {
        let y = factor.into_iter().fold(Self::rms_norm(x, weight, eps), Tensor::mul);
        residual.into_iter().fold(y, Tensor::add)
    }

    /// Layer norm without weights over the last axis, in f32, cast back.
    ///
    /// # Shapes
    /// - x, output: `[batch, tokens, dim]`
    fn standardize(x: Tensor<Self, 3>, eps: f64) -> Tensor<Self, 3> {
        plain::layer_norm(x, eps)
    }

    /// Normalises each head, then turns pairs of its channels by the angle of their token, in f32.
    ///
    /// x → `rms_norm` → (a, b) → `(a cos - b sin, a sin + b cos)`
    ///
    /// # Shapes
    /// - x, output: `[batch, tokens, heads, head_dim]`; weight: `[head_dim]`
    fn rms_norm_rotated(
        x: Tensor<Self, 4>,
        weight: Tensor<Self, 1>,
        eps: f64,
        rope: &Rope<Self>,
        pairs: Pairs,
    ) -> Tensor<Self, 4> {
        plain::rotate(plain::rms_norm(x, weight, eps), rope, pairs)
    }

    /// Scaled dot-product attention.
    ///
    /// q, k, v → `softmax(q kᵀ / sqrt(head_dim)) v`
    ///
    /// # Shapes
    /// - q: `[batch, tokens, heads, head_dim]`
    /// - k, v: `[batch, keys, kv_heads, head_dim]`; query head `j` reads `j / (heads / kv_heads)`
    /// - output: `[batch, tokens, heads * head_dim]`
    fn attend(
        q: Tensor<Self, 4>,
        k: Tensor<Self, 4>,
        v: Tensor<Self, 4>,
        mask: &Mask,
    ) -> Tensor<Self, 3> {
        plain::attend(q, k, v, mask)
    }

    /// As [`Self::attend`], for q, k and v that came from `weight`. Where that is packed, a backend
    /// may round them to 16 bits.
    fn attend_for(
        _weight: &Self::Matrix,
        [q, k, v]: [Tensor<Self, 4>; 3],
        mask: &Mask,
    ) -> Tensor<Self, 3> {
        Self::attend(q, k, v, mask)
    }

    /// What compiles a kernel for each shape of [`Self::attend`], if the backend needs that.
    #[doc(hidden)]
    fn attention_compiler() -> Option<&'static dyn AttentionCompiler> {
        None
    }

    /// `x · sigmoid(x)`, in f32, rounded once.
    ///
    /// # Shapes
    /// - x, output: the same
    fn silu<const D: usize>(x: Tensor<Self, D>) -> Tensor<Self, D> {
        plain::silu(x)
    }

    /// The gated activation of a feed-forward layer: `silu(gate) · up`.
    ///
    /// # Shapes
    /// - x: `[.., 2 * dim]`, the gate and then up; output: `[.., dim]`
    fn swiglu<const D: usize>(x: Tensor<Self, D>) -> Tensor<Self, D> {
        plain::swiglu(x)
    }

    /// Group norm over the pixels of each group of channels, in f32, and SiLU behind it if asked.
    ///
    /// # Shapes
    /// - x, output: `[batch, channels, height, width]`; weight, bias: `[channels]`
    fn group_norm(
        x: Tensor<Self, 4>,
        affine: [Tensor<Self, 1>; 2],
        groups: usize,
        eps: f64,
        then: Then,
    ) -> Tensor<Self, 4> {
        let (rows, norm) = (0..x.dims()[2], Norm::over([x.clone()], affine, groups, eps, then));
        Self::gather(Window::of(x, rows, Some(&norm)))
    }
}

/// What follows a norm in the same pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Then {
    /// Nothing.
    Nothing,
    /// SiLU.
    Silu,
}

/// Where the first value is that is no finite number.
pub(crate) fn first_not_finite(values: &[f32]) -> Option<usize> {
    // First without an early end, so that the compiler can take many at a time.
    let all = values.iter().fold(true, |all, value| all & value.is_finite());
    if all { None } else { values.iter().position(|value| !value.is_finite()) }
}

/// Values from one row of `width` to the next, where a tensor lies as some columns of a matrix do.
fn pitch(dims: &[usize], strides: &[usize], width: usize) -> Option<usize> {
    let (mut count, mut next, mut pitch) = (1, 1, width);
    for (&dim, &stride) in dims.iter().zip(strides).rev().filter(|(dim, _)| **dim != 1) {
        if count == width && stride >= width {
            (pitch, next) = (stride, stride);
        }
        if stride != next {
            return None;
        }
        (count, next) = (count * dim, next * dim);
    }
    Some(pitch)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_rows_that_lie_evenly_have_a_pitch() {
        assert_eq!(pitch(&[2, 5, 3, 4], &[60, 12, 4, 1], 12), Some(12));
        assert_eq!(pitch(&[2, 5, 3, 4], &[180, 36, 4, 1], 12), Some(36));
        assert_eq!(pitch(&[1, 5, 1, 4], &[7, 36, 7, 1], 4), Some(36));
        assert_eq!(pitch(&[2, 5, 3, 4], &[180, 36, 4, 1], 4), None, "heads lie unevenly");
        assert_eq!(pitch(&[2, 5, 3, 4], &[216, 36, 4, 1], 12), None, "a gap between items");
        assert_eq!(pitch(&[5, 4], &[1, 5], 4), None, "transposed");
        assert_eq!(pitch(&[5, 4], &[0, 1], 4), None, "repeated");
    }
}
