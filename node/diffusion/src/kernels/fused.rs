//! Products together with the row operations before and after them.
//!
//! A product in INT8 needs its input quantised and its sums rescaled. On a GPU, separate passes for
//! that would cost much of what the product saves, so the neighbouring row kernels do it. Each
//! method gives the result of the [`Kernels`] methods that it stands for.

use burn_tensor::Tensor;

use super::{Kernels, Rope};

/// x → `rms_norm(x) · weight · factor`
#[cfg_attr(not(feature = "cuda"), expect(dead_code, reason = "only a GPU fuses"))]
pub struct RowNorm<B: Kernels> {
    /// `[dim]`
    pub(crate) weight: Tensor<B, 1>,
    pub(crate) eps: f64,
    /// `[batch, 1, dim]`
    pub(crate) factor: Option<Tensor<B, 3>>,
}

/// The operations of a backend for weights that [`Kernels::fused`] accepted.
///
/// # Shapes
/// - x, residual: `[batch, tokens, dim]`
pub trait Fused<B: Kernels> {
    /// x → `before` → `weight` → q, k, v; q and k → their norm → rotation of adjacent pairs
    ///
    /// # Shapes
    /// - output: `[batch, tokens, heads, head_dim]`, with equally many heads
    fn heads(
        &self,
        x: Tensor<B, 3>,
        before: RowNorm<B>,
        weight: &B::Matrix,
        head_norms: [RowNorm<B>; 2],
        rope: &Rope<B>,
    ) -> [Tensor<B, 4>; 3];

    /// x → `residual + after(weight x)`
    fn project_onto(
        &self,
        x: Tensor<B, 3>,
        weight: &B::Matrix,
        after: RowNorm<B>,
        residual: Tensor<B, 3>,
    ) -> Tensor<B, 3>;

    /// x → `x + after(down(swiglu(up(before(x)))))`
    fn feed_forward(
        &self,
        x: Tensor<B, 3>,
        before: RowNorm<B>,
        up_and_down: [&B::Matrix; 2],
        after: RowNorm<B>,
    ) -> Tensor<B, 3>;
}
