//! Collects the files that a graph's last nodes send over the socket instead of saving them.
//!
//! They look like previews. But a sampler has a node after it, or else lists the files that it saves.

use super::excerpt::node_name;
use super::prompt::Prompt;
use super::refused;
use atelier_engine::port::WorkError;
use atelier_workflow::media::{extension, media_type};
use atelier_workflow::packing::RESULT_FILES_MAX;
use atelier_workflow::{Frame, OutputFile};
use bytes::Bytes;

/// Bytes of all files that one prompt may send. They are held in memory.
const SENT_BYTES_MAX: usize = 128 << 20;

/// What a prompt has sent.
#[derive(Default)]
pub(super) struct Sent {
    files: Vec<(OutputFile, Bytes)>,
    bytes: usize,
    /// The last node that has exceeded a limit.
    overflowed: Option<String>,
    /// For the next file.
    pub(super) marker: Option<u32>,
    /// Whether the socket was closed for a part of the prompt.
    pub(super) has_gap: bool,
}

impl Sent {
    /// Takes a binary message of a last node.
    pub(super) fn add(&mut self, node: &str, message: Bytes) {
        let Some(header) = message.first_chunk() else { return };
        let mut frame = Frame::default();
        (frame.header, frame.marker) = (*header, self.marker.take());

        let content = message.slice(header.len()..);
        if self.bytes + content.len() > SENT_BYTES_MAX || self.files.len() == RESULT_FILES_MAX {
            self.overflowed = Some(node.to_owned());
            return;
        }
        let name =
            format!("socket_{:05}_.{}", self.files.len() + 1, extension(media_type(&content)));
        self.bytes += content.len();
        self.files.push((OutputFile::saved(node.to_owned(), name, Some(frame)), content));
    }

    /// Whether a file may have been lost with the socket. Only its class's name shows that a node sends any.
    pub(super) fn may_be_incomplete(&self, prompt: &Prompt) -> bool {
        let sends =
            |class: &String| class.to_lowercase().contains("socket") || class.ends_with("WS");
        let has_sender = prompt.last_nodes.iter().any(|node| sends(&prompt.classes[node]));
        self.has_gap && has_sender
    }

    /// Returns the files of the nodes that list none.
    pub(super) fn into_results(
        mut self,
        prompt: &Prompt,
        lists_files: impl Fn(&str) -> bool,
    ) -> Result<Vec<(OutputFile, Bytes)>, WorkError> {
        if let Some(node) = self.overflowed.filter(|node| !lists_files(node)) {
            let (node, mib) = (node_name(&node, &prompt.classes), SENT_BYTES_MAX >> 20);
            return Err(refused(format!(
                "{node} sends more than {RESULT_FILES_MAX} files or {mib} MiB over the socket; save \
                 them instead"
            )));
        }
        self.files.retain(|(file, _)| !lists_files(&file.node));
        Ok(self.files)
    }
}
