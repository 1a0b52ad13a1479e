//! How the published diffusers directory divides its tensors into files.

use serde_json::{Map, Value, json};

use crate::layout::Layout;
use crate::weights::{Precision, Wanted};

/// Bytes of a shard at most, as the published ones were cut.
const TRANSFORMER_SHARD_BYTES: u64 = 10_000_000_000;
const TEXT_ENCODER_SHARD_BYTES: u64 = 4_000_000_000;

/// One file of weights.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShardPlan {
    /// Its name in the folder.
    pub file: String,
    /// What lies in it.
    pub tensors: Vec<Wanted>,
    /// Bytes of the tensors.
    pub bytes: u64,
}

type Component = (&'static str, &'static str, Precision, Vec<ShardPlan>);

/// Each component's folder, stem, type and files.
#[must_use]
pub fn components(layout: &Layout, transformer: Precision) -> [Component; 3] {
    let bf16 = Precision::Bf16;
    let (model, diffusers) = ("model", "diffusion_pytorch_model");
    let text_encoder = shards(&layout.text_encoder, bf16, model, TEXT_ENCODER_SHARD_BYTES);
    let shards_of_transformer =
        shards(&layout.transformer, transformer, diffusers, TRANSFORMER_SHARD_BYTES);
    let vae = shards(&layout.vae, bf16, diffusers, TRANSFORMER_SHARD_BYTES);
    [
        ("text_encoder", model, bf16, text_encoder),
        ("transformer", diffusers, transformer, shards_of_transformer),
        ("vae", diffusers, bf16, vae),
    ]
}

/// Cuts a component into files: in the reference's order, a new one where the next tensor would
/// not fit.
fn shards(wanted: &[Wanted], precision: Precision, stem: &str, most: u64) -> Vec<ShardPlan> {
    let mut ordered: Vec<&Wanted> = wanted.iter().collect();
    ordered.sort_by_key(|wanted| rank(&wanted.name));
    let mut plans: Vec<ShardPlan> = Vec::new();
    for wanted in ordered {
        let bytes = count(wanted) * precision.bytes();
        if plans.last().is_none_or(|plan| plan.bytes + bytes > most && plan.bytes > 0) {
            plans.push(ShardPlan { file: String::new(), tensors: Vec::new(), bytes: 0 });
        }
        let plan = plans.last_mut().expect("one was pushed");
        plan.tensors.push(wanted.clone());
        plan.bytes += bytes;
    }
    let of = plans.len();
    for (i, plan) in (1..).zip(&mut plans) {
        plan.file = match of {
            1 => format!("{stem}.safetensors"),
            _ => format!("{stem}-{i:05}-of-{of:05}.safetensors"),
        };
        plan.tensors.sort_by(|a, b| a.name.cmp(&b.name));
    }
    plans
}

/// Where a tensor stands in the reference's state: stack, block, part. What has no part keeps the
/// order of our own walk, which is the same there.
fn rank(name: &str) -> (usize, usize, usize) {
    const STACKS: [&str; 12] = [
        "x_pad_token",
        "cap_pad_token",
        "all_x_embedder",
        "all_final_layer",
        "noise_refiner",
        "context_refiner",
        "t_embedder",
        "cap_embedder",
        "layers",
        "model.embed_tokens",
        "model.layers",
        "model.norm",
    ];
    const PARTS: [&str; 25] = [
        "attention.norm_q",
        "attention.norm_k",
        "attention.to_q",
        "attention.to_k",
        "attention.to_v",
        "attention.to_out",
        "feed_forward.w1",
        "feed_forward.w2",
        "feed_forward.w3",
        "attention_norm1",
        "ffn_norm1",
        "attention_norm2",
        "ffn_norm2",
        "adaLN_modulation",
        "self_attn.q_proj",
        "self_attn.k_proj",
        "self_attn.v_proj",
        "self_attn.o_proj",
        "self_attn.q_norm",
        "self_attn.k_norm",
        "mlp.gate_proj",
        "mlp.up_proj",
        "mlp.down_proj",
        "input_layernorm",
        "post_attention_layernorm",
    ];
    let stack = STACKS.iter().position(|stack| name.starts_with(stack)).unwrap_or(STACKS.len());
    let rest = STACKS.get(stack).map_or("", |stack| name[stack.len()..].trim_start_matches('.'));
    let block = rest.split_once('.').and_then(|(i, part)| Some((i.parse().ok()?, part)));
    let Some((block, part)) = block else { return (stack, 0, 0) };
    let part = PARTS.iter().position(|known| part.starts_with(known)).unwrap_or(0);
    (stack, block, part)
}

pub(super) fn count(wanted: &Wanted) -> u64 {
    wanted.shape.iter().map(|&axis| axis as u64).product()
}

pub(super) fn index(shards: &[ShardPlan]) -> Vec<u8> {
    let total: u64 = shards.iter().map(|shard| shard.bytes).sum();
    let names =
        shards.iter().flat_map(|s| s.tensors.iter().map(|t| (t.name.clone(), json!(s.file))));
    let map: Map<String, Value> = names.collect();
    let index = json!({"metadata": {"total_size": total}, "weight_map": map});
    format!("{index:#}\n").into_bytes()
}
