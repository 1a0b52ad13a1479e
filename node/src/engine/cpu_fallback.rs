//! Detects that the backend `auto` has fallen back to the CPU beside a GPU.

use atelier_diffusion::BackendChoice;
use atelier_diffusion::cuda::{self, Cause};
use atelier_engine::port::CpuFallback;
use atelier_state::Warning;

use crate::cards;

/// Returns the report for the node, and the warning for each job. There are none if the operator
/// chose the CPU or hid the GPUs.
pub(crate) fn detect(backend: BackendChoice) -> Option<(CpuFallback, Warning)> {
    if backend != BackendChoice::Auto {
        return None;
    }

    let unusable = cuda::unusable()?;
    let gpus = cards::visible().len() as u32;
    if gpus == 0 {
        return None;
    }

    let cause = unusable.cause.code().to_owned();
    Some((CpuFallback { cause, message: unusable.message, gpus }, warning(unusable.cause)))
}

/// Tenants read a job's warnings, so this has none of the details, which may name paths.
fn warning(cause: Cause) -> Warning {
    let need = match cause {
        Cause::Build => "it needs a build of atelierd with CUDA support",
        Cause::Driver => "it needs a working, recent NVIDIA driver",
        Cause::OldGpu => "it needs a newer GPU",
        Cause::Libraries => "it needs CUDA libraries that suit its driver",
        _ => "the GPU could not be started",
    };

    Warning {
        code: "cpu_fallback".to_owned(),
        field: String::new(),
        message: format!(
            "the worker computed on the CPU, which is much slower than its GPU: {need}; \
             `atelier doctor` shows the operator what to do"
        ),
    }
}
