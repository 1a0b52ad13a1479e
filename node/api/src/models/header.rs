//! Words the refusal of a file that is not a LoRA or a ControlNet.

use crate::messages::{Message, errors};
pub(super) use atelier_prompt::safetensors::HEAD_BYTES_MAX;
use atelier_prompt::safetensors::{self, CONTROL_EMBEDDER, Fault, HEADER_BYTES_MAX, VALUES_MAX};

/// Checks the first bytes of a LoRA that has `file_bytes` in all.
pub(super) fn check(head: &[u8], file_bytes: u64) -> Result<(), Message> {
    safetensors::check_lora(head, file_bytes).map_err(|fault| match fault {
        Fault::IsControlNet => errors::lora_is_controlnet(),
        Fault::NotLora => errors::lora_without_tensors(),
        Fault::Truncated(expected) => errors::lora_truncated(file_bytes, expected),
        other => too_large(other).unwrap_or_else(errors::lora_not_safetensors),
    })
}

/// As [`check`], for a ControlNet. Returns the number of its weights.
pub(super) fn check_controlnet(head: &[u8], file_bytes: u64) -> Result<u64, Message> {
    safetensors::check_controlnet(head, file_bytes).map_err(|fault| match fault {
        Fault::NotControlNet => errors::controlnet_without_tensors(CONTROL_EMBEDDER),
        Fault::Truncated(expected) => errors::controlnet_truncated(file_bytes, expected),
        other => too_large(other).unwrap_or_else(errors::controlnet_not_safetensors),
    })
}

fn too_large(fault: Fault) -> Option<Message> {
    match fault {
        Fault::HeaderTooLarge(bytes) => Some(errors::header_too_large(bytes, HEADER_BYTES_MAX)),
        Fault::TooManyValues(values) => Some(errors::header_too_many_values(values, VALUES_MAX)),
        _ => None,
    }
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
