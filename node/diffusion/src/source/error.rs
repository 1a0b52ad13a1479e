//! Why a model's files could not be located, and the real cause of common read errors.

use std::io::Read as _;
use std::path::{Path, PathBuf};

use crate::config::ConfigError;
use crate::loading::LoadError;
use crate::tokenizer::TokenizerError;
use crate::weights::WeightsError;

/// Why the files of a model could not be located.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    /// No path names a model.
    #[error("no model is given; pass --model, or --transformer, --text-encoder-file and --vae")]
    NoModel,
    /// A path that the user gave cannot be read.
    #[error("cannot read {path}: {source}; check the path given to {flag}")]
    Read {
        /// The path.
        path: PathBuf,
        /// The flag that gave it.
        flag: &'static str,
        /// The system's error.
        source: std::io::Error,
    },
    /// No file in a folder contains the component.
    #[error(
        "found no {component} for Z-Image in {folder}{}; pass {flag} with its file, or --model with ComfyUI's models folder, an all-in-one file or a diffusers directory, which has model_index.json and the folders scheduler, text_encoder, tokenizer, transformer and vae",
        skipped(.unreadable)
    )]
    NotFound {
        /// The component.
        component: &'static str,
        /// The folder that was searched.
        folder: PathBuf,
        /// The flag that names the component's file.
        flag: &'static str,
        /// The errors of files that could not be read.
        unreadable: Vec<String>,
    },
    /// Several files could be the component.
    #[error("found more than one {component}: {}; choose one with {flag}", list(.candidates))]
    Ambiguous {
        /// The component.
        component: &'static str,
        /// The files.
        candidates: Vec<PathBuf>,
        /// The flag that chooses.
        flag: &'static str,
    },
    /// A file that the user named contains something else.
    #[error(
        "{path} contains no {component} for Z-Image; pass {flag} with a file such as {example}"
    )]
    WrongComponent {
        /// The file.
        path: PathBuf,
        /// The component.
        component: &'static str,
        /// The flag that names the component's file.
        flag: &'static str,
        /// The name of the usual file.
        example: &'static str,
    },
    /// The shapes are not the published ones, and no configuration matches them.
    #[error(
        "cannot infer the configuration of {path}: its tensors imply {shapes}, unlike Z-Image's published {component}, and ComfyUI-style single files and all-in-one files do not store the other settings; put the model's own config.json beside the file, or use its diffusers directory"
    )]
    NoConfig {
        /// The file.
        path: PathBuf,
        /// The component.
        component: &'static str,
        /// The settings that the shapes determine.
        shapes: String,
    },
    /// A header field asks for something that is not implemented, or contradicts the configuration.
    #[error("{path}: {key} is {got}, expected {expected}; {advice}")]
    Metadata {
        /// The file.
        path: PathBuf,
        /// The field.
        key: String,
        /// Its value.
        got: String,
        /// What would be accepted.
        expected: String,
        /// The remedy.
        advice: &'static str,
    },
    /// Everything but the tokenizer was found.
    #[error(
        "found no tokenizer in {root}; ComfyUI's model files do not include one: pass --tokenizer with the tokenizer.json of Tongyi-MAI/Z-Image-Turbo"
    )]
    NoTokenizer {
        /// The folder that was searched.
        root: PathBuf,
    },
    /// A repository was cloned without its large files.
    #[error(
        "{path} is a git-lfs pointer, not the file itself; run `git lfs install && git lfs pull` in the repository"
    )]
    LfsPointer {
        /// The file.
        path: PathBuf,
    },
    /// A symbolic link's target does not exist.
    #[error("{path} is a link to {target}, which does not exist; restore or download that file")]
    DeadLink {
        /// The link.
        path: PathBuf,
        /// Its target.
        target: PathBuf,
    },
}

/// How many unreadable files a message lists.
const UNREADABLE_SHOWN_MAX: usize = 5;

fn skipped(errors: &[String]) -> String {
    errors.iter().take(UNREADABLE_SHOWN_MAX).map(|error| format!(" (skipped: {error})")).collect()
}

fn list(paths: &[PathBuf]) -> String {
    paths.iter().map(|path| path.display().to_string()).collect::<Vec<_>>().join(", ")
}

/// Replaces a read or parse error by its cause if the file is a git-lfs pointer or a dead link.
pub(super) fn explain(error: LoadError) -> LoadError {
    let path = match &error {
        LoadError::Config(ConfigError::Read { path, .. } | ConfigError::Parse { path, .. })
        | LoadError::Source(SourceError::Read { path, .. })
        | LoadError::Tokenizer(
            TokenizerError::Read { path, .. } | TokenizerError::Parse { path, .. },
        )
        | LoadError::Weights(
            WeightsError::Read { path, .. }
            | WeightsError::Index { path, .. }
            | WeightsError::Header { path, .. }
            | WeightsError::Length { path, .. },
        ) => path.clone(),
        _ => return error,
    };
    match path.read_link() {
        Ok(target) if matches!(path.try_exists(), Ok(false)) => {
            SourceError::DeadLink { path, target }.into()
        }
        _ if is_lfs_pointer(&path) => SourceError::LfsPointer { path }.into(),
        _ => error,
    }
}

/// Source: git-lfs `docs/spec.md`.
pub(super) fn is_lfs_pointer(path: &Path) -> bool {
    const START: &[u8] = b"version https://git-lfs";
    let mut start = [0; START.len()];
    let read = std::fs::File::open(path).and_then(|mut file| file.read_exact(&mut start));
    read.is_ok() && start == START
}
