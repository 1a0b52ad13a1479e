//! The reference's tensors under the names and shapes that ComfyUI and llama.cpp store.

use super::file::TensorPlan;
use crate::weights::encoding::Encoding;
use crate::weights::{Precision, Wanted};

/// The transformer as in ComfyUI's single file, with q, k and v fused.
pub(super) fn comfyui_transformer(layout: &[Wanted], precision: Precision) -> Vec<TensorPlan> {
    const RENAMED: [(&str, &str); 6] = [
        ("all_x_embedder.2-1.", "x_embedder."),
        ("all_final_layer.2-1.", "final_layer."),
        (".to_q.", ".qkv."),
        (".to_out.0.", ".out."),
        (".norm_q.", ".q_norm."),
        (".norm_k.", ".k_norm."),
    ];
    const FUSED: [&str; 2] = [".to_k.", ".to_v."];
    let plan = |wanted: &Wanted| {
        let mut tensor = TensorPlan::plain(wanted, precision);
        if wanted.name.contains(".to_q.") {
            for name in FUSED.map(|part| wanted.name.replace(".to_q.", part)) {
                let part =
                    layout.iter().find(|w| w.name == name).expect("attention has q, k and v");
                tensor.shape[0] += part.shape[0];
                tensor.parts.push(part.clone());
            }
        }
        tensor.name = replaced(&wanted.name, &RENAMED);
        tensor
    };
    layout.iter().filter(|w| !FUSED.iter().any(|part| w.name.contains(part))).map(plan).collect()
}

/// The text encoder as llama.cpp's converter names it.
pub(super) fn llama_text_encoder(layout: &[Wanted]) -> Vec<TensorPlan> {
    const RENAMED: [(&str, &str); 9] = [
        ("model.embed_tokens.", "token_embd."),
        ("model.norm.", "output_norm."),
        ("model.layers.", "blk."),
        ("self_attn.o_proj.", "attn_output."),
        ("self_attn.", "attn_"),
        ("mlp.", "ffn_"),
        ("_proj.", "."),
        ("input_layernorm.", "attn_norm."),
        ("post_attention_layernorm.", "ffn_norm."),
    ];
    let plan = |wanted: &Wanted| {
        let mut tensor = TensorPlan::plain(wanted, Precision::Bf16);
        tensor.name = replaced(&wanted.name, &RENAMED);
        tensor
    };
    layout.iter().map(plan).collect()
}

/// The VAE as in `ae.safetensors`: F32, with up blocks numbered from the finest and attention
/// projections as 1×1 convolutions.
pub(super) fn original_vae(layout: &[Wanted], blocks: usize) -> Vec<TensorPlan> {
    const RENAMED: [(&str, &str); 11] = [
        ("mid_block.resnets.0.", "mid.block_1."),
        ("mid_block.resnets.1.", "mid.block_2."),
        ("mid_block.attentions.0.", "mid.attn_1."),
        (".group_norm.", ".norm."),
        (".to_out.0.", ".proj_out."),
        (".to_", "."),
        ("down_blocks.", "down."),
        (".resnets.", ".block."),
        ("samplers.0.", "sample."),
        ("conv_shortcut", "nin_shortcut"),
        ("conv_norm_out", "norm_out"),
    ];
    let plan = |wanted: &Wanted| {
        let mut tensor = TensorPlan::plain(wanted, Precision::Bf16);
        tensor.encoding = Encoding::F32;
        if wanted.name.contains(".attentions.") && tensor.shape.len() == 2 {
            tensor.shape.extend([1, 1]);
        }
        tensor.name = (0..blocks).fold(replaced(&wanted.name, &RENAMED), |name, i| {
            name.replace(&format!("up_blocks.{i}."), &format!("up.{}.", blocks - 1 - i))
        });
        tensor
    };
    layout.iter().map(plan).collect()
}

fn replaced(name: &str, pairs: &[(&str, &str)]) -> String {
    pairs.iter().fold(name.to_owned(), |name, (ours, theirs)| name.replace(ours, theirs))
}
