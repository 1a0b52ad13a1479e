//! An upscale is one run of two passes.

use atelier_diffusion::layout::Layout;
use atelier_diffusion::synthetic::ControlLayout;
use atelier_diffusion::{
    Control, MemoryPlan, Options, Placement, Precision, Request, Sampler, Scheduler, Source,
    Upscale,
};

use crate::runs::{
    assert_refused, assert_resumes, controlled, controlled_model, finish, generate, img2img,
    load_within, sampled_by,
};
use crate::support::{golden_model, load, request};
use crate::synthetic::wide_model;

/// Values in the latents of each pass.
const SMALL: usize = 16 * 6 * 8;
const LARGE: usize = 16 * 8 * 10;

/// Adds two steps at 80×64.
fn upscaled(mut options: Options, change: impl FnOnce(&mut Upscale)) -> Options {
    let upscale = options.upscale.insert(Upscale::new(80, 64));
    upscale.steps = 2;
    change(upscale);
    options
}

fn tile(upscale: &mut Upscale) {
    (upscale.sampler, upscale.scheduler) = (Sampler::Dpmpp2mSde, Scheduler::Beta);
    upscale.control = Some(Control::new(0));
}

#[test]
fn an_upscale_resumes_after_every_step_of_both_passes() {
    let options = upscaled(sampled_by(Sampler::ResMultistep), |_| {});
    let lengths = assert_resumes(&golden_model(), &request("a fox"), &options);
    assert_eq!(lengths, [SMALL, 2 * SMALL, 2 * SMALL, 2 * SMALL, LARGE, LARGE]);
}

#[test]
fn a_tile_upscale_of_an_inpainted_image_resumes_with_the_first_passes_latents() {
    let (model, request) = (controlled_model(ControlLayout::Lite), img2img(true));
    let options = upscaled(controlled(&request, |_| {}), tile);
    let second = 2 * LARGE + SMALL;
    assert_eq!(
        assert_resumes(&model, &request, &options),
        [SMALL, SMALL, SMALL, SMALL, second, second]
    );
}

#[test]
fn an_upscale_without_a_first_pass_has_only_its_own_steps() {
    let model = controlled_model(ControlLayout::Lite);
    let options = upscaled(Options::default(), |upscale| {
        tile(upscale);
        upscale.skips_first_pass = true;
    });
    assert_eq!(assert_resumes(&model, &img2img(false), &options), [0, 2 * LARGE, 2 * LARGE]);
}

#[test]
fn the_second_pass_is_the_upscale_of_the_first_passes_image() {
    let (model, plain) = (golden_model(), request("a fox"));
    let whole = generate(&model, &plain, &upscaled(Options::default(), |_| {}));
    let image = generate(&model, &plain, &Options::default());
    let given = Request { source: Some(Source { image, strength: 1.0, mask: None }), ..plain };
    let options = upscaled(Options::default(), |upscale| upscale.skips_first_pass = true);
    assert_eq!((whole.width, whole.height), (80, 64));
    assert!(generate(&model, &given, &options) == whole);
}

#[test]
fn a_run_goes_back_to_the_first_pass_and_refuses_a_state_of_the_other_one() {
    let model = controlled_model(ControlLayout::Lite);
    let mut run =
        model.begin_with(&request("a fox"), &upscaled(Options::default(), tile)).expect("valid");
    let early = run.latents();
    let image = finish(&mut *run);
    let late = run.latents();
    assert!(run.resume_from(early.clone(), 4).is_err());
    assert!(run.resume_from(late.clone(), 3).is_err());
    assert!(run.resume_from(late.clone(), 6).is_err());
    assert!(run.resume_from(late[..2 * LARGE].to_vec(), 4).is_err(), "Tile needs the first pass");
    run.resume_from(early, 0).expect("the first state");
    assert!(finish(&mut *run) == image);
}

#[test]
fn the_weakest_and_the_strongest_upscale_run_all_their_steps() {
    let model = golden_model();
    for (steps, strength) in [(50, 0.05), (1, 0.05), (1, 1.0)] {
        let options = upscaled(Options::default(), |upscale| {
            (upscale.width, upscale.height, upscale.steps, upscale.strength) =
                (16, 16, steps, strength);
            (upscale.sampler, upscale.scheduler) = (Sampler::Dpmpp2mSde, Scheduler::Beta57);
        });
        let mut run = model.begin_with(&Request::new("a fox", 16, 16), &options).expect("valid");
        finish(&mut *run);
        assert_eq!(run.steps_done(), 8 + steps as usize);
    }
}

#[test]
fn an_invalid_upscale_is_refused() {
    let model = controlled_model(ControlLayout::Lite);
    let refused = |request: &Request, change: fn(&mut Upscale), words| {
        assert_refused(&model, request, &upscaled(Options::default(), change), words);
    };
    let plain = request("a fox");
    refused(&plain, |upscale| upscale.width = 100, "cannot upscale: width 100 is not a multiple");
    refused(&plain, |upscale| upscale.height = 2064, "cannot upscale: height is 2064");
    refused(&plain, |upscale| upscale.height = 32, "80x32, expected at least 64x48");
    refused(&plain, |upscale| upscale.steps = 0, "cannot upscale: steps is 0");
    refused(&plain, |upscale| upscale.strength = 0.01, "expected 0.05 to 1");
    refused(
        &plain,
        |upscale| upscale.control = Some(Control::new(1)),
        "ControlNet 1 is not loaded",
    );
    let skip = |upscale: &mut Upscale| upscale.skips_first_pass = true;
    refused(&plain, skip, "needs an input image");
    refused(&img2img(true), skip, "the mask applies to the first pass");
    let options = upscaled(controlled(&plain, |_| {}), skip);
    assert_refused(
        &model,
        &img2img(false),
        &options,
        "the control image applies to the first pass",
    );
}

#[test]
fn the_largest_upscale_fits_wherever_its_text_to_image_does() {
    let folder = wide_model();
    let whole = load(folder.path()).expect("a whole model");
    let (config, layout) = (&whole.config, Layout::of(&whole.config));
    let plan = MemoryPlan::new(config, &layout, Precision::F32, Placement::Device, [2048; 2]);
    let bytes = plan.tiled(config, Precision::F32).device_bytes();
    let options =
        upscaled(Options::default(), |upscale| (upscale.width, upscale.height) = (2048, 2048));
    let [enough, short] = [bytes, bytes - 1].map(|bytes| load_within(folder.path(), bytes));
    assert_eq!(enough.validate_with(&request("a fox"), &options), Ok(()));
    assert!(short.validate(&Request::new("a fox", 2048, 2048)).is_err());
    let error = short.validate_with(&request("a fox"), &options).expect_err("one byte is missing");
    assert!(error.is_transient() && error.to_string().contains("GB"), "{error}");
}
