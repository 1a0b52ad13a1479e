//! Checks that a file looks like a LoRA or a ControlNet: on the client before it is uploaded, and on
//! the node afterwards. Only an engine can check that it fits the model.
//!
//! A safetensors file is the length of its header in 8 bytes, the header in JSON, and the tensors.

use crate::json;
use serde_json::{Map, Value};
use std::fmt;

/// How much of a file is read. Training tools store several megabytes of metadata in the header.
pub const HEAD_BYTES_MAX: usize = 16 << 20;
/// The longest header.
pub const HEADER_BYTES_MAX: u64 = HEAD_BYTES_MAX as u64 - 8;
/// A tensor has about eight JSON values, and a LoRA fewer than 4,000 tensors.
pub const VALUES_MAX: usize = 100_000;
/// The tensor by which a ControlNet is recognised.
pub const CONTROL_EMBEDDER: &str = "control_all_x_embedder.2-1.weight";

/// Why a file is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Fault {
    /// It has no safetensors header.
    NotSafetensors,
    /// Its header has this many bytes.
    HeaderTooLarge(u64),
    /// Its header has this many JSON values.
    TooManyValues(usize),
    /// It should have this many bytes.
    Truncated(u64),
    /// It has no LoRA tensors.
    NotLora,
    /// A LoRA was expected.
    IsControlNet,
    /// It lacks [`CONTROL_EMBEDDER`].
    NotControlNet,
}

impl fmt::Display for Fault {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotSafetensors => out.write_str(
                "it is not a safetensors file; download it again, or convert it to safetensors",
            ),
            Self::HeaderTooLarge(bytes) => write!(
                out,
                "its header has {bytes} bytes, expected at most {HEADER_BYTES_MAX}; save it with \
                 less metadata"
            ),
            Self::TooManyValues(values) => write!(
                out,
                "its header has {values} JSON values, expected at most {VALUES_MAX}; save it with \
                 less metadata or fewer tensors"
            ),
            Self::Truncated(bytes) => {
                write!(out, "it is truncated, and should have {bytes} bytes; download it again")
            }
            Self::NotLora => out.write_str(
                "it has no LoRA tensors, such as lora_A or lora_down; add a whole model with \
                 `atelier model add`",
            ),
            Self::IsControlNet => {
                out.write_str("it is a ControlNet; add it with `atelier controlnet add NAME FILE`")
            }
            Self::NotControlNet => write!(
                out,
                "it is not a ControlNet for Z-Image: it lacks the tensor {CONTROL_EMBEDDER}; use a \
                 Z-Image-Turbo-Fun-Controlnet file: Union 1.0, 2.0, 2.1 or lite, or Tile"
            ),
        }
    }
}

impl std::error::Error for Fault {}

/// Checks the first [`HEAD_BYTES_MAX`] bytes of a LoRA that has `file_bytes` in all.
///
/// # Errors
/// Any [`Fault`] but [`Fault::NotControlNet`].
pub fn check_lora(head: &[u8], file_bytes: u64) -> Result<(), Fault> {
    let (expected, tensors) = parse(head, file_bytes)?;
    let is_lora = |name: &String| {
        let name = name.to_ascii_lowercase();
        name.contains("lora") || name.contains("lokr")
    };
    if tensors.contains_key(CONTROL_EMBEDDER) {
        return Err(Fault::IsControlNet);
    }
    if !tensors.keys().any(is_lora) {
        return Err(Fault::NotLora);
    }
    if file_bytes < expected {
        return Err(Fault::Truncated(expected));
    }
    Ok(())
}

/// As [`check_lora`], for a ControlNet. Returns the number of its weights.
///
/// # Errors
/// Any [`Fault`] but [`Fault::NotLora`] and [`Fault::IsControlNet`].
pub fn check_controlnet(head: &[u8], file_bytes: u64) -> Result<u64, Fault> {
    let (expected, tensors) = parse(head, file_bytes)?;
    if !tensors.contains_key(CONTROL_EMBEDDER) {
        return Err(Fault::NotControlNet);
    }
    if file_bytes < expected {
        return Err(Fault::Truncated(expected));
    }
    let shapes = tensors.values().filter_map(|tensor| tensor["shape"].as_array());
    let count =
        |shape: &Vec<Value>| shape.iter().filter_map(Value::as_u64).fold(1, u64::saturating_mul);
    Ok(shapes.map(count).fold(0, u64::saturating_add))
}

/// Returns the length that the file should have, and its tensors.
fn parse(head: &[u8], file_bytes: u64) -> Result<(u64, Map<String, Value>), Fault> {
    let (length, rest) = head.split_first_chunk().ok_or(Fault::NotSafetensors)?;
    let length = u64::from_le_bytes(*length);
    if length > file_bytes.saturating_sub(8) || !rest.trim_ascii_start().starts_with(b"{") {
        return Err(Fault::NotSafetensors);
    }
    if length > HEADER_BYTES_MAX {
        return Err(Fault::HeaderTooLarge(length));
    }
    let header = rest.get(..length as usize).ok_or(Fault::NotSafetensors)?;
    let values = json::measure(header).values;
    if values > VALUES_MAX {
        return Err(Fault::TooManyValues(values));
    }
    let mut tensors: Map<String, Value> =
        serde_json::from_slice(header).map_err(|_| Fault::NotSafetensors)?;
    tensors.remove("__metadata__");
    let ends = tensors.values().filter_map(|tensor| tensor["data_offsets"][1].as_u64());
    Ok((ends.max().unwrap_or(0).saturating_add(length).saturating_add(8), tensors))
}
