//! What a model version consists of, and its id.

use super::variant::{self, VariantOrigin};
use crate::job::Digest;
use crate::limits::{MANIFEST_FILES_MAX, MANIFEST_PATH_BYTES_MAX};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The hash of a version's manifest.
pub type VersionId = Digest;

/// Hexadecimal digits of a version's id that its label shows.
pub const LABEL_DIGITS: usize = 12;
const FAMILY_BYTES_MAX: usize = 64;

/// A file's content, named by its BLAKE3 digest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Blob {
    /// The digest.
    pub digest: Digest,
    /// The length.
    pub bytes: u64,
}

/// The files of a LoRA.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct LoraFiles {
    /// The safetensors file.
    pub weights: Blob,
    /// PEFT's `adapter_config.json`.
    pub config: Option<Blob>,
}

impl LoraFiles {
    /// Lists its one or two files.
    pub fn blobs(&self) -> impl Iterator<Item = Blob> + use<> {
        std::iter::once(self.weights).chain(self.config)
    }
}

/// The files that an engine uses, by their paths in a version's directory. Always valid; a clone
/// costs O(1).
///
/// Two manifests are equal if their family and files are, whatever the origins of their variant.
#[derive(Clone, Debug, Eq)]
pub struct Manifest {
    id: VersionId,
    label: Arc<str>,
    files: Arc<BTreeMap<String, Blob>>,
    variant_origin: Option<VariantOrigin>,
}

impl PartialEq for Manifest {
    fn eq(&self, other: &Manifest) -> bool {
        self.id == other.id
    }
}

/// Why files are not a manifest.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ManifestError {
    /// None, or too many.
    #[error("a model has 1 to {MANIFEST_FILES_MAX} files, got {0}")]
    Count(usize),
    /// Absolute, outside the model, or too long.
    #[error(
        "the path {0:?} is not inside the model; expected a relative path of at most \
         {MANIFEST_PATH_BYTES_MAX} bytes, without `.` or `..`"
    )]
    Path(String),
    /// Listed twice, or both as a file and as a folder.
    #[error("the path {0:?} is listed twice")]
    Duplicate(String),
    /// Not a short lowercase word.
    #[error("expected a model family such as z-image-turbo")]
    Family,
}

impl Manifest {
    /// Creates the manifest of a model of a family, such as `z-image-turbo`.
    ///
    /// # Errors
    /// As the variants of [`ManifestError`] say.
    pub fn new(
        family: &str,
        files: impl IntoIterator<Item = (String, Blob)>,
    ) -> Result<Manifest, ManifestError> {
        let is_plain = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
        if !(1..=FAMILY_BYTES_MAX).contains(&family.len()) || !family.bytes().all(is_plain) {
            return Err(ManifestError::Family);
        }
        let mut by_path = BTreeMap::new();
        for (path, blob) in files {
            check_path(&path)?;
            if by_path.insert(path.clone(), blob).is_some() {
                return Err(ManifestError::Duplicate(path));
            }
        }
        if !(1..=MANIFEST_FILES_MAX).contains(&by_path.len()) {
            return Err(ManifestError::Count(by_path.len()));
        }
        let mut folders =
            by_path.keys().flat_map(|path| path.match_indices('/').map(|(at, _)| &path[..at]));
        if let Some(folder) = folders.find(|folder| by_path.contains_key(*folder)) {
            return Err(ManifestError::Duplicate(folder.to_owned()));
        }
        // Ids are stored, so this encoding never changes. No path contains a zero byte.
        let mut hasher = blake3::Hasher::new_derive_key("atelier model manifest 1");
        hasher.update(family.as_bytes()).update(&[0]);
        for (path, Blob { digest, bytes }) in &by_path {
            hasher.update(path.as_bytes()).update(&[0]);
            hasher.update(&bytes.to_le_bytes()).update(&digest.0);
        }
        let id = Digest(hasher.finalize().into());
        let label = format!("{family}@{id:.LABEL_DIGITS$}").into();
        Ok(Manifest { id, label, files: Arc::new(by_path), variant_origin: None })
    }

    /// Sets what decided the variant. A command with an origin needs feature level 27.
    #[must_use]
    pub fn with_variant_origin(self, variant_origin: Option<VariantOrigin>) -> Manifest {
        Manifest { variant_origin, ..self }
    }

    /// Returns `turbo` or `base`; `None` for another family.
    pub fn variant(&self) -> Option<&'static str> {
        variant::of_family(self.family())
    }

    /// Returns what decided the variant; `None` if that was not recorded.
    pub fn variant_origin(&self) -> Option<VariantOrigin> {
        self.variant_origin
    }

    /// Returns the variant if it is only a guess, which users must be warned of.
    pub fn guessed_variant(&self) -> Option<&'static str> {
        self.variant().filter(|_| self.variant_origin == Some(VariantOrigin::Guess))
    }

    /// Returns the version's id.
    pub fn id(&self) -> VersionId {
        self.id
    }

    /// Returns `FAMILY@DIGITS`, which engines report as their model and jobs record.
    pub fn label(&self) -> &Arc<str> {
        &self.label
    }

    /// Returns the model's family.
    pub fn family(&self) -> &str {
        &self.label[..self.label.len() - LABEL_DIGITS - 1]
    }

    /// Returns the files by path.
    pub fn files(&self) -> &BTreeMap<String, Blob> {
        &self.files
    }

    /// Returns the distinct contents.
    pub fn blobs(&self) -> BTreeSet<Blob> {
        self.files.values().copied().collect()
    }

    /// Returns the size of the distinct contents.
    pub fn bytes(&self) -> u64 {
        self.blobs().iter().fold(0, |sum, blob| sum.saturating_add(blob.bytes))
    }

    /// Lists the paths that only one manifest has, or that have different contents.
    pub fn differences<'a>(&'a self, other: &'a Manifest) -> Vec<&'a str> {
        let paths: BTreeSet<&String> = self.files.keys().chain(other.files.keys()).collect();
        let differs = |path: &&String| self.files.get(*path) != other.files.get(*path);
        paths.into_iter().filter(differs).map(String::as_str).collect()
    }
}

fn check_path(path: &str) -> Result<(), ManifestError> {
    let is_name = |part: &str| !matches!(part, "" | "." | "..");
    let is_inside = path.split('/').all(is_name)
        && path.len() <= MANIFEST_PATH_BYTES_MAX
        && !path.contains(|c: char| c == '\\' || c.is_control());
    let shown = &path[..path.floor_char_boundary(MANIFEST_PATH_BYTES_MAX)];
    if is_inside { Ok(()) } else { Err(ManifestError::Path(shown.to_owned())) }
}
