//! The errors of reading and applying a LoRA.

use crate::plan::gigabytes;

/// Why a LoRA was refused.
#[derive(Debug, thiserror::Error)]
pub enum LoraError {
    /// The file cannot be read.
    #[error("cannot read the LoRA: {0}; check the path")]
    Read(#[from] std::io::Error),
    /// The file is no safetensors file.
    #[error("the LoRA is no valid safetensors file: {0}; download it again")]
    Format(#[from] safetensors::SafeTensorError),
    /// A key is of a kind that is not supported.
    #[error(
        "the LoRA has the key {0}, expected lora_A and lora_B, lora_down and lora_up, or lokr_w1 and lokr_w2; convert it"
    )]
    Key(String),
    /// A matrix holds a value that is no finite number.
    #[error("the LoRA's {0} holds a value that is no finite number; download it again")]
    NotFinite(String),
    /// A pair of matrices does not fit together.
    #[error("the LoRA's matrices for {path} do not fit together: {reason}; download it again")]
    Pair {
        /// The path of the weight, with underscores.
        path: String,
        /// What does not fit.
        reason: String,
    },
    /// No layer of the model is named in it.
    #[error(
        "the LoRA changes none of the model's layers, its first path is {0}; it was made for another model"
    )]
    Unused(String),
    /// A layer has other widths.
    #[error(
        "the LoRA changes {path} from {} to {}, the layer is from {} to {}; it was made for another model",
        got[0], got[1], expected[0], expected[1]
    )]
    Widths {
        /// The path of the weight, with underscores.
        path: String,
        /// The layer's widths, in and out.
        expected: [usize; 2],
        /// Those of the matrices.
        got: [usize; 2],
    },
    /// The device has no room beside the model.
    #[error(
        "the LoRAs need {}, the device has {} beside the model; use fewer or smaller ones",
        gigabytes(*needed),
        gigabytes(*available)
    )]
    Memory {
        /// Bytes that they would take.
        needed: u64,
        /// Bytes that there are.
        available: u64,
    },
    /// The file is not a LoRA or LoKr.
    #[error("the file is {kind}; {remedy}")]
    Unsupported {
        /// What the file is, and the key that shows it.
        kind: String,
        /// What to do about it.
        remedy: &'static str,
    },
    /// A tensor has an unsupported element type.
    #[error("the LoRA's {key} has type {dtype}, expected floating point; save it as BF16")]
    Type {
        /// The tensor's key.
        key: String,
        /// Its element type.
        dtype: String,
    },
    /// The PEFT configuration is invalid, unsupported or contradicts the tensors.
    #[error("the LoRA's {origin} {reason}")]
    Config {
        /// `adapter_config.json` or `lora_adapter_metadata`.
        origin: &'static str,
        /// The cause and the remedy.
        reason: String,
    },
    /// Two keys hold different changes for the same layer.
    #[error("the LoRA's {0} and {1} change the same layer differently; remove one of them")]
    Conflict(String, String),
    /// Some keys match the model's layers and others do not.
    #[error(
        "the LoRA's {key} matches no linear layer of the model (unmatched layers: {count}), and a LoRA is never applied in part; use one made for this model, or remove those keys"
    )]
    Unmatched {
        /// The first key without a layer.
        key: String,
        /// How many of the LoRA's layers the model lacks.
        count: usize,
    },
}
