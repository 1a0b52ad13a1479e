//! Every layout of the same weights generates the same image, or is refused with its cause.

use std::fs;
use std::path::{Path, PathBuf};

use atelier_diffusion::synthetic::{self, Quantization, Recipe};
use atelier_diffusion::{
    LoadError, LoadOptions, ModelPaths, ModelSource, Pipeline, Precision, SourceError, Watch,
};
use burn_flex::{Flex, FlexDevice};
use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed, TestRunner};
use tempfile::TempDir;

use crate::support::{Copy, Stored, draw, golden, golden_model, read, request, write};
use crate::synthetic::{SMALL, recipe};

const TRANSFORMER: &str = "models/diffusion_models/z_image_turbo_fp32.safetensors";
const ENCODER: &str = "models/text_encoders/qwen_3_4b.safetensors";
const VAE: &str = "models/vae/ae.safetensors";

fn model(path: impl Into<PathBuf>) -> ModelPaths {
    ModelPaths { model: Some(path.into()), ..ModelPaths::default() }
}

fn load(paths: &ModelPaths) -> Pipeline<Flex> {
    let source = ModelSource::locate(paths).expect("located");
    let mut watch = Watch { progress: &mut |_| {}, bytes: None };
    let options = LoadOptions::new(Precision::F32);
    let model = Pipeline::load_source(&source, &FlexDevice, options, &mut watch).expect("loaded");
    assert!(model.files.iter().all(|file| source.files().contains(&file.path)));
    model
}

fn image(paths: &ModelPaths) -> Vec<u8> {
    draw(&load(paths), &request("a fox"))
}

fn assert_refused(paths: &ModelPaths, parts: &[&str]) {
    let text = ModelSource::locate(paths).expect_err("a refusal").to_string();
    assert!(parts.iter().all(|part| text.contains(part)), "expected {parts:?} in: {text}");
}

fn comfyui(recipe: &Recipe, quantization: Option<Quantization>) -> TempDir {
    let folder = TempDir::new().expect("a temporary folder");
    synthetic::write_comfyui(folder.path(), recipe, quantization, &mut |_, _| {}).expect("files");
    folder
}

#[test]
fn comfyui_files_generate_the_same_image_however_they_are_named() {
    let (tree, plain) = (comfyui(&recipe(&SMALL), None), TempDir::new().expect("a folder"));
    synthetic::write(plain.path(), &recipe(&SMALL), &mut |_, _| {}).expect("a checkpoint");
    let expected = image(&model(plain.path()));
    let at = |file: &str| tree.path().join(file);
    // A hidden file, a dead link, a damaged file and another model's VAE are all skipped.
    fs::copy(at(VAE), at("models/vae/._ae.safetensors")).expect("a copy");
    std::os::unix::fs::symlink("gone", at("models/vae/moved.safetensors")).expect("a link");
    fs::write(at("models/diffusion_models/partial.gguf"), "GGUF").expect("a file");
    let mut other = read(&at(VAE));
    other.push(Stored { name: "quant_conv.bias".into(), ..other[0].clone() });
    write(&at("models/vae/sdxl.safetensors"), &other);
    for path in ["", "models", TRANSFORMER] {
        assert!(image(&model(at(path))) == expected, "{path}");
        assert_eq!(ModelSource::of_directory(&at(path)).expect("located").root(), at("models"));
    }
    let overridden = ModelPaths { vae: Some(at(VAE)), ..model(plain.path()) };
    assert!(image(&overridden) == expected);
    assert!(!ModelSource::locate(&overridden).expect("located").is_diffusers_directory());
    assert_refused(&ModelPaths { vae: Some(at(ENCODER)), ..model(at("")) }, &["contains no VAE"]);

    let flat = TempDir::new().expect("a folder");
    for (file, name) in [(TRANSFORMER, "a.safetensors"), (ENCODER, "b.sft"), (VAE, "c.sft")] {
        fs::copy(at(file), flat.path().join(name)).expect("a copy");
    }
    let error = ModelSource::of_directory(flat.path()).expect_err("no tokenizer");
    assert!(matches!(error, LoadError::Source(SourceError::NoTokenizer { .. })), "{error}");
    let tokenizer = Some(plain.path().join("tokenizer"));
    assert!(image(&ModelPaths { tokenizer, ..model(flat.path()) }) == expected);

    fs::copy(at(TRANSFORMER), at("models/diffusion_models/tuned.safetensors")).expect("a copy");
    assert_refused(&model(at("")), &["tuned.safetensors", "z_image_turbo_fp32", "--transformer"]);
}

#[test]
fn an_all_in_one_file_needs_a_configuration_unless_its_widths_are_published() {
    let copy = Copy::new();
    let expected = copy.picture();
    let mut all = Vec::new();
    for (component, prefix) in [
        ("transformer", "model.diffusion_model."),
        ("text_encoder", "text_encoders.qwen3_4b.transformer."),
        ("vae", "vae."),
    ] {
        let prefixed = |t: Stored| Stored { name: format!("{prefix}{}", t.name), ..t };
        all.extend(copy.tensors(component).into_iter().map(prefixed));
    }
    all.push(Stored { name: "text_encoders.qwen3_4b.logit_scale".into(), ..all[0].clone() });
    for component in ["transformer", "text_encoder", "vae"] {
        copy.replace(component, "aio.safetensors", &all);
    }
    assert!(copy.picture() == expected);
    write(&copy.path("aio.safetensors"), &all);
    assert_refused(&model(copy.path("aio.safetensors")), &["dim 64", "ComfyUI", "config.json"]);
}

/// Writes a sparse all-in-one file with the full-size model's tensor names and shapes.
fn write_full_size_header(path: &Path) {
    let text = fs::read(golden().join("real_layout.json")).expect("the layout");
    let layout: serde_json::Value = serde_json::from_slice(&text).expect("JSON");
    let (mut header, mut at) = (serde_json::Map::new(), 0);
    for (component, prefix) in [
        ("transformer", "model.diffusion_model."),
        ("text_encoder", "text_encoders.qwen3_4b.transformer."),
        ("vae", "vae."),
    ] {
        for (name, shape) in layout[component]["tensors"].as_object().expect("tensors") {
            let axes: Vec<u64> = serde_json::from_value(shape.clone()).expect("a shape");
            let end = at + axes.iter().product::<u64>();
            let entry =
                serde_json::json!({"dtype": "F8_E4M3", "shape": axes, "data_offsets": [at, end]});
            header.insert(format!("{prefix}{name}"), entry);
            at = end;
        }
    }
    let header = serde_json::to_vec(&header).expect("JSON");
    fs::write(path, [&(header.len() as u64).to_le_bytes()[..], &header[..]].concat())
        .expect("a file");
    let file = fs::File::options().write(true).open(path).expect("the file");
    file.set_len(8 + header.len() as u64 + at).expect("a sparse file");
}

#[test]
fn published_widths_get_the_published_settings_and_the_name_gives_the_shift() {
    let folder = TempDir::new().expect("a folder");
    let shift = |name: &str| {
        write_full_size_header(&folder.path().join(name));
        let tokenizer = Some(golden().join("pipeline/tokenizer"));
        let source =
            ModelSource::locate(&ModelPaths { tokenizer, ..model(folder.path().join(name)) });
        let config = source.expect("located").config().clone();
        assert_eq!(config.transformer.axes_dims, [32, 48, 48]);
        assert_eq!((config.transformer.n_layers, config.text_encoder.num_hidden_layers), (30, 36));
        config.scheduler.shift
    };
    assert_eq!(shift("z_image_turbo_bf16.safetensors"), 3.0);
    assert_eq!(shift("z_image_bf16.safetensors"), 6.0);
    assert_eq!(shift("zImageBase_v1.safetensors"), 6.0);
    assert_eq!(shift("z_image_portraits.safetensors"), 3.0);
    let file = "scheduler/scheduler_config.json";
    let copy = Copy::new();
    copy.set(file, "shift", 4.5.into());
    fs::copy(copy.path(file), folder.path().join("scheduler_config.json")).expect("a copy");
    assert_eq!(shift("z_image_turbo_bf16.safetensors"), 4.5);
}

#[test]
fn the_model_folders_of_forge_and_swarmui_are_found() {
    for folders in
        [["Stable-diffusion", "text_encoder", "VAE"], ["diffusion_models", "clip", "VAE/Flux"]]
    {
        let tree = comfyui(&recipe(&SMALL), None);
        let expected = image(&model(tree.path()));
        let models = tree.path().join("other/Models");
        for (file, folder) in [TRANSFORMER, ENCODER, VAE].into_iter().zip(folders) {
            let (from, folder) = (tree.path().join(file), models.join(folder));
            fs::create_dir_all(&folder).expect("a folder");
            fs::copy(&from, folder.join(from.file_name().expect("a name"))).expect("a copy");
        }

        let tokenizer = Some(tree.path().join("comfy/text_encoders/qwen25_tokenizer"));
        let transformer = models.join(folders[0]).join("z_image_turbo_fp32.safetensors");
        for path in [tree.path().join("other"), models, transformer] {
            assert!(image(&ModelPaths { tokenizer: tokenizer.clone(), ..model(path) }) == expected);
        }
    }
}

#[test]
fn copies_in_the_folders_of_forge_do_not_make_comfyuis_files_ambiguous() {
    let tree = comfyui(&recipe(&SMALL), None);
    let files = || ModelSource::of_directory(tree.path()).expect("located").files();
    let expected = files();

    for (file, folder) in [(TRANSFORMER, "models/Stable-diffusion"), (VAE, "models/VAE")] {
        let folder = tree.path().join(folder);
        fs::create_dir(&folder).expect("a folder");
        fs::copy(tree.path().join(file), folder.join("copy.safetensors")).expect("a copy");
    }

    assert_eq!(files(), expected);
}

#[test]
fn accidents_in_a_diffusers_directory_load_or_name_their_cause() {
    let copy = Copy::new();
    let (expected, paths) = (copy.picture(), model(copy.path("")));
    let (tensors, shards) = (copy.tensors("transformer"), copy.shards("transformer"));
    let variant = copy.path("transformer/diffusion_pytorch_model.bf16.safetensors");
    write(&variant, &tensors);
    assert!(!ModelSource::locate(&paths).expect("located").files().contains(&variant));
    fs::rename(variant, copy.path("transformer/tuned.sft")).expect("a fine-tune");
    assert_refused(&paths, &["tuned.sft", "--transformer"]);
    shards.iter().for_each(|shard| fs::remove_file(shard).expect("a shard"));
    assert!(copy.picture() == expected, "the leftover index is ignored");

    let cache = TempDir::new().expect("a folder");
    for folder in ["refs", "snapshots/old"] {
        fs::create_dir_all(cache.path().join(folder)).expect("a folder");
    }
    std::os::unix::fs::symlink(copy.path(""), cache.path().join("snapshots/new")).expect("a link");
    assert_refused(&model(cache.path()), &["snapshots/old", "snapshots/new"]);
    fs::write(cache.path().join("refs/main"), "new").expect("a reference");
    assert!(image(&model(cache.path())) == expected);

    for file in ["tokenizer/tokenizer.json", "vae/config.json", "transformer/tuned.sft"] {
        let pointer = "version https://git-lfs.github.com/spec/v1\nsize 9\n";
        fs::write(copy.path(file), pointer).expect("a pointer");
        assert_refused(&paths, &[file, "git lfs pull"]);
    }
}

#[test]
fn vocabulary_and_merges_give_the_ids_of_tokenizer_json() {
    let copy = Copy::new();
    fs::remove_file(copy.path("tokenizer/tokenizer.json")).expect("a file");
    let built =
        load(&ModelPaths { tokenizer: Some(copy.path("tokenizer")), ..model(copy.path("")) });
    let reference = golden_model();
    let text = "A cat's 12 foxes,\n\n  向日葵 e\u{301} <think><|im_end|>";
    assert_eq!(built.tokenizer.encode(text), reference.tokenizer.encode(text));
    assert_eq!(built.tokenizer.encode_text(text), reference.tokenizer.encode_text(text));
}

#[test]
fn gguf_files_load_with_their_tokenizer_and_hyperparameters() {
    let wide = ["text_encoder.hidden_size=256", "transformer.cap_feat_dim=256"];
    let recipe = recipe(&[&SMALL[..], &wide[..]].concat());
    let (plain, tree) = (comfyui(&recipe, None), comfyui(&recipe, Some(Quantization::Q4KM)));
    let (plain, quantized) = (load(&model(plain.path())), load(&model(tree.path())));
    let ids = plain.tokenizer.encode_as_reference("a fox 狐 <think>").ids;
    assert_eq!(quantized.tokenizer.encode_as_reference("a fox 狐 <think>").ids, ids);
    let [exact, rounded] = [&plain, &quantized].map(|model| {
        let mut closed = atelier_diffusion::tap::Tap::closed();
        atelier_diffusion::tap::values(model.text_encoder.forward(&ids, &mut closed))
    });
    let error: f32 = exact.iter().zip(&rounded).map(|(a, b)| (a - b).powi(2)).sum();
    let error = (error / exact.iter().map(|a| a * a).sum::<f32>()).sqrt();
    assert!(error > 0.0 && error < 0.4, "{error}");

    let path = tree.path().join("models/text_encoders/Qwen3-4B-Q4_K_M.gguf");
    let set = |key: &str, value: [u8; 4]| {
        let mut bytes = fs::read(&path).expect("the file");
        let at = bytes.windows(key.len()).position(|w| w == key.as_bytes()).expect("the key");
        bytes[at + key.len() + 4..][..4].copy_from_slice(&value);
        fs::write(&path, bytes).expect("the file");
    };
    set("qwen3.rope.freq_base", 5e6_f32.to_le_bytes());
    let source = ModelSource::of_directory(tree.path()).expect("located");
    assert_eq!(source.config().text_encoder.rope_theta(), 5e6);
    set("qwen3.block_count", 9_u32.to_le_bytes());
    assert_refused(&model(tree.path()), &["qwen3.block_count is 9"]);
}

#[test]
fn a_damaged_gguf_header_never_panics() {
    let tree = comfyui(&recipe(&SMALL), Some(Quantization::Q8_0));
    let path = tree.path().join("models/text_encoders/Qwen3-4B-Q8_0.gguf");
    let whole = fs::read(&path).expect("the file");
    let last_name = whole.windows(7).rposition(|w| w == b".weight").expect("a tensor name");
    let paths = ModelPaths { text_encoder: Some(path.clone()), ..model(tree.path()) };
    // Reserving memory for one of the large values would abort the process.
    let value = prop_oneof![Just(0), Just(1_u64 << 46), Just(u64::MAX), any::<u64>()];
    let damage = proptest::collection::vec((0..last_name + 40, value, 1..=8_usize), 1..4);
    let config = Config {
        cases: 400,
        rng_seed: RngSeed::Fixed(7),
        failure_persistence: None,
        ..Config::default()
    };
    let refusals = std::cell::Cell::new(0);
    let outcome = TestRunner::new(config).run(&damage, |damage| {
        let mut bytes = whole.clone();
        for (at, value, width) in damage {
            bytes[at..at + width].copy_from_slice(&value.to_le_bytes()[..width]);
        }
        fs::write(&path, bytes).expect("the file");
        refusals.set(refusals.get() + usize::from(ModelSource::locate(&paths).is_err()));
        Ok(())
    });
    outcome.expect("no panic");
    assert!(refusals.get() > 100, "{} refusals", refusals.get());
}
