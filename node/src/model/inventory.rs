//! Decides which files count towards a model's name. Reads none of them.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use atelier_peer::model_files::{FileStamp, LORA_FILES_MAX, Listing};

/// The largest LoRA library that is hashed at start, which takes seconds. A larger one is sampled.
pub(super) const HASHED_BYTES_MAX: u64 = 4 << 30;
/// Skipped files that are logged by name.
const WARNINGS_MAX: usize = 10;

/// The files of a model before it is loaded.
pub(crate) struct Inventory {
    pub(super) directory: PathBuf,
    pub(super) files: Vec<Entry>,
    /// Whether every file of the directory counts.
    pub(super) is_whole: bool,
}

#[derive(Clone)]
pub(super) struct Entry {
    /// The path as the loader spells it.
    pub(super) source: PathBuf,
    /// The path that is reported to the node.
    pub(super) path: PathBuf,
    pub(super) stamp: FileStamp,
    pub(super) role: Role,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// The engine loads it.
    InUse,
    /// A LoRA or a stray file: a problem with it does not stop the engine.
    Optional,
    /// A LoRA in a library that is too large to hash.
    SampledLora,
}

impl Inventory {
    /// Lists the files in use and the LoRAs; with `is_whole`, also the other files in `root`.
    ///
    /// # Errors
    /// A file in use is missing.
    pub(crate) fn list(root: &Path, in_use: &[PathBuf], is_whole: bool) -> Result<Inventory> {
        let root_or_here = if root.as_os_str().is_empty() { Path::new(".") } else { root };
        let mut files = in_use.iter().map(|path| required(path)).collect::<Result<Vec<_>>>()?;
        let whole = is_whole.then(|| whole_directory(root, in_use)).flatten();
        let is_whole = whole.is_some();
        files = whole.unwrap_or(files);
        files.extend(loras(root_or_here));
        if is_whole {
            files.sort_by(|a, b| a.path.cmp(&b.path));
        }
        let directory = root_or_here.canonicalize().unwrap_or_else(|_| root.to_owned());
        Ok(Inventory { directory, files, is_whole })
    }

    /// The size of the files in use.
    pub(crate) fn bytes(&self) -> u64 {
        let in_use = self.files.iter().filter(|file| file.role == Role::InUse);
        in_use.map(|file| file.stamp.bytes).sum()
    }
}

fn required(source: &Path) -> Result<Entry> {
    let unreadable = || format!("cannot read {}", source.display());
    let stamp = FileStamp::of(&fs::metadata(source).with_context(unreadable)?);
    let path = std::path::absolute(source).with_context(unreadable)?;
    Ok(Entry { source: source.to_owned(), path, stamp, role: Role::InUse })
}

/// Lists a directory; `None` if it has too many files, or the listing misses a file in use.
fn whole_directory(root: &Path, in_use: &[PathBuf]) -> Option<Vec<Entry>> {
    let listing = Listing::of_model(root);
    if listing.is_truncated {
        let directory = root.display();
        tracing::warn!(%directory, "too many files; only those in use count towards the model's name");
        return None;
    }
    let mut files = readable(root, listing, Role::Optional);
    for path in in_use {
        files.iter_mut().find(|file| file.source == *path)?.role = Role::InUse;
    }
    Some(files)
}

fn loras(root: &Path) -> Vec<Entry> {
    let listing = Listing::of_loras(root);
    if listing.is_truncated {
        let (found, limit) = (listing.files.len(), LORA_FILES_MAX);
        tracing::warn!(found, limit, "the LoRA library is too large; the rest is ignored");
    }
    let bytes: u64 = listing.files.iter().map(|(_, stamp)| stamp.bytes).sum();
    readable(
        root,
        listing,
        if bytes > HASHED_BYTES_MAX { Role::SampledLora } else { Role::Optional },
    )
}

/// Keeps the files that can be opened, and warns of everything else.
fn readable(root: &Path, listing: Listing, role: Role) -> Vec<Entry> {
    let (mut files, mut skipped) = (Vec::new(), listing.skipped);
    for (path, stamp) in listing.files {
        let source = root.join(&path);
        match File::open(&source) {
            Ok(_) => files.push(Entry { source, path, stamp, role }),
            Err(error) => skipped.push((path, error.to_string())),
        }
    }
    for (path, reason) in skipped.iter().take(WARNINGS_MAX) {
        tracing::warn!(file = %root.join(path).display(), reason, "file skipped");
    }
    if skipped.len() > WARNINGS_MAX {
        tracing::warn!(count = skipped.len() - WARNINGS_MAX, "more files skipped");
    }
    files
}
