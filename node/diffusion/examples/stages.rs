//! Runs one step and one decode of a model at each size, and prints a line of JSON for each.
//!
//! `node/bench/python/full.py` compares the times and the velocities with those of diffusers.

use std::path::PathBuf;

use anyhow::{Context, Result};
use atelier_diffusion::{
    AnyPipeline, BackendChoice, LoadSettings, ModelSource, Request, Watch, WeightPrecision,
};
use clap::Parser;
use serde_json::json;

/// Times the stages of a model on the CPU.
#[derive(Parser)]
struct Arguments {
    /// The model's directory or file.
    model: PathBuf,
    /// auto, f32, bf16 or q8_0.
    precision: WeightPrecision,
    /// The prompt.
    prompt: String,
    /// Edges of the images, in pixels.
    #[arg(required = true)]
    edges: Vec<u32>,
}

fn main() -> Result<()> {
    let Arguments { model, precision, prompt, edges } = Arguments::parse();
    let settings = LoadSettings { backend: BackendChoice::Cpu, ..LoadSettings::default() };
    let (source, watch) =
        (ModelSource::of_directory(&model)?, &mut Watch { progress: &mut |_| {}, bytes: None });
    let model = AnyPipeline::load_source_as(&settings, precision, &source, watch)?;
    for edge in edges {
        // The only step goes from sigma 1 to 0, so it adds exactly the transformer's output.
        let mut run = model.begin(&Request { steps: 1, ..Request::new(&prompt, edge, edge) })?;
        let before = run.latents();
        run.step()?;
        run.decode()?;
        let line = json!({
            "class": model.class(),
            "step": run.times().denoise.as_secs_f64(),
            "decode": run.times().decode.as_secs_f64(),
            "peak_bytes": peak_bytes()?,
            "before": before,
            "after": run.latents(),
        });
        println!("{line}");
    }
    Ok(())
}

fn peak_bytes() -> Result<u64> {
    let status = std::fs::read_to_string("/proc/self/status")?;
    let kibibytes = status.split_whitespace().skip_while(|word| *word != "VmHWM:").nth(1);
    Ok(kibibytes.context("the system reports no peak memory")?.parse::<u64>()? << 10)
}
