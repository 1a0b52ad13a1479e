//! Weights that stay on the host, compared with the same on the GPU.

mod transformer;

use std::path::Path;

use atelier_diffusion::config::PipelineConfig;
use atelier_diffusion::layout::Layout;
use atelier_diffusion::storage::Storage;
use atelier_diffusion::tap::{Tap, values};
use atelier_diffusion::text_encoder::Qwen3Model;
use atelier_diffusion::weights::Weights;
use atelier_diffusion::{
    AnyPipeline, BackendChoice, LoadSettings, Placement, Precision, Request, Watch,
};
use burn_cuda::Cuda;

use super::device;

use crate::TOY;

fn features(precision: Precision, storage: Storage, is_streamed: bool) -> Vec<f32> {
    let config = PipelineConfig::read(TOY.as_ref()).expect("the toy");
    let folder = Path::new(TOY).join("text_encoder");
    let weights = Weights::<Cuda>::open(&folder, "text_encoder", "model", device(), precision);
    let weights = weights.expect("the toy").stored_as(storage);
    let mut weights = if is_streamed { weights.on_host() } else { weights };
    weights.expect(&Layout::of(&config).text_encoder).expect("all tensors");
    weights.stream(&mut Watch { progress: &mut |_| {}, bytes: None }).expect("finite values");
    let encoder = Qwen3Model::load(&mut weights, &config.text_encoder).expect("all tensors");
    values(encoder.forward(&[3, 815, 40], &mut Tap::closed()))
}

#[test]
fn streamed_weights_give_the_same_features_in_every_precision() {
    for (precision, storage) in [
        (Precision::Bf16, Storage::Narrow),
        (Precision::Bf16, Storage::Q8_0),
        (Precision::F32, Storage::Dense),
    ] {
        let [resident, streamed] = [false, true].map(|it| features(precision, storage, it));
        assert!(resident.iter().any(|value| *value != 0.0));
        assert!(streamed == resident, "{precision:?}, {storage:?}");
    }
}

/// An encoder on the CPU would compute in F32, and give other latents.
#[test]
fn the_place_of_the_text_encoder_does_not_change_the_latents() {
    let [resident, streamed] = [Placement::Device, Placement::Host].map(|place| {
        let (backend, text_encoder) = (BackendChoice::Cuda, Some(place));
        let settings = LoadSettings { backend, text_encoder, ..LoadSettings::default() };
        let watch = &mut Watch { progress: &mut |_| {}, bytes: None };
        let model = AnyPipeline::load_with(&settings, TOY.as_ref(), watch).expect("the toy");
        assert_eq!(model.plan().placement, place);
        let request = Request { steps: 1, ..Request::new("a cat", 64, 64) };
        let mut run = model.begin(&request).expect("a valid request");
        run.step().expect("finite latents");
        run.latents()
    });
    assert!(streamed == resident);
}
