//! Recognises files that are often mistaken for a LoRA, so that the error names what they are.

use super::LoraError;

const USE_PLAIN: &str = "use a LoRA or LoKr version of it, or merge it into the checkpoint";

/// The first bytes of a file, what it is, and the remedy.
const CONTAINERS: [(&[u8], &str, &str); 3] = [
    (
        b"version https://git-lfs",
        "a git-lfs pointer, not the LoRA itself",
        "run `git lfs pull` in its repository",
    ),
    (b"PK\x03\x04", "a zip archive or a PyTorch pickle", "unpack it or convert it to safetensors"),
    (b"GGUF", "a GGUF file", "use the LoRA's safetensors file"),
];

/// Fragments of lowercase keys, the kind of file that has them, and the remedy.
const KINDS: [(&[&str], &str, &str); 6] = [
    (
        &["control_layers", "control_noise_refiner", "control_all_x_embedder", "controlnet_"],
        "a ControlNet",
        "ControlNets are not supported and cannot be used as a LoRA",
    ),
    (&[".hada_"], "a LoHa adapter", USE_PLAIN),
    (&[".dora_scale", ".lora_magnitude_vector"], "a DoRA adapter", USE_PLAIN),
    (&[".oft_", ".boft_"], "an OFT adapter", USE_PLAIN),
    (&[".lora_mid.", ".lokr_t2"], "an adapter for convolutions", "it was made for another model"),
    (
        &[".diff.", ".diff_b.", ".w_norm.", ".b_norm."],
        "an adapter with full weight differences",
        "extract it again without bias and norm differences, or merge it into the checkpoint",
    ),
];

/// Refuses well-known formats other than safetensors.
pub(super) fn check_container(bytes: &[u8]) -> Result<(), LoraError> {
    match CONTAINERS.iter().find(|(magic, ..)| bytes.starts_with(magic)) {
        Some(&(_, kind, remedy)) => Err(LoraError::Unsupported { kind: kind.to_owned(), remedy }),
        None => Ok(()),
    }
}

/// Refuses other adapter types and full checkpoints by their keys.
pub(super) fn check_keys(keys: &[&str]) -> Result<(), LoraError> {
    let refusal = |kind: &str, key: &str, remedy| {
        Err(LoraError::Unsupported { kind: format!("{kind} (it has the key {key})"), remedy })
    };
    // The added dot lets a fragment match a whole last segment.
    let lowercase: Vec<_> = keys.iter().map(|key| key.to_ascii_lowercase() + ".").collect();
    for (fragments, kind, remedy) in KINDS {
        let has_fragment = |key: &String| fragments.iter().any(|fragment| key.contains(fragment));
        if let Some(at) = lowercase.iter().position(has_fragment) {
            return refusal(kind, keys[at], remedy);
        }
    }
    let is_adapter = lowercase.iter().any(|key| key.contains("lora") || key.contains("lokr"));
    match keys.iter().find(|key| key.ends_with(".weight")) {
        Some(key) if !is_adapter => {
            refusal("a full checkpoint", key, "load it as the model, not as a LoRA")
        }
        _ => Ok(()),
    }
}
