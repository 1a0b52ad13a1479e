//! Decides a request's sampler, ControlNets and upscale.

use super::Models;
use crate::messages::{describe_option, errors, warning, warnings};
use crate::replica::level_needed;
use crate::resolver::interpret::file_stem;
use crate::{GenerateRequest, Interface};
use atelier_engine::text_to_image::{JobSpec, SIDE_MULTIPLE};
use atelier_prompt::options::{self, NOISES, OptionError, editing};
use atelier_proto::client::v1 as wire;
use atelier_state::{State, features};
use tonic::{Code, Status};

/// Twice Z-Image-Turbo's steps. Up to here, a request need not wait for the model's defaults.
const STEPS_UNREMARKED: f64 = 16.0;

impl Models {
    /// Whether the cluster's feature level allows samplers, ControlNets and upscaling.
    pub fn has_options(&self) -> bool {
        self.replica.state().features() >= features::JOB_OPTIONS
    }

    /// Whether a request with this idempotency key may have any size. A retry may not if its job
    /// is older than that feature.
    pub fn takes_any_size(&self, tenant: &str, key: &str) -> bool {
        let state = self.replica.state();
        let first = state.key_owner(tenant, key).and_then(|id| state.job(id));
        state.features() >= features::FRAMING
            && first.is_none_or(|job| &*job.submit.kind == editing::KIND)
    }

    /// Whether a webui request with this idempotency key reads its mask as feature level 26 does.
    /// A retry does so if its job has a `mask_mode`.
    pub fn takes_mask_mode(&self, tenant: &str, key: &str) -> bool {
        let state = self.replica.state();
        let Some(first) = state.key_owner(tenant, key).and_then(|id| state.job(id)) else {
            return state.features() >= features::RESILIENCE;
        };
        let spec = JobSpec::decode(&first.submit.kind, &first.submit.parameters);
        spec.is_ok_and(|spec| spec.editing.as_ref().is_some_and(|it| !it.mask_mode.is_empty()))
    }

    /// Returns the noise of a request that names none.
    pub fn default_noise(&self) -> &'static str {
        NOISES[usize::from(self.replica.state().settings().jobs_torch_noise())].name
    }

    /// Returns a warning if a distilled model would run more than twice its own number of steps.
    pub(crate) async fn too_many_steps(&self, image: &wire::TextToImage) -> Option<wire::Warning> {
        let run = (f64::from(image.steps) * editing::strength(image).unwrap_or(1.0)).ceil();
        if run <= STEPS_UNREMARKED || options::skips_first_pass(image) {
            return None;
        }

        let model = self.model_defaults().await;
        let is_wasteful = !model.guided && model.steps > 0 && run > f64::from(2 * model.steps);
        is_wasteful.then(|| warning("steps", warnings::steps_on_distilled_model(run, model.steps)))
    }

    /// Returns a warning if a job lacks the sampling that its request names. The job cannot always
    /// carry it: it may be that of an earlier request, or too old to store warnings.
    pub fn sampling_dropped(
        requested: &wire::TextToImage,
        job: &wire::TextToImage,
    ) -> Option<wire::Warning> {
        let sampling = requested.sampling.clone();
        let mut requested = wire::TextToImage { sampling, ..Default::default() };
        let is_named = options::normalize(&mut requested).is_ok() && requested.sampling.is_some();
        let is_dropped = is_named && job.sampling.is_none();
        is_dropped.then(|| warning("sampler", warnings::sampling_needs_upgrade()))
    }
}

/// Checks the options and gives them the form that a job stores, apart from their files.
///
/// # Errors
/// INVALID_ARGUMENT for an invalid option, FAILED_PRECONDITION below their feature level.
pub(crate) fn normalize(
    state: &State,
    request: &mut GenerateRequest,
    default_noise: &str,
) -> Result<(), Status> {
    let GenerateRequest { image, job, interface, .. } = request;
    let sampling = image.sampling.get_or_insert_default();
    let names_sampling = !(sampling.sampler.is_empty() && sampling.scheduler.is_empty());
    if sampling.noise.is_empty() {
        default_noise.clone_into(&mut sampling.noise);
    }
    options::normalize(image).map_err(invalid)?;
    // The webui's clients always name a sampler, and older nodes replace it by Euler.
    let is_older = state.features() < features::JOB_OPTIONS;
    if *interface == Interface::Webui && is_older && image.sampling.take().is_some() {
        job.warnings.push(warning("sampler", warnings::sampling_needs_upgrade()));
    }
    if !options::are_set(image) {
        return Ok(());
    }
    if state.features() < features::FRAMING
        && let Some((name, side)) = options::unaligned_side(image)
    {
        let below = side / SIDE_MULTIPLE * SIDE_MULTIPLE;
        let fault =
            errors::size_not_multiple(name, side, SIDE_MULTIPLE, below, below + SIDE_MULTIPLE);
        return Err(fault.status(Code::InvalidArgument));
    }
    if image.editing.is_some() {
        level_needed(state, features::FRAMING, errors::editing_needs_level)?;
    }
    level_needed(state, options::level(image), errors::options_need_level)?;
    if options::skips_first_pass(image) && (names_sampling || image.steps > 0) {
        job.warnings.push(warning("upscale", warnings::first_pass_skipped()));
    }
    for control in options::controls_mut(image) {
        if !state.registry().controlnets().any(|(name, _)| name == control.name) {
            control.name = file_stem(&control.name);
        }
    }
    Ok(())
}

/// Checks what depends on a job's size and steps, once they are known.
pub(crate) fn check(image: &wire::TextToImage) -> Result<Vec<wire::Warning>, Status> {
    editing::check_denoise(image).map_err(invalid)?;
    let (width, height) =
        options::output_size(image, (image.width, image.height)).map_err(invalid)?;
    let times = |a: u32, b: u32| u64::from(a) * u64::from(b);
    // Rounding moves each side by up to half a multiple.
    let is_stretched = times(width, image.height).abs_diff(times(height, image.width))
        > times(SIDE_MULTIPLE, image.width.max(image.height));
    let stretched = (is_stretched && image.upscale.is_some() && image.width.min(image.height) > 0)
        .then(|| {
            let from = format!("{}x{}", image.width, image.height);
            warning("upscale", warnings::upscale_stretches(from, format!("{width}x{height}")))
        });
    Ok(stretched.into_iter().chain(idle_control(image)).collect())
}

fn idle_control(image: &wire::TextToImage) -> Option<wire::Warning> {
    let control = image.control.as_ref().filter(|_| image.steps > 0)?;
    let steps = f64::from(image.steps);
    let skipped = (steps - steps * editing::strength(image).unwrap_or(1.0)).floor();
    let first = (control.start * steps - 1e-6).ceil().max(skipped);
    let end = if control.end == 0.0 { 1.0 } else { control.end };
    (first / steps >= end).then(|| warning("control", warnings::control_has_no_step()))
}

fn invalid(error: OptionError) -> Status {
    describe_option(&error).status(Code::InvalidArgument)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_upscale_to_another_shape_is_reported() {
        let warnings = |width, height| {
            let upscale = Some(wire::Upscale { width, height, ..Default::default() });
            let image = wire::TextToImage { width: 96, height: 64, upscale, ..Default::default() };
            check(&image).expect("valid").len()
        };
        assert_eq!([warnings(192, 128), warnings(160, 112), warnings(128, 128)], [0, 0, 1]);
    }

    #[test]
    fn a_range_without_a_step_is_reported() {
        let is_reported = |start, end, strength: Option<f64>| {
            let control = Some(wire::Control { start, end, ..Default::default() });
            let source = strength.map(|strength| wire::Source { strength, ..Default::default() });
            let image = wire::TextToImage { steps: 8, control, source, ..Default::default() };
            idle_control(&image).is_some()
        };
        assert!(!is_reported(0.0, 0.0, None) && !is_reported(0.875, 0.0, None));
        assert!(is_reported(0.9, 0.0, None) && is_reported(0.26, 0.37, None));
        assert!(is_reported(0.0, 0.5, Some(0.5)) && !is_reported(0.0, 0.6, Some(0.5)));
    }
}
