//! Manifests of real engines, and loading a stored version of each layout.

use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use super::{WEIGHTS, change_a_byte, copy};
use crate::support::{PATIENCE, Setup, today};
use atelier_diffusion::Precision;
use atelier_diffusion::synthetic::{self, Quantization, Recipe};
use atelier_engine::model_files::{Manifest, ModelFiles};
use atelier_engine::port::{Engine, EngineState, StoredVersion};
use atelier_engine::process::{ChildEngine, ChildSettings, Fleet};
use serde_json::{Map, Value, json};
use tempfile::TempDir;
use tokio_util::sync::{CancellationToken, DropGuard};

const SMALL: &str = "transformer.dim=48 transformer.n_heads=2 transformer.n_kv_heads=2 \
    transformer.axes_dims=[8,8,8] transformer.n_layers=2 transformer.n_refiner_layers=1 \
    transformer.cap_feat_dim=32 text_encoder.hidden_size=32 text_encoder.intermediate_size=48 \
    text_encoder.num_hidden_layers=3 text_encoder.num_attention_heads=2 \
    text_encoder.num_key_value_heads=1 text_encoder.head_dim=16 text_encoder.vocab_size=300 \
    vae.block_out_channels=[8,8,16,16] vae.norm_num_groups=4 vae.sample_size=64";

fn flags(pairs: &[(&str, &Path)]) -> Vec<OsString> {
    pairs.iter().flat_map(|(flag, path)| [OsString::from(flag), OsString::from(path)]).collect()
}

/// Starts engines as a node does. They end when the guard is dropped.
fn start(flags_of_each: &[&[OsString]]) -> (Arc<Fleet>, DropGuard) {
    let has_configured_model = !flags_of_each[0].is_empty();
    let settings = ChildSettings { has_configured_model, ..ChildSettings::default() };
    let shutdown = CancellationToken::new();
    let engines = flags_of_each.iter().map(|flags| {
        let flags = flags.to_vec();
        let command = Box::new(move || {
            let mut command = tokio::process::Command::new(today());
            command.args(["engine", "--backend", "cpu"]).args(&flags).env("HF_HUB_OFFLINE", "1");
            Ok(command)
        });
        ChildEngine::spawn(command, settings.clone(), shutdown.clone()).0 as Arc<dyn Engine>
    });
    (Fleet::spawn(engines.collect(), None).0, shutdown.drop_guard())
}

/// Waits until no engine is loading; returns each one's files, or why it is unfit.
async fn settled(fleet: &Fleet) -> Vec<Result<Arc<ModelFiles>, String>> {
    let mut changes = fleet.ready();
    loop {
        let states = fleet.engines().into_iter().map(|state| match state {
            EngineState::Loading { .. } => None,
            EngineState::Ready(info) => Some(Ok(info.files)),
            EngineState::Unfit(error) => Some(Err(error)),
        });
        if let Some(states) = states.collect() {
            return states;
        }
        tokio::time::timeout(PATIENCE, changes.changed()).await.unwrap().unwrap();
    }
}

async fn manifest_of(flags: &[OsString]) -> Manifest {
    let (fleet, _guard) = start(&[flags]);
    let files = settled(&fleet).await.remove(0).unwrap();
    assert!(!files.is_stored);
    files.manifest.clone().unwrap()
}

/// Links the files that `atelierd files` lists into a new directory.
async fn store(flags: &[OsString]) -> (StoredVersion, TempDir) {
    let mut command = Command::new(today());
    let output = command.arg("files").args(flags).env("HF_HUB_OFFLINE", "1").output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let listed: Value = serde_json::from_slice(&output.stdout).unwrap();
    let (manifest, folder) = (manifest_of(flags).await, tempfile::tempdir().unwrap());
    assert_eq!(listed["family"], manifest.family());
    for file in listed["files"].as_array().unwrap() {
        let link = folder.path().join(file["path"].as_str().unwrap());
        fs::create_dir_all(link.parent().unwrap()).unwrap();
        symlink(file["source"].as_str().unwrap(), link).unwrap();
    }
    (StoredVersion { manifest, directory: folder.path().into() }, folder)
}

fn comfyui(directory: PathBuf, quantization: Option<Quantization>) -> PathBuf {
    let settings = SMALL.split_whitespace().map(|text| text.parse().unwrap()).collect();
    let recipe = Recipe { settings, transformer: Precision::F32, seed: 5 };
    synthetic::write_comfyui(&directory, &recipe, quantization, &mut |_, _| {}).unwrap();
    directory
}

/// Writes the weights of a diffusers directory into one file.
fn write_all_in_one(model: &Path, path: &Path) {
    let (mut header, mut data) = (Map::new(), Vec::new());
    for (file, prefix) in [
        ("transformer/diffusion_pytorch_model.safetensors", "model.diffusion_model."),
        ("text_encoder/model.safetensors", "text_encoders.qwen3_4b.transformer."),
        (WEIGHTS, "vae."),
    ] {
        let bytes = fs::read(model.join(file)).unwrap();
        let (length, rest) = bytes.split_first_chunk().unwrap();
        let (head, body) = rest.split_at(usize::from_le_bytes(*length));
        let mut tensors: Map<String, Value> = serde_json::from_slice(head).unwrap();
        tensors.remove("__metadata__");
        for (name, mut tensor) in tensors {
            let at = |end: usize| tensor["data_offsets"][end].as_u64().unwrap() + data.len() as u64;
            tensor["data_offsets"] = json!([at(0), at(1)]);
            header.insert(format!("{prefix}{name}"), tensor);
        }
        data.extend_from_slice(body);
    }
    let header = serde_json::to_vec(&header).unwrap();
    fs::write(path, [&header.len().to_le_bytes()[..], &header, &data].concat()).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manifest_ignores_names_places_and_unused_files() {
    let (folder, toy) = (tempfile::tempdir().unwrap(), Setup::default().model);
    let at = |path: &str| folder.path().join(path);
    copy(&toy, &at("copy"));
    fs::create_dir(at("copy/loras")).unwrap();
    fs::write(at("copy/loras/ink.safetensors"), "ink").unwrap();
    fs::write(at("copy/README.md"), "notes").unwrap();
    let expected = manifest_of(&flags(&[("--model", &toy)])).await;
    assert_eq!(manifest_of(&flags(&[("--model", &at("copy"))])).await, expected);

    let tree = comfyui(at("comfy"), None);
    let expected = manifest_of(&flags(&[("--model", &tree)])).await;
    let mut moved = Vec::new();
    for (flag, from, to) in [
        ("--transformer", "models/diffusion_models/z_image_turbo_fp32.safetensors", "a.sft"),
        ("--text-encoder-file", "models/text_encoders/qwen_3_4b.safetensors", "b.safetensors"),
        ("--vae", "models/vae/ae.safetensors", "copy/loras/c.sft"),
        ("--tokenizer", "comfy/text_encoders/qwen25_tokenizer", "d"),
    ] {
        fs::rename(tree.join(from), at(to)).unwrap();
        moved.extend(flags(&[(flag, &at(to))]));
    }
    assert_eq!(manifest_of(&moved).await, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn load_switches_to_a_stored_version_of_each_layout() {
    let (folder, toy) = (tempfile::tempdir().unwrap(), Setup::default().model);
    let at = |path: &str| folder.path().join(path);
    let all = at("all.safetensors");
    write_all_in_one(&toy, &all);
    let all_in_one = ["--transformer", "--text-encoder-file", "--vae"].map(|flag| (flag, &*all));
    let model = |path: &Path| flags(&[("--model", path)]);
    let layouts = [
        (model(&toy), WEIGHTS),
        (model(&comfyui(at("comfy"), None)), "tokenizer/merges.txt"),
        (model(&comfyui(at("gguf"), Some(Quantization::Q8_0))), "transformer/turbo.gguf"),
        ([model(&toy), flags(&all_in_one)].concat(), "transformer/scheduler_config.json"),
        (model(&comfyui(at("base"), None)), "transformer/base.safetensors"),
    ];
    // The schedule that a file's name implies must survive the renaming.
    let named = |name: &str| at("base/models/diffusion_models").join(name);
    fs::rename(named("z_image_turbo_fp32.safetensors"), named("z_image_fp32.safetensors")).unwrap();
    let (fleet, _guard) = start(&[&[], &[]]);
    assert!(!fleet.has_configured_model());
    for (flags, path) in layouts {
        let (version, _folder) = store(&flags).await;
        assert!(version.manifest.files().contains_key(path), "{:?}", version.manifest);
        fleet.load(version.clone()).await;
        for files in settled(&fleet).await {
            let files = files.unwrap();
            assert_eq!((files.manifest.as_ref(), files.is_stored), (Some(&version.manifest), true));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_engine_with_other_files_is_unfit_until_a_sound_version_is_loaded() {
    let (folder, toy) = (tempfile::tempdir().unwrap(), Setup::default().model);
    let (sound, other) = (flags(&[("--model", &toy)]), folder.path().join("other"));
    copy(&toy, &other);
    let config = other.join("vae/config.json");
    fs::write(&config, fs::read_to_string(&config).unwrap() + "\n").unwrap();
    let (fleet, _guard) = start(&[&sound, &flags(&[("--model", &other)])]);
    let errors: Vec<_> = settled(&fleet).await.into_iter().filter_map(Result::err).collect();
    assert!(errors.len() == 1 && errors[0].contains("vae/config.json changed"), "{errors:?}");

    let (version, _folder) = store(&sound).await;
    let (damaged, _damaged_folder) = store(&sound).await;
    let weights = damaged.directory.join(WEIGHTS);
    fs::remove_file(&weights).unwrap();
    let all_unfit = async |reason: &str| {
        fleet.load(damaged.clone()).await;
        for state in settled(&fleet).await {
            assert!(state.as_ref().is_err_and(|error| error.contains(reason)), "{state:?}");
        }
    };
    all_unfit("cannot load the model").await;
    fs::write(&weights, fs::read(toy.join(WEIGHTS)).unwrap()).unwrap();
    change_a_byte(&weights);
    all_unfit(&format!("{WEIGHTS} changed; the stored copy is damaged")).await;
    fleet.load(version).await;
    assert!(settled(&fleet).await.iter().all(Result::is_ok));
}
