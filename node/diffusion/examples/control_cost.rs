//! Measures what a ControlNet adds to a step on the CPU, and prints one line of JSON.
//!
//! Plain and controlled steps alternate in one process, so both meet the same load. The ratio of CPU
//! times holds up best on a shared machine.

use std::num::NonZeroU32;
use std::path::PathBuf;

use anyhow::{Context, Result};
use atelier_diffusion::{AnyPipeline, AnyRun, BackendChoice, Control, Image, Options, Request};
use clap::Parser;
use serde_json::json;

/// The unit of the times in `/proc`.
const TICKS_PER_SECOND: f64 = 100.0;

/// Times plain and controlled steps on the CPU.
#[derive(Parser)]
struct Arguments {
    /// The model's directory or file.
    model: PathBuf,
    /// The ControlNet's file.
    controlnet: PathBuf,
    /// The edge of the image, in pixels.
    #[arg(long, default_value_t = 256)]
    edge: u32,
    /// Steps of each kind; the fastest counts.
    #[arg(long, default_value = "3")]
    steps: NonZeroU32,
}

fn main() -> Result<()> {
    let Arguments { model, controlnet, edge, steps } = Arguments::parse();
    let mut model = AnyPipeline::load(BackendChoice::Cpu, &model, &mut |_| {})?;
    model.set_controlnets(&[controlnet], &mut |_, _| {})?;
    let request = Request { steps: steps.get(), ..Request::new("a red fox", edge, edge) };
    let rgb = (0..3 * edge as usize * edge as usize).map(|at| (at % 251) as u8).collect();
    let mut options = Options::default();
    options.control.insert(Control::new(0)).image = Some(Image { width: edge, height: edge, rgb });
    let mut runs = [model.begin(&request)?, model.begin_with(&request, &options)?];
    let mut times = [Vec::new(), Vec::new()];
    for _ in 0..steps.get() {
        for (run, times) in runs.iter_mut().zip(&mut times) {
            times.push(step_seconds(&mut **run)?);
        }
    }
    runs[1].decode()?;
    let fastest = |kind: usize, clock: usize| {
        times[kind].iter().map(|both| both[clock]).fold(f64::INFINITY, f64::min)
    };
    let line = json!({
        "class": model.class(),
        "bits_per_weight": model.controlnet_capacity().map(|capacity| capacity.bits_per_weight),
        "plain_cpu_and_wall_seconds": times[0],
        "controlled_cpu_and_wall_seconds": times[1],
        "cpu_ratio": fastest(1, 0) / fastest(0, 0),
        "wall_ratio": fastest(1, 1) / fastest(0, 1),
    });
    println!("{line}");
    Ok(())
}

/// Runs a step; returns its CPU time and its wall time.
fn step_seconds(run: &mut dyn AnyRun) -> Result<[f64; 2]> {
    let before = cpu_ticks()?;
    let report = run.step()?.context("the run has no step left")?;
    Ok([(cpu_ticks()? - before) as f64 / TICKS_PER_SECOND, report.elapsed.as_secs_f64()])
}

/// Returns the user and system time of all threads: fields 14 and 15 of `/proc/self/stat`.
fn cpu_ticks() -> Result<u64> {
    let stat = std::fs::read_to_string("/proc/self/stat")?;
    let (_, from_third) = stat.rsplit_once(')').context("the system reports no CPU time")?;
    from_third.split_whitespace().skip(11).take(2).map(|ticks| Ok(ticks.parse::<u64>()?)).sum()
}
