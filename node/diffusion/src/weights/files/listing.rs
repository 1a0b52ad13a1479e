//! The weight files in a folder, grouped by shard index. Reads no headers.

use std::collections::{BTreeSet, HashMap};
use std::path::{Path, PathBuf};

use crate::weights::{WeightsError, json};

const EXTENSIONS: [&str; 3] = ["safetensors", "sft", "gguf"];

/// One file of weights, or the shards that an index lists.
#[derive(Debug, Clone)]
pub(crate) struct FileSet {
    /// The file, or the index.
    pub(crate) path: PathBuf,
    /// The files of weights, sorted.
    pub(crate) shards: Vec<PathBuf>,
    /// The shard of each tensor, according to the index.
    pub(super) shard_of: HashMap<String, PathBuf>,
}

impl FileSet {
    /// The set that a path names: a single file, an index, or any shard of an index.
    pub(crate) fn named(path: &Path) -> Result<Self, WeightsError> {
        if is_index(path) {
            return Self::indexed(path);
        }
        let single = Self::single(path);
        let Some(folder) = path.parent().filter(|_| single.is_numbered_shard()) else {
            return Ok(single);
        };
        let mut sets = Listing::read(folder)?.sets.into_iter();
        Ok(sets.find(|set| set.shards.iter().any(|shard| shard == path)).unwrap_or(single))
    }

    /// The set of one file, whatever its name.
    pub(crate) fn single(path: &Path) -> Self {
        Self { path: path.into(), shards: vec![path.into()], shard_of: HashMap::new() }
    }

    fn indexed(path: &Path) -> Result<Self, WeightsError> {
        #[derive(serde::Deserialize)]
        struct Index {
            weight_map: HashMap<String, String>,
        }
        let broken = |reason| WeightsError::Index { path: path.into(), reason };
        let text = std::fs::read(path)
            .map_err(|source| WeightsError::Read { path: path.into(), source })?;
        json::check(&text).map_err(|size| json::too_large(path, format!("it has {size}")))?;
        let index: Index = serde_json::from_slice(&text).map_err(|e| broken(e.to_string()))?;
        let mut shard_of = HashMap::new();
        for (tensor, file) in index.weight_map {
            // An index is untrusted input: it may only name files in its own folder.
            if file.contains(['/', '\\']) || file == ".." {
                return Err(broken(format!(
                    "the shard of {tensor} is called {file:?}, expected a plain file name"
                )));
            }
            shard_of.insert(tensor, path.with_file_name(file));
        }
        let shards: BTreeSet<PathBuf> = shard_of.values().cloned().collect();
        Ok(Self { path: path.into(), shards: shards.into_iter().collect(), shard_of })
    }

    /// The name of the file or index.
    pub(crate) fn name(&self) -> String {
        file_name(&self.path)
    }

    /// Whether this is one file named like `model-00001-of-00003.safetensors`, without its index.
    pub(crate) fn is_numbered_shard(&self) -> bool {
        self.name().contains("-of-0")
    }

    /// False for a dead link, and for an index that has none of its shards.
    fn exists(&self) -> bool {
        self.shards.iter().any(|shard| shard.exists())
    }
}

/// The contents of one folder, in the order of their names and without hidden files.
#[derive(Debug, Default)]
pub(crate) struct Listing {
    pub(crate) sets: Vec<FileSet>,
    pub(crate) folders: Vec<PathBuf>,
    /// Indexes that cannot be read.
    pub(crate) broken: Vec<(PathBuf, WeightsError)>,
}

impl Listing {
    pub(crate) fn read(folder: &Path) -> Result<Self, WeightsError> {
        let entries = std::fs::read_dir(folder)
            .and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
        let mut paths: Vec<PathBuf> =
            entries.map_err(|source| WeightsError::Read { path: folder.into(), source })?;
        paths.retain(|path| !file_name(path).starts_with('.'));
        paths.sort();
        let mut listing = Self::default();
        for path in paths.iter().filter(|path| is_index(path)) {
            match FileSet::indexed(path) {
                Ok(set) => listing.sets.push(set),
                Err(error) => listing.broken.push((path.clone(), error)),
            }
        }
        let indexed: BTreeSet<PathBuf> =
            listing.sets.iter().flat_map(|set| set.shards.clone()).collect();
        for path in paths {
            if path.is_dir() {
                listing.folders.push(path);
            } else if is_weights(&path) && !indexed.contains(&path) {
                listing.sets.push(FileSet::single(&path));
            }
        }
        Ok(listing)
    }
}

/// The weights in a component's folder, and the other sets in that folder.
///
/// Takes `<stem>.safetensors.index.json`, else `<stem>.safetensors`, else the only set.
pub(crate) fn choose(folder: &Path, stem: &str) -> Result<(FileSet, Vec<FileSet>), WeightsError> {
    let Listing { sets, broken, .. } = Listing::read(folder)?;
    let index = format!("{stem}.safetensors.index.json");
    if let Some((_, error)) = broken.into_iter().find(|(path, _)| path.ends_with(&index)) {
        return Err(error);
    }
    let (mut present, mut absent): (Vec<_>, Vec<_>) = sets.into_iter().partition(FileSet::exists);
    if present.is_empty() && !absent.is_empty() {
        // Opening it reports the missing file.
        return Ok((absent.remove(0), Vec::new()));
    }
    for set in absent {
        tracing::warn!(path = %set.path.display(), "ignoring a dead link or an index without shards");
    }
    let named = |name: &str| present.iter().position(|set| set.name() == name);
    let standard = named(&index).or_else(|| named(&format!("{stem}.safetensors")));
    match standard.or((present.len() == 1).then_some(0)) {
        Some(at) => Ok((present.remove(at), present)),
        None => Err(WeightsError::NoIndex { folder: folder.into(), index, found: present.len() }),
    }
}

fn file_name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

fn is_weights(path: &Path) -> bool {
    path.extension().is_some_and(|got| EXTENSIONS.iter().any(|e| got.eq_ignore_ascii_case(e)))
}

/// diffusers puts a variant's name, such as `bf16`, before or after `.index`.
fn is_index(path: &Path) -> bool {
    let name = file_name(path);
    name.contains(".safetensors.") && name.contains(".index.") && name.ends_with(".json")
}
