//! Reads a prompt's history entry, which alone says how it has ended.

use super::excerpt::{excerpt, node_name};
use super::prompt::Classes;
use super::{failed, refused};
use atelier_engine::port::{EngineError, Symptom, WorkError};
use atelier_workflow::json::{check_size, without_non_finite};
use atelier_workflow::{MANIFEST_BYTES_MAX, Manifest, OutputFile};
use serde::Deserialize;
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// Bytes of `outputs` as Python writes them. The manifest's own limit applies afterwards.
const OUTPUTS_BYTES_MAX: usize = 4 * MANIFEST_BYTES_MAX;
/// Values of `outputs`.
const VALUES_MAX: usize = 200_000;
/// Linux's EIO, ENOSPC, ESTALE and EDQUOT.
const DISK_ERRORS: [u32; 4] = [5, 28, 116, 122];

/// A prompt that has ended.
#[derive(Debug, Deserialize)]
pub(super) struct Entry {
    outputs: Box<RawValue>,
    status: Status,
    #[serde(default)]
    meta: BTreeMap<String, Meta>,
}

#[derive(Debug, Deserialize)]
struct Status {
    status_str: String,
    messages: Vec<(String, Box<RawValue>)>,
}

#[derive(Debug, Deserialize)]
struct Meta {
    /// The graph's node that has created this one while it ran, or the node itself.
    real_node_id: Option<String>,
}

/// The data of the messages that are read.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Message {
    nodes: Vec<String>,
    node_id: String,
    exception_type: String,
    exception_message: String,
}

impl Message {
    /// Returns what the type of a graph node's error suggests.
    fn symptom(&self) -> Symptom {
        let is_of_disk = self.error_number().is_some_and(|it| DISK_ERRORS.contains(&it));
        match self.exception_type.rsplit('.').next() {
            Some("OutOfMemoryError" | "MemoryError" | "AcceleratorError") => Symptom::Shortage,
            Some("OSError") if is_of_disk => Symptom::Shortage,
            // Libraries raise these for a damaged image or a wrong shape. PyTorch before 2.8 also
            // raises a `RuntimeError` for the GPU's errors.
            Some("OSError" | "RuntimeError") => Symptom::Ambiguous,
            _ => Symptom::Plain,
        }
    }

    /// Returns the `errno` of an `OSError`, which ComfyUI sends only as the start of its message.
    fn error_number(&self) -> Option<u32> {
        self.exception_message.strip_prefix("[Errno ")?.split_once(']')?.0.parse().ok()
    }
}

/// Parses the response to `GET /history/ID`.
pub(super) fn parse(body: &[u8]) -> serde_json::Result<Option<Entry>> {
    let entries: BTreeMap<String, Entry> = serde_json::from_slice(&without_non_finite(body))?;
    Ok(entries.into_values().next())
}

impl Entry {
    /// Returns the bytes that [`Entry::manifest`] parses.
    pub(super) fn size(&self) -> usize {
        self.outputs.get().len()
    }

    /// Returns what it has produced. A prompt that has failed can have outputs too.
    pub(super) fn manifest(&self, classes: &Classes) -> Result<Manifest, WorkError> {
        // After an error in the order of nodes, `status_str` is still that of the previous prompt.
        if let Some(error) = self.message("execution_error") {
            let node = node_name(&error.node_id, classes);
            let cause = excerpt(&format!("{}: {}", error.exception_type, error.exception_message));
            return Err(failed(format!("{node} failed: {cause}")).with_symptom(error.symptom()));
        }
        if self.message("execution_interrupted").is_some() {
            let text = "another client of the ComfyUI server interrupted the workflow";
            return Err(EngineError::Interrupted(text.to_owned()).into());
        }
        if self.status.status_str != "success" {
            return Err(failed("the workflow failed; see ComfyUI's log".to_owned()));
        }
        if self.size() > OUTPUTS_BYTES_MAX {
            return Err(refused(format!(
                "the text outputs exceed {MANIFEST_BYTES_MAX} bytes; save them as files"
            )));
        }
        check_size(self.outputs.get().as_bytes(), VALUES_MAX).map_err(refused)?;
        let outputs = serde_json::from_str(self.outputs.get());
        let unreadable = |error| failed(format!("cannot read the workflow's outputs: {error}"));
        Manifest::of(outputs.map_err(unreadable)?).map_err(refused)
    }

    /// Returns the graph's node that has returned a file.
    pub(super) fn source<'a>(&'a self, file: &'a OutputFile) -> &'a str {
        let real = self.meta.get(&file.node).and_then(|meta| meta.real_node_id.as_deref());
        real.unwrap_or(&file.node)
    }

    /// Returns a node that did not run, and so names the files of an earlier prompt.
    pub(super) fn cached_source<'a>(&'a self, manifest: &'a Manifest) -> Option<&'a str> {
        let cached = self.message("execution_cached")?.nodes;
        let mut sources = manifest.files.iter().map(|file| self.source(file));
        sources.find(|source| cached.iter().any(|node| node == source))
    }

    fn message(&self, kind: &str) -> Option<Message> {
        let (_, data) = self.status.messages.iter().find(|(own, _)| own == kind)?;
        Some(serde_json::from_str(data.get()).unwrap_or_default())
    }
}
