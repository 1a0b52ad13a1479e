//! Applying and removing LoRAs. `parity.rs` compares the results with the reference's, and
//! [`trainers`] with weights that have the change merged in.

mod comfyui;
mod files;
mod refusals;
mod trainers;

use crate::support::{Stored, draw, golden, golden_model, request};
use atelier_diffusion::lora::{Lora, LoraError};
use atelier_diffusion::{LoadOptions, Pipeline, Precision, Request, RequestError, Watch};
use burn_flex::{Flex, FlexDevice};
use safetensors::Dtype;

/// One of the golden set, which changes the caption's refiner as well as the main layers.
fn golden_lora(strength: f32) -> Lora {
    Lora::read(&golden().join("lora/peft.safetensors"), strength).expect("a LoRA")
}

/// A LoRA of rank 1 for one layer, all of its values the same.
fn made(path: &str, [inner, out]: [usize; 2], value: f32) -> Result<Lora, LoraError> {
    let folder = tempfile::TempDir::new().expect("a temporary folder");
    let file = folder.path().join("made.safetensors");
    let tensor = |part: &str, shape: [usize; 2]| Stored {
        name: format!("transformer.{path}.{part}.weight"),
        dtype: Dtype::F32,
        shape: shape.to_vec(),
        bytes: value.to_le_bytes().repeat(shape[0] * shape[1]),
    };
    crate::support::write(&file, &[tensor("lora_A", [1, inner]), tensor("lora_B", [out, 1])]);
    Lora::read(&file, 1.0)
}

#[test]
fn a_model_draws_as_before_to_the_byte_when_its_loras_are_taken_off() {
    let mut model = golden_model();
    let wanted = request("a fox");
    let plain = draw(&model, &wanted);
    let mut drawn = |loras: &[Lora]| {
        assert_eq!(model.adapt(loras).expect("they fit"), [""; 0], "every path fits");
        draw(&model, &wanted)
    };
    let one = drawn(&[golden_lora(1.0)]);
    assert_ne!(one, plain);
    assert_ne!(drawn(&[golden_lora(0.5)]), one, "the strength counts");
    assert_eq!(drawn(&[]), plain);
    let two = drawn(&[golden_lora(1.0), golden_lora(-0.5)]);
    assert!(two != one && two != plain, "the second counts as well");
    assert_eq!(drawn(&[golden_lora(1.0)]), one, "whatever was on before");
    assert_eq!(drawn(&[]), plain);
}

#[test]
fn a_generated_lora_changes_the_image() {
    let folder = tempfile::TempDir::new().expect("a temporary folder");
    let file = folder.path().join("generated.safetensors");
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_checkpoint"));
    command.arg("generate-lora").arg(&file).arg("--model").arg(golden().join("pipeline"));
    assert!(command.args(["--rank", "4"]).status().expect("the program runs").success());

    let (mut model, wanted) = (golden_model(), request("a fox"));
    let plain = draw(&model, &wanted);
    model.adapt(&[Lora::read(&file, 1.0).expect("a LoRA")]).expect("it fits");
    assert_ne!(draw(&model, &wanted), plain);
}

#[test]
fn progress_is_reported_for_each_layer() {
    let (mut model, mut calls) = (golden_model(), 0);
    model.adapt_with_progress(&[golden_lora(1.0)], &mut || calls += 1).expect("it fits");
    assert!(calls >= 4 * model.config.transformer.n_layers, "{calls}");
}

#[test]
fn a_lora_that_does_not_fit_is_refused_and_leaves_the_model_as_it_was() {
    let mut model = golden_model();
    let wanted = request("a fox");
    let plain = draw(&model, &wanted);
    let mut refused = |lora: Lora, parts: &[&str]| {
        let error = model.adapt(&[golden_lora(1.0), lora]).expect_err("refused").to_string();
        assert!(parts.iter().all(|part| error.contains(part)), "{error}");
        assert_eq!(draw(&model, &wanted), plain, "not even the one that fits is on");
    };
    let other = made("blocks.0.q", [64, 64], 0.0).expect("a LoRA");
    refused(other, &["changes none", "blocks_0_q", "another model"]);
    let wide = made("layers.0.attention.to_q", [96, 64], 0.0).expect("a LoRA");
    refused(wide, &["layers_0_attention_to_q from 96 to 64", "the layer is from 64 to 64"]);
    let broken = made("layers.0.attention.to_q", [64, 64], f32::NAN).expect_err("refused");
    assert!(matches!(broken, LoraError::NotFinite(_)), "{broken}");
    let text = Lora::parse(b"no LoRA at all", 1.0).expect_err("refused").to_string();
    assert!(text.contains("no valid safetensors file"), "{text}");
}

#[test]
fn what_loras_take_of_the_device_is_missing_for_pictures() {
    let Pipeline { plan, config, .. } = golden_model();
    let memory_bytes = Some(plan.tiled(&config, Precision::F32).device_bytes());
    let options = LoadOptions {
        memory_bytes,
        text_encoder: Some(atelier_diffusion::Placement::Device),
        ..LoadOptions::new(Precision::F32)
    };
    let mut watch = Watch { progress: &mut |_| {}, bytes: None };
    let directory = golden().join("pipeline");
    let model = Pipeline::<Flex>::load_with(&directory, &FlexDevice, options, &mut watch);
    let mut model = model.expect("exactly enough");
    let size = model.config.autoencoder.sample_size;
    let largest = Request::new("a fox", size, size);
    assert_eq!(model.validate(&largest), Ok(()));
    model.adapt(&[golden_lora(1.0)]).expect("there is room for the LoRA itself");
    let refusal = model.validate(&largest).expect_err("there is less now");
    assert!(matches!(refusal, RequestError::Memory { .. }), "{refusal}");
    model.adapt(&[]).expect("none always fits");
    assert_eq!(model.validate(&largest), Ok(()));
}
