//! What Z-Image-Turbo takes of a card, beside what the memory plan says: `make card`.
//!
//! Needs no checkpoint. Each stage runs at full size on blank weights, with the longest prompt, and then the driver is asked
//! how far its pool has grown. Ends with 1 where the plan is too low.

use anyhow::{Context, Result, anyhow, ensure};
use atelier_diffusion::autoencoder::AutoencoderKL;
use atelier_diffusion::backend::Card;
use atelier_diffusion::config::PipelineConfig;
use atelier_diffusion::kernels::Kernels;
use atelier_diffusion::layout::Layout;
use atelier_diffusion::pipeline::CAPTIONS_MAX;
use atelier_diffusion::plan::{
    self, StreamedLayers, WeightBytes, Work, gigabytes, streaming_bytes, work_bytes,
};
use atelier_diffusion::storage::Storage;
use atelier_diffusion::tap::Tap;
use atelier_diffusion::text_encoder::Qwen3Model;
use atelier_diffusion::tokenizer::PROMPT_TOKENS_MAX;
use atelier_diffusion::transformer::ZImageTransformer2DModel;
use atelier_diffusion::weights::{Encoding, PackedMatrix, Wanted, Weights};
use atelier_diffusion::{MemoryPlan, Placement, Precision, synthetic};
use burn_cuda::Cuda;
use burn_tensor::backend::Backend;
use burn_tensor::{DType, Tensor, TensorData};
use clap::{Parser, ValueEnum};

/// What loading may take of the host, beyond what the driver and the libraries have.
const HOST_BYTES_MAX: u64 = 2 << 30;

#[derive(Parser)]
struct Arguments {
    /// The format of the model's files.
    #[arg(long, default_value = "bf16")]
    weights: Format,
    /// Fail unless the plan accepts this at 1024x1024.
    #[arg(long, value_parser = ["txt2img", "img2img"], default_value = "txt2img")]
    accept: String,
    /// Edges of the images, in pixels.
    #[arg(long, value_delimiter = ',', default_value = "512,1024,2048")]
    edges: Vec<usize>,
    /// Where the autoencoder's strips wait: device or host.
    #[arg(long, default_value = "device")]
    strips: Placement,
    /// Stream layers of the transformer, as a GPU does that cannot hold it.
    #[arg(long)]
    streamed: bool,
}

#[derive(Clone, Copy, ValueEnum)]
enum Format {
    Bf16,
    #[value(name = "q8_0")]
    Q8_0,
    #[value(name = "q4_k_m")]
    Q4KM,
    Int8,
}

impl Format {
    fn encoding(self, wanted: &Wanted) -> Encoding {
        // Quantisers give some or all of these six bits; all is the larger case.
        let wider = ["to_v.", "w2.", "v_proj.", "down_proj.", "embed_tokens."];
        match self {
            Self::Bf16 => Encoding::Bf16,
            Self::Q8_0 => Encoding::Q8_0,
            Self::Q4KM if wider.iter().any(|part| wanted.name.contains(part)) => Encoding::Q6K,
            Self::Q4KM => Encoding::Q4K,
            Self::Int8 if ["adaLN", "embed_tokens"].iter().any(|it| wanted.name.contains(it)) => {
                Encoding::Bf16
            }
            Self::Int8 => Encoding::I8,
        }
    }
}

pub(crate) fn main() -> Result<()> {
    let Arguments { weights: format, accept, edges, strips, streamed } = Arguments::parse();
    let card = Card::first().map_err(|reason| anyhow!(reason))?;
    if matches!(format, Format::Int8) {
        card.check_int8().map_err(|reason| anyhow!(reason))?;
    }
    let device = &card.device;
    let free = || {
        <Cuda>::sync(device)?;
        card.free_bytes().context("the driver tells no memory")
    };
    let config = synthetic::write_configs(tempfile::tempdir()?.path(), &[])?;
    let layout = Layout::of(&config);
    let (layers, plan) = fit(&config, format, streamed, card.memory_bytes)?;
    println!("{} with {}\n{plan}", card.name, gigabytes(card.memory_bytes));

    let (empty, host_before) = (free()?, host_peak_bytes()?);
    let is_streamed = plan.placement == Placement::Host;
    let text_encoder = Qwen3Model::load(
        &mut blank(card, format, &layout.text_encoder, is_streamed, layers),
        &config.text_encoder,
    )?;
    let transformer = ZImageTransformer2DModel::load(
        &mut blank(card, format, &layout.transformer, false, layers),
        &config.transformer,
    )?;
    let vae = AutoencoderKL::load(
        &mut blank(card, format, &layout.vae, false, layers),
        &config.autoencoder,
    )?;
    <Cuda>::memory_cleanup(device);
    let (loaded, host) = (free()?, host_peak_bytes()? - host_before);
    println!(
        "the weights take {}; the host had {} more",
        gigabytes(empty - loaded),
        gigabytes(host)
    );

    let left = plan.left_for_work(card.memory_bytes);
    let on_gpu = if is_streamed { 0 } else { plan.text_encoder };
    ensure!(
        host < HOST_BYTES_MAX + plan.text_encoder - on_gpu + layers.bytes,
        "loading takes too much host memory"
    );
    // Includes the buffers for widened layers.
    let planned = on_gpu + plan.transformer + plan.vae;
    let required = Work { encodes: accept == "img2img", ..Work::plain([1024; 2], false) };
    ensure!(
        work_bytes(&config, Precision::Bf16, required) <= left,
        "{accept} at 1024x1024 is refused"
    );
    // The pool keeps what was freed until `free` trims it, so this is the peak since the last call.
    let taken = || {
        <Cuda>::sync(device)?;
        let (untrimmed, _) = cudarc::driver::result::mem_get_info()?;
        <Cuda>::memory_cleanup(device);
        free()?;
        Ok(empty.saturating_sub(untrimmed as u64 + planned))
    };
    let model = Model { text_encoder, transformer, vae, is_streamed };
    if streamed {
        println!("the host keeps {} layers in {}", layers.count, gigabytes(layers.bytes));
        fill_with_transformer_layers(card, &config, &model, left, &taken)?;
    }
    run_stages(card, &config, &model, (&edges, strips), left, &taken)
}

fn fit(
    config: &PipelineConfig,
    format: Format,
    is_streamed: bool,
    gpu_bytes: u64,
) -> Result<(StreamedLayers, MemoryPlan)> {
    let stored = |one: &Wanted| format.encoding(one);
    if is_streamed {
        return Ok(StreamedLayers::fit(config, Storage::Narrow, &stored, gpu_bytes, u64::MAX)?);
    }

    let bytes = WeightBytes::of(&Layout::of(config), Precision::Bf16, Storage::Narrow, &stored);
    let plan = MemoryPlan::fit_weights(config, &bytes.on_gpu(), Precision::Bf16, None, gpu_bytes)?;
    Ok((StreamedLayers::default(), plan))
}

struct Model {
    text_encoder: Qwen3Model<Cuda>,
    transformer: ZImageTransformer2DModel<Cuda>,
    vae: AutoencoderKL<Cuda>,
    is_streamed: bool,
}

/// Runs each stage that fits into `left`. `taken` measures the peak beyond the planned weights,
/// so it includes what the pool loses to rounding and fragmentation.
fn run_stages(
    card: &Card,
    config: &PipelineConfig,
    Model { text_encoder, transformer, vae, is_streamed }: &Model,
    (edges, placement): (&[usize], Placement),
    left: u64,
    taken: &dyn Fn() -> Result<u64>,
) -> Result<()> {
    let (device, tap, mut holds) = (&card.device, &mut Tap::closed(), true);
    // A full cache of captions, which keeps parts of the pool in use.
    let features = || Tensor::zeros([PROMPT_TOKENS_MAX, config.text_encoder.hidden_size], device);
    let cached: Vec<_> =
        (0..CAPTIONS_MAX).map(|_| transformer.embed_caption(features(), tap)).collect();
    taken()?;
    if *is_streamed {
        fill_with_text_layers(config, text_encoder, left, taken)?;
    }
    for &edge in edges {
        let mut stage = |name: &str, planned: u64, run: &mut dyn FnMut()| {
            print!("{edge:>4}² {name:<12} planned {:>8}, ", gigabytes(planned));
            if planned > left {
                println!("refused");
                return anyhow::Ok(());
            }
            run();
            let taken = taken()?;
            println!("takes {}", gigabytes(taken));
            holds &= taken <= planned;
            Ok(())
        };
        let work = Work::plain([edge as u32; 2], false);
        let bytes = |work| work_bytes(config, Precision::Bf16, work);
        let zeros = |batch, channels, edge| Tensor::zeros([batch, channels, edge, edge], device);
        let (channels, latents) =
            (config.autoencoder.latent_channels, edge / config.autoencoder.scale());
        stage("prompt", streaming_bytes(config, Precision::Bf16), &mut || {
            drop(text_encoder.forward(&[0; PROMPT_TOKENS_MAX], tap))
        })?;
        for (name, batch) in [("step", 1), ("guided step", 2)] {
            stage(name, bytes(Work { is_guided: batch == 2, ..work }), &mut || {
                let (captions, t) = (vec![&cached[0]; batch], vec![0.0; batch]);
                let sequence = transformer.sequence([latents; 2], &captions, device);
                transformer.forward(zeros(batch, channels, latents), &t, &captions, &sequence, tap);
            })?;
        }
        let (striping, planned) = plan::strips(config, Precision::Bf16, work.size, placement);
        let z = || zeros(1, channels, latents);
        stage("decode", planned, &mut || drop(vae.decode_in(striping, z(), tap)))?;
        stage("encode", planned, &mut || drop(vae.encode_in(striping, zeros(1, 3, edge), tap)))?;
    }
    ensure!(holds, "more is taken than was planned");
    Ok(())
}

/// Lets a streamed text encoder fill what a 1024×1024 image leaves, and takes the memory back. The
/// stages after it then show that none is lost.
fn fill_with_text_layers(
    config: &PipelineConfig,
    text_encoder: &Qwen3Model<Cuda>,
    left: u64,
    taken: &dyn Fn() -> Result<u64>,
) -> Result<()> {
    let work = work_bytes(config, Precision::Bf16, Work::plain([1024; 2], false));
    text_encoder.keep_resident(left.saturating_sub(work + plan::RESIDENT_MARGIN_BYTES));
    drop(text_encoder.forward(&[0; PROMPT_TOKENS_MAX], &mut Tap::closed()));
    taken()?;
    let held = taken()?;
    println!("text layers and captions hold {} of the {} left", gigabytes(held), gigabytes(left));
    ensure!(
        held + work <= left || left < work + plan::RESIDENT_MARGIN_BYTES,
        "they leave too little"
    );
    text_encoder.keep_resident(0);
    taken().map(drop)
}

/// As [`fill_with_text_layers`], for the transformer. Its layers arrive between the activations of
/// the first step, so the second step and the VAE must fit around them.
fn fill_with_transformer_layers(
    card: &Card,
    config: &PipelineConfig,
    Model { transformer, vae, .. }: &Model,
    left: u64,
    taken: &dyn Fn() -> Result<u64>,
) -> Result<()> {
    let work = work_bytes(config, Precision::Bf16, Work::plain([1024; 2], false));
    transformer.keep_resident(&mut left.saturating_sub(work + plan::RESIDENT_MARGIN_BYTES));

    let tap = &mut Tap::closed();
    let edge = 1024 / config.autoencoder.scale();
    let features =
        Tensor::zeros([PROMPT_TOKENS_MAX, config.text_encoder.hidden_size], &card.device);
    let caption = transformer.embed_caption(features, tap);
    let sequence = transformer.sequence([edge; 2], &[&caption], &card.device);
    let latents = Tensor::zeros([1, config.autoencoder.latent_channels, edge, edge], &card.device);
    for _ in 0..2 {
        transformer.forward(latents.clone(), &[0.0], &[&caption], &sequence, tap);
    }
    let (striping, _) = plan::strips(config, Precision::Bf16, [1024; 2], Placement::Device);
    drop(vae.decode_in(striping, latents, tap));

    let peak = taken()?;
    println!(
        "resident layers and an image take {} of the {} left",
        gigabytes(peak),
        gigabytes(left)
    );
    ensure!(peak <= left, "resident layers leave too little");
    transformer.keep_resident(&mut 0);
    taken().map(drop)
}

/// Sends zeros as loading sends weights.
fn blank(
    card: &Card,
    format: Format,
    wanted: &[Wanted],
    is_streamed: bool,
    layers: StreamedLayers,
) -> Weights<Cuda> {
    let mut encodings =
        Storage::Narrow.encodings(wanted, Precision::Bf16, &|one| format.encoding(one));
    for (one, encoding) in wanted.iter().zip(&mut encodings) {
        if (is_streamed && one.is_used && one.shape.len() == 2) || layers.contains(one) {
            encoding.get_or_insert(Encoding::Bf16);
        }
    }
    let all = || wanted.iter().zip(&encodings);
    let dense: Vec<_> =
        all().filter(|(_, packed)| packed.is_none()).map(|(one, _)| one.clone()).collect();
    let mut weights = Weights::made(&dense, &card.device, Precision::Bf16, |count| {
        // Not by the allocator's own zeros, which take no memory until they are written.
        let bytes = [0, 0].repeat(count);
        Cuda::upload(TensorData::from_bytes_vec(bytes, [count], DType::BF16), &card.device)
    })
    .with_layers_on_host(layers);
    if is_streamed {
        weights = weights.on_host();
    }
    for (one, encoding) in all().filter_map(|(one, packed)| Some((one, packed.clone()?))) {
        let shape = [one.shape[0], one.shape[1]];
        let length = encoding.bytes(shape[0] * shape[1]);
        // A streamed weight is written when it is copied to pinned memory.
        let bytes = if is_streamed { vec![0; length] } else { [0, 0].repeat(length / 2) };
        let matrix = match encoding {
            Encoding::I8 => PackedMatrix::rotated(shape, 256, bytes, vec![0.0; shape[0]]),
            _ => PackedMatrix::new(encoding, shape, bytes, None),
        };
        weights.keep_packed(one, matrix);
    }
    weights
}

fn host_peak_bytes() -> Result<u64> {
    let status = std::fs::read_to_string("/proc/self/status")?;
    let kibibytes = status.split_whitespace().skip_while(|word| *word != "VmHWM:").nth(1);
    Ok(kibibytes.context("the system tells no peak")?.parse::<u64>()? << 10)
}
