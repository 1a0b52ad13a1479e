//! Whole runs from their settings and seed alone: samplers, schedules, upscaling and ControlNet.
//!
//! `tests/reference/generate.py` writes these files. A case holds what differs from the file's `call`.

use std::path::Path;

use anyhow::{Context, Result, anyhow};
use atelier_diffusion::flow_match::Schedule;
use atelier_diffusion::kernels::Kernels;
use atelier_diffusion::synthetic::{self, Recipe};
use atelier_diffusion::{
    Control, GuidanceRequest, Image, Mask, Noise, Options, Pipeline, Precision, Request, Source,
    Upscale,
};
use safetensors::Dtype;
use serde::Deserialize;
use serde_json::{Map, Value};

use super::golden::{Array, File};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Case {
    prompt: String,
    width: u32,
    height: u32,
    steps: u32,
    seed: u64,
    sampler: String,
    scheduler: String,
    shift: f32,
    guidance_scale: Option<f32>,
    negative_prompt: Option<String>,
    /// With it, the run starts from the file's `source`.
    strength: Option<f64>,
    #[serde(default)]
    has_mask: bool,
    control: Option<ControlCase>,
    upscale: Option<UpscaleCase>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ControlCase {
    layout: String,
    scale: f32,
    start: Option<f32>,
    end: Option<f32>,
    has_image: Option<bool>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct UpscaleCase {
    width: u32,
    height: u32,
    steps: u32,
    strength: f64,
    sampler: String,
    scheduler: String,
    #[serde(default)]
    skips_first_pass: bool,
    control: Option<ControlCase>,
}

/// Tensors called `{scheduler}.sigmas` hold the schedules of all `steps`, one after another.
pub(crate) fn sampling<B: Kernels>(pipeline: &Pipeline<B>, file: &mut File) -> Result<()> {
    let all_steps = Vec::<usize>::deserialize(&file.entry["steps"])?;
    for name in file.stems_of(".sigmas") {
        let scheduler = name.parse()?;
        let schedule =
            |steps: &usize| Schedule::spaced(&pipeline.config.scheduler, scheduler, *steps, 0);
        let sigmas: Vec<f32> =
            all_steps.iter().flat_map(|steps| schedule(steps).sigmas().to_vec()).collect();
        file.put(&format!("{name}.sigmas"), Array::f32(&[sigmas.len()], &sigmas));
    }
    cases(file)?.iter().try_for_each(|(name, case)| run(pipeline, file, name, case))
}

/// Generates the file's model and ControlNets in `folder`, which it replaces.
pub(crate) fn control<B: Kernels>(
    folder: &Path,
    device: &B::Device,
    file: &mut File,
) -> Result<()> {
    let settings = Vec::<String>::deserialize(&file.entry["model"])?;
    let settings = settings.iter().map(|text| text.parse().map_err(|error| anyhow!("{error}")));
    let recipe =
        Recipe { settings: settings.collect::<Result<_>>()?, transformer: Precision::F32, seed: 0 };
    if folder.exists() {
        std::fs::remove_dir_all(folder)?;
    }
    synthetic::write(folder, &recipe, &mut |_, _| {})?;
    let mut pipeline = Pipeline::<B>::load(folder, device, &mut |_| {})?;
    for (name, case) in cases(file)? {
        let tile = case.upscale.as_ref().and_then(|upscale| upscale.control.as_ref());
        let layout = &case.control.as_ref().or(tile).context("a case has no ControlNet")?.layout;
        let path = folder.join(format!("controlnet-{layout}"));
        if !path.exists() {
            let layout = layout.parse().map_err(|error| anyhow!("{error}"))?;
            synthetic::write_controlnet(&pipeline.config, layout, &path)?;
        }
        pipeline.set_controlnets(&[path], &mut |_, _| {})?;
        run(&pipeline, file, &name, &case)?;
    }
    Ok(())
}

fn cases(file: &File) -> Result<Vec<(String, Case)>> {
    let object = |value: &Value| Map::deserialize(value);
    let case = |(name, changes): (String, Value)| {
        let mut settings = object(&file.entry["call"])?;
        settings.extend(object(&changes)?);
        let case = serde_json::from_value(settings.into()).with_context(|| name.clone())?;
        Ok((name, case))
    };
    object(&file.entry["cases"])?.into_iter().map(case).collect()
}

fn run<B: Kernels>(pipeline: &Pipeline<B>, file: &mut File, name: &str, case: &Case) -> Result<()> {
    let mut run = pipeline.begin_with(&request(file, case)?, &options(file, case)?)?;
    while run.step()?.is_some() {}
    let (state, image) = (run.latents(), run.decode()?);
    let [rows, columns] = pipeline.latents_size(image.height, image.width);
    let count = pipeline.config.transformer.in_channels * rows * columns;
    file.put(&format!("{name}.final_latents"), Array::f32(&[count], &state[..count]));
    let shape = [image.height as usize, image.width as usize, 3];
    let pixels = image.rgb.into_iter().map(u32::from);
    file.put(&format!("{name}.image_u8"), Array::integers(&shape, Dtype::U8, pixels));
    Ok(())
}

fn request(file: &File, case: &Case) -> Result<Request> {
    let guidance = case.guidance_scale.map(|scale| GuidanceRequest {
        scale,
        negative_prompt: case.negative_prompt.clone().unwrap_or_default(),
        truncation: 1.0,
        normalization: 0.0,
    });
    let mask = case.has_mask.then_some(Mask::from_image(&input(file, "mask")?));
    let image = input(file, "source")?;
    let source = case.strength.map(|strength| Source { image, strength, mask });
    let plain = Request::new(&case.prompt, case.width, case.height);
    Ok(Request { steps: case.steps, seed: case.seed, guidance, source, ..plain })
}

fn options(file: &File, case: &Case) -> Result<Options> {
    let mut options = Options::default();
    (options.sampler, options.scheduler) = (case.sampler.parse()?, case.scheduler.parse()?);
    (options.shift, options.noise) = (Some(case.shift), Noise::Torch);
    let image = input(file, "control")?;
    options.control = case.control.as_ref().map(|case| case.control(Some(image)));
    if let Some(case) = &case.upscale {
        let upscale = options.upscale.insert(Upscale::new(case.width, case.height));
        (upscale.steps, upscale.strength) = (case.steps, case.strength);
        (upscale.sampler, upscale.scheduler) = (case.sampler.parse()?, case.scheduler.parse()?);
        upscale.skips_first_pass = case.skips_first_pass;
        upscale.control = case.control.as_ref().map(|case| case.control(None));
    }
    Ok(options)
}

impl ControlCase {
    fn control(&self, image: Option<Image>) -> Control {
        let mut control = Control::new(0);
        control.scale = self.scale;
        (control.start, control.end) = (self.start.unwrap_or(0.0), self.end.unwrap_or(1.0));
        control.image = image.filter(|_| self.has_image != Some(false));
        control
    }
}

fn input(file: &File, name: &str) -> Result<Image> {
    let pixels = file.golden(name)?;
    Ok(Image { width: pixels.shape[1] as u32, height: pixels.shape[0] as u32, rgb: pixels.to_u8() })
}
