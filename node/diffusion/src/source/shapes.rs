//! Recognizes a component by its tensors, and derives the settings that their shapes determine.
//!
//! Matrices contribute only their row count, which packed 4-bit formats leave unchanged.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::component::Component;
use crate::weights::files::Files;
use crate::weights::names::Dialect;

/// The `config.json` entries that follow from the shapes.
#[derive(Debug)]
pub(super) struct Shapes {
    /// A configuration with other values for these describes a different model.
    identity: Vec<(&'static str, Value)>,
    /// These replace a configuration's values: no other setting depends on them.
    counts: Vec<(&'static str, usize)>,
}

const TEXT_LAYERS: &str = "num_hidden_layers";

impl Shapes {
    /// `None` if the files do not contain the component.
    pub(super) fn of(component: &Component, files: &Files) -> Option<Self> {
        let dialect = Dialect::new(component.name, files.stored.iter().map(|s| s.name.as_str()));
        let mut tensors = Tensors(BTreeMap::new());
        for stored in &files.stored {
            let names = dialect.meaning(&stored.name).into_iter();
            tensors.0.extend(names.map(|name| (name, stored.shape.as_slice())));
        }
        match component.name {
            "transformer" => transformer(&tensors),
            "text_encoder" => text_encoder(&tensors),
            _ => vae(&tensors),
        }
    }

    /// Whether the shapes imply this value.
    pub(super) fn has(&self, key: &str, value: usize) -> bool {
        self.identity.iter().any(|(known, got)| *known == key && *got == value)
    }

    /// Completes a configuration with the counts; `None` if it describes a different model.
    pub(super) fn apply(&self, mut config: Value) -> Option<Value> {
        let matches = |(key, value): &(&str, Value)| {
            // The last layer of the text encoder never runs, so a file may omit it.
            let with_last = value.as_u64().filter(|_| *key == TEXT_LAYERS).map(|n| n + 1);
            config[*key] == *value || with_last.is_some_and(|layers| config[*key] == layers)
        };
        if !self.identity.iter().all(matches) {
            return None;
        }
        for (key, count) in &self.counts {
            config[*key] = json!(count);
        }
        Some(config)
    }
}

impl std::fmt::Display for Shapes {
    fn fmt(&self, f: &mut std::fmt::Formatter) -> std::fmt::Result {
        let entries = self.identity.iter().map(|(key, value)| format!("{key} {value}"));
        f.write_str(&entries.collect::<Vec<_>>().join(", "))
    }
}

/// Whether the files belong to a model that shares the component's main tensor names: Gemma 3,
/// Qwen3-VL, Qwen3.5, or a VAE with quantization convolutions.
pub(super) fn is_lookalike(files: &Files) -> bool {
    const MARKS: [&str; 5] =
        ["pre_feedforward_layernorm", "post_ffw_norm", "visual.", "linear_attn", "quant_conv"];
    files.stored.iter().any(|stored| MARKS.iter().any(|mark| stored.name.contains(mark)))
        || files.metadata("general.architecture").is_some_and(|name| name == "qwen3vl")
}

/// Shapes by the reference's tensor names.
struct Tensors<'a>(BTreeMap<String, &'a [usize]>);

impl Tensors<'_> {
    fn axis(&self, name: &str, axis: usize) -> Option<usize> {
        self.0.get(name)?.get(axis).copied()
    }

    /// One more than the highest block number after `prefix`, so that a gap is reported as a
    /// missing tensor.
    fn blocks(&self, prefix: &str) -> usize {
        let number = |name: &String| name.strip_prefix(prefix)?.split('.').next()?.parse().ok();
        self.0.keys().filter_map(number).max().map_or(0, |last: u8| usize::from(last) + 1)
    }
}

fn transformer(tensors: &Tensors) -> Option<Shapes> {
    // Lumina 2 has the same blocks, but no padding tokens.
    tensors.0.get("cap_pad_token")?;
    let dim = tensors.axis("cap_embedder.1.weight", 0)?;
    let heads = dim.checked_div(tensors.axis("layers.0.attention.norm_q.weight", 0)?)?;
    let mut counts = vec![
        ("cap_feat_dim", tensors.axis("cap_embedder.0.weight", 0)?),
        ("n_layers", tensors.blocks("layers.")),
        ("n_refiner_layers", tensors.blocks("noise_refiner.")),
    ];
    counts.extend(tensors.axis("siglip_embedder.0.weight", 0).map(|n| ("siglip_feat_dim", n)));
    Some(Shapes { identity: vec![("dim", json!(dim)), ("n_heads", json!(heads))], counts })
}

fn text_encoder(tensors: &Tensors) -> Option<Shapes> {
    let rows = |part: &str| tensors.axis(&format!("model.layers.0.{part}.weight"), 0);
    let head_dim = rows("self_attn.q_norm")?;
    let identity = [
        ("hidden_size", rows("input_layernorm")?),
        ("intermediate_size", rows("mlp.up_proj")?),
        ("head_dim", head_dim),
        ("num_attention_heads", rows("self_attn.q_proj")?.checked_div(head_dim)?),
        ("num_key_value_heads", rows("self_attn.k_proj")?.checked_div(head_dim)?),
        (TEXT_LAYERS, tensors.blocks("model.layers.")),
    ];
    Some(Shapes {
        identity: identity.map(|(key, value)| (key, json!(value))).to_vec(),
        counts: vec![("vocab_size", tensors.axis("model.embed_tokens.weight", 0)?)],
    })
}

fn vae(tensors: &Tensors) -> Option<Shapes> {
    let width = |i| tensors.axis(&format!("encoder.down_blocks.{i}.resnets.0.conv1.weight"), 0);
    let widths: Vec<usize> =
        (0..tensors.blocks("encoder.down_blocks.")).map(width).collect::<Option<_>>()?;
    // Video VAEs use the same names with five axes.
    let &[_, latent_channels, _, _] = *tensors.0.get("decoder.conv_in.weight")? else {
        return None;
    };
    let identity = vec![
        ("block_out_channels", json!(widths)),
        ("layers_per_block", json!(tensors.blocks("encoder.down_blocks.0.resnets."))),
        ("latent_channels", json!(latent_channels)),
    ];
    Some(Shapes { identity, counts: Vec::new() })
}
