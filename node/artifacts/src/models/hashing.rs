//! Reads and hashes files piece by piece.

use atelier_engine::model_files::FileStamp;
use atelier_proto::pieces;
use atelier_state::job::Digest;
use atelier_state::registry::Blob;
use bytes::Bytes;
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// A file's content, and its stamp when it was read.
#[derive(Clone)]
pub(super) struct Hashed {
    pub(super) blob: Blob,
    pub(super) outline: Bytes,
    pub(super) stamp: FileStamp,
}

/// Hashes a whole file. Blocks, and fails if the file changes meanwhile.
pub(super) fn hash_file(path: &Path) -> io::Result<Hashed> {
    let stamp = stamp_of(path)?;
    let (file, bytes) = (File::open(path)?, stamp.bytes);
    let (mut outline, mut data) = (Vec::new(), Vec::new());
    for piece in 0..pieces::count(bytes) {
        read_range(&file, pieces::range(bytes, piece), &mut data)?;
        outline.extend(pieces::hash(bytes, piece, &data).expect("the piece has its length"));
    }
    if !stamp_of(path)?.is_unmodified_since(stamp) {
        return Err(changed_while_read());
    }
    let digest = Digest(pieces::digest(bytes, &outline).expect("the outline has every piece"));
    Ok(Hashed { blob: Blob { digest, bytes }, outline: outline.into(), stamp })
}

/// Whether `data` is the piece that the outline describes.
pub(super) fn is_piece(blob: Blob, outline: &[u8], piece: u32, data: &[u8]) -> bool {
    let expected = outline.as_chunks().0.get(piece as usize);
    pieces::hash(blob.bytes, piece, data).is_some_and(|hash| Some(&hash) == expected)
}

/// Whether an outline has the file's digest and number of pieces.
pub(super) fn is_outline(blob: Blob, outline: &[u8]) -> bool {
    pieces::digest(blob.bytes, outline) == Some(blob.digest.0)
}

/// Follows links, and refuses anything but a regular file: opening a named pipe would block.
pub(super) fn stamp_of(path: &Path) -> io::Result<FileStamp> {
    match fs::metadata(path)? {
        metadata if metadata.is_file() => Ok(FileStamp::of(&metadata)),
        _ => Err(io::Error::other("not a regular file")),
    }
}

/// Replaces `data` with a range of the file.
pub(super) fn read_range(file: &File, range: Range<u64>, data: &mut Vec<u8>) -> io::Result<()> {
    let length = usize::try_from(range.end - range.start).map_err(io::Error::other)?;
    if data.len() != length {
        *data = vec![0; length];
    }
    file.read_exact_at(data, range.start)
}

pub(super) fn changed_while_read() -> io::Error {
    io::Error::other("the file changed while it was read")
}
