//! Where the files of a model are.
//!
//! Resolves the paths that a user gives to the files of each component and their configuration.
//! Reads no weights, and never uses the network.
//!
//! ```text
//! paths ─▶ layout ─▶ search ─ files ─▶ shapes ─▶ configs, schedule, tokenizer
//!          kind of   by header         implied   what the files do not say
//!          folder    contents          settings
//! ```
//!
//! The transformer is selected first, because the text encoder and the VAE must fit it.

mod component;
mod configs;
mod error;
mod layout;
mod portable;
mod quantization;
mod schedule;
mod search;
mod shapes;
mod tokenizer;
mod variant;

use std::path::{Path, PathBuf};

use self::component::{TEXT_ENCODER, TRANSFORMER, VAE};
use self::configs::{Described, describe};
pub use self::error::SourceError;
use self::error::explain;
use self::layout::Layout;
use self::schedule::{Evidence, Schedule};
pub(crate) use self::tokenizer::COMFYUI_TOKENIZER;
use self::tokenizer::TokenizerSource;
pub use self::variant::{Variant, VariantOrigin};
use crate::config::{
    AutoencoderConfig, ModelIndex, PipelineConfig, TextEncoderConfig, TransformerConfig,
};
use crate::loading::LoadError;
use crate::setup::Survey;
use crate::tokenizer::Tokenizer;
use crate::weights::WeightsError;
use crate::weights::files::{FileSet, Files};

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

/// The located files of a model, with its configuration.
#[derive(Debug)]
pub struct ModelSource {
    root: PathBuf,
    is_diffusers_directory: bool,
    portable_files: Vec<(String, PathBuf)>,
    config: PipelineConfig,
    variant: Variant,
    variant_origin: VariantOrigin,
    /// The files that the configuration comes from.
    config_files: Vec<PathBuf>,
    transformer: FileSet,
    text_encoder: FileSet,
    vae: FileSet,
    tokenizer: TokenizerSource,
}

impl ModelSource {
    /// Finds the files of every component and determines its configuration. Reads no weights.
    ///
    /// # Errors
    /// A component is missing, ambiguous, damaged or unsupported.
    /// [`SourceError::NoTokenizer`] means that everything else was found.
    pub fn locate(paths: &ModelPaths) -> Result<Self, LoadError> {
        Self::locate_as(paths, None)
    }

    /// As [`Self::locate`], with a variant that overrides what the files suggest.
    ///
    /// # Errors
    /// As [`Self::locate`].
    pub fn locate_as(paths: &ModelPaths, variant: Option<Variant>) -> Result<Self, LoadError> {
        Self::resolve(paths, variant).map_err(explain)
    }

    fn resolve(paths: &ModelPaths, variant: Option<Variant>) -> Result<Self, LoadError> {
        let layout = Layout::of(paths)?;
        let mut config_files = Vec::new();
        if layout.is_diffusers {
            ModelIndex::read(&layout.root)?;
            config_files.push(layout.root.join("model_index.json"));
        }
        let (transformer, encoder, vae) = components(paths, &layout)?;

        let evidence = Evidence::read(&transformer, &layout)?;
        let (variant, variant_origin) = evidence.variant(variant);
        let Schedule { config: scheduler, file: schedule_file } = evidence.schedule(variant)?;
        let config = PipelineConfig {
            transformer: transformer.config.clone(),
            text_encoder: encoder.config.clone(),
            autoencoder: vae.config.clone(),
            scheduler,
        };
        config.check_fit(&transformer.origin)?;
        let tokenizer = match &paths.tokenizer {
            Some(path) => TokenizerSource::named(path)?,
            None => {
                let (set, transformer) = (&encoder.selection.set, &transformer.selection.set);
                TokenizerSource::find(&layout, set, &encoder.files, transformer)?
            }
        };
        let schedule = (variant, &*schedule_file);
        let portable_files =
            portable::by_component((&transformer, &encoder, &vae), schedule, &tokenizer);
        config_files.extend([schedule_file, transformer.origin, encoder.origin, vae.origin]);
        let selections = [transformer.selection, encoder.selection, vae.selection];
        let is_standard = selections.iter().all(|selection| selection.is_standard);
        let [transformer, text_encoder, vae] = selections.map(|selection| selection.set);
        let mut source = Self {
            root: layout.root,
            is_diffusers_directory: is_standard && paths.tokenizer.is_none(),
            portable_files,
            config,
            variant,
            variant_origin,
            config_files,
            transformer,
            text_encoder,
            vae,
            tokenizer,
        };
        if source.is_diffusers_directory {
            source.portable_files = portable::relative(&source.root, source.files());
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

    /// Whether [`Self::root`] is a diffusers directory and no component is overridden.
    #[must_use]
    pub fn is_diffusers_directory(&self) -> bool {
        self.is_diffusers_directory
    }

    /// Every file that the engine uses, once each, spelled as [`crate::Watch::bytes`] reports it.
    ///
    /// The order is configurations, tokenizer, text encoder, transformer, VAE.
    #[must_use]
    pub fn files(&self) -> Vec<PathBuf> {
        let tokenizer = self.tokenizer.files();
        let sets = [&self.text_encoder, &self.transformer, &self.vae].into_iter();
        let weights = sets.flat_map(|set| std::iter::once(&set.path).chain(&set.shards));
        let mut files = Vec::new();
        for file in self.config_files.iter().chain(&tokenizer).chain(weights) {
            if !files.contains(file) {
                files.push(file.clone());
            }
        }
        files
    }

    /// Every file in use, after its path in a self-contained copy of the model, which
    /// [`ModelPaths::of_copy`] loads. A file with several components is listed for each.
    ///
    /// A diffusers directory keeps its paths. For any other layout they do not depend on where the
    /// files are or what they are called.
    #[must_use]
    pub fn portable_files(&self) -> &[(String, PathBuf)] {
        &self.portable_files
    }

    /// Whether the model is Turbo or the base model.
    #[must_use]
    pub fn variant(&self) -> Variant {
        self.variant
    }

    /// What decided [`Self::variant`].
    #[must_use]
    pub fn variant_origin(&self) -> VariantOrigin {
        self.variant_origin
    }

    /// Whether the model was not distilled, and so needs guidance.
    #[must_use]
    pub fn is_guided(&self) -> bool {
        self.variant == Variant::Base
    }

    /// Checks the tokenizer and the tensor headers. Reads no weights.
    ///
    /// # Errors
    /// One of them is damaged, unsupported or does not fit the configuration.
    pub fn check(&self) -> Result<(), LoadError> {
        self.tokenizer()?;
        Survey::of(self)?;
        Ok(())
    }

    /// Loads the tokenizer and checks it against the text encoder's vocabulary size.
    pub(crate) fn tokenizer(&self) -> Result<Tokenizer, LoadError> {
        self.tokenizer.load(self.config.text_encoder.vocab_size).map_err(explain)
    }

    /// Maps the files of `text_encoder`, `transformer` or `vae`, with only its tensors listed.
    pub(crate) fn open(&self, component: &'static str) -> Result<Files, WeightsError> {
        let set = match component {
            "text_encoder" => &self.text_encoder,
            "transformer" => &self.transformer,
            _ => &self.vae,
        };
        Ok(Files::of(set)?.only(component))
    }
}

type Components =
    (Described<TransformerConfig>, Described<TextEncoderConfig>, Described<AutoencoderConfig>);

fn components(paths: &ModelPaths, layout: &Layout) -> Result<Components, LoadError> {
    let selection = layout.transformer(paths.transformer.as_deref())?;
    let (read, from_json) = (TransformerConfig::read, TransformerConfig::from_json);
    let transformer = describe(&TRANSFORMER, selection, layout, read, from_json)?;
    let set = &transformer.selection.set;

    let width = Some(("hidden_size", transformer.config.cap_feat_dim));
    let selection = layout.companion(&TEXT_ENCODER, paths.text_encoder.as_deref(), set, width)?;
    let (read, from_json) = (TextEncoderConfig::read, TextEncoderConfig::from_json);
    let mut encoder = describe(&TEXT_ENCODER, selection, layout, read, from_json)?;
    configs::apply_gguf(&mut encoder)?;

    let channels = Some(("latent_channels", transformer.config.in_channels));
    let selection = layout.companion(&VAE, paths.vae.as_deref(), set, channels)?;
    let (read, from_json) = (AutoencoderConfig::read, AutoencoderConfig::from_json);
    let vae = describe(&VAE, selection, layout, read, from_json)?;
    Ok((transformer, encoder, vae))
}
