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
use crate::storage::{PrecisionChoice, Storage};
use crate::weights::Precision;

/// On a CPU, `auto` keeps a model in F32 if it takes at most this much that way.
const SMALL_BYTES_MAX: u64 = 4_000_000_000;

/// What a CPU engine with such a model needs beside its weights and its image. The plan reserves
/// more, which is sized for a GPU.
const SMALL_RUNTIME_BYTES: u64 = 300_000_000;

const SMALLER_FILES: &str =
    "stop other programs that use its memory, or use smaller GGUF files or a larger device";
const LOWER_PRECISION: &str = "use --precision auto or q8_0, or a device with more memory";

/// Everything that is decided before weights are read.
#[derive(Debug, Clone)]
pub(crate) struct Setup {
    /// The type that the device computes in.
    pub(crate) precision: Precision,
    pub(crate) storage: Storage,
    /// Whether the blocks multiply in INT8; `storage` is then that of the other matrices.
    pub(crate) is_int8: bool,
    /// Whether layers of a streamed text encoder may stay in memory that nothing else needs.
    pub(crate) keeps_text_layers: bool,
    pub(crate) streamed_layers: StreamedLayers,
    pub(crate) plan: MemoryPlan,
    /// What one image may take beside the weights; `None` refuses none.
    pub(crate) work_bytes_max: Option<u64>,
    /// What the autoencoder may take; it is limited even where no image is refused.
    pub(crate) budget: Budget,
}

impl Setup {
    /// Plans for weights in the type that the device computes in.
    pub(crate) fn dense(config: &PipelineConfig, options: LoadOptions) -> Result<Self, PlanError> {
        let LoadOptions { precision, text_encoder, memory_bytes } = options;
        let layout = Layout::of(config);
        let Some(available) = memory_bytes else {
            let (placement, size) =
                (text_encoder.unwrap_or_default(), config.autoencoder.sample_size);
            return Ok(Self {
                precision,
                storage: Storage::Dense,
                is_int8: false,
                keeps_text_layers: false,
                streamed_layers: StreamedLayers::default(),
                plan: MemoryPlan::new(config, &layout, precision, placement, [size; 2]),
                work_bytes_max: None,
                budget: Budget { device_bytes: u64::MAX, host_bytes: 0 },
            });
        };
        let plan = MemoryPlan::fit(config, &layout, precision, text_encoder, available)?;
        Ok(Self::within(precision, Storage::Dense, plan, available))
    }

    fn within(precision: Precision, storage: Storage, plan: MemoryPlan, available: u64) -> Self {
        let device_bytes = plan.left_for_work(available);
        let budget = Budget { device_bytes, host_bytes: 0 };
        Self {
            precision,
            storage,
            is_int8: false,
            keeps_text_layers: false,
            streamed_layers: StreamedLayers::default(),
            plan,
            work_bytes_max: Some(device_bytes),
            budget,
        }
    }

    /// Lets strips that do not fit on a GPU wait in the host, which has `free` bytes.
    pub(crate) fn with_host(mut self, config: &PipelineConfig, free: Option<u64>) -> Self {
        self.budget.host_bytes = free.unwrap_or(u64::MAX).saturating_sub(self.host_bytes());
        let (precision, size) = (self.precision, self.plan.size);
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
        if asked == PrecisionChoice::Auto
            && survey.is_rotated
            && let Ok(setup) = Self::for_cpu(survey, settings, PrecisionChoice::Int8, free)
        {
            return Ok(setup);
        }

        let is_int8 = asked == PrecisionChoice::Int8;
        let available = settings.memory_bytes.or(free).unwrap_or(u64::MAX / 2);
        let fit = |storage| {
            let (weights, place) =
                (survey.bytes(Precision::F32, storage, is_int8), Some(Placement::Device));
            MemoryPlan::fit_weights(survey.config, &weights, Precision::F32, place, available)
                .map_err(|error| PlanError { advice: advice(storage), ..error })
        };
        let dense = survey.bytes(Precision::F32, Storage::Dense, false);
        let is_small = dense.text_encoder + dense.transformer + dense.vae <= SMALL_BYTES_MAX;
        let has_headroom =
            |plan: MemoryPlan| plan.has_headroom(survey.config, Precision::F32, available);
        let storage = match asked {
            PrecisionChoice::F32 => Storage::Dense,
            PrecisionChoice::Auto if is_small && fit(Storage::Dense).is_ok() => Storage::Dense,
            PrecisionChoice::Bf16 | PrecisionChoice::Int8 => Storage::Narrow,
            PrecisionChoice::Auto if fit(Storage::Narrow).is_ok_and(has_headroom) => {
                Storage::Narrow
            }
            PrecisionChoice::Auto | PrecisionChoice::Q8_0 => Storage::Q8_0,
        };
        let setup = Self::within(Precision::F32, storage, fit(storage)?, available);
        if storage == Storage::Dense {
            let LoadSettings { text_encoder, memory_bytes, .. } = *settings;
            let options = LoadOptions { precision: Precision::F32, text_encoder, memory_bytes };
            let mut dense = Self { budget: setup.budget, ..Self::dense(survey.config, options)? };
            if dense.work_bytes_max.is_none() {
                // No size is refused, so the only cost of too wide a margin would be needless tiles.
                dense.budget.device_bytes += RUNTIME_BYTES - SMALL_RUNTIME_BYTES;
            }
            return Ok(dense);
        }
        Ok(Self { is_int8, ..setup })
    }

    /// Returns the peak in the host of a GPU.
    pub(crate) fn host_bytes(&self) -> u64 {
        self.plan.host_bytes() + self.streamed_layers.bytes
    }

    /// Returns the setting that gives this setup; never `auto`.
    pub(crate) fn chosen(&self) -> PrecisionChoice {
        match (self.storage, self.precision) {
            _ if self.is_int8 => PrecisionChoice::Int8,
            (Storage::Dense, Precision::F32) => PrecisionChoice::F32,
            (Storage::Q8_0, _) => PrecisionChoice::Q8_0,
            _ => PrecisionChoice::Bf16,
        }
    }
}

/// What helps when a model does not fit in this storage.
fn advice(storage: Storage) -> &'static str {
    if storage == Storage::Q8_0 { SMALLER_FILES } else { LOWER_PRECISION }
}
