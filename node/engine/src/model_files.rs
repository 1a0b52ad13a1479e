//! Describes the files that an engine loaded, and lists those now on disk.
//!
//! Owns the comparison of the files in use with the disk ([`check`]) and the lookup of LoRAs
//! ([`loras`]). It must not know what is in the files.

pub mod check;
mod listing;
pub mod loras;

#[doc(hidden)]
pub use crate::legacy::FILES_MAX;
pub use atelier_state::Digest;
pub use atelier_state::registry::{Blob, Manifest};
pub use listing::Listing;

use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

/// Files that a listing of a model's directory returns, without `loras/`.
pub const DIRECTORY_FILES_MAX: usize = 4096;
/// Weights and configurations in `loras/`. Further ones are ignored, with a warning.
pub const LORA_FILES_MAX: usize = 10_000;
/// The digest of a file in [`ModelFiles::library`].
pub const NOT_HASHED: [u8; 32] = [0; 32];

/// The files of a model as it was loaded, or those of a LoRA library.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ModelFiles {
    /// The folder whose `loras/` holds LoRAs.
    pub directory: PathBuf,
    /// The files in use, once each.
    pub files: Vec<ModelFile>,
    /// What identifies the model; `None` for a library and for test doubles.
    pub manifest: Option<Manifest>,
    /// Whether it was loaded from the node's store, and not from the configuration.
    pub is_stored: bool,
}

impl ModelFiles {
    /// Lists the LoRAs in `root/loras` without reading them. Blocks.
    #[must_use]
    pub fn library(root: &Path) -> ModelFiles {
        let Listing { files, skipped, is_truncated } = Listing::of_loras(root);
        for (path, reason) in skipped {
            tracing::debug!(file = %root.join(path).display(), reason, "file skipped");
        }
        if is_truncated {
            let limit = LORA_FILES_MAX;
            tracing::warn!(limit, "the LoRA library is too large; the rest is ignored");
        }
        let files =
            files.into_iter().map(|(path, stamp)| ModelFile { path, stamp, digest: NOT_HASHED });
        ModelFiles { directory: root.to_owned(), files: files.collect(), ..ModelFiles::default() }
    }

    /// Returns each file in use: its content, its absolute path, and its modification time when it
    /// was hashed.
    #[must_use]
    pub fn sources(&self) -> Vec<(Blob, PathBuf, SystemTime)> {
        let source = |file: &ModelFile| {
            let modified = SystemTime::UNIX_EPOCH + Duration::from_nanos(file.stamp.modified_ns);
            (file.blob(), self.directory.join(&file.path), modified)
        };
        self.files.iter().map(source).collect()
    }
}

/// One file of a model as it was loaded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ModelFile {
    /// Within the directory, or absolute.
    pub path: PathBuf,
    /// How the file system described it.
    pub stamp: FileStamp,
    /// BLAKE3 of its content, or [`NOT_HASHED`].
    pub digest: [u8; 32],
}

impl ModelFile {
    /// Returns its digest and length.
    #[must_use]
    pub fn blob(&self) -> Blob {
        Blob { digest: Digest(self.digest), bytes: self.stamp.bytes }
    }
}

/// What the file system tells of a file without reading it. Whoever writes to a file changes its
/// stamp; a changed stamp alone says nothing of the content.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FileStamp {
    /// Length.
    pub bytes: u64,
    /// Which file it is.
    pub inode: u64,
    /// When its content was written last, in nanoseconds since 1970.
    pub modified_ns: u64,
    /// The same of anything about it; unlike the other one it cannot be set back.
    pub changed_ns: u64,
}

impl FileStamp {
    /// Returns whether size and modification time are equal. Unlike `==`, this ignores a change of
    /// permissions or links.
    #[must_use]
    pub fn is_unmodified_since(self, earlier: FileStamp) -> bool {
        (self.bytes, self.modified_ns) == (earlier.bytes, earlier.modified_ns)
    }

    /// Reads the stamp off what the file system tells.
    #[must_use]
    pub fn of(metadata: &Metadata) -> FileStamp {
        let ns = |seconds: i64, ns: i64| {
            let whole = u64::try_from(seconds).unwrap_or(0).saturating_mul(1_000_000_000);
            whole.saturating_add(u64::try_from(ns).unwrap_or(0))
        };
        FileStamp {
            bytes: metadata.len(),
            inode: metadata.ino(),
            modified_ns: ns(metadata.mtime(), metadata.mtime_nsec()),
            changed_ns: ns(metadata.ctime(), metadata.ctime_nsec()),
        }
    }
}

/// Lists [`Listing::of_model`] and [`Listing::of_loras`] together, sorted by path. Blocks.
///
/// # Errors
/// The directory cannot be read, or has more files than [`DIRECTORY_FILES_MAX`].
pub fn files_below(directory: &Path) -> io::Result<Vec<(PathBuf, FileStamp)>> {
    fs::read_dir(directory).map_err(|error| named(directory, &error))?;
    let Listing { mut files, is_truncated, .. } = Listing::of_model(directory);
    if is_truncated {
        let text = format!("{} holds more than {DIRECTORY_FILES_MAX} files", directory.display());
        return Err(io::Error::other(text));
    }
    files.extend(Listing::of_loras(directory).files);
    files.sort();
    Ok(files)
}

fn named(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}
