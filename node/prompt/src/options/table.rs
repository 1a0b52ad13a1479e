//! The table of parameters. `docs/internals/development.md` describes how to add a row.

use super::editing::{KIND, LEVEL};
use super::names::{MASK_AREAS, MASK_CHANNELS, MASK_MODES};
use super::parameter::Group::{Basic, ControlNet, InputImage, Sampling, Upscaling};
use super::parameter::{Access, Field, Group, Parameter, Values};
use super::{Choice, NOISES, PREPROCESSORS, SAMPLERS, SCHEDULERS};
use atelier_proto::client::v1 as wire;
use std::ops::RangeInclusive;

/// The pixels that a side may have. The model was trained up to the largest.
pub const SIDES: RangeInclusive<u32> = 64..=2048;
/// The pixels of a patch's side. Sizes that are derived from others are rounded to it.
pub const SIDE_MULTIPLE: u32 = 16;
/// The most denoising steps of one pass. Turbo needs 8.
pub const STEPS_MAX: u32 = 50;
/// The most images of one job.
pub const IMAGES_MAX: u32 = 16;
/// The highest guidance. The base model is used with 3 to 5.
pub const GUIDANCE_MAX: f32 = 30.0;
/// The lowest strength. Less leaves no step to run.
pub const STRENGTH_MIN: f64 = 0.001;
/// The lowest strength of an upscale. Its schedule has `steps / strength` steps, of 1,000 at most.
pub const UPSCALE_STRENGTH_MIN: f64 = 0.05;
/// The largest magnitude of a LoRA's weight.
pub const LORA_WEIGHT_MAX: f64 = 10.0;
/// The highest priority.
pub const PRIORITY_MAX: u8 = 9;

pub(super) static BASIC: &[Parameter] = &[
    Parameter::new(Basic, "width", Values::Side(SIDES))
        .help("Pixels; the default depends on the model"),
    Parameter::new(Basic, "height", Values::Side(SIDES))
        .help("Pixels; the default depends on the model"),
    Parameter::new(Basic, "steps", Values::Integer(1..=STEPS_MAX))
        .help("Denoising steps; the default depends on the model"),
    Parameter::new(Basic, "images", Values::Integer(1..=IMAGES_MAX))
        .help("Number of images; image i, counted from 0, uses seed + i")
        .or("1"),
    Parameter::new(Basic, "guidance", Values::Number(0.0..=GUIDANCE_MAX as f64))
        .help("0 is none. The default is 5 for the base model and none for Turbo"),
    Parameter::new(InputImage, "strength", Values::Number(STRENGTH_MIN..=1.0))
        .help("How much of the input image is changed")
        .or("0.6"),
    Parameter::new(Basic, "priority", Values::Integer(0..=PRIORITY_MAX as u32))
        .help("9 is the highest")
        .or("5"),
    Parameter::new(Basic, "lora_weight", Values::Number(-LORA_WEIGHT_MAX..=LORA_WEIGHT_MAX))
        .help("The weight of a LoRA; not 0")
        .or("1"),
];

pub(super) static NAMED: &[Parameter] = &[
    choice(Sampling, "sampler", &SAMPLERS, |job| &mut sampling(job).sampler)
        .help("Sampler")
        .or("euler")
        .infotext("Sampler"),
    choice(Sampling, "scheduler", &SCHEDULERS, |job| &mut sampling(job).scheduler)
        .help("Noise schedule")
        .or("linear")
        .infotext("Schedule type"),
    number(Sampling, "shift", 0.1..=20.0, |job| &mut sampling(job).shift)
        .help("Shift of the noise schedule, by default the model's")
        .infotext("Shift"),
    choice(Sampling, "noise", &NOISES, |job| &mut sampling(job).noise)
        .help(
            "Initial noise; torch gives the seeds of ComfyUI and diffusers, and the setting \
             jobs.torch_noise makes it the default",
        )
        .or("philox")
        .infotext("RNG"),
    controlnet(ControlNet, "control", control)
        .help("A ControlNet that `atelier controlnet list` shows, by default at scale 1")
        .infotext("ControlNet"),
    number(ControlNet, "control_start", 0.0..=1.0, |job| &mut control(job).start)
        .help("Fraction of the steps from which the ControlNet applies")
        .or("0")
        .infotext("ControlNet start"),
    number(ControlNet, "control_end", 0.01..=1.0, |job| &mut control(job).end)
        .help("Fraction of the steps at which the ControlNet ends")
        .or("1")
        .infotext("ControlNet end"),
    choice(ControlNet, "control_preprocess", &PREPROCESSORS, |job| &mut control(job).preprocess)
        .help("Preprocessor; canny detects the edges of the control image")
        .or("none")
        .infotext("ControlNet preprocessor"),
    integer(ControlNet, "canny_low", 1..=255, |job| &mut control(job).canny_low)
        .help("Lower threshold of canny")
        .or_stored("100")
        .infotext("Canny low"),
    integer(ControlNet, "canny_high", 1..=255, |job| &mut control(job).canny_high)
        .help("Upper threshold of canny")
        .or_stored("200")
        .infotext("Canny high"),
    number(Upscaling, "upscale", 1.0..=4.0, |job| &mut upscale(job).factor).help(
        "Enlarges each image by this factor and refines it; an input image without strength, mask \
         and control is upscaled itself",
    ),
    side(Upscaling, "upscale_width", |job| &mut upscale(job).width)
        .help("Final width instead of a factor, together with the final height"),
    side(Upscaling, "upscale_height", |job| &mut upscale(job).height)
        .help("Final height instead of a factor, together with the final width"),
    // The defaults are those of ComfyUI's upscaling template.
    number(Upscaling, "upscale_strength", UPSCALE_STRENGTH_MIN..=1.0, |job| {
        &mut upscale(job).strength
    })
    .help("How much the second pass changes, as ComfyUI's denoise")
    .or_stored("0.33")
    .infotext("Hires denoising strength"),
    integer(Upscaling, "upscale_steps", 1..=STEPS_MAX, |job| &mut upscale(job).steps)
        .help("Steps that the second pass runs")
        .or_stored("5")
        .infotext("Hires steps"),
    choice(Upscaling, "upscale_sampler", &SAMPLERS, |job| &mut upscale(job).sampler)
        .help("Sampler of the second pass")
        .or_stored("dpmpp_2m_sde")
        .infotext("Hires sampler"),
    choice(Upscaling, "upscale_scheduler", &SCHEDULERS, |job| &mut upscale(job).scheduler)
        .help("Noise schedule of the second pass")
        .or_stored("beta")
        .infotext("Hires schedule type"),
    controlnet(Upscaling, "upscale_control", |job| upscale(job).control.get_or_insert_default())
        .help("A Tile ControlNet for the second pass, by default at scale 1")
        .infotext("Hires ControlNet"),
    number(InputImage, "denoise", 0.01..=1.0, |job| &mut editing(job).denoise)
        .help("As in ComfyUI, instead of strength: all steps run, on this share of the schedule")
        .infotext("Denoise")
        .since(LEVEL, KIND),
    choice(InputImage, "mask_mode", &MASK_MODES, |job| &mut editing(job).mask_mode)
        .help("Whether grey is rounded or blends; by default a feather or a gradient blends")
        .infotext("Mask mode")
        .since(LEVEL, KIND),
    choice(InputImage, "mask_channel", &MASK_CHANNELS, |job| &mut editing(job).mask_channel)
        .help("What selects in the mask's file; transparency is ComfyUI's and OpenAI's erased area")
        .infotext("Mask channel")
        .since(26, "text_to_image/v7"),
    integer(InputImage, "mask_blur", 0..=256, |job| &mut editing(job).mask_blur)
        .help("Pixels over which the regenerated area fades out")
        .or("0")
        .infotext("Mask blur")
        .since(LEVEL, KIND),
    choice(InputImage, "mask_area", &MASK_AREAS, |job| &mut editing(job).mask_area)
        .help(
            "With masked, only the area around the mask is generated, at the job's width and \
             height, and the result keeps the input image's size",
        )
        .or("whole")
        .infotext("Inpaint area")
        .since(LEVEL, KIND),
    integer(InputImage, "mask_padding", 1..=1024, |job| &mut editing(job).mask_padding)
        .help("Pixels around the mask that the model sees if mask_area is masked")
        .or("32")
        .infotext("Masked area padding")
        .since(LEVEL, KIND),
    margin("outpaint_left", |job| &mut editing(job).outpaint_left)
        .help("Pixels that are added left of the input image")
        .infotext("Outpaint left"),
    margin("outpaint_top", |job| &mut editing(job).outpaint_top)
        .help("Pixels that are added above the input image")
        .infotext("Outpaint top"),
    margin("outpaint_right", |job| &mut editing(job).outpaint_right)
        .help("Pixels that are added right of the input image")
        .infotext("Outpaint right"),
    margin("outpaint_bottom", |job| &mut editing(job).outpaint_bottom)
        .help("Pixels that are added below the input image")
        .infotext("Outpaint bottom"),
];

fn editing(job: &mut wire::TextToImage) -> &mut wire::Editing {
    job.editing.get_or_insert_default()
}

const fn margin(name: &'static str, field: Access<u32>) -> Parameter {
    integer(InputImage, name, 0..=2048, field).or("0").since(LEVEL, KIND)
}

fn sampling(job: &mut wire::TextToImage) -> &mut wire::Sampling {
    job.sampling.get_or_insert_default()
}

fn control(job: &mut wire::TextToImage) -> &mut wire::Control {
    job.control.get_or_insert_default()
}

fn upscale(job: &mut wire::TextToImage) -> &mut wire::Upscale {
    job.upscale.get_or_insert_default()
}

const fn number(
    group: Group,
    name: &'static str,
    range: RangeInclusive<f64>,
    field: Access<f64>,
) -> Parameter {
    Parameter::new(group, name, Values::Number(range)).stored_in(Field::Number(field))
}

const fn integer(
    group: Group,
    name: &'static str,
    range: RangeInclusive<u32>,
    field: Access<u32>,
) -> Parameter {
    Parameter::new(group, name, Values::Integer(range)).stored_in(Field::Integer(field))
}

const fn side(group: Group, name: &'static str, field: Access<u32>) -> Parameter {
    Parameter::new(group, name, Values::Side(SIDES)).stored_in(Field::Integer(field))
}

const fn choice(
    group: Group,
    name: &'static str,
    choices: &'static [Choice],
    field: Access<String>,
) -> Parameter {
    Parameter::new(group, name, Values::Choice(choices)).stored_in(Field::Text(field))
}

const fn controlnet(group: Group, name: &'static str, field: Access<wire::Control>) -> Parameter {
    Parameter::new(group, name, Values::ControlNet(0.01..=4.0)).stored_in(Field::ControlNet(field))
}
