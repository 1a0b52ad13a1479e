//! Compares the autoencoder in strips with the same layers computed at once, on the CPU: `make bench-vae`.
//!
//! Each measurement runs in a new process, since a process has only one peak of memory.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use atelier_diffusion::autoencoder::Striping;
use atelier_diffusion::noise::{Purpose, normal};
use atelier_diffusion::plan::{gigabytes, strips};
use atelier_diffusion::tap::{Tap, values};
use atelier_diffusion::{Image, Pipeline, Placement, Precision};
use burn_flex::{Flex, FlexDevice};
use clap::{Parser, ValueEnum};
use serde::{Deserialize, Serialize};

/// That of `atelierd`, since the allocator decides how soon freed strips leave the process.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Measures the time and the memory of a model's autoencoder.
#[derive(Parser)]
struct Arguments {
    /// The model's directory.
    model: PathBuf,
    /// Edge of the image, in pixels.
    #[arg(long, default_value = "1024")]
    edge: u32,
    /// Runs of each kind, in turns; the fastest counts.
    #[arg(long, default_value = "3", value_parser = clap::value_parser!(u32).range(1..))]
    runs: u32,
    /// Instead, encode and decode this PNG file.
    #[arg(long, requires = "output")]
    round_trip: Option<PathBuf>,
    /// Where the round trip writes its image.
    #[arg(long)]
    output: Option<PathBuf>,
    /// Compute each layer of the round trip at once.
    #[arg(long)]
    whole: bool,
    /// Take one measurement in this process.
    #[arg(long, hide = true)]
    once: Option<Stage>,
}

#[derive(Clone, Copy, ValueEnum)]
enum Stage {
    Decode,
    Encode,
}

#[derive(Serialize, Deserialize)]
struct Measurement {
    seconds: f64,
    /// The peak beside the model.
    bytes: u64,
    planned_bytes: u64,
    digest: String,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    if let (Some(input), Some(output)) = (&arguments.round_trip, &arguments.output) {
        return round_trip(&arguments, input, output);
    }
    if let Some(stage) = arguments.once {
        println!("{}", serde_json::to_string(&measure(&arguments, stage)?)?);
        return Ok(());
    }
    ["decode", "encode"].into_iter().try_for_each(|stage| compare(&arguments, stage))
}

fn compare(arguments: &Arguments, stage: &str) -> Result<()> {
    let run = |flags: &[&str]| -> Result<Measurement> {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg(&arguments.model).args(["--edge", &arguments.edge.to_string()]);
        let output = command.args(["--once", stage]).args(flags).output()?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Ok(serde_json::from_slice(&output.stdout)?)
    };
    let (mut whole, mut strips) = (run(&["--whole"])?, run(&[])?);
    for _ in 1..arguments.runs {
        whole.seconds = whole.seconds.min(run(&["--whole"])?.seconds);
        strips.seconds = strips.seconds.min(run(&[])?.seconds);
    }
    ensure!(whole.digest == strips.digest, "strips change the result of {stage}");
    println!(
        "{stage}: at once {:.1} s and {}; in strips {:.1} s ({:.2}) and {} ({:.2}), planned {}",
        whole.seconds,
        gigabytes(whole.bytes),
        strips.seconds,
        strips.seconds / whole.seconds,
        gigabytes(strips.bytes),
        strips.bytes as f64 / whole.bytes as f64,
        gigabytes(strips.planned_bytes),
    );
    Ok(())
}

fn measure(arguments: &Arguments, stage: Stage) -> Result<Measurement> {
    let model = Pipeline::<Flex>::load(&arguments.model, &FlexDevice, &mut |_| {})?;
    let (striping, planned_bytes) = plan(arguments, &model, [arguments.edge; 2]);
    let (config, edge) = (&model.config.autoencoder, arguments.edge as usize);
    let shape = match stage {
        Stage::Decode => [1, config.latent_channels, edge / config.scale(), edge / config.scale()],
        Stage::Encode => [1, 3, edge, edge],
    };
    // Resets the peak to the memory that is in use.
    std::fs::write("/proc/self/clear_refs", "5")?;
    let before = peak_bytes()?;
    let x = model.tensor(normal(1, 0, Purpose::Latents, shape.iter().product()), shape);
    let (begun, tap) = (Instant::now(), &mut Tap::closed());
    let output = values(match stage {
        Stage::Decode => model.autoencoder.decode_in(striping, x, tap),
        Stage::Encode => model.autoencoder.encode_in(striping, x, tap).mean,
    });
    let (seconds, bytes) = (begun.elapsed().as_secs_f64(), peak_bytes()? - before);
    let output: Vec<u8> = output.into_iter().flat_map(f32::to_le_bytes).collect();
    Ok(Measurement { seconds, bytes, planned_bytes, digest: blake3::hash(&output).to_string() })
}

fn round_trip(arguments: &Arguments, input: &Path, output: &Path) -> Result<()> {
    let model = Pipeline::<Flex>::load(&arguments.model, &FlexDevice, &mut |_| {})?;
    let image = Image::from_png(&std::fs::read(input).context("cannot read the image")?)?;
    let (striping, _) = plan(arguments, &model, [image.height, image.width]);
    let x = model.tensor(image.to_planes(), [1, 3, image.height as usize, image.width as usize]);
    let (vae, tap) = (&model.autoencoder, &mut Tap::closed());
    let decoded = vae.decode_in(striping, vae.encode_in(striping, x, tap).mean, tap);
    let planes = values((decoded / 2.0 + 0.5).clamp(0.0, 1.0));
    Ok(std::fs::write(output, Image::from_planes(&planes, image.width, image.height).to_png())?)
}

fn plan(arguments: &Arguments, model: &Pipeline<Flex>, size: [u32; 2]) -> (Striping, u64) {
    let (striping, bytes) = strips(&model.config, Precision::F32, size, Placement::Device);
    (if arguments.whole { Striping::WHOLE } else { striping }, bytes)
}

fn peak_bytes() -> Result<u64> {
    let status = std::fs::read_to_string("/proc/self/status")?;
    let kibibytes = status.split_whitespace().skip_while(|word| *word != "VmHWM:").nth(1);
    Ok(kibibytes.context("the system reports no peak memory")?.parse::<u64>()? << 10)
}
