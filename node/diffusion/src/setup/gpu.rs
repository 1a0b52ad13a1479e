//! Chooses the precision on a GPU, and which weights it streams from the host.
//!
//! A larger GPU must never fit fewer jobs, although it chooses a wider precision. So weights give
//! way to jobs: the host keeps the text encoder, and as many of the transformer's layers as it takes
//! to match a GPU that is just too small for this precision. They stay on the GPU too while no job
//! needs their memory.
//!
//! If the host cannot hold those weights, the narrower precision stays. It then accepts only what the
//! wider one will accept on the first GPU that is large enough.

#[cfg(test)]
mod tests;

use super::{Setup, Survey, advice, auto_int8, lean_int8};
use crate::plan::{MemoryPlan, Placement, PlanError};
use crate::storage::PrecisionChoice::{self, Auto, Bf16, F32, Int8, Q8_0};
use crate::storage::{Format, Formats};
use crate::weights::Precision;

/// Host memory that is left to the node and the system by weights that need not be there.
const HOST_RESERVE_BYTES: u64 = 4_000_000_000;

/// Memory for two of the largest ControlNets, the largest guided image and 4 GB of LoRAs. The host
/// keeps no weights for a GPU that has this much beside all of them.
const AMPLE_WORK_BYTES: u64 = 24_000_000_000;

/// The major compute capabilities on which cuBLAS is clearly faster in INT8 than in BF16. On Hopper
/// and on the data centres' Blackwell it is reported to be no faster, or slower.
const FAST_IN_INT8: [i32; 2] = [8, 12];

/// What a plan needs to know of a GPU.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Gpu {
    pub(crate) memory_bytes: u64,
    /// Whether its memory is the host's, so that streaming would save nothing.
    pub(crate) is_integrated: bool,
    pub(crate) capability_major: i32,
    /// False once it has failed the check of products in INT8.
    pub(crate) has_int8: bool,
}

/// A model, its settings and its host: all that decides a plan, apart from the GPU's memory.
#[derive(Clone, Copy)]
struct Task<'a> {
    survey: &'a Survey<'a>,
    is_integrated: bool,
    text_encoder: Option<Placement>,
    host_bytes: u64,
    /// The formats to try with the whole transformer on the GPU, the best first.
    resident: &'a [Formats],
    /// The formats to try after those; none if the transformer cannot be streamed.
    streamed: &'a [Formats],
    /// The formats for a host that has too little memory for those.
    lean: Option<Formats>,
}

impl Gpu {
    /// Plans for a model, in a host with `host_free` bytes free.
    pub(crate) fn setup(
        self,
        survey: &Survey,
        text_encoder: Option<Placement>,
        asked: PrecisionChoice,
        host_free: Option<u64>,
    ) -> Result<Setup, PlanError> {
        let host_bytes = host_free.unwrap_or(u64::MAX);
        let text_encoder = if self.is_integrated { Some(Placement::Device) } else { text_encoder };
        let may_stream = asked != F32 && text_encoder != Some(Placement::Device);
        let (resident, streamed) = match asked {
            Auto => self.choices(survey, may_stream),
            _ => (vec![asked], vec![asked]),
        };

        let formats = |choice| match choice {
            Int8 if asked == Auto => auto_int8(survey, Precision::Bf16),
            _ => Formats::uniform(Format::of(choice, Precision::Bf16)),
        };
        let lean =
            (asked == Auto && resident.contains(&Int8)).then(|| lean_int8(survey, Precision::Bf16));
        let mut resident: Vec<_> = resident.into_iter().map(formats).collect();
        resident.extend(lean.filter(|_| !may_stream));
        let streamed: Vec<_> = streamed.into_iter().filter(|_| may_stream).map(formats).collect();
        let task = Task {
            survey,
            is_integrated: self.is_integrated,
            text_encoder,
            host_bytes,
            resident: &resident,
            streamed: &streamed,
            lean,
        };
        let mut setup = task.plan(self.memory_bytes)?;
        if self.is_integrated {
            return Ok(setup);
        }

        setup.keeps_text_layers = text_encoder.is_none() && setup.plan.placement == Placement::Host;
        if setup.keeps_text_layers {
            // A larger GPU holds the text encoder, and has no more than this.
            setup.work_bytes_max = setup.work_bytes_max.min(Some(AMPLE_WORK_BYTES));
        }
        Ok(setup.with_host(survey.config, host_free))
    }

    /// Returns the precisions that `auto` tries, the best first: without streaming, and then with it.
    fn choices(
        self,
        survey: &Survey,
        may_stream: bool,
    ) -> (Vec<PrecisionChoice>, Vec<PrecisionChoice>) {
        if self.has_int8 && survey.is_rotated {
            // Q8_0 would round the layers that the file keeps wide.
            let resident = if may_stream { vec![Int8] } else { vec![Int8, Q8_0] };
            return (resident, vec![Int8, Q8_0]);
        }

        // Each step copies the streamed layers, so they are kept small.
        let stored = survey.typical_encoding();
        let is_fast = self.has_int8 && FAST_IN_INT8.contains(&self.capability_major);
        let would_grow = stored.block().is_some_and(|(values, bytes)| bytes < values);
        if !is_fast || would_grow {
            (vec![Bf16, Q8_0], vec![Q8_0])
        } else if stored.is_quantized() {
            // Only INT8 rounds such a file a second time.
            (vec![Bf16, Q8_0, Int8], vec![Int8, Q8_0])
        } else {
            (vec![Bf16, Int8, Q8_0], vec![Int8, Q8_0])
        }
    }
}

impl Task<'_> {
    fn plan(&self, gpu_bytes: u64) -> Result<Setup, PlanError> {
        let Some((&formats, narrower)) = self.resident.split_first() else {
            return self.plan_streamed(gpu_bytes);
        };
        let narrower = Task { resident: narrower, ..*self };
        let is_last = narrower.resident.is_empty() && self.streamed.is_empty();
        let setup = match self.fit_resident(formats, gpu_bytes) {
            Ok(setup) => setup,
            Err(error) if is_last => return Err(error),
            Err(_) => return narrower.plan(gpu_bytes),
        };

        let floor_bytes = self.floor_bytes(&narrower, &setup);
        let setup = self.make_room(setup, floor_bytes, gpu_bytes)?;
        if setup.work_bytes_max >= Some(floor_bytes) {
            return Ok(setup);
        }

        let mut narrow = narrower.plan(gpu_bytes)?;
        let growth = match floor_bytes {
            AMPLE_WORK_BYTES => 1.0,
            _ => self.survey.controlnet_growth(formats, narrow.formats),
        };
        narrow.limit(floor_bytes, floor_bytes as f64 / growth);
        narrow.passed_over = Some(formats.main.choice());
        Ok(narrow)
    }

    /// Returns the memory that `setup` needs for every job of a GPU that is too small for it.
    fn floor_bytes(&self, narrower: &Task, setup: &Setup) -> u64 {
        let tiled = setup.plan.clone().tiled(self.survey.config, Precision::Bf16);
        let least_bytes = tiled.device_bytes().min(setup.plan.device_bytes());
        if narrower.resident.is_empty() && narrower.streamed.is_empty() {
            return 0;
        }
        let Ok(smaller) = narrower.plan(least_bytes - 1) else { return 0 };

        // ControlNets may fill all of it, and grow with the precision.
        let growth = self.survey.controlnet_growth(setup.formats, smaller.formats);
        let work_bytes = smaller.work_bytes_max.unwrap_or(0) as f64;
        let floor_bytes = work_bytes * (growth / smaller.controlnet_weight).max(1.0);
        (floor_bytes as u64).min(AMPLE_WORK_BYTES)
    }

    /// Moves layers of `setup` to the host until `floor_bytes` are left for jobs, if it has the memory.
    fn make_room(
        &self,
        setup: Setup,
        floor_bytes: u64,
        gpu_bytes: u64,
    ) -> Result<Setup, PlanError> {
        if self.streamed.is_empty() || setup.plan.placement == Placement::Device {
            return Ok(setup);
        }

        let usual = self.fit_streamed(setup.formats, None, gpu_bytes, self.host_bytes)?;
        if usual.work_bytes_max >= Some(floor_bytes) {
            return Ok(usual);
        }

        let spare_bytes = self.host_bytes.saturating_sub(HOST_RESERVE_BYTES);
        let roomier = self.fit_streamed(setup.formats, Some(floor_bytes), gpu_bytes, spare_bytes);
        Ok(roomier.ok().filter(|it| it.work_bytes_max > usual.work_bytes_max).unwrap_or(usual))
    }

    /// Plans for a transformer that does not fit on the GPU.
    fn plan_streamed(&self, gpu_bytes: u64) -> Result<Setup, PlanError> {
        let fit = |formats| self.fit_streamed(formats, None, gpu_bytes, self.host_bytes);
        let setup = first_fit(self.streamed, fit);
        let Some(lean) = self.lean else { return setup };

        let work_bytes = setup.as_ref().ok().and_then(|setup| setup.work_bytes_max);
        if work_bytes >= Some(self.survey.streaming(lean).usual_work_bytes()) {
            return setup;
        }
        fit(lean).ok().filter(|lean| lean.work_bytes_max > work_bytes).map_or(setup, Ok)
    }

    /// Plans for the whole transformer on the GPU.
    fn fit_resident(&self, formats: Formats, gpu_bytes: u64) -> Result<Setup, PlanError> {
        let Format { precision, storage, .. } = formats.main;
        let weights = self.survey.bytes(formats).on_gpu();
        let fit = |place| {
            MemoryPlan::fit_weights(self.survey.config, &weights, precision, Some(place), gpu_bytes)
        };

        let is_ample = |plan: MemoryPlan| plan.left_for_work(gpu_bytes) >= AMPLE_WORK_BYTES;
        let usual = if fit(Placement::Device).is_ok_and(is_ample) {
            Placement::Device
        } else {
            Placement::Host
        };
        let mut plan = fit(self.text_encoder.unwrap_or(usual)).map_err(|error| {
            let host_would_help = !self.is_integrated && fit(Placement::Host).is_ok();
            if host_would_help { error } else { PlanError { advice: advice(storage), ..error } }
        })?;
        if plan.placement == Placement::Host && plan.host_bytes() > self.host_bytes {
            plan = match fit(Placement::Device) {
                Ok(on_device) if self.text_encoder.is_none() => on_device,
                _ => return Err(PlanError::of_host(plan.host_bytes(), self.host_bytes)),
            };
        }
        Ok(Setup::within(formats, plan, gpu_bytes))
    }

    /// Plans for the text encoder on the host, and for enough layers there to leave `work_bytes`.
    fn fit_streamed(
        &self,
        formats: Formats,
        work_bytes: Option<u64>,
        gpu_bytes: u64,
        host_bytes: u64,
    ) -> Result<Setup, PlanError> {
        let streaming = self.survey.streaming(formats);
        let work_bytes = work_bytes.unwrap_or(streaming.usual_work_bytes());
        let (streamed_layers, plan) = streaming.fit(work_bytes, gpu_bytes, host_bytes)?;

        // A GPU with a little more memory streams one layer less, and has only `work_bytes` left.
        let is_streamed = streamed_layers.count > 0;
        let excess_bytes = plan.left_for_work(gpu_bytes).saturating_sub(work_bytes);
        let usable_bytes = if is_streamed { gpu_bytes - excess_bytes } else { gpu_bytes };
        Ok(Setup { streamed_layers, ..Setup::within(formats, plan, usable_bytes) })
    }
}

/// Returns the setup of the first formats that fit, or else the error of the last.
fn first_fit(
    choices: &[Formats],
    fit: impl Fn(Formats) -> Result<Setup, PlanError>,
) -> Result<Setup, PlanError> {
    let (last, better) = choices.split_last().expect("there is a precision to try");
    better.iter().map(|choice| fit(*choice)).find(Result::is_ok).unwrap_or_else(|| fit(*last))
}
