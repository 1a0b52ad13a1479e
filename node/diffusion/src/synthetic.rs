//! Checkpoints of the real layout with random values.
//!
//! Owns the writing of a model directory as it is published — files, names, types, shapes, shards,
//! index files — at any size, so that loading, memory and speed can be tried where the real weights
//! are not. A picture of such a model shows nothing.
//!
//! The configurations are the published ones, byte for byte: their MD5 is that of the manifest in
//! the model's repository. Shards are cut where the reference cuts them. Only the values, and the
//! tokenizer's merges, are not the real ones: the tokenizer has the real number of tokens with
//! their special ones at the real ids, and knows bytes alone.
//!
//! Values are a function of seed, tensor name and place, so they do not depend on type or shards;
//! they are made and written piece by piece.

mod comfyui;
mod controlnet;
mod file;
mod gguf;
mod lora;
mod names;
mod outliers;
mod settings;
mod shards;
mod tokenizer;
mod values;

use std::fs;
use std::path::{Path, PathBuf};

pub use self::comfyui::{Quantization, write_comfyui, write_comfyui_with};
pub use self::controlnet::{ControlLayout, write_controlnet};
use self::file::{FilePlan, TensorPlan};
pub use self::lora::write_lora;
use self::settings::configs;
pub use self::settings::{Scale, Setting};
pub use self::shards::{ShardPlan, components};
use self::values::Choice;
use crate::config::{ConfigError, PipelineConfig, published};
use crate::layout::Layout;
use crate::weights::Precision;

/// Why no checkpoint was written.
#[derive(Debug, thiserror::Error)]
pub enum SyntheticError {
    /// A file cannot be written.
    #[error("cannot write {path}: {source}; name a directory with enough space")]
    Write {
        /// The file.
        path: PathBuf,
        /// What the system said.
        source: std::io::Error,
    },
    /// There is something already.
    #[error("{0} is not empty; name a new directory")]
    NotEmpty(PathBuf),
    /// A setting names no key of a configuration.
    #[error("{0} is no setting; expected component.key=value, as transformer.n_layers=4")]
    Setting(String),
    /// The configuration is none that can be run.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The vocabulary has no place for the bytes and the special tokens.
    #[error("vocab_size is {got}, expected {least} or more")]
    Vocabulary {
        /// What was asked for.
        got: usize,
        /// 256 bytes and the special tokens.
        least: usize,
    },
}

/// What to write.
#[derive(Debug, Clone)]
pub struct Recipe {
    /// What differs from the published configurations, later ones outranking earlier ones.
    pub settings: Vec<Setting>,
    /// How the transformer is stored: Turbo's is F32, the base model's BF16.
    pub transformer: Precision,
    /// Chooses the values.
    pub seed: u64,
}

/// How large the channels of a checkpoint's activations are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Channels {
    /// All are near 1.
    Even,
    /// A few inputs of each linear layer are 100 to 1,000 times larger than the rest, and those of
    /// the transformer's `w2` reach 340,000, as in the trained model.
    WithOutliers,
}

/// What was written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Written {
    /// Parameters of all components.
    pub parameters: u64,
    /// Bytes of all weights.
    pub bytes: u64,
}

/// Writes a checkpoint into a directory that is empty or not there; tells bytes written of all.
///
/// # Errors
/// The directory holds something, a setting fits no configuration, or the disk is full.
pub fn write(
    directory: &Path,
    recipe: &Recipe,
    progress: &mut dyn FnMut(u64, u64),
) -> Result<Written, SyntheticError> {
    write_with(directory, recipe, Channels::Even, progress)
}

/// As [`write`], with a choice of the channels' sizes.
///
/// # Errors
/// As [`write`].
pub fn write_with(
    directory: &Path,
    recipe: &Recipe,
    channels: Channels,
    progress: &mut dyn FnMut(u64, u64),
) -> Result<Written, SyntheticError> {
    check_empty(directory)?;
    let config = write_configs(directory, &recipe.settings)?;
    let vocabulary = tokenizer::vocabulary(config.text_encoder.vocab_size)?;
    tokenizer::write_folder(&directory.join("tokenizer"), &vocabulary)?;
    let mut files = Vec::new();
    for (folder, stem, precision, shards) in components(&Layout::of(&config), recipe.transformer) {
        let folder = directory.join(folder);
        if shards.len() > 1 {
            put(&folder.join(format!("{stem}.safetensors.index.json")), &shards::index(&shards))?;
        }
        for shard in shards {
            let tensors = shard.tensors.iter().map(|wanted| TensorPlan::plain(wanted, precision));
            files.push(FilePlan::safetensors(folder.join(&shard.file), tensors.collect(), None));
        }
    }
    file::write_all(&files, Choice { seed: recipe.seed, channels }, progress)
}

/// Writes the published configurations alone, with these changes, and reads them.
///
/// # Errors
/// A setting fits no configuration, or the disk is full.
pub fn write_configs(
    directory: &Path,
    settings: &[Setting],
) -> Result<PipelineConfig, SyntheticError> {
    for (file, text) in configs(settings)? {
        put(&directory.join(file), text.as_bytes())?;
    }
    let config = PipelineConfig::read(directory);
    if config.is_err() {
        // Nothing is left that could be taken for a model.
        let _ = fs::remove_file(directory.join("model_index.json"));
    }
    Ok(config?)
}

/// Returns the configuration of the published Z-Image-Turbo.
#[must_use]
pub fn published_config() -> PipelineConfig {
    const VALID: &str = "the published configurations are valid";
    PipelineConfig {
        transformer: serde_json::from_str(published::TRANSFORMER).expect(VALID),
        text_encoder: serde_json::from_str(published::TEXT_ENCODER).expect(VALID),
        autoencoder: serde_json::from_str(published::VAE).expect(VALID),
        scheduler: serde_json::from_str(published::SCHEDULER).expect(VALID),
    }
}

fn check_empty(directory: &Path) -> Result<(), SyntheticError> {
    if fs::read_dir(directory).is_ok_and(|mut entries| entries.next().is_some()) {
        return Err(SyntheticError::NotEmpty(directory.to_path_buf()));
    }
    Ok(())
}

fn put(path: &Path, bytes: &[u8]) -> Result<(), SyntheticError> {
    let write = || {
        fs::create_dir_all(path.parent().expect("a file lies in a folder"))?;
        fs::write(path, bytes)
    };
    write().map_err(|source| SyntheticError::Write { path: path.to_path_buf(), source })
}
