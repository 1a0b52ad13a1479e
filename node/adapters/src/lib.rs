//! Recognises LoRA and ControlNet files by their headers.
//!
//! The CLI runs this code before an upload, the node before it registers a file, and the engine
//! before it reads a tensor, so all three refuse the same files. It reads no tensor values and does
//! no I/O.
//!
//! ```text
//! first bytes ─▶ header (safetensors, gguf) ─┬─▶ lora ───────▶ changes by layer ─┐
//!                                            ├─▶ controlnet ─▶ layout ───────────┼─▶ fits, or a fault
//! a model's headers ─▶ names ─▶ model ───────┴───────────────────────────────────┘
//! ```

#![forbid(unsafe_code)]

pub mod controlnet;
mod fault;
mod foreign;
pub mod gguf;
mod header;
#[cfg(test)]
mod invariants;
pub mod json;
pub mod lora;
mod model;
pub mod names;
pub mod sample;
#[cfg(test)]
mod tests;

pub use fault::Fault;
pub use header::{HEAD_BYTES_MAX, Header};
pub use model::Model;

/// Checks the first [`HEAD_BYTES_MAX`] bytes of a LoRA that has `file_bytes` in all, as far as that
/// is possible without a model. `config` is the `adapter_config.json` of a PEFT folder.
///
/// # Errors
/// No Z-Image model can use the file.
pub fn check_lora(
    head: &[u8],
    file_bytes: u64,
    config: Option<&[u8]>,
) -> Result<lora::Lora, Fault> {
    let lora = lora::Lora::recognize(head, file_bytes, config)?;
    lora.fit(None).map(|()| lora)
}

/// As [`check_lora`], for a ControlNet.
///
/// # Errors
/// No Z-Image model can use the file.
pub fn check_controlnet(head: &[u8], file_bytes: u64) -> Result<controlnet::ControlNet, Fault> {
    let net = controlnet::ControlNet::recognize(head, file_bytes)?;
    net.fit(None, true).map(|_| net)
}
