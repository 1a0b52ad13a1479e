//! The computations that are worth a path of their own on a backend.
//!
//! Owns the trait [`Kernels`]: a burn backend only says how it keeps a matrix, since all else falls
//! back to [`plain`] burn operations, which are also its meaning. A backend overrides a method where
//! its own operations are slow; [`flex`] does so for the CPU and `cuda` for a card. A kernel must not
//! know the model, only shapes.

#[cfg(feature = "cuda")]
mod cuda;
pub mod flex;
pub mod plain;

use burn::tensor::backend::Backend;
use burn::tensor::{Bool, Tensor, TensorData};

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
pub enum Mask<B: Backend> {
    /// All.
    None,
    /// Its own and earlier ones.
    Causal,
    /// Those of its batch item that are not marked true. `[batch, tokens]`
    Keys(Tensor<B, 2, Bool>),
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
}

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

    /// x → `x Wᵀ`
    ///
    /// # Shapes
    /// - x: `[rows, in]`; output: `[rows, out]`
    fn project(x: Tensor<Self, 2>, weight: &Self::Matrix) -> Tensor<Self, 2>;

    /// Runs the kernels of a forward pass, on the thread from which they start soonest.
    fn pass<T: Send>(kernels: impl FnOnce() -> T + Send) -> T {
        kernels()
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

    /// x → `rotate(rms_norm(x))`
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
        Self::rotate(Self::rms_norm(x, weight, eps), rope, pairs)
    }

    /// Turns pairs of channels by the angle of their token, in f32.
    ///
    /// (a, b) → `(a cos - b sin, a sin + b cos)`
    ///
    /// # Shapes
    /// - x, output: `[batch, tokens, heads, head_dim]`
    fn rotate(x: Tensor<Self, 4>, rope: &Rope<Self>, pairs: Pairs) -> Tensor<Self, 4> {
        plain::rotate(x, rope, pairs)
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
        mask: &Mask<Self>,
    ) -> Tensor<Self, 3> {
        plain::attend(q, k, v, mask)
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
    /// - gate, up, output: the same
    fn swiglu<const D: usize>(gate: Tensor<Self, D>, up: Tensor<Self, D>) -> Tensor<Self, D> {
        plain::silu(gate) * up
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
        plain::group_norm(x, affine, groups, eps, then)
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
