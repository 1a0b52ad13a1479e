//! How a large result is stored: as one tar file, cut into parts that are the job's artifacts.
//!
//! So a video is copied, repaired, backed up and archived as any image is, and nothing holds more than
//! a part of it in memory. Without Atelier, `cat` and `tar` restore the files from the parts.

use crate::manifest::{FILES_MAX, OutputFile};
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// Files of a result.
pub const RESULT_FILES_MAX: usize = 1_024;
/// Bytes of one file of a result.
pub const FILE_BYTES_MAX: u64 = 1 << 30;
/// Bytes of each part but the last. Stored results depend on it.
pub const PART_BYTES: u64 = 32 << 20;
/// Bytes of the tar file.
pub const PACKED_BYTES_MAX: u64 = FILES_MAX as u64 * PART_BYTES;

/// A file within the parts. Its fields come from a worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PackedFile {
    /// What the server has called it.
    #[serde(flatten)]
    pub file: OutputFile,
    /// Where its content begins in the tar file.
    pub offset: u64,
    /// Its size.
    pub bytes: u64,
    /// As [`media_type`](crate::media::media_type) returns it.
    pub media_type: String,
    /// The BLAKE3 hash of its content, in hexadecimal digits.
    pub digest: String,
}

impl PackedFile {
    /// Describes a file that begins at `offset`, from its first bytes and its hash.
    pub fn new(file: OutputFile, offset: u64, head: &[u8], hasher: &blake3::Hasher) -> PackedFile {
        let media_type = crate::media::media_type(head).to_owned();
        let digest = hasher.finalize().to_string();
        PackedFile { file, offset, bytes: hasher.count(), media_type, digest }
    }

    /// Lists where a range of its bytes is: the index of each part, and the range in that.
    pub fn pieces(&self, range: Range<u64>) -> Vec<(usize, Range<usize>)> {
        let (start, end) = (self.offset + range.start, self.offset + range.end.min(self.bytes));
        let piece = |part: u64| {
            let within = |at: u64| at.saturating_sub(part * PART_BYTES).min(PART_BYTES) as usize;
            (part as usize, within(start)..within(end))
        };
        (start / PART_BYTES..end.div_ceil(PART_BYTES)).map(piece).collect()
    }

    pub(crate) fn is_valid(&self, parts: usize) -> bool {
        let has_known_type = crate::media::of_extension(crate::media::extension(&self.media_type))
            .is_some_and(|known| known == self.media_type);
        has_known_type
            && self.bytes <= FILE_BYTES_MAX
            && self.offset.saturating_add(self.bytes) <= parts as u64 * PART_BYTES
            && blake3::Hash::from_hex(&self.digest).is_ok()
    }
}
