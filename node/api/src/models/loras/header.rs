//! Checks that a file looks like a LoRA. Only an engine can check that it fits the model.
//!
//! A safetensors file is the length of its header in 8 bytes, the header in JSON, and the tensors.

use crate::messages::{Message, errors};
use serde_json::{Map, Value};

/// How much of a file is read. Training tools store several megabytes of metadata in the header.
pub(super) const HEAD_BYTES_MAX: usize = 16 << 20;

/// Checks the first bytes of a file that has `file_bytes` in all.
pub(super) fn check(head: &[u8], file_bytes: u64) -> Result<(), Message> {
    let (header_bytes, mut tensors) = parse(head).ok_or_else(errors::lora_not_safetensors)?;
    tensors.remove("__metadata__");
    let is_lora = |name: &String| {
        let name = name.to_ascii_lowercase();
        name.contains("lora") || name.contains("lokr")
    };
    if !tensors.keys().any(is_lora) {
        return Err(errors::lora_without_tensors());
    }
    let ends = tensors.values().filter_map(|tensor| tensor["data_offsets"][1].as_u64());
    let expected = ends.max().unwrap_or(0).saturating_add(header_bytes).saturating_add(8);
    if file_bytes < expected {
        return Err(errors::lora_truncated(file_bytes, expected));
    }
    Ok(())
}

fn parse(head: &[u8]) -> Option<(u64, Map<String, Value>)> {
    let (length, rest) = head.split_first_chunk()?;
    let length = u64::from_le_bytes(*length);
    let header = rest.get(..usize::try_from(length).ok()?)?;
    Some((length, serde_json::from_slice(header).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_safetensors_file_with_lora_tensors_passes() {
        let checked = |tensor: &str, data_bytes: u64| {
            let header = format!(
                r#"{{"__metadata__":{{"kind":"lora"}},"{tensor}":{{"data_offsets":[0,16]}}}}"#
            );
            let head = [&(header.len() as u64).to_le_bytes(), header.as_bytes()].concat();
            check(&head, head.len() as u64 + data_bytes)
        };
        assert_eq!(checked("a.lora_A.weight", 16), Ok(()));
        assert_eq!(checked("a.lokr_w1", 16), Ok(()));
        assert_eq!(checked("a.weight", 16), Err(errors::lora_without_tensors()));
        assert!(
            checked("a.lora_A.weight", 15).expect_err("refused").to_string().contains("truncated")
        );
        for head in [&b""[..], b"<!DOCTYPE html>", b"\x02\0\0\0\0\0\0\0[]"] {
            assert_eq!(check(head, 100), Err(errors::lora_not_safetensors()));
        }
    }
}
