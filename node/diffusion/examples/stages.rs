//! Times a step and a decode of a model at each size, and prints a line of JSON for each.
//!
//! `node/bench/python/full.py` compares the times and the velocities with those of diffusers.

use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Instant;

use anyhow::{Context, Result};
use atelier_diffusion::{
    AnyPipeline, BackendChoice, LoadSettings, ModelSource, PrecisionChoice, Request, Watch,
};
use clap::Parser;
use serde_json::json;

/// The engine's allocator, which decides how often a kernel meets new pages.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

const WARM_UP_EDGE: u32 = 64;

/// Times the stages of a model on the CPU.
#[derive(Parser)]
struct Arguments {
    /// The model's directory or file.
    model: PathBuf,
    /// auto, f32, bf16, q8_0 or int8.
    precision: PrecisionChoice,
    /// The prompt.
    prompt: String,
    /// Edges of the images, in pixels.
    #[arg(required = true)]
    edges: Vec<u32>,
    /// Runs at each size, after one small warm-up; the fastest counts.
    #[arg(long, default_value = "3")]
    runs: NonZeroU32,
}

fn main() -> Result<()> {
    let Arguments { model, precision, prompt, edges, runs } = Arguments::parse();
    tracing_subscriber::fmt()
        .with_max_level(tracing::Level::WARN)
        .with_writer(std::io::stderr)
        .init();
    let settings = LoadSettings { backend: BackendChoice::Cpu, ..LoadSettings::default() };
    let (source, watch) =
        (ModelSource::of_directory(&model)?, &mut Watch { progress: &mut |_| {}, bytes: None });
    let begun = Instant::now();
    let model = AnyPipeline::load_in(&settings, precision, &source, watch)?;
    let ready = begun.elapsed();
    let once = |edge: u32| -> Result<_> {
        // The only step goes from sigma 1 to 0, so it adds exactly the transformer's output.
        let mut run = model.begin(&Request { steps: 1, ..Request::new(&prompt, edge, edge) })?;
        let before = run.latents();
        run.step()?;
        run.decode()?;
        Ok((run.times(), before, run.latents()))
    };
    once(WARM_UP_EDGE)?;
    for edge in edges {
        let all = (0..runs.get()).map(|_| once(edge)).collect::<Result<Vec<_>>>()?;
        let times = || all.iter().map(|(times, ..)| times);
        let line = json!({
            "class": model.class(),
            "ready": ready.as_secs_f64(),
            "step": times().map(|times| times.denoise).min().map(|time| time.as_secs_f64()),
            "decode": times().map(|times| times.decode).min().map(|time| time.as_secs_f64()),
            "peak_bytes": peak_bytes()?,
            "before": all[0].1,
            "after": all[0].2,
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
