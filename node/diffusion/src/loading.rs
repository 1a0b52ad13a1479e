//! From a model directory to a pipeline.
//!
//! Owns the order: everything that is cheap to judge is judged first — configurations, tokenizer,
//! the headers of all files, the memory plan — and then each file of weights is read once.

use std::path::Path;
use std::sync::Mutex;

use burn_flex::{Flex, FlexDevice};

use crate::autoencoder::AutoencoderKL;
use crate::backend::host;
use crate::config::{ConfigError, TextEncoderConfig};
use crate::controlnet::encoding_beside;
use crate::isa::check_isa_limit;
use crate::kernels::Kernels;
use crate::layout::{Layout, typical_matrix};
use crate::pipeline::Pipeline;
use crate::plan::{Placement, PlanError};
use crate::preview::Projection;
use crate::setup::Setup;
use crate::source::{ModelSource, SourceError};
use crate::storage::{Format, Formats, Int8Layers, Storage};
use crate::text_encoder::{PlacedTextEncoder, Qwen3Model};
use crate::tokenizer::TokenizerError;
use crate::transformer::ZImageTransformer2DModel;
use crate::weights::{
    Digests, LoadProgress, LoadedFile, Precision, Wanted, Watch, Weights, WeightsError,
};

/// Why a model directory could not be loaded.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// A component was not found, or several files could be it.
    #[error(transparent)]
    Source(#[from] SourceError),
    /// A configuration file is missing, broken or unsupported.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// Weights are missing, damaged or do not fit the configuration.
    #[error(transparent)]
    Weights(#[from] WeightsError),
    /// The tokenizer is missing or broken.
    #[error(transparent)]
    Tokenizer(#[from] TokenizerError),
    /// The model does not fit into the device's memory; nothing has been read.
    #[error(transparent)]
    Memory(#[from] PlanError),
    /// The device that was asked for cannot be used.
    #[error("cannot use the device: {0}")]
    Device(String),
}

/// How a model is loaded.
#[derive(Debug, Clone, Copy)]
pub struct LoadOptions {
    /// In what the components compute.
    pub precision: Precision,
    /// Where the text encoder lives; `None` is on the device if the memory is known and it fits
    /// there, or if the memory is not known.
    pub text_encoder: Option<Placement>,
    /// The device's memory in bytes; `None` judges nothing.
    pub memory_bytes: Option<u64>,
}

impl LoadOptions {
    /// Everything on the device, whatever its memory.
    #[must_use]
    pub fn new(precision: Precision) -> Self {
        Self { precision, text_encoder: None, memory_bytes: None }
    }
}

impl<B: Kernels> Pipeline<B> {
    /// Loads a model directory in the diffusers layout, in f32.
    ///
    /// # Errors
    /// Whatever is wrong with the directory, by the name of the file or tensor.
    pub fn load(
        directory: &Path,
        device: &B::Device,
        progress: &mut dyn FnMut(LoadProgress),
    ) -> Result<Self, LoadError> {
        let options = LoadOptions::new(Precision::F32);
        Self::load_with(directory, device, options, &mut Watch { progress, bytes: None })
    }

    /// Loads a model directory with everything that can be chosen.
    ///
    /// # Errors
    /// As [`Self::load`]; a plan that the device has no memory for.
    pub fn load_with(
        directory: &Path,
        device: &B::Device,
        options: LoadOptions,
        watch: &mut Watch,
    ) -> Result<Self, LoadError> {
        Self::load_source(&ModelSource::of_directory(directory)?, device, options, watch)
    }

    /// Loads a model from located files.
    ///
    /// # Errors
    /// As [`Self::load_with`].
    pub fn load_source(
        source: &ModelSource,
        device: &B::Device,
        options: LoadOptions,
        watch: &mut Watch,
    ) -> Result<Self, LoadError> {
        let mut setup = Setup::dense(source.config(), options)?;
        if B::can_stream() {
            setup = setup.with_host(source.config(), host::free_memory());
        }
        Self::load_planned(source, device, setup, Digests::Computed, watch)
    }

    pub(crate) fn load_planned(
        source: &ModelSource,
        device: &B::Device,
        setup: Setup,
        digests: Digests,
        watch: &mut Watch,
    ) -> Result<Self, LoadError> {
        check_isa_limit().map_err(LoadError::Device)?;
        let (config, tokenizer) = (source.config().clone(), source.tokenizer()?);
        let layout = Layout::of(&config);
        announce(&setup);
        let Setup { formats, plan, .. } = setup;
        let format @ Format { precision, storage, int8 } = formats.main;

        // All headers are judged before the first tensor: what is missing shows at once.
        let (text_format, text) = (formats.text_encoder, &layout.text_encoder);
        let is_on_host = plan.placement == Placement::Host;
        let is_on_cpu = is_on_host && !B::can_stream();
        // The CPU's kernels for packed weights take activations in F32.
        let on_cpu = if storage == Storage::Dense {
            text_format
        } else {
            Format { precision: Precision::F32, ..text_format }
        };
        let at_device = (!is_on_cpu)
            .then(|| open::<B>(source, "text_encoder", device, text_format, text))
            .transpose()?
            .map(|weights| if is_on_host { weights.on_host() } else { weights });
        let at_host = is_on_cpu
            .then(|| open::<Flex>(source, "text_encoder", &FlexDevice, on_cpu, text))
            .transpose()?;
        let mut transformer_weights =
            open::<B>(source, "transformer", device, format, &layout.transformer)?
                .with_layers_on_host(setup.streamed_layers);
        let mut vae_weights = open::<B>(source, "vae", device, format, &layout.vae)?;
        let typical = typical_matrix(&layout.transformer, &config.transformer);
        let control_encoding =
            typical.and_then(|one| encoding_beside(transformer_weights.keepable(one)));

        let mut files = Vec::new();
        let places = (at_device, at_host);
        let text_encoder =
            read_text_encoder(places, &config.text_encoder, device, digests, watch, &mut files)?;
        files.extend(transformer_weights.stream_with(digests, watch)?);
        let transformer =
            ZImageTransformer2DModel::load(&mut transformer_weights, &config.transformer)?;
        files.extend(vae_weights.stream_with(digests, watch)?);

        let pipeline = Self {
            autoencoder: AutoencoderKL::load(&mut vae_weights, &config.autoencoder)?,
            preview: Mutex::new(Projection::new(config.autoencoder.latent_channels)),
            config,
            tokenizer,
            text_encoder,
            transformer,
            plan,
            files,
            digests,
            precision,
            work_bytes_max: setup.work_bytes_max,
            controlnet_weight: setup.controlnet_weight,
            budget: setup.budget,
            keeps_text_layers: setup.keeps_text_layers,
            streamed_layers: setup.streamed_layers,
            lora_bytes: 0,
            storage,
            int8,
            control_encoding,
            controlnets: Vec::new(),
            device: device.clone(),
            captions: Mutex::default(),
        };
        pipeline.show_test_card();
        Ok(pipeline)
    }
}

/// Reads the text encoder, whose weights were opened for the device or for the CPU.
fn read_text_encoder<B: Kernels>(
    places: (Option<Weights<B>>, Option<Weights<Flex>>),
    config: &TextEncoderConfig,
    device: &B::Device,
    digests: Digests,
    watch: &mut Watch,
    files: &mut Vec<LoadedFile>,
) -> Result<PlacedTextEncoder<B>, WeightsError> {
    Ok(match places {
        (Some(mut weights), _) => {
            files.extend(weights.stream_with(digests, watch)?);
            PlacedTextEncoder::Device(Qwen3Model::load(&mut weights, config)?)
        }
        (None, Some(mut weights)) => {
            files.extend(weights.stream_with(digests, watch)?);
            PlacedTextEncoder::Host(Qwen3Model::load(&mut weights, config)?, device.clone())
        }
        (None, None) => unreachable!("the text encoder is at one of two places"),
    })
}

fn announce(setup: &Setup) {
    let plan = &setup.plan;
    tracing::info!(
        precision = %setup.formats.main.choice(),
        device_bytes = plan.device_bytes(),
        host_bytes = setup.host_bytes(),
        work_bytes_max = setup.work_bytes_max,
        text_encoder = ?plan.placement,
        streamed_transformer_layers = setup.streamed_layers.count,
        tiled = plan.is_tiled,
        "memory plan"
    );

    let Formats { main, text_encoder } = setup.formats;
    if let Some(wider) = setup.passed_over.filter(|wider| *wider != main.choice()) {
        tracing::warn!(
            "the weights fit in {wider}, but would leave too little memory for jobs, so the \
             precision is {}; free host memory, or set --precision {wider}",
            main.choice()
        );
    }
    if main.int8 == Int8Layers::AsStored && text_encoder.int8 == Int8Layers::All {
        tracing::warn!("memory is short, so the text encoder is rounded to INT8 too");
    }
}

/// Opens the files of a component and checks their headers.
pub(crate) fn open<B: Kernels>(
    source: &ModelSource,
    component: &'static str,
    device: &B::Device,
    Format { precision, storage, int8 }: Format,
    wanted: &[Wanted],
) -> Result<Weights<B>, WeightsError> {
    let files = source.open(component)?;
    let mut weights = Weights::from_files(files, component, device, precision).stored_as(storage);
    weights.expect(wanted)?;
    let unknown = weights.unknown();
    if let Some(first) = unknown.first() {
        return Err(WeightsError::Unknown {
            component,
            name: (*first).to_owned(),
            count: unknown.len(),
        });
    }
    Ok(weights.in_int8(int8))
}
