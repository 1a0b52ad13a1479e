//! A block on a backend that [fuses](crate::kernels::fused) its products with its row operations.

use burn_tensor::Tensor;

use super::{Attention, FeedForward, Modulation, ZImageTransformerBlock};
use crate::kernels::{Kernels, Mask, Rope};

impl<B: Kernels> ZImageTransformerBlock<B> {
    /// As [`Self::forward`]; `None` if the backend does not fuse these layers, or a LoRA changes one.
    pub(super) fn forward_fused(
        &self,
        x: &Tensor<B, 3>,
        modulation: Option<&Modulation<B>>,
        rope: &Rope<B>,
        mask: &Mask,
    ) -> Option<Tensor<B, 3>> {
        let Attention { to_qkv, to_out_0, norm_q, norm_k, .. } = &self.attention;
        let FeedForward { w13, w2 } = &self.feed_forward;
        let weights @ [qkv, out, up, down] =
            [to_qkv.bare()?, to_out_0.bare()?, w13.bare()?, w2.bare()?];
        let fused = B::fused(weights)?;
        let [scale_msa, gate_msa, scale_mlp, gate_mlp] =
            modulation.map(|all| all.clone().map(Some)).unwrap_or_default();

        let head_norms = [norm_q.times(None), norm_k.times(None)];
        let heads =
            fused.heads(x.clone(), self.attention_norm1.times(scale_msa), qkv, head_norms, rope);
        let y = to_qkv.attend(heads, mask);
        let x = fused.project_onto(y, out, self.attention_norm2.times(gate_msa), x.clone());
        let (before, after) = (self.ffn_norm1.times(scale_mlp), self.ffn_norm2.times(gate_mlp));
        Some(fused.feed_forward(x, before, [up, down], after))
    }
}
