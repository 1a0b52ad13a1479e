//! Chooses the precision on a GPU, and which weights it streams from the host.

use super::{Setup, Survey, advice};
use crate::plan::{MemoryPlan, Placement, PlanError, StreamedLayers};
use crate::storage::PrecisionChoice::{self, Auto, Bf16, F32, Int8, Q8_0};
use crate::storage::Storage;
use crate::weights::{Precision, Wanted};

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

impl Gpu {
    /// Plans for a model, in a host with `host_free` bytes free.
    pub(crate) fn setup(
        self,
        survey: &Survey,
        text_encoder: Option<Placement>,
        asked: PrecisionChoice,
        host_free: Option<u64>,
    ) -> Result<Setup, PlanError> {
        let choices = if asked == Auto { self.choices(survey) } else { vec![asked] };
        let host_bytes = host_free.unwrap_or(u64::MAX);
        let text_encoder = if self.is_integrated { Some(Placement::Device) } else { text_encoder };
        let mut setup =
            first_fit(&choices, |choice| self.resident(survey, choice, text_encoder, host_bytes));
        if self.is_integrated {
            return setup;
        }

        let may_stream = asked != F32 && text_encoder != Some(Placement::Device);
        if setup.is_err() && may_stream {
            // Each step copies the streamed layers, so `auto` keeps them small.
            let choices: &[_] = match asked {
                Auto if choices.contains(&Int8) => &[Int8, Q8_0],
                Auto => &[Q8_0],
                _ => &choices,
            };
            setup = first_fit(choices, |choice| self.streamed(survey, choice, host_bytes));
        }

        let mut setup = setup?;
        setup.keeps_text_layers = text_encoder.is_none() && setup.plan.placement == Placement::Host;
        Ok(setup.with_host(survey.config, host_free))
    }

    /// Returns the precisions that `auto` tries, the best first.
    fn choices(self, survey: &Survey) -> Vec<PrecisionChoice> {
        if self.has_int8 && survey.is_rotated {
            return vec![Int8, Bf16, Q8_0];
        }

        let stored = survey.typical_encoding();
        let is_fast = self.has_int8 && FAST_IN_INT8.contains(&self.capability_major);
        let would_grow = stored.block().is_some_and(|(values, bytes)| bytes < values);
        if !is_fast || would_grow {
            vec![Bf16, Q8_0]
        } else if stored.is_quantized() {
            // Only INT8 rounds such a file a second time.
            vec![Bf16, Q8_0, Int8]
        } else {
            vec![Bf16, Int8, Q8_0]
        }
    }

    /// Plans for the whole transformer on the GPU.
    fn resident(
        self,
        survey: &Survey,
        choice: PrecisionChoice,
        text_encoder: Option<Placement>,
        host_bytes: u64,
    ) -> Result<Setup, PlanError> {
        let (precision, storage) = format(choice);
        let is_int8 = choice == Int8;
        let weights = survey.bytes(precision, storage, is_int8).on_gpu();
        let fit = |place| {
            MemoryPlan::fit_weights(survey.config, &weights, precision, place, self.memory_bytes)
        };

        let mut plan = fit(text_encoder).map_err(|error| {
            let host_would_help = !self.is_integrated && fit(Some(Placement::Host)).is_ok();
            if host_would_help { error } else { PlanError { advice: advice(storage), ..error } }
        })?;
        if plan.placement == Placement::Host && plan.host_bytes() > host_bytes {
            plan = match fit(Some(Placement::Device)) {
                Ok(on_device) if text_encoder.is_none() => on_device,
                _ => return Err(PlanError::of_host(plan.host_bytes(), host_bytes)),
            };
        }
        Ok(Setup { is_int8, ..Setup::within(precision, storage, plan, self.memory_bytes) })
    }

    /// Plans for the text encoder and a part of the transformer on the host.
    fn streamed(
        self,
        survey: &Survey,
        choice: PrecisionChoice,
        host_bytes: u64,
    ) -> Result<Setup, PlanError> {
        let (precision, storage) = format(choice);
        let is_int8 = choice == Int8;
        let stored = |one: &Wanted| survey.encoding(one, is_int8);
        let (streamed_layers, plan) =
            StreamedLayers::fit(survey.config, storage, &stored, self.memory_bytes, host_bytes)?;
        Ok(Setup {
            is_int8,
            streamed_layers,
            ..Setup::within(precision, storage, plan, self.memory_bytes)
        })
    }
}

/// Returns the setup of the first precision that fits, or else the error of the last.
fn first_fit(
    choices: &[PrecisionChoice],
    fit: impl Fn(PrecisionChoice) -> Result<Setup, PlanError>,
) -> Result<Setup, PlanError> {
    let (last, better) = choices.split_last().expect("there is a precision to try");
    better.iter().map(|choice| fit(*choice)).find(Result::is_ok).unwrap_or_else(|| fit(*last))
}

/// Returns the type that a GPU computes in, and how it keeps the matrices that are not in INT8.
fn format(choice: PrecisionChoice) -> (Precision, Storage) {
    match choice {
        F32 => (Precision::F32, Storage::Dense),
        Q8_0 => (Precision::Bf16, Storage::Q8_0),
        Auto | Bf16 | Int8 => (Precision::Bf16, Storage::Narrow),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::synthetic::published_config;
    use crate::weights::Encoding;

    const GB: u64 = 1_000_000_000;

    fn gpu(capability_major: i32, gib: f64) -> Gpu {
        let memory_bytes = (gib * f64::from(1 << 30)) as u64;
        Gpu { memory_bytes, is_integrated: false, capability_major, has_int8: true }
    }

    fn auto(gpu: Gpu, files: Encoding, host_bytes: u64) -> Result<Setup, PlanError> {
        gpu.setup(&Survey::uniform(&published_config(), files), None, Auto, Some(host_bytes))
    }

    #[test]
    fn auto_follows_the_file_the_memory_and_the_compute_capability() {
        let failed = Gpu { has_int8: false, ..gpu(8, 11.6) };
        for (gpu, files, precision, is_streamed) in [
            (gpu(8, 15.5), Encoding::Bf16, Bf16, false),
            (gpu(8, 11.6), Encoding::Bf16, Int8, false),
            (gpu(12, 11.6), Encoding::Bf16, Int8, false),
            (gpu(9, 11.6), Encoding::Bf16, Q8_0, false),
            (gpu(9, 79.1), Encoding::I8, Int8, false),
            (failed, Encoding::Bf16, Q8_0, false),
            (failed, Encoding::I8, Bf16, false),
            (gpu(8, 11.6), Encoding::Q8_0, Bf16, false),
            (gpu(8, 7.6), Encoding::Q4K, Bf16, false),
            (gpu(8, 7.6), Encoding::Bf16, Int8, true),
            (gpu(8, 7.6), Encoding::Q8_0, Int8, true),
            (gpu(8, 7.6), Encoding::I8, Int8, true),
            (gpu(9, 7.6), Encoding::Bf16, Q8_0, true),
            (gpu(8, 5.6), Encoding::Q6K, Q8_0, true),
        ] {
            let setup = auto(gpu, files.clone(), 14 * GB).expect("it fits");

            let chosen = (setup.chosen(), setup.streamed_layers.count > 0);
            assert_eq!(chosen, (precision, is_streamed), "{files} on {gpu:?}");
            assert!(setup.plan.device_bytes() <= gpu.memory_bytes && !setup.plan.is_tiled);
        }
    }

    #[test]
    fn a_small_host_streams_fewer_layers_or_is_named_in_the_refusal() {
        let [large, small, tiny] = [64, 8, 4].map(|gb| auto(gpu(8, 7.6), Encoding::Bf16, gb * GB));

        let [large, small] = [large, small].map(|setup| setup.expect("it fits"));
        assert!(large.host_bytes() < 10 * GB && small.host_bytes() <= 8 * GB);
        assert!(small.streamed_layers.count < large.streamed_layers.count);
        assert!(tiny.expect_err("too small").advice.contains("the host"));
    }

    #[test]
    fn an_integrated_gpu_streams_nothing() {
        let integrated = Gpu { is_integrated: true, ..gpu(8, 11.6) };
        assert!(auto(integrated, Encoding::Bf16, 64 * GB).is_err());
    }
}
