//! Checks that a file looks like a LoRA or a ControlNet. Only an engine can check that it fits the
//! model.
//!
//! A safetensors file is the length of its header in 8 bytes, the header in JSON, and the tensors.

use crate::messages::{Message, errors};
use atelier_prompt::json;
use serde_json::{Map, Value};

/// How much of a file is read. Training tools store several megabytes of metadata in the header.
pub(super) const HEAD_BYTES_MAX: usize = 16 << 20;
/// A tensor has about eight JSON values, and a LoRA fewer than 4,000 tensors.
const VALUES_MAX: usize = 100_000;

/// The tensor by which a ControlNet is recognised.
const CONTROL_EMBEDDER: &str = "control_all_x_embedder.2-1.weight";

/// Checks the first bytes of a LoRA that has `file_bytes` in all.
pub(super) fn check(head: &[u8], file_bytes: u64) -> Result<(), Message> {
    check_size(head, file_bytes)?;
    let (expected, tensors) = parse(head).ok_or_else(errors::lora_not_safetensors)?;
    let is_lora = |name: &String| {
        let name = name.to_ascii_lowercase();
        name.contains("lora") || name.contains("lokr")
    };
    if tensors.contains_key(CONTROL_EMBEDDER) {
        return Err(errors::lora_is_controlnet());
    }
    if !tensors.keys().any(is_lora) {
        return Err(errors::lora_without_tensors());
    }
    if file_bytes < expected {
        return Err(errors::lora_truncated(file_bytes, expected));
    }
    Ok(())
}

/// As [`check`], for a ControlNet. Returns the number of its weights.
pub(super) fn check_controlnet(head: &[u8], file_bytes: u64) -> Result<u64, Message> {
    check_size(head, file_bytes)?;
    let (expected, tensors) = parse(head).ok_or_else(errors::controlnet_not_safetensors)?;
    if !tensors.contains_key(CONTROL_EMBEDDER) {
        return Err(errors::controlnet_without_tensors(CONTROL_EMBEDDER));
    }
    if file_bytes < expected {
        return Err(errors::controlnet_truncated(file_bytes, expected));
    }
    let shapes = tensors.values().filter_map(|tensor| tensor["shape"].as_array());
    let count =
        |shape: &Vec<Value>| shape.iter().filter_map(Value::as_u64).fold(1, u64::saturating_mul);
    Ok(shapes.map(count).fold(0, u64::saturating_add))
}

/// Refuses a header that is too large to parse. [`parse`] refuses whatever is not a header.
fn check_size(head: &[u8], file_bytes: u64) -> Result<(), Message> {
    let Some((length, rest)) = head.split_first_chunk() else { return Ok(()) };
    let (length, length_max) = (u64::from_le_bytes(*length), HEAD_BYTES_MAX as u64 - 8);
    if length > file_bytes.saturating_sub(8) || !rest.trim_ascii_start().starts_with(b"{") {
        return Ok(());
    }
    if length > length_max {
        return Err(errors::header_too_large(length, length_max));
    }
    match json::measure(rest.get(..length as usize).unwrap_or_default()).values {
        ..=VALUES_MAX => Ok(()),
        values => Err(errors::header_too_many_values(values, VALUES_MAX)),
    }
}

/// Returns the length that the file should have, and its tensors.
fn parse(head: &[u8]) -> Option<(u64, Map<String, Value>)> {
    let (length, rest) = head.split_first_chunk()?;
    let length = u64::from_le_bytes(*length);
    let header = rest.get(..usize::try_from(length).ok()?)?;
    let mut tensors: Map<String, Value> = serde_json::from_slice(header).ok()?;
    tensors.remove("__metadata__");
    let ends = tensors.values().filter_map(|tensor| tensor["data_offsets"][1].as_u64());
    Some((ends.max().unwrap_or(0).saturating_add(length).saturating_add(8), tensors))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_controlnet_is_told_from_a_lora_and_its_weights_are_counted() {
        let head = |tensor: &str| {
            let header = format!(r#"{{"{tensor}":{{"shape":[2,4],"data_offsets":[0,16]}}}}"#);
            [&(header.len() as u64).to_le_bytes(), header.as_bytes()].concat()
        };
        let (control, lora) = (head(CONTROL_EMBEDDER), head("a.lora_A.weight"));
        let whole = control.len() as u64 + 16;
        assert_eq!(check_controlnet(&control, whole), Ok(8));
        let truncated = errors::controlnet_truncated(whole - 1, whole);
        assert_eq!(check_controlnet(&control, whole - 1), Err(truncated));
        let other = errors::controlnet_without_tensors(CONTROL_EMBEDDER);
        assert_eq!(check_controlnet(&lora, whole), Err(other));
        assert_eq!(check(&control, whole), Err(errors::lora_is_controlnet()));
    }

    #[test]
    fn a_header_above_a_limit_is_refused_for_its_size() {
        let long = [&(17_u64 << 20).to_le_bytes()[..], br#"{"__metadata__":{"a":""#].concat();
        let too_large = errors::header_too_large(17 << 20, HEAD_BYTES_MAX - 8);
        assert_eq!(check(&long, 18 << 20), Err(too_large.clone()));
        assert_eq!(check_controlnet(&long, 18 << 20), Err(too_large));
        assert_eq!(check(&long, 1 << 20), Err(errors::lora_not_safetensors()));

        let header = format!(r#"{{"a.lora_A.weight":[{}0]}}"#, "0,".repeat(VALUES_MAX));
        let head = [&(header.len() as u64).to_le_bytes(), header.as_bytes()].concat();
        let too_many = errors::header_too_many_values(VALUES_MAX + 3, VALUES_MAX);
        assert_eq!(check(&head, head.len() as u64), Err(too_many));
    }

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
