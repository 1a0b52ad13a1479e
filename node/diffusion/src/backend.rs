//! Which device draws, chosen when the program runs.
//!
//! Owns the only place that names concrete burn backends, and the *determinism class*: inside one
//! class the same request gives the same bytes. It must not know how anything is computed.
//!
//! Nothing here panics where there is no CUDA driver.

#[cfg(feature = "cuda")]
mod card;
pub(crate) mod host;
mod share;

use std::path::{Path, PathBuf};
use std::str::FromStr;

use burn_flex::{Flex, FlexDevice};
use burn_tensor::{DType, Tensor, TensorData};

#[cfg(feature = "cuda")]
pub use self::card::Card;
#[doc(hidden)]
pub use self::share::HostShare;
use crate::config::PipelineConfig;
use crate::controlnet::{ControlNetCapacity, ControlNetError};
use crate::image::Image;
use crate::isa::check_isa_limit;
use crate::kernels::flex::packed::instructions;
use crate::kernels::{ConvKind, Kernels, Mask, Then};
use crate::loading::LoadError;
use crate::lora::{Lora, LoraError};
use crate::noise::{Purpose, normal};
use crate::options::{BeginError, Options};
use crate::pipeline::{Pipeline, SanityCheck};
use crate::plan::{MemoryPlan, Placement};
use crate::planner::Planner;
use crate::request::{Request, RequestError};
use crate::run::{Run, StageTimes, StepError, StepReport};
use crate::setup::{Gpu, Setup, Survey};
use crate::source::ModelSource;
use crate::storage::{PrecisionChoice, Storage};
use crate::tap::values;
use crate::tokenizer::Tokenizer;
use crate::weights::{Digests, LoadProgress, LoadedFile, Watch};

/// Which device to draw on.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum BackendChoice {
    /// CUDA where this build has it and a driver is there, else the CPU.
    #[default]
    Auto,
    /// The CPU.
    Cpu,
    /// An NVIDIA card, in BF16; an error where there is none.
    Cuda,
}

impl FromStr for BackendChoice {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "auto" => Ok(Self::Auto),
            "cpu" => Ok(Self::Cpu),
            "cuda" => Ok(Self::Cuda),
            other => Err(format!("backend is {other}, expected auto, cpu or cuda")),
        }
    }
}

/// A run of whichever backend.
pub trait AnyRun: Send {
    /// As [`Run::step`].
    ///
    /// # Errors
    /// As [`Run::step`].
    fn step(&mut self) -> Result<Option<StepReport>, StepError>;
    /// As [`Run::latents`]. In the second pass of an upscale with a Tile ControlNet, the final latents of
    /// the first pass follow. At most 12 MiB.
    fn latents(&self) -> Vec<f32>;
    /// As [`Run::steps_done`].
    fn steps_done(&self) -> usize;
    /// As [`Run::steps`], of both passes in an upscale.
    ///
    /// Every run of this crate overrides the default, which knows only the steps that are done.
    fn steps(&self) -> usize {
        self.steps_done()
    }
    /// As [`Run::resume_from`].
    ///
    /// # Errors
    /// As [`Run::resume_from`].
    fn resume_from(&mut self, latents: Vec<f32>, step: usize) -> Result<(), StepError>;
    /// As [`Run::preview`].
    fn preview(&self) -> Option<Image>;
    /// As [`Run::decode`].
    ///
    /// # Errors
    /// As [`Run::decode`].
    fn decode(&mut self) -> Result<Image, StepError>;
    /// As [`Run::times`].
    fn times(&self) -> StageTimes;
}

impl<B: Kernels> AnyRun for Run<'_, B> {
    fn step(&mut self) -> Result<Option<StepReport>, StepError> {
        Run::step(self)
    }

    fn latents(&self) -> Vec<f32> {
        Run::latents(self)
    }

    fn steps_done(&self) -> usize {
        Run::steps_done(self)
    }

    fn steps(&self) -> usize {
        Run::steps(self)
    }

    fn resume_from(&mut self, latents: Vec<f32>, step: usize) -> Result<(), StepError> {
        Run::resume_from(self, latents, step)
    }

    fn preview(&self) -> Option<Image> {
        Run::preview(self)
    }

    fn decode(&mut self) -> Result<Image, StepError> {
        Run::decode(self)
    }

    fn times(&self) -> StageTimes {
        Run::times(self)
    }
}

/// What a loaded model does, on whichever backend.
trait AnyModel: Send + Sync {
    fn config(&self) -> &PipelineConfig;
    fn tokenizer(&self) -> &Tokenizer;
    fn plan(&self) -> &MemoryPlan;
    fn files(&self) -> &[LoadedFile];
    fn validate(&self, request: &Request) -> Result<(), RequestError>;
    fn begin<'a>(&'a self, request: &Request) -> Result<Box<dyn AnyRun + 'a>, RequestError>;
    fn adapt(&mut self, loras: &[Lora], progress: &mut dyn FnMut()) -> Result<(), LoraError>;
    fn needs_tiles(&self, request: &Request, options: &Options) -> bool;
    fn begin_with(
        &self,
        request: &Request,
        options: &Options,
    ) -> Result<Box<dyn AnyRun + '_>, BeginError>;
    fn set_controlnets(
        &mut self,
        paths: &[PathBuf],
        progress: &mut dyn FnMut(u64, u64),
    ) -> Result<Vec<LoadedFile>, ControlNetError>;
    fn controlnet_capacity(&self) -> Option<ControlNetCapacity>;
    fn sanity_check(
        &self,
        progress: &mut dyn FnMut(&'static str),
    ) -> Result<SanityCheck, RequestError>;
}

impl<B: Kernels> AnyModel for Pipeline<B> {
    fn config(&self) -> &PipelineConfig {
        &self.config
    }

    fn tokenizer(&self) -> &Tokenizer {
        &self.tokenizer
    }

    fn plan(&self) -> &MemoryPlan {
        &self.plan
    }

    fn files(&self) -> &[LoadedFile] {
        &self.files
    }

    fn validate(&self, request: &Request) -> Result<(), RequestError> {
        Pipeline::validate(self, request)
    }

    fn begin<'a>(&'a self, request: &Request) -> Result<Box<dyn AnyRun + 'a>, RequestError> {
        Ok(Box::new(Pipeline::begin(self, request)?))
    }

    fn adapt(&mut self, loras: &[Lora], progress: &mut dyn FnMut()) -> Result<(), LoraError> {
        Pipeline::adapt_with_progress(self, loras, progress)
    }

    fn needs_tiles(&self, request: &Request, options: &Options) -> bool {
        Pipeline::needs_tiles(self, request, options)
    }

    fn begin_with(
        &self,
        request: &Request,
        options: &Options,
    ) -> Result<Box<dyn AnyRun + '_>, BeginError> {
        Pipeline::begin_with(self, request, options)
    }

    fn set_controlnets(
        &mut self,
        paths: &[PathBuf],
        progress: &mut dyn FnMut(u64, u64),
    ) -> Result<Vec<LoadedFile>, ControlNetError> {
        Pipeline::set_controlnets(self, paths, progress)
    }

    fn controlnet_capacity(&self) -> Option<ControlNetCapacity> {
        Pipeline::controlnet_capacity(self)
    }

    fn sanity_check(
        &self,
        progress: &mut dyn FnMut(&'static str),
    ) -> Result<SanityCheck, RequestError> {
        Pipeline::sanity_check(self, progress)
    }
}

/// A model on the device that was chosen.
pub struct AnyPipeline {
    model: Box<dyn AnyModel>,
    planner: Planner,
    device_name: String,
    class: String,
}

/// What is chosen when a model is loaded onto whichever device.
#[derive(Debug, Clone, Default)]
pub struct LoadSettings {
    /// Which device.
    pub backend: BackendChoice,
    /// Where the text encoder lives. `None` is on the host if it fits there, and then also in the
    /// device memory that no job needs. On the CPU and on an integrated GPU both places are one.
    pub text_encoder: Option<Placement>,
    /// The device's memory in bytes, where it shall not be looked up.
    pub memory_bytes: Option<u64>,
}

/// What loading a model would take, known from its headers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Estimate {
    /// Whether it would be loaded onto a GPU.
    pub is_gpu: bool,
    /// The precision that would be used: `f32`, `bf16`, `q8_0` or `int8`.
    pub precision: String,
    /// The peak on the device, with one image of the default size.
    pub engine_bytes: u64,
    /// The peak on the host; on a CPU that is `engine_bytes`.
    pub host_bytes: u64,
    /// The device's free memory, where it is known.
    pub available_bytes: Option<u64>,
    /// The host's free memory, where it is known.
    pub host_available_bytes: Option<u64>,
}

/// The device that was chosen.
enum Device {
    Cpu,
    #[cfg(feature = "cuda")]
    Gpu(&'static Card),
}

impl Device {
    fn choose(choice: BackendChoice) -> Result<Self, LoadError> {
        check_isa_limit().map_err(LoadError::Device)?;
        match choice {
            BackendChoice::Cpu => Ok(Self::Cpu),
            BackendChoice::Cuda => Self::gpu().map_err(|reason| {
                LoadError::Device(format!("{reason}; use the backend cpu, or auto"))
            }),
            BackendChoice::Auto => Ok(Self::gpu().unwrap_or_else(|reason| {
                tracing::info!(reason, "using the CPU");
                Self::Cpu
            })),
        }
    }

    fn gpu() -> Result<Self, String> {
        #[cfg(feature = "cuda")]
        return Card::first().map(Self::Gpu);
        #[cfg(not(feature = "cuda"))]
        Err(crate::cuda::NO_SUPPORT.into())
    }

    /// Describes a GPU for the memory plan; `None` on a CPU.
    fn as_gpu(&self, settings: &LoadSettings) -> Option<Gpu> {
        let gpu: Gpu = match self {
            Self::Cpu => None,
            #[cfg(feature = "cuda")]
            Self::Gpu(card) => Some(Gpu {
                memory_bytes: card.memory_bytes,
                is_integrated: card.is_integrated,
                capability_major: card.capability.0,
                has_int8: true,
            }),
        }?;
        Some(Gpu { memory_bytes: settings.memory_bytes.unwrap_or(gpu.memory_bytes), ..gpu })
    }

    /// Checks its products in INT8, and warns if they are wrong.
    fn passes_int8_check(&self) -> bool {
        #[cfg(feature = "cuda")]
        if let Self::Gpu(card) = self
            && let Err(reason) = card.check_int8()
        {
            tracing::warn!(reason, "this GPU cannot compute in INT8; falling back to BF16");
            return false;
        }
        true
    }

    fn setup(
        &self,
        settings: &LoadSettings,
        asked: PrecisionChoice,
        source: &ModelSource,
    ) -> Result<Setup, LoadError> {
        let survey = Survey::of(source)?;
        let Some(gpu) = self.as_gpu(settings) else {
            return Ok(share::fit(|free| Setup::for_cpu(&survey, settings, asked, free))?);
        };

        let plan = |gpu: Gpu, asked| {
            share::fit(|free| gpu.setup(&survey, settings.text_encoder, asked, free))
        };
        let setup = plan(gpu, asked);

        // The check compiles kernels, so it runs only where INT8 would be used.
        let wants_int8 =
            setup.as_ref().map_or(asked, |it| it.formats.main.choice()) == PrecisionChoice::Int8;
        if wants_int8 && !self.passes_int8_check() {
            return Ok(plan(Gpu { has_int8: false, ..gpu }, PrecisionChoice::Auto)?);
        }
        Ok(setup?)
    }
}

impl AnyPipeline {
    /// Loads a model directory onto the chosen device.
    ///
    /// # Errors
    /// As [`Pipeline::load`]; and [`LoadError::Device`] where CUDA was asked for and cannot be
    /// used.
    pub fn load(
        choice: BackendChoice,
        directory: &Path,
        progress: &mut dyn FnMut(LoadProgress),
    ) -> Result<Self, LoadError> {
        let settings = LoadSettings { backend: choice, ..LoadSettings::default() };
        Self::load_with(&settings, directory, &mut Watch { progress, bytes: None })
    }

    /// Loads a model directory with everything that can be chosen.
    ///
    /// # Errors
    /// As [`Pipeline::load_with`]; and [`LoadError::Device`] where CUDA was asked for and cannot be
    /// used.
    pub fn load_with(
        settings: &LoadSettings,
        directory: &Path,
        watch: &mut Watch,
    ) -> Result<Self, LoadError> {
        Self::load_source(settings, &ModelSource::of_directory(directory)?, watch)
    }

    /// Loads a model from located files.
    ///
    /// # Errors
    /// As [`Self::load_with`].
    pub fn load_source(
        settings: &LoadSettings,
        source: &ModelSource,
        watch: &mut Watch,
    ) -> Result<Self, LoadError> {
        Self::load_in(settings, PrecisionChoice::Auto, source, watch)
    }

    /// Loads a model from located files, in a precision.
    ///
    /// # Errors
    /// As [`Self::load_with`].
    pub fn load_in(
        settings: &LoadSettings,
        precision: PrecisionChoice,
        source: &ModelSource,
        watch: &mut Watch,
    ) -> Result<Self, LoadError> {
        Self::choose_and_load(settings, precision, source, Digests::Computed, watch)
    }

    /// As [`Self::load_in`], but faster, because it computes no SHA-256 of the model or its ControlNets.
    ///
    /// [`Self::files`] and [`Self::set_controlnets`] then return empty lists. [`Watch::bytes`] still
    /// sees every byte of the model.
    ///
    /// # Errors
    /// As [`Self::load_with`].
    pub fn load_without_digests(
        settings: &LoadSettings,
        precision: PrecisionChoice,
        source: &ModelSource,
        watch: &mut Watch,
    ) -> Result<Self, LoadError> {
        Self::choose_and_load(settings, precision, source, Digests::Skipped, watch)
    }

    fn choose_and_load(
        settings: &LoadSettings,
        precision: PrecisionChoice,
        source: &ModelSource,
        digests: Digests,
        watch: &mut Watch,
    ) -> Result<Self, LoadError> {
        let device = Device::choose(settings.backend)?;
        let setup = device.setup(settings, precision, source)?;
        let backend = setup.formats.main.choice();
        let is_packed = setup.formats.main.storage != Storage::Dense;
        match device {
            Device::Cpu => {
                let mut kind = format!("{}-{}", std::env::consts::ARCH, host::cpu_level());
                if is_packed {
                    kind += &format!("-{}", instructions());
                }
                let names = [&format!("flex-{backend}"), &*kind, &host::cpu_name()];
                Self::load_on::<Flex>(source, &FlexDevice, setup, digests, names, watch)
            }
            #[cfg(feature = "cuda")]
            Device::Gpu(card) => {
                let names = [&format!("cuda-{backend}"), &*card.kind, &card.name];
                Self::load_on::<burn_cuda::Cuda>(source, &card.device, setup, digests, names, watch)
            }
        }
    }

    /// Reports what [`Self::load_in`] would choose, without reading weights.
    ///
    /// # Errors
    /// Those that loading finds in the headers and in the memory plan.
    pub fn estimate_in(
        settings: &LoadSettings,
        precision: PrecisionChoice,
        source: &ModelSource,
    ) -> Result<Estimate, LoadError> {
        let device = Device::choose(settings.backend)?;
        let setup = device.setup(settings, precision, source)?;
        let gpu_bytes = device.as_gpu(settings).map(|gpu| gpu.memory_bytes);
        let free = host::free_memory();
        let engine_bytes = setup.plan.device_bytes();
        Ok(Estimate {
            is_gpu: gpu_bytes.is_some(),
            precision: setup.formats.main.choice().to_string(),
            engine_bytes,
            host_bytes: gpu_bytes.map_or(engine_bytes, |_| setup.host_bytes()),
            available_bytes: gpu_bytes.or(settings.memory_bytes).or(free),
            host_available_bytes: free,
        })
    }

    fn load_on<B: Kernels>(
        source: &ModelSource,
        device: &B::Device,
        setup: Setup,
        digests: Digests,
        [backend, kind, device_name]: [&str; 3],
        watch: &mut Watch,
    ) -> Result<Self, LoadError> {
        let suffix = setup.formats.class_suffix();
        let model = Pipeline::<B>::load_planned(source, device, setup, digests, watch)?;
        let build = concat!(env!("CARGO_PKG_VERSION"), "+burn-0.21.0+kernels-9");
        let probe = fingerprint::<B>(device, model.precision.dtype());
        Ok(Self {
            planner: Planner::start(&model, source)?,
            model: Box::new(model),
            device_name: device_name.to_owned(),
            class: format!("{build}/{backend}/{kind}{suffix}/{probe}"),
        })
    }

    /// As [`Pipeline::validate`].
    ///
    /// # Errors
    /// As [`Pipeline::validate`].
    pub fn validate(&self, request: &Request) -> Result<(), RequestError> {
        self.model.validate(request)
    }

    /// As [`Pipeline::begin`].
    ///
    /// # Errors
    /// As [`Pipeline::begin`].
    pub fn begin<'a>(&'a self, request: &Request) -> Result<Box<dyn AnyRun + 'a>, RequestError> {
        self.model.begin(request)
    }

    /// As [`Pipeline::begin_with`].
    ///
    /// # Errors
    /// As [`Pipeline::begin_with`].
    pub fn begin_with(
        &self,
        request: &Request,
        options: &Options,
    ) -> Result<Box<dyn AnyRun + '_>, BeginError> {
        self.model.begin_with(request, options)
    }

    /// Returns a handle that prepares the GPU for queued jobs, from any thread.
    #[must_use]
    pub fn planner(&self) -> Planner {
        self.planner.clone()
    }

    /// As [`Pipeline::needs_tiles`].
    #[must_use]
    pub fn needs_tiles(&self, request: &Request, options: &Options) -> bool {
        self.model.needs_tiles(request, options)
    }

    /// As [`Pipeline::set_controlnets`].
    ///
    /// # Errors
    /// As [`Pipeline::set_controlnets`].
    pub fn set_controlnets(
        &mut self,
        paths: &[PathBuf],
        progress: &mut dyn FnMut(u64, u64),
    ) -> Result<Vec<LoadedFile>, ControlNetError> {
        self.model.set_controlnets(paths, progress)
    }

    /// As [`Pipeline::controlnet_capacity`].
    #[must_use]
    pub fn controlnet_capacity(&self) -> Option<ControlNetCapacity> {
        self.model.controlnet_capacity()
    }

    /// As [`Pipeline::sanity_check`].
    ///
    /// # Errors
    /// As [`Pipeline::sanity_check`].
    pub fn sanity_check(
        &self,
        progress: &mut dyn FnMut(&'static str),
    ) -> Result<SanityCheck, RequestError> {
        self.model.sanity_check(progress)
    }

    /// As [`Pipeline::adapt`].
    ///
    /// # Errors
    /// As [`Pipeline::adapt`].
    pub fn adapt(&mut self, loras: &[Lora]) -> Result<Vec<String>, LoraError> {
        self.model.adapt(loras, &mut || {}).map(|()| Vec::new())
    }

    /// As [`Pipeline::adapt_with_progress`].
    ///
    /// # Errors
    /// As [`Pipeline::adapt`].
    pub fn adapt_with_progress(
        &mut self,
        loras: &[Lora],
        progress: &mut dyn FnMut(),
    ) -> Result<(), LoraError> {
        self.model.adapt(loras, progress)
    }

    /// What the model's files say.
    #[must_use]
    pub fn config(&self) -> &PipelineConfig {
        self.model.config()
    }

    /// Returns the model's tokenizer.
    #[must_use]
    pub fn tokenizer(&self) -> &Tokenizer {
        self.model.tokenizer()
    }

    /// What lies where, in bytes.
    #[must_use]
    pub fn plan(&self) -> &MemoryPlan {
        self.model.plan()
    }

    /// The files of weights that were read, with their digests; none after
    /// [`Self::load_without_digests`].
    #[must_use]
    pub fn files(&self) -> &[LoadedFile] {
        self.model.files()
    }

    /// The device, in words.
    #[must_use]
    pub fn device_name(&self) -> &str {
        &self.device_name
    }

    /// The determinism class: `build/backend/device kind/fingerprint`.
    ///
    /// Two engines of one class give the same bytes for the same request, unless one
    /// [needs tiles](Self::needs_tiles). The fingerprint is taken
    /// from what the device computes, since its name is not enough: the CPU's matrix product splits
    /// its sums by the sizes of the caches, and exponentials come from the system's library.
    #[must_use]
    pub fn class(&self) -> &str {
        &self.class
    }

    /// The part of the class within which this machine must draw as it did before.
    ///
    /// A card's has no fingerprint: where that alone changes, the card is at fault. A CPU's may, with the machine's caches.
    #[must_use]
    pub fn lasting_class(&self) -> &str {
        let named = self.class.rsplit_once('/').filter(|_| self.class.contains("/cuda-"));
        named.map_or(&self.class, |(named, _fingerprint)| named)
    }
}

/// A digest of the bits that a backend gives for a fixed little computation of every kind we use.
fn fingerprint<B: Kernels>(device: &B::Device, dtype: DType) -> String {
    let tensor = |seed: u64, shape: [usize; 2]| {
        let drawn = normal(seed, 0, Purpose::Latents, shape[0] * shape[1]);
        let data = TensorData::new(drawn, shape);
        Tensor::<B, 2>::from_data(data, (device, DType::F32)).cast(dtype)
    };
    // The inner width is larger than any block that a matrix product splits its sums into.
    let product = B::matmul(tensor(1, [48, 5000]), tensor(2, [5000, 96]));
    let product = product + B::project(tensor(1, [48, 5000]), &B::matrix(tensor(2, [96, 5000])));
    let x = product.clone().mul_scalar(0.01).reshape([1, 48, 3, 32]);
    let attended = B::attend(x.clone(), x.clone(), x.clone(), &Mask::None);
    let pixels = x.reshape([1, 32, 12, 12]);
    let weight = tensor(3, [16, 288]).reshape([16, 32, 3, 3]);
    let ones = Tensor::<B, 1>::ones([16], (device, dtype));
    let convolved = B::convolve(pixels, weight, ones.clone(), ConvKind::Up);
    let normal = B::group_norm(convolved, [ones.clone(), ones], 4, 1e-6, Then::Silu);
    let gated = B::swiglu(attended.tanh());
    let mut digest = blake3::Hasher::new();
    for part in [values(product), values(normal), values(gated)] {
        for value in part {
            digest.update(&value.to_bits().to_le_bytes());
        }
    }
    digest.finalize().to_hex()[..12].to_owned()
}
