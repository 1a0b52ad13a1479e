//! Runs the largest usual jobs of a 24 GB GPU through the engine's own plan: `make card`.
//!
//! Needs no checkpoint: the model and the ControlNets are full-size sparse files of zeros. Ends with 1
//! if a job is refused, and the driver ends it if a job takes more memory than the GPU has.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use atelier_adapters::controlnet::{Dimensions, Version};
use atelier_diffusion::layout::Layout;
use atelier_diffusion::weights::Wanted;
use atelier_diffusion::{
    AnyPipeline, BackendChoice, Control, GuidanceRequest, Image, LoadSettings, ModelPaths,
    ModelSource, Options, PrecisionChoice, Request, StepError, Watch, synthetic,
};
use serde_json::{Map, json};

const TOY_TOKENIZER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/toy/model/tokenizer");
const BF16_ONE: [u8; 2] = [0x80, 0x3f];

fn main() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut model = load(folder.path())?;
    println!("{}\n{}", model.class(), model.plan());
    ensure!(model.class().contains("/cuda-bf16/"), "auto did not choose BF16");

    let plain = Request { steps: 1, ..Request::new("a cat", 1024, 1024) };
    let config = &model.config().transformer;
    let dimensions = Dimensions::new(
        [config.dim, config.head_dim()],
        [config.n_layers, config.n_refiner_layers],
        [config.patch_size(), config.in_channels],
    );
    for (name, version, layers) in [("Union 1.0", Version::V1, 6), ("Union 2.1", Version::V2_1, 15)]
    {
        let path = folder.path().join(format!("{name}.safetensors"));
        write_sparse(&path, dimensions.tensors(version, layers))?;
        model.set_controlnets(&[path], &mut |_, _| {}).context(name)?;

        let mut control = Control::new(0);
        control.image = Some(Image { width: 1024, height: 1024, rgb: vec![0; 3 << 20] });
        let mut options = Options::default();
        options.control = Some(control);
        run(&model, &format!("{name} at 1024x1024"), &plain, &options)?;
    }

    model.set_controlnets(&[], &mut |_, _| {})?;
    let negative_prompt = String::new();
    let guidance =
        GuidanceRequest { scale: 4.0, negative_prompt, truncation: 1.0, normalization: 0.0 };
    let guided = Request { width: 2048, height: 2048, guidance: Some(guidance), ..plain.clone() };
    run(&model, "guided at 2048x2048", &guided, &Options::default())?;
    run(&model, "plain at 1024x1024, after those", &plain, &Options::default())
}

fn load(folder: &Path) -> Result<AnyPipeline> {
    // The embedding table stays on the host, so its size does not matter.
    let vocabulary = "text_encoder.vocab_size=816".parse()?;
    let layout = Layout::of(&synthetic::write_configs(folder, &[vocabulary])?);
    for (file, tensors) in [
        ("text_encoder/model.safetensors", layout.text_encoder),
        ("transformer/diffusion_pytorch_model.safetensors", layout.transformer),
        ("vae/diffusion_pytorch_model.safetensors", layout.vae),
    ] {
        let tensors = tensors.into_iter().map(|Wanted { name, shape, .. }| (name, shape));
        write_sparse(&folder.join(file), tensors)?;
    }

    let (model, tokenizer) = (Some(folder.into()), Some(TOY_TOKENIZER.into()));
    let source = ModelSource::locate(&ModelPaths { model, tokenizer, ..ModelPaths::default() })?;
    let settings = LoadSettings { backend: BackendChoice::Cuda, ..LoadSettings::default() };
    let watch = &mut Watch { progress: &mut |_| {}, bytes: None };
    Ok(AnyPipeline::load_without_digests(&settings, PrecisionChoice::Auto, &source, watch)?)
}

fn run(model: &AnyPipeline, name: &str, request: &Request, options: &Options) -> Result<()> {
    let mut run = model.begin_with(request, options).with_context(|| name.to_owned())?;
    ensure!(!model.needs_tiles(request, options), "{name} needs tiles");

    // Only the memory counts: the weights are blank, and the emulator computes nothing at this size.
    for error in [run.step().err(), run.decode().err()].into_iter().flatten() {
        ensure!(matches!(error, StepError::NotFinite { .. } | StepError::Blank), "{name}: {error}");
    }
    println!("{name} runs");
    Ok(())
}

/// Writes BF16 tensors of zeros. Each begins with a 1, because an all-zero refiner means layout 2.0.
fn write_sparse(path: &Path, tensors: impl Iterator<Item = (String, Vec<usize>)>) -> Result<()> {
    let (mut header, mut starts, mut end) = (Map::new(), Vec::new(), 0);
    for (name, shape) in tensors {
        let start = end;
        end += 2 * shape.iter().product::<usize>() as u64;
        header.insert(name, json!({"dtype": "BF16", "shape": shape, "data_offsets": [start, end]}));
        starts.push(start);
    }

    let header = serde_json::to_vec(&header)?;
    let head = [&(header.len() as u64).to_le_bytes()[..], &header].concat();
    let file = File::create(path)?;
    file.write_all_at(&head, 0)?;
    for start in starts {
        file.write_all_at(&BF16_ONE, head.len() as u64 + start)?;
    }
    Ok(file.set_len(head.len() as u64 + end)?)
}
