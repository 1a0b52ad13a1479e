//! A GPU that cannot hold the transformer computes the bytes of one that can.

use std::path::Path;

use atelier_adapters::sample;
use atelier_diffusion::lora::Lora;
use atelier_diffusion::synthetic::{self, ControlLayout};
use atelier_diffusion::{
    AnyPipeline, BackendChoice, Control, Image, LoadError, LoadSettings, ModelPaths, ModelSource,
    Options, PrecisionChoice, Request, Watch,
};

use super::TOY;

const EDGE: u32 = 32;

#[test]
fn streamed_layers_give_the_same_latents() {
    check(PrecisionChoice::Bf16);
    check(PrecisionChoice::Q8_0);
    check(PrecisionChoice::Int8);
}

fn check(precision: PrecisionChoice) {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let source = toy(folder.path(), 2048);
    let controlnet = folder.path().join("controlnet");
    synthetic::write_controlnet(source.config(), ControlLayout::Lite, &controlnet).expect("a file");
    let mut whole = load(&source, precision, None).expect("the toy");
    let expected = latents(&mut whole, &controlnet);

    // The larger default size leaves a small job so much memory that the layers stay on the GPU.
    for source in [source, toy(folder.path(), 8192)] {
        let Err(LoadError::Memory(least)) = load(&source, precision, Some(0)) else {
            panic!("it needs no memory");
        };
        let mut streamed = load(&source, precision, Some(least.needed)).expect("it just fits");

        assert!(streamed.plan().transformer < whole.plan().transformer);
        assert_eq!(streamed.class(), whole.class());
        assert!(latents(&mut streamed, &controlnet) == expected, "{precision}");
    }
}

/// Returns the toy with another default size, for which every plan leaves memory.
fn toy(folder: &Path, default_edge: u32) -> ModelSource {
    const WEIGHTS: &str = "diffusion_pytorch_model.safetensors";

    let original = Path::new(TOY).join("vae");
    let text = std::fs::read(original.join("config.json")).expect("a file");
    let mut config: serde_json::Value = serde_json::from_slice(&text).expect("JSON");
    config["sample_size"] = default_edge.into();

    let vae = folder.join(default_edge.to_string());
    std::fs::create_dir(&vae).expect("a folder");
    std::fs::write(vae.join("config.json"), config.to_string()).expect("a file");
    std::fs::copy(original.join(WEIGHTS), vae.join(WEIGHTS)).expect("a file");
    let paths = ModelPaths { model: Some(TOY.into()), vae: Some(vae), ..ModelPaths::default() };
    ModelSource::locate(&paths).expect("the toy")
}

fn load(
    source: &ModelSource,
    precision: PrecisionChoice,
    memory_bytes: Option<u64>,
) -> Result<AnyPipeline, LoadError> {
    let settings = LoadSettings { backend: BackendChoice::Cuda, text_encoder: None, memory_bytes };
    let watch = &mut Watch { progress: &mut |_| {}, bytes: None };
    AnyPipeline::load_without_digests(&settings, precision, source, watch)
}

/// Runs a step with a ControlNet, and with a LoRA for the first layer. The other layers stay fused.
fn latents(model: &mut AnyPipeline, controlnet: &Path) -> Vec<f32> {
    let lora = Lora::parse(&sample::lora(model.config().transformer.dim, 0.1), 1.0);
    model.adapt(&[lora.expect("a LoRA")]).expect("it fits");
    model.set_controlnets(&[controlnet.into()], &mut |_, _| {}).expect("it fits");

    let mut options = Options::default();
    let rgb = (0..3 * EDGE * EDGE).map(|at| (at % 251) as u8).collect();
    options.control.insert(Control::new(0)).image = Some(Image { width: EDGE, height: EDGE, rgb });
    let request = Request { steps: 1, ..Request::new("a cat", EDGE, EDGE) };
    let mut run = model.begin_with(&request, &options).expect("a valid request");
    run.step().expect("finite latents");
    run.latents()
}
