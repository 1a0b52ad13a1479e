//! Reads the path of a file of weights: its component, its model and its number format.

/// Formats in the order of preference, by how their names begin. A name without one comes first.
const SAFETENSORS: [&str; 6] = ["bf16", "fp16", "fp32", "int8", "fp8", "nvfp4"];
/// The same for GGUF, which users pick for its small files.
const GGUF: [&str; 10] = ["q4_k_m", "q4_k", "q5", "q6", "q8", "q4", "bf16", "f", "q3", "q2"];
/// One of these and a digit begin the name of a format.
const FORMAT_PREFIXES: [&str; 9] = ["bf", "f", "fp", "int", "iq", "mxfp", "nvfp", "q", "w"];
/// Words that continue the name of a format.
const QUALIFIERS: [&str; 16] = [
    "0", "1", "k", "xxs", "xs", "s", "m", "l", "xl", "nl", "e4m3", "e4m3fn", "e5m2", "mixed",
    "scaled", "convrot",
];

/// Returns the component that a path suggests; `None` for a LoRA or a ControlNet.
pub(super) fn component(path: &str) -> Option<&'static str> {
    let path = path.to_ascii_lowercase();
    for folder in path.split('/') {
        match folder {
            "diffusion_models" | "unet" | "checkpoints" | "transformer" => {
                return Some("transformer");
            }
            "text_encoders" | "text_encoder" | "clip" => return Some("text_encoder"),
            "vae" => return Some("vae"),
            "loras" | "controlnet" | "model_patches" => return None,
            _ => {}
        }
    }

    let words = words(&path);
    if words.contains(&"vae") || words.contains(&"ae") {
        Some("vae")
    } else if path.contains("qwen") || words.contains(&"encoder") {
        Some("text_encoder")
    } else {
        Some("transformer")
    }
}

/// A model in one number format. The preferred variant of a model is the least.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Variant {
    /// The words that are not the format.
    pub(super) model: String,
    is_gguf: bool,
    rank: Option<usize>,
}

impl Variant {
    pub(super) fn of(path: &str) -> Variant {
        let path = path.to_ascii_lowercase();
        let mut words = words(&path);
        let is_gguf =
            words.pop_if(|last| ["gguf", "safetensors", "sft"].contains(last)) == Some("gguf");

        let mut model = String::new();
        let mut format = Vec::new();
        let mut is_format = false;
        for word in words {
            is_format = begins_format(word) || (is_format && QUALIFIERS.contains(&word));
            if is_format {
                format.push(word);
            } else {
                model += word;
            }
        }

        let format = format.join("_");
        let order: &[&str] = if is_gguf { &GGUF } else { &SAFETENSORS };
        let rank = order.iter().position(|known| format.starts_with(known)).unwrap_or(order.len());
        Variant { model, is_gguf, rank: (!format.is_empty()).then_some(rank) }
    }
}

fn begins_format(word: &str) -> bool {
    match word.find(|c: char| c.is_ascii_digit()) {
        Some(digit) => FORMAT_PREFIXES.contains(&&word[..digit]),
        // Unsloth's mixes, such as `UD-Q4_K_XL`.
        None => word == "ud",
    }
}

fn words(path: &str) -> Vec<&str> {
    path.split(['/', '_', '-', '.']).collect()
}
