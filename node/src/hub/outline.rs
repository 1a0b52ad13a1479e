//! Writes the outline of a remote file of weights: a sparse file with its length and its header.
//!
//! That is enough to locate a model and plan its memory. The weights read as zeros, so an outline
//! is never loaded and never stored in the cache.

use std::collections::BTreeMap;
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

use atelier_adapters::{HEAD_BYTES_MAX, gguf, names};
use serde::Deserialize;

use super::blob::Download;
use super::{HubError, Progress};

/// The first request, which covers a header without a vocabulary. Each further one is 4 times larger.
const HEAD_BYTES_FIRST: u64 = 128 << 10;
/// Descriptions that are fetched, and the size of one. A file that exceeds them is planned only
/// after its download.
const DESCRIPTIONS_MAX: usize = 16;
const DESCRIPTION_BYTES_MAX: u64 = 4096;

/// An entry of a safetensors header.
#[derive(Deserialize)]
struct Tensor {
    #[serde(default)]
    data_offsets: [u64; 2],
}

/// Writes the outline to `path`, which must not exist.
pub(super) fn write(remote: &Download, path: &Path, progress: Progress) -> Result<(), HubError> {
    let size = remote.file.size;
    let outline = File::create_new(path).map_err(HubError::Outline)?;
    outline.set_len(size).map_err(HubError::Outline)?;

    let mut read =
        |range: Range<u64>| remote.api.range(remote.commit, remote.name, range, progress);
    let head_bytes_max = size.min(HEAD_BYTES_MAX as u64);
    let mut head = Vec::new();
    let mut length = 0;
    while length < head_bytes_max && !has_header(&head) {
        length = (length * 4).max(HEAD_BYTES_FIRST).min(head_bytes_max);
        head = read(0..length)?;
    }
    outline.write_all_at(&head, 0).map_err(HubError::Outline)?;

    // Hundreds of layers share a few formats, so one description stands for all of its length.
    for (length, starts) in descriptions(&head, size).into_iter().take(DESCRIPTIONS_MAX) {
        let description = read(starts[0]..starts[0] + length)?;
        for start in starts {
            outline.write_all_at(&description, start).map_err(HubError::Outline)?;
        }
    }
    Ok(())
}

fn has_header(head: &[u8]) -> bool {
    if gguf::is_gguf(head) { gguf::read(head).is_ok() } else { safetensors_header(head).is_some() }
}

fn safetensors_header(head: &[u8]) -> Option<&[u8]> {
    let (length, rest) = head.split_first_chunk()?;
    rest.get(..usize::try_from(u64::from_le_bytes(*length)).ok()?)
}

/// Finds the tensors in which ComfyUI describes a layer's format. Returns their offsets by length.
fn descriptions(head: &[u8], file_bytes: u64) -> BTreeMap<u64, Vec<u64>> {
    let header = safetensors_header(head).unwrap_or_default();
    let tensors: BTreeMap<String, Tensor> = serde_json::from_slice(header).unwrap_or_default();
    let body = 8 + header.len() as u64;

    let mut found = BTreeMap::<u64, Vec<u64>>::new();
    for (name, tensor) in tensors {
        let [start, end] = tensor.data_offsets.map(|offset| offset.saturating_add(body));
        let length = end.saturating_sub(start);
        let is_valid = end <= file_bytes && (1..=DESCRIPTION_BYTES_MAX).contains(&length);
        if is_valid && name.ends_with(names::DESCRIPTION) {
            found.entry(length).or_default().push(start);
        }
    }
    found
}
