//! Draws pictures from a model directory and tells how long each stage took.
//!
//! `cargo run --release -p atelier-diffusion --example draw -- --model DIR --prompt "a cat" --seed
//! 7 -o cat.png`

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::Context;
use atelier_diffusion::lora::Lora;
use atelier_diffusion::{
    AnyPipeline, BackendChoice, GuidanceRequest, Image, LoadSettings, Mask, ModelSource, Placement,
    PrecisionChoice, Request, Source, Watch,
};
use clap::Parser;
use serde_json::json;

/// Draws pictures from a model directory.
#[derive(Parser)]
struct Arguments {
    /// A model directory in the diffusers layout.
    #[arg(long)]
    model: PathBuf,
    /// What the picture shows.
    #[arg(long)]
    prompt: String,
    /// Pixels in a row.
    #[arg(long, default_value_t = 128)]
    width: u32,
    /// Rows.
    #[arg(long, default_value_t = 128)]
    height: u32,
    /// Passes through the transformer.
    #[arg(long, default_value_t = 8)]
    steps: u32,
    /// The noise is a function of it.
    #[arg(long, default_value_t = 0)]
    seed: u64,
    /// Pictures; each but the first has its number in its file's name.
    #[arg(long, default_value_t = 1)]
    images: u32,
    /// Guidance, for the base model: 3 to 5; 0 is none.
    #[arg(long, default_value_t = 0.0)]
    guidance: f32,
    /// What the picture is led away from.
    #[arg(long, default_value = "")]
    negative_prompt: String,
    /// A PNG of the picture's size to begin from.
    #[arg(long)]
    image: Option<PathBuf>,
    /// How much of it is drawn anew.
    #[arg(long, default_value_t = 0.6)]
    strength: f64,
    /// A black and white PNG of the same size: white is drawn anew.
    #[arg(long, requires = "image")]
    mask: Option<PathBuf>,
    /// A LoRA.
    #[arg(long)]
    lora: Option<PathBuf>,
    /// How strongly the LoRA changes the model.
    #[arg(long, default_value_t = 1.0)]
    lora_strength: f32,
    /// auto, cpu or cuda.
    #[arg(long, default_value = "auto")]
    backend: BackendChoice,
    /// auto, f32, bf16, q8_0 or int8.
    #[arg(long, default_value = "auto")]
    precision: PrecisionChoice,
    /// Where the text encoder lives, device or host; left out, on the host where it fits.
    #[arg(long)]
    text_encoder: Option<Placement>,
    /// Draws everything this many times, each time from the prompt on, and prints the median of each stage.
    #[arg(long, default_value_t = 1)]
    repeat: usize,
    /// Ends with a line of JSON that has every time, in seconds, and the digests of the pictures.
    #[arg(long)]
    json: bool,
    /// Also runs the sanity check, and writes its image after the VAE's round trip to this PNG.
    #[arg(long)]
    sanity_image: Option<PathBuf>,
    /// Where the PNG goes.
    #[arg(short, long)]
    output: PathBuf,
}

pub(crate) fn main() -> anyhow::Result<()> {
    let arguments = Arguments::parse();
    tracing_subscriber::fmt()
        .with_max_level(tracing::Level::WARN)
        .with_writer(std::io::stderr)
        .init();
    let started = Instant::now();
    let settings = LoadSettings {
        backend: arguments.backend,
        text_encoder: arguments.text_encoder,
        memory_bytes: None,
    };
    let mut watch = Watch { progress: &mut |_| {}, bytes: None };
    let source = ModelSource::of_directory(&arguments.model)?;
    let mut model =
        AnyPipeline::load_without_digests(&settings, arguments.precision, &source, &mut watch)?;
    let lora = arguments.lora.as_deref().map(|path| Lora::read(path, arguments.lora_strength));
    let lora = lora.transpose()?;
    model.adapt(lora.as_slice())?;
    let load = started.elapsed().as_secs_f64();
    println!("device  {}", model.device_name());
    println!("class   {}", model.class());
    println!("load    {load:>8.3} s");
    println!("{}", model.plan());
    let request = request(&arguments)?;
    let (mut stages, mut digests, mut first) = (<[Vec<f64>; 5]>::default(), BTreeSet::new(), None);
    for _ in 0..arguments.repeat.max(1) {
        // Forgets the prompt.
        model.adapt(lora.as_slice())?;
        for image_index in 0..arguments.images {
            let begun = Instant::now();
            let mut run = model.begin(&Request { image_index, ..request.clone() })?;
            while run.step()?.is_some() {}
            let (image, whole) = (run.decode()?, begun.elapsed());
            let (png, times) = (image.to_png(), run.times());
            let measured =
                [times.encode, times.denoise, times.decode, whole, begun.elapsed() - whole];
            stages.iter_mut().zip(measured).for_each(|(all, one)| all.push(one.as_secs_f64()));
            first.get_or_insert(started.elapsed().as_secs_f64());
            digests.insert(blake3::hash(&png).to_hex().to_string());
            std::fs::write(numbered(&arguments.output, image_index), png)?;
        }
    }
    let mut told =
        json!({"class": model.class(), "load": load, "first": first, "digests": digests});
    for (name, mut times) in ["encode", "denoise", "decode", "whole", "png"].into_iter().zip(stages)
    {
        told[name] = json!(times);
        times.sort_by(f64::total_cmp);
        if let Some(median) = times.get(times.len() / 2) {
            println!("{name:<7} {median:>8.3} s");
        }
    }
    if let Some(path) = &arguments.sanity_image {
        told["sanity"] = sanity(&model, path)?;
    }
    if arguments.json {
        println!("{told}");
    }
    Ok(())
}

fn sanity(model: &AnyPipeline, image_path: &Path) -> anyhow::Result<serde_json::Value> {
    let check = model.sanity_check(&mut |_| {})?;
    println!("sanity  direction {:.2}, round trip {:.1} dB", check.direction, check.round_trip_db);
    if let Some(image) = &check.decoded {
        std::fs::write(image_path, image.to_png())?;
    }

    Ok(json!({
        "direction": check.direction,
        "round_trip_db": check.round_trip_db,
        "suspects_transformer": check.suspects_transformer(),
        "suspects_vae": check.suspects_vae(),
    }))
}

fn request(arguments: &Arguments) -> anyhow::Result<Request> {
    let guidance = (arguments.guidance != 0.0).then(|| GuidanceRequest {
        scale: arguments.guidance,
        negative_prompt: arguments.negative_prompt.clone(),
        truncation: 1.0,
        normalization: 0.0,
    });
    let source = match &arguments.image {
        None => None,
        Some(path) => Some(Source {
            image: picture(path)?,
            strength: arguments.strength,
            mask: arguments
                .mask
                .as_deref()
                .map(picture)
                .transpose()?
                .as_ref()
                .map(Mask::from_image),
        }),
    };
    Ok(Request {
        steps: arguments.steps,
        seed: arguments.seed,
        guidance,
        source,
        ..Request::new(&arguments.prompt, arguments.width, arguments.height)
    })
}

fn picture(path: &Path) -> anyhow::Result<Image> {
    let bytes = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    Image::from_png(&bytes).with_context(|| format!("{}", path.display()))
}

/// `cat.png`, `cat-1.png`, `cat-2.png` …
fn numbered(path: &Path, index: u32) -> PathBuf {
    if index == 0 {
        return path.to_path_buf();
    }
    let stem = path.file_stem().unwrap_or_default().to_string_lossy();
    path.with_file_name(format!("{stem}-{index}.png"))
}
