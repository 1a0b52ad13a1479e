//! What the tests of samplers, ControlNets and upscales share.

use std::path::{Path, PathBuf};

use atelier_diffusion::config::PipelineConfig;
use atelier_diffusion::synthetic::{self, ControlLayout};
use atelier_diffusion::{
    AnyRun, Control, Image, LoadOptions, Mask, Options, Pipeline, Placement, Precision, Request,
    Sampler, Source, Watch,
};
use burn_flex::{Flex, FlexDevice};
use tempfile::TempDir;

use crate::support::{golden_model, request};

/// The bundled model's directory.
pub(crate) fn toy() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("toy/model")
}

/// Loads a model onto a device with so much memory.
pub(crate) fn load_within(directory: &Path, bytes: u64) -> Pipeline<Flex> {
    let (text_encoder, memory_bytes) = (Some(Placement::Device), Some(bytes));
    let options = LoadOptions { precision: Precision::F32, text_encoder, memory_bytes };
    let watch = &mut Watch { progress: &mut |_| {}, bytes: None };
    Pipeline::load_with(directory, &FlexDevice, options, watch).expect("the model fits")
}

/// Writes a ControlNet, without an extension as in a node's store.
pub(crate) fn controlnet(
    folder: &TempDir,
    config: &PipelineConfig,
    layout: ControlLayout,
) -> PathBuf {
    let path = folder.path().join(format!("{layout:?}"));
    synthetic::write_controlnet(config, layout, &path).expect("a writable folder");
    path
}

/// The golden model with one ControlNet, whose file is deleted again.
pub(crate) fn controlled_model(layout: ControlLayout) -> Pipeline<Flex> {
    let (mut model, folder) = (golden_model(), TempDir::new().expect("a temporary folder"));
    let path = controlnet(&folder, &model.config, layout);
    model.set_controlnets(&[path], &mut |_, _| {}).expect("a ControlNet for this model");
    model
}

/// A smooth image.
pub(crate) fn gradient(width: u32, height: u32) -> Image {
    let pixel =
        |at: u32| [at % width * 255 / width, at / width * 255 / height, 90].map(|v| v as u8);
    Image { width, height, rgb: (0..width * height).flat_map(pixel).collect() }
}

/// Image-to-image that skips two of five steps; a mask repaints the right half.
pub(crate) fn img2img(has_mask: bool) -> Request {
    let Request { width, height, .. } = request("");
    let repaint = (0..width * height).map(|at| at % width >= width / 2).collect();
    let mask = has_mask.then_some(Mask { width, height, repaint });
    let source = Some(Source { image: gradient(width, height), strength: 0.6, mask });
    Request { steps: 5, source, ..request("a fox") }
}

pub(crate) fn sampled_by(sampler: Sampler) -> Options {
    let mut options = Options::default();
    options.sampler = sampler;
    options
}

/// Options with the first ControlNet and a control image.
pub(crate) fn controlled(request: &Request, change: impl FnOnce(&mut Control)) -> Options {
    let mut options = Options::default();
    let control = options.control.insert(Control::new(0));
    control.image = Some(gradient(request.width, request.height));
    change(control);
    options
}

/// Runs the remaining steps and decodes.
pub(crate) fn finish(run: &mut dyn AnyRun) -> Image {
    while run.step().expect("a finite step").is_some() {}
    run.decode().expect("a finite image")
}

pub(crate) fn generate(model: &Pipeline<Flex>, request: &Request, options: &Options) -> Image {
    finish(&mut *model.begin_with(request, options).expect("valid options"))
}

/// The mean difference of two images, in levels.
pub(crate) fn difference(a: &Image, b: &Image) -> f64 {
    assert_eq!((a.width, a.height), (b.width, b.height));
    a.rgb.iter().zip(&b.rgb).map(|(a, b)| f64::from(a.abs_diff(*b))).sum::<f64>()
        / a.rgb.len() as f64
}

/// Checks that a new run, resumed at any step, repeats every later state and the image.
///
/// Returns the length of each state.
#[track_caller]
pub(crate) fn assert_resumes(
    model: &Pipeline<Flex>,
    request: &Request,
    options: &Options,
) -> Vec<usize> {
    let begin = || model.begin_with(request, options).expect("valid options");
    let mut whole = begin();
    let mut states = vec![(whole.steps_done(), whole.latents())];
    while let Some(report) = whole.step().expect("a finite step") {
        assert_eq!((report.step, report.steps), (whole.steps_done(), whole.steps()));
        states.push((report.step, whole.latents()));
    }
    assert_eq!(whole.steps_done(), whole.steps());
    let image = whole.decode().expect("a finite image");
    for (at, (step, state)) in states.iter().enumerate() {
        let mut run = begin();
        run.resume_from(state.clone(), *step).expect("the run's own state");
        assert!(run.steps_done() == *step && run.latents() == *state, "resumed at {step}");
        for (later, state) in &states[at + 1..] {
            assert_eq!(run.step().expect("a finite step").map(|report| report.step), Some(*later));
            assert!(run.latents() == *state, "step {later}, resumed at {step}");
        }
        assert!(finish(&mut *run) == image, "resumed at {step}");
    }
    states.iter().map(|(_, state)| state.len()).collect()
}

/// Checks that options are refused for good, with these words.
#[track_caller]
pub(crate) fn assert_refused(
    model: &Pipeline<Flex>,
    request: &Request,
    options: &Options,
    words: &str,
) {
    let error = model.begin_with(request, options).err().expect("a refusal");
    assert!(error.to_string().contains(words), "{error}");
    assert!(!error.is_transient(), "{error}");
}
