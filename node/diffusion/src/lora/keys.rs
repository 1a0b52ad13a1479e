//! Maps each trainer's tensor keys to a layer and a role.
//!
//! A layer's *canonical path* is its diffusers name in lowercase with underscores as the only
//! separator, because kohya's keys do not record where the dots were. Text encoder paths start
//! with `text_encoder_`.

/// The model that a key addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Component {
    Transformer,
    TextEncoder,
}

impl Component {
    /// Returns the canonical path of a layer, given its name in this component's checkpoint.
    pub(super) fn path(self, name: &str) -> String {
        let flat = flatten(name);
        match self {
            Self::Transformer => diffusers_name(flat),
            Self::TextEncoder => format!("text_encoder_{}", flat.trim_start_matches("model_")),
        }
    }
}

/// What a tensor is to its layer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Role {
    Down,
    Up,
    W1,
    W1A,
    W1B,
    W2,
    W2A,
    W2B,
    Alpha,
}

const ROLES: [(&str, Role); 11] = [
    ("lora_a", Role::Down),
    ("lora_down", Role::Down),
    ("lora_b", Role::Up),
    ("lora_up", Role::Up),
    ("lokr_w1", Role::W1),
    ("lokr_w1_a", Role::W1A),
    ("lokr_w1_b", Role::W1B),
    ("lokr_w2", Role::W2),
    ("lokr_w2_a", Role::W2A),
    ("lokr_w2_b", Role::W2B),
    ("alpha", Role::Alpha),
];

/// Flattened prefixes, and the component that each implies. A key may have several; the first
/// that implies a component decides.
const PREFIXES: [(&str, Option<Component>); 15] = [
    ("_", None),
    ("base_model_", None),
    ("model_", None),
    ("lora_", None),
    ("lycoris_", None),
    ("pipe_", None),
    ("transformer_", Some(Component::Transformer)),
    ("diffusion_model_", Some(Component::Transformer)),
    ("unet_", Some(Component::Transformer)),
    ("dit_", Some(Component::Transformer)),
    ("text_encoder_", Some(Component::TextEncoder)),
    ("text_encoders_", Some(Component::TextEncoder)),
    ("qwen3_4b_", Some(Component::TextEncoder)),
    ("te_", Some(Component::TextEncoder)),
    ("te1_", Some(Component::TextEncoder)),
];

/// A tensor's key, parsed.
#[derive(Debug, Clone)]
pub(super) struct Key<'a> {
    /// As in the file.
    pub(super) name: &'a str,
    /// The part before the role, as in the file.
    pub(super) module: &'a str,
    /// The same flattened, prefixes included: equal for the tensors of one change.
    pub(super) spelling: String,
    pub(super) component: Component,
    /// The layer's canonical path.
    pub(super) path: String,
    pub(super) role: Role,
}

impl<'a> Key<'a> {
    /// Returns `None` for a key that is not a LoRA or LoKr tensor.
    pub(super) fn parse(name: &'a str) -> Option<Self> {
        let mut splits = name.rmatch_indices('.').take(4);
        let (at, role) = splits.find_map(|(at, _)| Some((at, role(&name[at + 1..])?)))?;
        let module = &name[..at];
        // torch.compile inserts `_orig_mod` wherever it wraps a module.
        let spelling = flatten(module).replace("_orig_mod_", "");
        let (mut rest, mut component) = (spelling.as_str(), None);
        while let Some((prefix, implied)) = PREFIXES.iter().find(|(p, _)| rest.starts_with(p)) {
            (rest, component) = (&rest[prefix.len()..], component.or(*implied));
        }
        // A PEFT folder names no component. Only the text encoder has layers called `…_proj`.
        let by_name =
            if rest.ends_with("_proj") { Component::TextEncoder } else { Component::Transformer };
        let component = component.unwrap_or(by_name);
        Some(Self { name, module, path: component.path(rest), spelling, component, role })
    }
}

/// Parses the end of a key: `lora_A.weight`, `lora.up.weight`, `lora_B.default.weight`, `alpha`.
fn role(suffix: &str) -> Option<Role> {
    let suffix = suffix.to_ascii_lowercase();
    let suffix = suffix.replace("lora_linear_layer.", "lora_").replace("lora.", "lora_");
    let segments: Vec<_> = suffix.split('.').collect();
    // The segment after the role may be the name of a PEFT adapter.
    let ([role] | [role, "weight" | "default"] | [role, _, "weight"]) = segments[..] else {
        return None;
    };
    ROLES.iter().find(|(name, _)| *name == role).map(|(_, role)| *role)
}

fn flatten(name: &str) -> String {
    name.to_ascii_lowercase().replace(['.', '-'], "_")
}

/// Translates the flattened layer names of the original model, which ComfyUI uses.
fn diffusers_name(path: String) -> String {
    if path == "x_embedder" {
        return "all_x_embedder_2_1".to_owned();
    }
    if let Some(rest) = path.strip_prefix("final_layer_") {
        return format!("all_final_layer_2_1_{rest}");
    }
    match path.rsplit_once("_attention_") {
        Some((block, "out" | "to_out")) => format!("{block}_attention_to_out_0"),
        Some((block, "to_qkv")) => format!("{block}_attention_qkv"),
        _ => path,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(path: &str, role: Role, names: &[&str]) {
        for name in names {
            let parsed = Key::parse(name).map(|key| (key.path, key.role));
            assert_eq!(parsed, Some((path.to_owned(), role)), "{name}");
        }
    }

    #[test]
    fn all_spellings_of_a_transformer_layer_have_one_path() {
        let names = [
            "transformer.layers.0.attention.to_out.0.lora_A.weight",
            "base_model.model.layers.0.attention.to_out.0.lora_A.weight",
            "layers.0.attention.to_out.0.lora_A.default.weight",
            "pipe.dit.layers.0.attention.to_out.0.lora_A.style.weight",
            "model.diffusion_model.layers.0.attention.out.lora_down.weight",
            "diffusion_model.layers.0.attention.out.lora.down.weight",
            "transformer.layers.0._orig_mod.attention.to_out.lora_A",
            "lora_unet__layers_0_attention_to_out_0.lora_down.weight",
            "lora_transformer_layers_0_attention_to_out_0.lora_down.weight",
            "lycoris_layers_0_attention_to_out_0.lora_down.weight",
            "LORA_UNET_Layers_0_Attention_Out.LoRA_Down.Weight",
        ];
        check("layers_0_attention_to_out_0", Role::Down, &names);
        let names = [
            "lora_unet_all_final_layer_2-1_adaLN_modulation_1.alpha",
            "diffusion_model.final_layer.adaln_modulation.1.alpha",
        ];
        check("all_final_layer_2_1_adaln_modulation_1", Role::Alpha, &names);
    }

    #[test]
    fn all_spellings_of_a_text_encoder_layer_have_one_path() {
        let names = [
            "text_encoder.model.layers.1.mlp.up_proj.lora_B.weight",
            "text_encoder.layers.1.mlp.up_proj.lora_B.weight",
            "text_encoders.qwen3_4b.transformer.model.layers.1.mlp.up_proj.lora_up.weight",
            "lora_te_model_layers_1_mlp_up_proj.lora_up.weight",
            "lora_te1_layers_1_mlp_up_proj.lora_up.weight",
            "base_model.model.model.layers.1.mlp.up_proj.lora_B.weight",
        ];
        check("text_encoder_layers_1_mlp_up_proj", Role::Up, &names);
    }

    #[test]
    fn other_tensors_have_no_role() {
        for name in ["a.lora_B.bias", "a.lora_B.default.bias", "a.lora_A.scale", "a.weight", ""] {
            assert!(Key::parse(name).is_none(), "{name}");
        }
    }
}
