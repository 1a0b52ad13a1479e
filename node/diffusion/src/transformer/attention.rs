//! The attention of a block.

use burn_tensor::Tensor;

use crate::config::TransformerConfig;
use crate::kernels::{Kernels, Mask, Pairs, Rope};
use crate::layers::{Linear, RmsNorm};
use crate::weights::{Weights, WeightsError};

/// Epsilon of the query and key norms; fixed in the reference, whatever `norm_eps` says.
const QK_NORM_EPS: f64 = 1e-5;

/// Multi-head attention with normalised queries and keys.
#[derive(Debug)]
pub(super) struct Attention<B: Kernels> {
    /// `to_q`, `to_k` and `to_v`.
    pub(super) to_qkv: Linear<B>,
    pub(super) to_out_0: Linear<B>,
    pub(super) norm_q: RmsNorm<B>,
    pub(super) norm_k: RmsNorm<B>,
    head_dim: usize,
    is_fp8: bool,
}

impl<B: Kernels> Attention<B> {
    pub(super) fn load(
        weights: &mut Weights<B>,
        name: &str,
        config: &TransformerConfig,
    ) -> Result<Self, WeightsError> {
        let (dim, head_dim) = (config.dim, config.head_dim());
        let qkv = ["to_q", "to_k", "to_v"].map(|part| (format!("{name}.{part}"), dim));
        let to_qkv = Linear::load_fused(weights, dim, qkv, false)?;
        let to_out_0 = Linear::load(weights, &format!("{name}.to_out.0"), [dim, dim], false)?;
        let mut norm =
            |part: &str| RmsNorm::load(weights, &format!("{name}.{part}"), head_dim, QK_NORM_EPS);
        let (norm_q, norm_k) = (norm("norm_q")?, norm("norm_k")?);
        Ok(Self { to_qkv, to_out_0, norm_q, norm_k, head_dim, is_fp8: weights.attends_in_fp8 })
    }

    /// # Shapes
    /// - x, output: `[batch, tokens, dim]`
    pub(super) fn forward(&self, x: Tensor<B, 3>, rope: &Rope<B>, mask: &Mask) -> Tensor<B, 3> {
        let [q, k, v] = self.to_qkv.forward_heads(x, self.head_dim);
        let q = self.norm_q.forward_rotated(q, rope, Pairs::Adjacent);
        let k = self.norm_k.forward_rotated(k, rope, Pairs::Adjacent);
        self.to_out_0.forward(self.attend([q, k, v], mask))
    }

    /// # Shapes
    /// - qkv: each `[batch, tokens, heads, head_dim]`; output: `[batch, tokens, dim]`
    pub(super) fn attend(&self, qkv: [Tensor<B, 4>; 3], mask: &Mask) -> Tensor<B, 3> {
        if self.is_fp8 { B::attend_in_fp8(qkv, mask) } else { self.to_qkv.attend(qkv, mask) }
    }
}
