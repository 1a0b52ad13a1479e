//! The paths of a model's files in a self-contained copy.
//!
//! Model ids are hashes of these paths, so changing one changes the id of every such model.

use std::path::{Path, PathBuf};

use super::component::{Component, TEXT_ENCODER, TRANSFORMER, VAE};
use super::configs::Described;
use super::tokenizer::TokenizerSource;
use super::{ModelPaths, Variant, schedule};
use crate::weights::files::FileSet;

const TOKENIZER: &str = "tokenizer";
const TOKENIZER_GGUF: &str = "tokenizer/tokenizer.gguf";

/// A path in the copy, and the original file.
type Entry = (String, PathBuf);

impl ModelPaths {
    /// The paths that load a directory laid out by [`super::ModelSource::portable_files`].
    #[must_use]
    pub fn of_copy(directory: &Path) -> Self {
        if directory.join("model_index.json").symlink_metadata().is_ok() {
            return Self { model: Some(directory.into()), ..Self::default() };
        }
        let gguf = directory.join(TOKENIZER_GGUF);
        Self {
            model: None,
            transformer: Some(directory.join(TRANSFORMER.name)),
            text_encoder: Some(directory.join(TEXT_ENCODER.name)),
            vae: Some(directory.join(VAE.name)),
            tokenizer: Some(if gguf.exists() { gguf } else { directory.join(TOKENIZER) }),
        }
    }
}

/// The paths of a diffusers directory's own files.
pub(super) fn relative(root: &Path, files: Vec<PathBuf>) -> Vec<Entry> {
    let path = |file: &Path| file.strip_prefix(root).unwrap_or(file).to_string_lossy().into_owned();
    files.into_iter().map(|file| (path(&file), file)).collect()
}

/// The paths of any other layout: one folder for each component.
pub(super) fn by_component<T, E, V>(
    (transformer, encoder, vae): (&Described<T>, &Described<E>, &Described<V>),
    (variant, schedule_file): (Variant, &Path),
    tokenizer: &TokenizerSource,
) -> Vec<Entry> {
    // Without a configuration of the schedule, the file's name selects it.
    let mut entries = component(&TRANSFORMER, &variant.to_string(), transformer);
    if schedule_file != transformer.selection.set.path {
        entries.push((format!("{}/{}", TRANSFORMER.name, schedule::FILE), schedule_file.into()));
    }
    entries.extend(component(&TEXT_ENCODER, "model", encoder));
    entries.extend(component(&VAE, "model", vae));
    entries.extend(tokenizer.files().into_iter().map(|file| match tokenizer {
        TokenizerSource::Json(_) => (format!("{TOKENIZER}/tokenizer.json"), file),
        TokenizerSource::Gguf(_) => (TOKENIZER_GGUF.to_owned(), file),
        TokenizerSource::Vocabulary(_) => with_own_name(TOKENIZER, file),
    }));
    entries
}

fn component<T>(component: &Component, stem: &str, described: &Described<T>) -> Vec<Entry> {
    let (folder, FileSet { path, shards, .. }) = (component.name, &described.selection.set);
    let is_index = !shards.contains(path);
    let extension = match described.files.shards.first() {
        _ if is_index => "safetensors.index.json",
        Some(file) if file.bytes().starts_with(b"GGUF") => "gguf",
        _ => "safetensors",
    };
    let mut entries = vec![(format!("{folder}/{stem}.{extension}"), path.clone())];
    if is_index {
        // The index refers to them by name.
        entries.extend(shards.iter().map(|shard| with_own_name(folder, shard.clone())));
    }
    if described.origin != *path {
        entries.push((format!("{folder}/config.json"), described.origin.clone()));
    }
    entries
}

fn with_own_name(folder: &str, file: PathBuf) -> Entry {
    (format!("{folder}/{}", file.file_name().unwrap_or_default().display()), file)
}
