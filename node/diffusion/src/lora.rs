//! LoRA and LoKr adapters for the transformer and the text encoder.
//!
//! ```text
//! LoRA   W' = W + strength · factor · up · down
//! LoKr   W' = W + strength · factor · (w1 ⊗ w2)
//!
//! file ─▶ unsupported ─▶ keys ─▶ module (+ config: the factor) ─▶ delta ─▶ apply ─▶ layers
//! ```
//!
//! A change is computed beside its weight and never merged into it. Removing it therefore restores
//! the loaded model bit for bit, and quantised weights stay packed. It costs the device its own
//! size, 0.2 GB for rank 32 of the full model in BF16.
//!
//! A LoRA is applied completely or refused: every key and configuration field that affects the
//! result is either honoured or named in the error.

mod apply;
mod config;
mod delta;
mod error;
mod keys;
mod kronecker;
mod matrix;
mod module;
mod unsupported;

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;

use safetensors::SafeTensors;

use self::config::Configs;
use self::delta::Delta;
pub use self::error::LoraError;
use self::keys::Key;
pub(crate) use self::kronecker::Kronecker;
use self::module::Module;
use crate::weights::json;

/// The weights in a PEFT folder.
const PEFT_WEIGHTS: &str = "adapter_model.safetensors";

/// A LoRA, read and not yet on a model.
#[derive(Debug)]
pub struct Lora {
    /// By the layer's canonical path; see [`keys`].
    deltas: BTreeMap<String, Delta>,
    strength: f32,
}

impl Lora {
    /// Reads a LoRA file, or a PEFT folder given by its own path or that of its
    /// `adapter_model.safetensors`.
    ///
    /// # Errors
    /// The file is missing, or as [`Self::parse`].
    pub fn read(path: &Path, strength: f32) -> Result<Self, LoraError> {
        let path = if path.is_dir() { path.join(PEFT_WEIGHTS) } else { path.to_owned() };
        let is_peft = path.file_name().is_some_and(|name| name.eq_ignore_ascii_case(PEFT_WEIGHTS));
        let config = match is_peft.then(|| std::fs::read(path.with_file_name(config::FILE))) {
            Some(Err(error)) if error.kind() == ErrorKind::NotFound => None,
            read => read.transpose()?,
        };
        Self::parse_with_config(&std::fs::read(path)?, config.as_deref(), strength)
    }

    /// Reads the bytes of a LoRA file.
    ///
    /// # Errors
    /// They are broken, or of a kind that is not supported, such as LoHa, DoRA or ControlNet.
    pub fn parse(bytes: &[u8], strength: f32) -> Result<Self, LoraError> {
        Self::parse_with_config(bytes, None, strength)
    }

    /// Parses a LoRA file together with the `adapter_config.json` of its PEFT folder, if any.
    ///
    /// That configuration replaces the one in the file's header.
    ///
    /// # Errors
    /// As [`Self::parse`], or the configuration is invalid or unsupported.
    pub fn parse_with_config(
        bytes: &[u8],
        adapter_config: Option<&[u8]>,
        strength: f32,
    ) -> Result<Self, LoraError> {
        unsupported::check_container(bytes)?;
        json::check_header(bytes).map_err(|size| LoraError::Unsupported {
            kind: format!("too large to read (its header has {size})"),
            remedy: json::REMEDY,
        })?;
        let file = SafeTensors::deserialize(bytes)?;
        // Sorted, so that every node reports the same key.
        let tensors: BTreeMap<_, _> = file.iter().collect();
        unsupported::check_keys(&tensors.keys().copied().collect::<Vec<_>>())?;
        let configs = Configs::parse(bytes, adapter_config)?;

        let mut modules = BTreeMap::new();
        for (name, view) in tensors {
            let key = Key::parse(name).ok_or_else(|| LoraError::Key(name.to_owned()))?;
            let module = modules.entry(key.spelling.clone());
            module.or_insert_with(|| Module::new(key.clone())).insert(key, view)?;
        }
        let deltas = modules.into_values().map(|module| module.into_delta(&configs));
        Ok(Self { deltas: delta::by_layer(deltas.collect::<Result<_, _>>()?)?, strength })
    }
}
