//! Which ControlNets are resident, and which files are refused.

use std::path::{Path, PathBuf};
use std::process::Command;

use atelier_adapters::sample;
use atelier_diffusion::synthetic::ControlLayout;
use atelier_diffusion::{
    AnyPipeline, BackendChoice, BeginError, LoadSettings, ModelSource, Precision, PrecisionChoice,
    Request, Watch,
};
use sha2::{Digest, Sha256};
use tempfile::TempDir;

use crate::runs::{assert_refused, controlled, controlnet, generate, load_within, toy};
use crate::support::{Stored, golden, golden_model, read, request, write};

#[test]
fn a_resident_controlnet_is_kept_and_the_others_are_freed() {
    let (mut model, folder) = (golden_model(), TempDir::new().expect("a temporary folder"));
    let [old, lite] =
        [ControlLayout::V1, ControlLayout::Lite].map(|one| controlnet(&folder, &model.config, one));
    let (request, mut calls) = (request("a fox"), Vec::new());
    let paths = [old.clone(), lite.clone()];
    let files =
        model.set_controlnets(&paths, &mut |done, all| calls.push((done, all))).expect("two");
    let bytes = std::fs::read(&lite).expect("the file");
    assert_eq!(files[1].sha256[..], Sha256::digest(&bytes)[..]);
    let total = files[0].bytes + files[1].bytes;
    assert!(calls.is_sorted() && calls.len() >= read(&old).len() + read(&lite).len());
    assert_eq!(calls.last(), Some(&(total, total)));
    let image = generate(&model, &request, &controlled(&request, |control| control.net = 1));

    drop(folder);
    let twice = model.set_controlnets(&[lite.clone(), lite], &mut |_, _| panic!("nothing is read"));
    assert_eq!(twice.expect("it is resident"), [files[1].clone(), files[1].clone()]);
    assert!(generate(&model, &request, &controlled(&request, |_| {})) == image);
    let error = model.set_controlnets(&[old], &mut |_, _| {}).expect_err("freed, and deleted");
    assert!(error.is_transient(), "{error}");
    assert_refused(&model, &request, &controlled(&request, |_| {}), "only 0 are");
}

#[test]
fn a_model_without_digests_shows_every_byte_and_reports_no_files() {
    let source = ModelSource::of_directory(&golden().join("pipeline")).expect("a model");
    let settings = LoadSettings { backend: BackendChoice::Cpu, ..LoadSettings::default() };
    let folder = TempDir::new().expect("a temporary folder");
    let paths = [controlnet(&folder, source.config(), ControlLayout::Lite)];
    let request = request("a fox");

    let [with, without] = [AnyPipeline::load_in, AnyPipeline::load_without_digests].map(|load| {
        let mut seen = Vec::new();
        let mut see = |_: &Path, bytes: &[u8]| seen.extend_from_slice(bytes);
        let watch = &mut Watch { progress: &mut |_| {}, bytes: Some(&mut see) };
        let mut model = load(&settings, PrecisionChoice::Auto, &source, watch).expect("a model");
        let files = model.set_controlnets(&paths, &mut |_, _| {}).expect("a ControlNet");
        model.set_controlnets(&paths, &mut |_, _| panic!("nothing is read")).expect("it is kept");

        let mut run = model.begin_with(&request, &controlled(&request, |_| {})).expect("valid");
        run.step().expect("a finite step");
        ([model.files().is_empty(), files.is_empty()], (seen, run.latents()))
    });

    assert_eq!([with.0, without.0], [[false; 2], [true; 2]]);
    assert!(with.1 == without.1);
}

#[test]
fn a_2_0_file_means_the_same_without_its_untrained_refiner() {
    let (mut model, folder) = (golden_model(), TempDir::new().expect("a temporary folder"));
    let (whole, bare) =
        (controlnet(&folder, &model.config, ControlLayout::V2_0), folder.path().join("bare"));
    let mut tensors = read(&whole);
    tensors.retain(|one| !one.name.starts_with("control_noise_refiner."));
    write(&bare, &tensors);
    model.set_controlnets(&[whole, bare], &mut |_, _| {}).expect("both are 2.0");
    let request = request("a fox");
    let image =
        |net| generate(&model, &request, &controlled(&request, |control| control.net = net));
    assert!(image(0) == image(1));
}

#[test]
fn a_gguf_file_generates_the_image_of_the_same_safetensors_file() {
    let (mut model, folder) = (golden_model(), TempDir::new().expect("a temporary folder"));
    let tensors = read(&controlnet(&folder, &model.config, ControlLayout::Lite));
    let shapes = || tensors.iter().map(|one| (one.name.clone(), one.shape.clone()));
    let paths = ["gguf", "safetensors"].map(|name| folder.path().join(name));
    std::fs::write(&paths[0], sample::gguf(shapes(), 0.05)).expect("a writable folder");
    std::fs::write(&paths[1], sample::safetensors(shapes(), 0.05)).expect("a writable folder");
    model.set_controlnets(&paths, &mut |_, _| {}).expect("both load");
    let request = request("a fox");
    let image =
        |net| generate(&model, &request, &controlled(&request, |control| control.net = net));
    assert!(image(0) == image(1));
}

#[test]
fn a_file_that_is_no_controlnet_for_the_model_is_refused() {
    let (mut model, folder) = (golden_model(), TempDir::new().expect("a temporary folder"));
    let sound = controlnet(&folder, &model.config, ControlLayout::Lite);
    let other = |layout, change: fn(&mut atelier_diffusion::config::TransformerConfig)| {
        let mut config = model.config.clone();
        change(&mut config.transformer);
        controlnet(&folder, &config, layout)
    };
    let wider = other(ControlLayout::V1, |config| config.dim = 128);
    let deeper = other(ControlLayout::V2_0, |config| config.n_layers = 6);
    let more_refined = other(ControlLayout::V2_1, |config| config.n_refiner_layers = 2);
    let mut refused = |paths: &[PathBuf], words: &str| {
        let error = model.set_controlnets(paths, &mut |_, _| {}).expect_err("a refusal");
        assert!(error.to_string().contains(words) && !error.is_transient(), "{error}");
    };
    refused(&[wider], "width is 128, expected 64");
    refused(&[deeper], "number of layers is 3, expected a divisor of 2");
    refused(&[more_refined], "number of refiner layers is 2, expected 1");
    refused(&[golden().join("lora/peft.safetensors")], "it is a LoRA");
    refused(&[golden().join("manifest.json")], "no valid safetensors file");
    refused(&[sound.clone(), sound.clone(), sound.clone()], "expected at most 2");

    let bias = "control_layers.0.after_proj.bias";
    let mut damaged = |change: fn(&mut Vec<Stored>), words: &str| {
        let (mut tensors, path) = (read(&sound), folder.path().join("damaged"));
        tensors.sort_by_key(|one| one.name != bias);
        change(&mut tensors);
        write(&path, &tensors);
        refused(&[path], words);
    };
    damaged(|all| drop(all.remove(0)), &format!("lacks the tensor {bias}"));
    damaged(|all| all.retain(|one| !one.name.starts_with("control_layers")), "layers is 0");
    damaged(
        |all| all.push(Stored { name: "extra".into(), ..all[0].clone() }),
        "unknown tensor extra",
    );
    damaged(|all| all[0].shape = vec![2, 32], "is [2, 32], expected [64]");
    damaged(|all| all[0].bytes.fill(0xFF), "expected finite numbers");
}

#[test]
fn resident_controlnets_count_in_the_memory_plan() {
    let (whole, folder) = (golden_model(), TempDir::new().expect("a temporary folder"));
    assert_eq!(whole.controlnet_capacity(), None);
    let paths = [controlnet(&folder, &whole.config, ControlLayout::Lite)];
    let bytes = whole.plan.clone().tiled(&whole.config, Precision::F32).device_bytes();
    let mut model = load_within(&golden().join("pipeline"), bytes);
    assert_eq!(model.controlnet_capacity().map(|all| all.bits_per_weight), Some(32.0));
    let (largest, plain) = (Request::new("a fox", 1024, 1024), Default::default());
    model.set_controlnets(&paths, &mut |_, _| {}).expect("it fits beside a small image");
    let error = model.validate_with(&largest, &plain).expect_err("less is left");
    let in_f32: usize = read(&paths[0]).iter().map(|one| 2 * one.bytes.len()).sum();
    assert!(matches!(error, BeginError::Memory { resident, .. } if resident == in_f32 as u64));
    assert!(error.is_transient());
    model.set_controlnets(&[], &mut |_, _| {}).expect("none always fits");
    assert_eq!(model.validate_with(&largest, &plain), Ok(()));
}

#[test]
fn a_controlnet_that_does_not_fit_is_refused_before_it_is_read() {
    let (whole, folder) =
        (crate::support::load(&toy()).expect("the toy"), TempDir::new().expect("a folder"));
    let mut model = load_within(&toy(), whole.plan.device_bytes());
    let path = controlnet(&folder, &whole.config, ControlLayout::Lite);
    let error =
        model.set_controlnets(&[path], &mut |_, _| panic!("nothing is read")).expect_err("full");
    assert!(error.is_transient() && error.to_string().contains("GB, the device has"), "{error}");
}

#[test]
fn the_program_writes_the_same_file_and_replaces_none() {
    let (model, folder) = (golden_model(), TempDir::new().expect("a temporary folder"));
    let generate = || {
        let mut command = Command::new(env!("CARGO_BIN_EXE_checkpoint"));
        command.current_dir(folder.path()).args(["generate-controlnet", "net", "--layout", "2.1"]);
        command.arg("--model").arg(golden().join("pipeline")).output().expect("the program runs")
    };
    assert!(generate().status.success());
    let expected = controlnet(&folder, &model.config, ControlLayout::V2_1);
    let [got, expected] =
        [folder.path().join("net"), expected].map(|path| std::fs::read(path).expect("a file"));
    assert!(got == expected);
    assert!(String::from_utf8_lossy(&generate().stderr).contains("exists"));
}
