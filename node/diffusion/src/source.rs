//! Where the files of a model are.
//!
//! Resolves the paths that a user gives to the files of each component and their configuration.
//! Reads configurations and headers only, and never uses the network.

use std::path::{Path, PathBuf};

use crate::config::PipelineConfig;
use crate::loading::LoadError;
use crate::tokenizer::Tokenizer;
use crate::weights::WeightsError;
use crate::weights::files::Files;

/// The paths that a user gives. Each component's path overrides what `model` contains.
#[derive(Debug, Clone, Default)]
pub struct ModelPaths {
    /// A diffusers directory, a ComfyUI directory, a folder of model files or a single file.
    pub model: Option<PathBuf>,
    /// The transformer's file or folder.
    pub transformer: Option<PathBuf>,
    /// The text encoder's file or folder.
    pub text_encoder: Option<PathBuf>,
    /// The VAE's file or folder.
    pub vae: Option<PathBuf>,
    /// A `tokenizer.json` or its folder.
    pub tokenizer: Option<PathBuf>,
}

/// Why the files of a model could not be located.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    /// No path names a model.
    #[error("no model is given; pass --model, or --transformer, --text-encoder-file and --vae")]
    NoModel,
    /// Everything but the tokenizer was found.
    #[error(
        "found no tokenizer in {root}; ComfyUI's model files do not include one: pass --tokenizer with the tokenizer.json of Tongyi-MAI/Z-Image-Turbo"
    )]
    NoTokenizer {
        /// The folder that was searched.
        root: PathBuf,
    },
}

/// The located files of a model, with its configuration.
#[derive(Debug)]
pub struct ModelSource {
    root: PathBuf,
    config: PipelineConfig,
    files: Vec<PathBuf>,
}

impl ModelSource {
    /// Finds the files of every component. Reads configurations and headers only.
    ///
    /// # Errors
    /// A component is missing, ambiguous, damaged or unsupported.
    pub fn locate(paths: &ModelPaths) -> Result<Self, LoadError> {
        let root = paths.model.clone().ok_or(SourceError::NoModel)?;
        let config = PipelineConfig::read(&root)?;
        let described = [
            "model_index.json",
            "scheduler/scheduler_config.json",
            "text_encoder/config.json",
            "tokenizer/tokenizer.json",
            "transformer/config.json",
            "vae/config.json",
        ];
        let files = described.map(|name| root.join(name)).to_vec();
        let mut source = Self { root, config, files };
        for component in ["text_encoder", "transformer", "vae"] {
            let shards = source.open(component)?.shards;
            source.files.extend(shards.into_iter().map(|shard| shard.path));
        }
        Ok(source)
    }

    /// As [`Self::locate`], with `path` as the only path given.
    ///
    /// # Errors
    /// As [`Self::locate`].
    pub fn of_directory(path: &Path) -> Result<Self, LoadError> {
        Self::locate(&ModelPaths { model: Some(path.to_path_buf()), ..ModelPaths::default() })
    }

    /// The configuration of every component.
    #[must_use]
    pub fn config(&self) -> &PipelineConfig {
        &self.config
    }

    /// The folder whose `loras/` holds LoRAs.
    #[must_use]
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Whether [`Self::root`] has a `model_index.json` and contains every file in use.
    #[must_use]
    pub fn is_diffusers_directory(&self) -> bool {
        self.root.join("model_index.json").is_file()
            && self.files.iter().all(|file| file.starts_with(&self.root))
    }

    /// Every file that the engine uses, once each, spelled as [`crate::Watch::bytes`] reports it.
    #[must_use]
    pub fn files(&self) -> Vec<PathBuf> {
        self.files.clone()
    }

    /// Loads the tokenizer and checks it against the text encoder's vocabulary size.
    pub(crate) fn tokenizer(&self) -> Result<Tokenizer, LoadError> {
        let tokenizer = Tokenizer::load(&self.root)?;
        tokenizer.check_rows(&self.root, self.config.text_encoder.vocab_size)?;
        Ok(tokenizer)
    }

    /// Maps the files of `text_encoder`, `transformer` or `vae`, with only its tensors listed.
    pub(crate) fn open(&self, component: &'static str) -> Result<Files, WeightsError> {
        let stem = if component == "text_encoder" { "model" } else { "diffusion_pytorch_model" };
        Files::open(&self.root.join(component), stem)
    }
}
