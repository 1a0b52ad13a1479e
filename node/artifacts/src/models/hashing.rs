//! Reads and hashes files piece by piece.

use atelier_engine::model_files::FileStamp;
use atelier_ports::mount::Mount;
use atelier_proto::pieces;
use atelier_state::job::Digest;
use atelier_state::registry::Blob;
use bytes::Bytes;
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// For a look at a file outside the data directory.
pub(super) const STAT_TIMEOUT: Duration = Duration::from_secs(5);
/// For a piece of such a file.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// A file's content, and its stamp when it was read.
#[derive(Clone)]
pub(super) struct Hashed {
    pub(super) blob: Blob,
    pub(super) outline: Bytes,
    pub(super) stamp: FileStamp,
}

/// Reads one file. Its methods block.
pub(super) struct Reader {
    path: PathBuf,
    /// For a file outside the data directory.
    mount: Option<Mount>,
}

impl Reader {
    pub(super) fn local(path: PathBuf) -> Reader {
        Reader { path, mount: None }
    }

    pub(super) fn on(mount: Mount, path: PathBuf) -> Reader {
        Reader { path, mount: Some(mount) }
    }

    pub(super) fn stamp(&self) -> io::Result<FileStamp> {
        self.run(STAT_TIMEOUT, stamp_of)
    }

    /// Reads a range into `data`, whose memory is reused.
    pub(super) fn read(&self, range: Range<u64>, mut data: Vec<u8>) -> io::Result<Vec<u8>> {
        self.run(READ_TIMEOUT, |path| {
            read_range(&File::open(path)?, range, &mut data).map(|()| data)
        })
    }

    fn run<T: Send + 'static>(
        &self,
        timeout: Duration,
        work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        match &self.mount {
            Some(mount) => mount.run(&self.path, timeout, work),
            None => work(&self.path),
        }
    }
}

/// Hashes a whole file. Blocks, and fails if the file changes meanwhile.
pub(super) fn hash_file(file: &Reader) -> io::Result<Hashed> {
    let stamp = file.stamp()?;
    let (bytes, mut outline, mut data) = (stamp.bytes, Vec::new(), Vec::new());
    for piece in 0..pieces::count(bytes) {
        data = file.read(pieces::range(bytes, piece), data)?;
        outline.extend(pieces::hash(bytes, piece, &data).expect("the piece has its length"));
    }
    if !file.stamp()?.is_unmodified_since(stamp) {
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
fn stamp_of(path: &Path) -> io::Result<FileStamp> {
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
