//! Samplers, schedules and noise through `begin_with`. Parity checks their numbers.

use atelier_diffusion::noise::torch_normal;
use atelier_diffusion::{Noise, Options, Request, Sampler, Scheduler, StepError};

use crate::runs::{assert_refused, assert_resumes, generate, img2img, sampled_by};
use crate::support::{draw, golden_model, request};

/// Values in the latents of [`request`].
const LATENTS: usize = 16 * 6 * 8;

#[test]
fn default_options_and_the_models_own_shift_give_the_bytes_of_begin() {
    let (model, mut options) = (golden_model(), Options::default());
    for shift in [None, Some(3.0)] {
        options.shift = shift;
        for request in [request("a fox"), img2img(false), img2img(true)] {
            assert!(generate(&model, &request, &options).to_png() == draw(&model, &request));
        }
    }
}

#[test]
fn every_sampler_resumes_after_every_step_with_the_same_bytes() {
    let model = golden_model();
    for sampler in Sampler::ALL {
        let has_history =
            matches!(sampler, Sampler::ResMultistep | Sampler::Dpmpp2m | Sampler::Dpmpp2mSde);
        let later = if has_history { 2 * LATENTS } else { LATENTS };
        for request in [request("a fox"), img2img(false), img2img(true)] {
            let lengths = assert_resumes(&model, &request, &sampled_by(*sampler));
            assert_eq!(lengths, [LATENTS, later, later, later], "{sampler}");
        }
    }
}

#[test]
fn a_state_without_its_history_is_refused() {
    let model = golden_model();
    let mut run = model.begin_with(&img2img(false), &sampled_by(Sampler::Dpmpp2m)).expect("valid");
    run.step().expect("a finite step");
    let state = run.latents();
    let refusal = run.resume_from(state[..LATENTS].to_vec(), 3);
    assert_eq!(
        refusal,
        Err(StepError::Checkpoint { got: LATENTS, expected: 2 * LATENTS, step: 3, steps: 5 })
    );
    for step in [0, 1, 2, 6] {
        assert!(run.resume_from(state.clone(), step).is_err(), "step {step} has no history");
    }
    assert!(run.latents() == state, "a refusal changes nothing");
}

#[test]
fn every_sampler_stays_finite_at_the_limits_of_shift_and_steps() {
    let model = golden_model();
    for (sampler, scheduler) in Sampler::ALL.iter().zip(Scheduler::ALL.iter().cycle().skip(4)) {
        for (steps, shift) in [(1, 0.1), (2, 20.0), (50, 0.1), (50, 20.0)] {
            let mut options = sampled_by(*sampler);
            (options.scheduler, options.shift) = (*scheduler, Some(shift));
            generate(&model, &Request { steps, ..Request::new("a fox", 16, 16) }, &options);
        }
    }
}

#[test]
fn torch_noise_is_seeded_with_the_seed_plus_the_image_index() {
    let (model, mut options) = (golden_model(), Options::default());
    options.noise = Noise::Torch;
    let request = Request { seed: u64::MAX, image_index: 3, ..request("a fox") };
    let run = model.begin_with(&request, &options).expect("valid options");
    assert!(run.latents() == torch_normal(2, LATENTS));
}

#[test]
fn a_shift_out_of_range_is_refused() {
    let (model, mut options) = (golden_model(), Options::default());
    for shift in [0.0, 20.5, f32::NAN] {
        options.shift = Some(shift);
        assert_refused(&model, &request("a fox"), &options, "expected 0.1 to 20");
    }
}
