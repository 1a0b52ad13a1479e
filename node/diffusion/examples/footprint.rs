//! What Z-Image-Turbo takes of a card, beside what the memory plan says: `make card`.
//!
//! Needs no checkpoint. Each stage runs at full size on blank weights, with the longest prompt, and then the driver is asked.
//! Memory is given back only before the largest part of a stage, so what is taken at its end is its peak. Ends with 1 where the plan is too low.

use anyhow::{Context, Result, anyhow, ensure};
use atelier_diffusion::autoencoder::AutoencoderKL;
use atelier_diffusion::backend::Card;
use atelier_diffusion::kernels::Kernels;
use atelier_diffusion::layout::Layout;
use atelier_diffusion::plan::{TILE_LATENTS, Work, gigabytes, work_bytes};
use atelier_diffusion::tap::Tap;
use atelier_diffusion::text_encoder::Qwen3Model;
use atelier_diffusion::tokenizer::PROMPT_TOKENS_MAX;
use atelier_diffusion::transformer::ZImageTransformer2DModel;
use atelier_diffusion::weights::{Wanted, Weights};
use atelier_diffusion::{MemoryPlan, Placement, Precision, synthetic};
use burn::tensor::backend::Backend;
use burn::tensor::{DType, Tensor, TensorData};
use burn_cuda::Cuda;

/// What loading may take of the host, beyond what the driver and the libraries have.
const HOST_BYTES_MAX: u64 = 2 << 30;

fn main() -> Result<()> {
    let card = Card::first().map_err(|reason| anyhow!(reason))?;
    let (device, tap) = (&card.device, &mut Tap::closed());
    let free = || {
        <Cuda>::sync(device)?;
        card.free_bytes().context("the driver tells no memory")
    };
    let config = synthetic::write_configs(tempfile::tempdir()?.path(), &[])?;
    let layout = Layout::of(&config);
    let plan = MemoryPlan::fit(&config, &layout, Precision::Bf16, None, card.memory_bytes)?;
    println!("{} with {}\n{plan}", card.name, gigabytes(card.memory_bytes));

    let (empty, host_before) = (free()?, host_peak_bytes()?);
    let text_encoder = (plan.placement == Placement::Device)
        .then(|| Qwen3Model::load(&mut blank(card, &layout.text_encoder), &config.text_encoder))
        .transpose()?;
    let transformer =
        ZImageTransformer2DModel::load(&mut blank(card, &layout.transformer), &config.transformer)?;
    let vae = AutoencoderKL::load(&mut blank(card, &layout.vae), &config.autoencoder)?;
    <Cuda>::memory_cleanup(device);
    let (loaded, host) = (free()?, host_peak_bytes()? - host_before);
    println!(
        "the weights take {}; the host had {} more",
        gigabytes(empty - loaded),
        gigabytes(host)
    );

    let (mut holds, left) = (host < HOST_BYTES_MAX, plan.left_for_work(card.memory_bytes));
    for edge in [512, 1024, 2048] {
        let mut stage = |name: &str, work: Work, run: &mut dyn FnMut()| {
            let planned = work_bytes(&config, Precision::Bf16, work);
            print!("{edge:>4}² {name:<12} planned {:>8}, ", gigabytes(planned));
            if planned > left {
                println!("refused");
                return anyhow::Ok(());
            }
            run();
            let taken = loaded.saturating_sub(free()?);
            println!("takes {}", gigabytes(taken));
            holds &= taken <= planned;
            Ok(())
        };
        let work = Work::within(&config, Precision::Bf16, [edge as u32; 2], left);
        let zeros = |batch, channels, edge| Tensor::zeros([batch, channels, edge, edge], device);
        let (channels, latents) =
            (config.autoencoder.latent_channels, edge / config.autoencoder.scale());
        let mut features =
            Tensor::zeros([PROMPT_TOKENS_MAX, config.text_encoder.hidden_size], device);
        if let Some(encoder) = &text_encoder {
            stage("prompt", work, &mut || {
                features = encoder.forward(&[0; PROMPT_TOKENS_MAX], tap)
            })?;
        }
        let caption = transformer.embed_caption(features, tap);
        for (name, batch) in [("step", 1), ("guided step", 2)] {
            stage(name, Work { is_guided: batch == 2, ..work }, &mut || {
                let (captions, t) = (vec![&caption; batch], vec![0.0; batch]);
                let sequence = transformer.sequence([latents; 2], &captions, device);
                transformer.forward(zeros(batch, channels, latents), &t, &captions, &sequence, tap);
            })?;
        }
        let tile = if work.is_tiled { TILE_LATENTS } else { latents };
        stage("decode", work, &mut || drop(vae.decode(zeros(1, channels, tile), tap)))?;
        stage("encode", Work { encodes: true, ..work }, &mut || {
            drop(vae.encode(zeros(1, 3, edge), tap))
        })?;
    }
    ensure!(holds, "more is taken than was planned");
    Ok(())
}

/// Sends zeros as loading sends weights.
fn blank(card: &Card, wanted: &[Wanted]) -> Weights<Cuda> {
    Weights::made(wanted, &card.device, Precision::Bf16, |count| {
        // Not by the allocator's own zeros, which take no memory until they are written.
        let bytes = [0, 0].repeat(count);
        Cuda::upload(TensorData::from_bytes_vec(bytes, [count], DType::BF16), &card.device)
    })
}

fn host_peak_bytes() -> Result<u64> {
    let status = std::fs::read_to_string("/proc/self/status")?;
    let kibibytes = status.split_whitespace().skip_while(|word| *word != "VmHWM:").nth(1);
    Ok(kibibytes.context("the system tells no peak")?.parse::<u64>()? << 10)
}
