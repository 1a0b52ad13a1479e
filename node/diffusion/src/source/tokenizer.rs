//! Where a model's tokenizer is stored.

use std::path::{Path, PathBuf};

use super::SourceError;
use super::error::is_lfs_pointer;
use super::layout::{Layout, existing, folder_of};
use crate::loading::LoadError;
use crate::tokenizer::{Tokenizer, TokenizerError, Vocabulary};
use crate::weights::files::{FileSet, Files};

/// The tokenizer that ComfyUI uses for Z-Image, relative to its installation.
///
/// Source: ComfyUI `comfy/text_encoders/z_image.py`.
pub(crate) const COMFYUI_TOKENIZER: &str = "comfy/text_encoders/qwen25_tokenizer";

/// The form and place of a tokenizer.
#[derive(Debug)]
pub(super) enum TokenizerSource {
    /// A `tokenizer.json`.
    Json(PathBuf),
    /// A folder with the files of [`Vocabulary::FILES`].
    Vocabulary(PathBuf),
    /// The metadata of a GGUF file.
    Gguf(FileSet),
}

impl TokenizerSource {
    /// The tokenizer that the user names: a `tokenizer.json`, a GGUF file or a folder.
    pub(super) fn named(path: &Path) -> Result<Self, LoadError> {
        if existing(path, "--tokenizer")?.is_dir() {
            let found = Self::in_folder(path).or_else(|| Self::in_folder(&path.join("tokenizer")));
            return found.map_or_else(|| Self::json(path.join("tokenizer.json")), Ok);
        }
        if path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("gguf")) {
            return Ok(Self::Gguf(FileSet::named(path)?));
        }
        Self::json(path.into())
    }

    /// Searches the diffusers directory, or else beside the weights, in the text encoder's
    /// metadata, and in ComfyUI's installation.
    pub(super) fn find(
        layout: &Layout,
        encoder: &FileSet,
        encoder_files: &Files,
        transformer: &FileSet,
    ) -> Result<Self, LoadError> {
        if layout.is_diffusers {
            return Self::json(layout.root.join("tokenizer/tokenizer.json"));
        }
        let beside = folder_of(&encoder.path);
        let folders = [beside, folder_of(&transformer.path), &layout.root];
        let mut folders: Vec<PathBuf> =
            folders.into_iter().flat_map(|f| [f.to_path_buf(), f.join("tokenizer")]).collect();
        folders.push(folder_of(beside).join("tokenizer"));
        let mut nearby = folders.iter().filter_map(|folder| Self::in_folder(folder));
        let in_metadata = || Vocabulary::is_in(encoder_files).then(|| Self::Gguf(encoder.clone()));
        let in_comfyui = || Self::in_folder(&folder_of(&layout.root).join(COMFYUI_TOKENIZER));
        let found = nearby.find(Self::may_be_qwen).or_else(in_metadata).or_else(in_comfyui);
        found.ok_or_else(|| SourceError::NoTokenizer { root: layout.root.clone() }.into())
    }

    fn json(path: PathBuf) -> Result<Self, LoadError> {
        match path.metadata() {
            Ok(_) if is_lfs_pointer(&path) => Err(SourceError::LfsPointer { path }.into()),
            Ok(_) => Ok(Self::Json(path)),
            Err(source) => Err(TokenizerError::Read { path, source }.into()),
        }
    }

    fn in_folder(folder: &Path) -> Option<Self> {
        let json = folder.join("tokenizer.json");
        if json.is_file() {
            return Some(Self::Json(json));
        }
        let is_complete = Vocabulary::FILES.iter().all(|name| folder.join(name).is_file());
        is_complete.then(|| Self::Vocabulary(folder.into()))
    }

    /// Shared folders also contain other models' tokenizers, which lack the chat template's tokens.
    fn may_be_qwen(&self) -> bool {
        self.files().iter().any(|path| {
            is_lfs_pointer(path)
                || std::fs::read_to_string(path).is_ok_and(|text| text.contains("<|im_start|>"))
        })
    }

    pub(super) fn files(&self) -> Vec<PathBuf> {
        match self {
            Self::Json(path) => vec![path.clone()],
            Self::Vocabulary(folder) => Vocabulary::FILES.map(|name| folder.join(name)).to_vec(),
            Self::Gguf(set) => set.shards.clone(),
        }
    }

    /// Loads the tokenizer and checks it against an embedding with `rows` rows.
    pub(super) fn load(&self, rows: usize) -> Result<Tokenizer, LoadError> {
        let (tokenizer, path) = match self {
            Self::Json(path) => (Tokenizer::read(path)?, path),
            Self::Vocabulary(folder) => (Vocabulary::read(folder)?.build(folder)?, folder),
            Self::Gguf(set) => {
                let vocabulary = Vocabulary::of_gguf(&Files::of(set)?, &set.path)?;
                (vocabulary.build(&set.path)?, &set.path)
            }
        };
        tokenizer.check_embedding(path, rows)?;
        Ok(tokenizer)
    }
}
