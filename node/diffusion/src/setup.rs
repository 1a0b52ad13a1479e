//! Chooses the precision and the memory plan of a model from its headers and the free memory.

mod gpu;
mod survey;

pub(crate) use self::gpu::Gpu;
pub(crate) use self::survey::Survey;
use crate::backend::LoadSettings;
use crate::config::PipelineConfig;
use crate::layout::Layout;
use crate::loading::LoadOptions;
use crate::plan::vae::{Budget, VaeWork};
use crate::plan::{
    MemoryPlan, Placement, PlanError, RUNTIME_BYTES, StreamedLayers, Work, routed_work_bytes,
};
use crate::storage::{Format, Formats, Int8Layers, PrecisionChoice, Storage};
use crate::weights::Precision;

/// What a CPU engine with a small model needs beside its weights and its image. The plan reserves
/// more, which is sized for a GPU.
const SMALL_RUNTIME_BYTES: u64 = 300_000_000;

const SMALLER_FILES: &str =
    "stop other programs that use its memory, or use smaller GGUF files or a larger device";
const LOWER_PRECISION: &str = "use --precision auto or q8_0, or a device with more memory";

/// Everything that is decided before weights are read.
#[derive(Debug, Clone)]
pub(crate) struct Setup {
    pub(crate) formats: Formats,
    /// Whether layers of a streamed text encoder may stay in memory that nothing else needs.
    pub(crate) keeps_text_layers: bool,
    pub(crate) streamed_layers: StreamedLayers,
    pub(crate) plan: MemoryPlan,
    /// What one image may take beside the weights; `None` refuses none.
    pub(crate) work_bytes_max: Option<u64>,
    /// How many times the bytes of a ControlNet count against that; at least 1.
    pub(crate) controlnet_weight: f64,
    /// A wider precision that fits, but would refuse jobs that this one runs.
    pub(crate) passed_over: Option<PrecisionChoice>,
    /// What the autoencoder may take; it is limited even where no image is refused.
    pub(crate) budget: Budget,
}

impl Setup {
    /// Plans for weights in the type that the device computes in.
    pub(crate) fn dense(config: &PipelineConfig, options: LoadOptions) -> Result<Self, PlanError> {
        let LoadOptions { precision, text_encoder, memory_bytes } = options;
        let layout = Layout::of(config);
        let formats = Formats::uniform(Format::dense(precision));
        let Some(available) = memory_bytes else {
            let (placement, size) =
                (text_encoder.unwrap_or_default(), config.autoencoder.sample_size);
            return Ok(Self {
                formats,
                keeps_text_layers: false,
                streamed_layers: StreamedLayers::default(),
                plan: MemoryPlan::new(config, &layout, precision, placement, [size; 2]),
                work_bytes_max: None,
                controlnet_weight: 1.0,
                passed_over: None,
                budget: Budget { device_bytes: u64::MAX, host_bytes: 0 },
            });
        };
        let plan = MemoryPlan::fit(config, &layout, precision, text_encoder, available)?;
        Ok(Self::within(formats, plan, available))
    }

    fn within(formats: Formats, plan: MemoryPlan, available: u64) -> Self {
        let device_bytes = plan.left_for_work(available);
        let budget = Budget { device_bytes, host_bytes: 0 };
        Self {
            formats,
            keeps_text_layers: false,
            streamed_layers: StreamedLayers::default(),
            plan,
            work_bytes_max: Some(device_bytes),
            controlnet_weight: 1.0,
            passed_over: None,
            budget,
        }
    }

    /// Lowers the limits for a job without ControlNets, and for ControlNets alone.
    fn limit(&mut self, work_bytes: u64, controlnet_bytes: f64) {
        let own_bytes = self.work_bytes_max.unwrap_or(u64::MAX);
        let controlnet_bytes = controlnet_bytes.min(own_bytes as f64 / self.controlnet_weight);
        let work_bytes = work_bytes.min(own_bytes);
        self.work_bytes_max = Some(work_bytes);
        self.budget.device_bytes = work_bytes;
        self.controlnet_weight = (work_bytes as f64 / controlnet_bytes).max(1.0);
    }

    /// Lets strips that do not fit on a GPU wait in the host, which has `free` bytes.
    pub(crate) fn with_host(mut self, config: &PipelineConfig, free: Option<u64>) -> Self {
        self.budget.host_bytes = free.unwrap_or(u64::MAX).saturating_sub(self.host_bytes());
        let (precision, size) = (self.formats.main.precision, self.plan.size);
        let route = VaeWork::new(config, precision, size).route(self.budget);
        if self.plan.is_tiled && !route.is_tiled {
            self.plan.work = routed_work_bytes(config, precision, Work::plain(size, false), route);
            self.plan.is_tiled = false;
        }
        self
    }

    /// Plans for a CPU, which always computes in F32; `free` is the host's free memory.
    pub(crate) fn for_cpu(
        survey: &Survey,
        settings: &LoadSettings,
        asked: PrecisionChoice,
        free: Option<u64>,
    ) -> Result<Self, PlanError> {
        use PrecisionChoice::{Auto, Bf16, F32, Q8_0};

        let available = settings.memory_bytes.or(free).unwrap_or(u64::MAX / 2);
        let uniform = |choice| Formats::uniform(Format::of(choice, Precision::F32));
        let fit = |formats: Formats| {
            let (weights, place) = (survey.bytes(formats), Some(Placement::Device));
            MemoryPlan::fit_weights(survey.config, &weights, Precision::F32, place, available)
                .map_err(|error| PlanError { advice: advice(formats.main.storage), ..error })
        };
        let has_headroom = |formats| {
            fit(formats).is_ok_and(|it| it.has_headroom(survey.config, Precision::F32, available))
        };

        let [int8, lean] = [auto_int8, lean_int8].map(|formats| formats(survey, Precision::F32));
        let formats = match asked {
            Auto if survey.is_rotated && fit(int8).is_ok() => int8,
            Auto if survey.is_rotated && fit(lean).is_ok() => lean,
            Auto if survey.is_small() && fit(uniform(F32)).is_ok() => uniform(F32),
            Auto if has_headroom(uniform(Bf16)) => uniform(Bf16),
            Auto => uniform(Q8_0),
            asked => uniform(asked),
        };

        let setup = Self::within(formats, fit(formats)?, available);
        if formats.main.storage == Storage::Dense {
            let LoadSettings { text_encoder, memory_bytes, .. } = *settings;
            let options = LoadOptions { precision: Precision::F32, text_encoder, memory_bytes };
            let mut dense = Self { budget: setup.budget, ..Self::dense(survey.config, options)? };
            if dense.work_bytes_max.is_none() {
                // No size is refused, so the only cost of too wide a margin would be needless tiles.
                dense.budget.device_bytes += RUNTIME_BYTES - SMALL_RUNTIME_BYTES;
            }
            return Ok(dense);
        }
        Ok(setup)
    }

    /// Returns the peak in the host of a GPU.
    pub(crate) fn host_bytes(&self) -> u64 {
        self.plan.host_bytes() + self.streamed_layers.bytes
    }
}

/// Returns the formats in which `auto` uses INT8.
///
/// Quantisers keep a layer wide because it has very large channels. So do the text encoder's last
/// layers, which are under 1 % of the arithmetic.
fn auto_int8(survey: &Survey, precision: Precision) -> Formats {
    let text_encoder = if survey.is_small() { Storage::Narrow } else { Storage::Q8_0 };
    Formats {
        main: Format { precision, storage: Storage::Narrow, int8: Int8Layers::AsStored },
        text_encoder: Format { precision, storage: text_encoder, int8: Int8Layers::None },
    }
}

/// Returns [`auto_int8`] with the text encoder in INT8 too, for a machine on which nothing else fits.
fn lean_int8(survey: &Survey, precision: Precision) -> Formats {
    let text_encoder = Format::of(PrecisionChoice::Int8, precision);
    Formats { text_encoder, ..auto_int8(survey, precision) }
}

/// What helps when a model does not fit in this storage.
fn advice(storage: Storage) -> &'static str {
    if storage == Storage::Q8_0 { SMALLER_FILES } else { LOWER_PRECISION }
}
