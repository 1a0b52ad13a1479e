//! The three components that have weights: what each is called, and where it is usually stored.

use super::SourceError;
use crate::config::published;
use crate::weights::files::FileSet;

/// The names of one component.
#[derive(Debug)]
pub(super) struct Component {
    /// Its folder in a diffusers directory.
    pub(super) name: &'static str,
    /// Its name in messages.
    pub(super) label: &'static str,
    /// The flag that names its file.
    pub(super) flag: &'static str,
    /// Its file name in a diffusers directory, without extension.
    pub(super) stem: &'static str,
    /// Its file name in ComfyUI.
    pub(super) example: &'static str,
    /// The subfolders that are searched for it, in two rounds: those of ComfyUI and diffusers, then
    /// those of Forge and SwarmUI. A tree that several programs share may have a copy in each.
    pub(super) folders: [&'static [&'static str]; 2],
    /// Its published `config.json`.
    pub(super) published: &'static str,
}

pub(super) const TRANSFORMER: Component = Component {
    name: "transformer",
    label: "transformer",
    flag: "--transformer",
    stem: "diffusion_pytorch_model",
    example: "z_image_turbo_bf16.safetensors",
    folders: [&["diffusion_models", "unet", "checkpoints", "transformer"], &["Stable-diffusion"]],
    published: published::TRANSFORMER,
};

pub(super) const TEXT_ENCODER: Component = Component {
    name: "text_encoder",
    label: "text encoder",
    flag: "--text-encoder-file",
    stem: "model",
    example: "qwen_3_4b.safetensors",
    folders: [&["text_encoders", "clip", "text_encoder"], &[]],
    published: published::TEXT_ENCODER,
};

pub(super) const VAE: Component = Component {
    name: "vae",
    label: "VAE",
    flag: "--vae",
    stem: "diffusion_pytorch_model",
    example: "ae.safetensors",
    folders: [&["vae"], &["VAE"]],
    published: published::VAE,
};

impl Component {
    pub(super) fn ambiguous(&self, sets: Vec<FileSet>) -> SourceError {
        let candidates = sets.into_iter().map(|set| set.path).collect();
        SourceError::Ambiguous { component: self.label, candidates, flag: self.flag }
    }

    pub(super) fn absent_from(&self, set: &FileSet) -> SourceError {
        let Self { label: component, flag, example, .. } = *self;
        SourceError::WrongComponent { path: set.path.clone(), component, flag, example }
    }
}
