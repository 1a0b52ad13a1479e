//! Generated checkpoints have the published layout, at full size and at any other.

use std::collections::BTreeMap;
use std::path::Path;

use crate::support::{draw, golden, load};
use atelier_diffusion::config::PipelineConfig;
use atelier_diffusion::layout::Layout;
use atelier_diffusion::synthetic::{self, Recipe, Scale, Setting, SyntheticError};
use atelier_diffusion::{Precision, Request};
use safetensors::{Dtype, SafeTensors};
use serde_json::Value;
use sha2::{Digest, Sha256};
use tempfile::TempDir;

/// A checkpoint that is written in no time.
pub(crate) const SMALL: [&str; 17] = [
    "transformer.dim=48",
    "transformer.n_heads=2",
    "transformer.n_kv_heads=2",
    "transformer.axes_dims=[8, 8, 8]",
    "transformer.n_layers=2",
    "transformer.n_refiner_layers=1",
    "transformer.cap_feat_dim=32",
    "text_encoder.hidden_size=32",
    "text_encoder.intermediate_size=48",
    "text_encoder.num_hidden_layers=3",
    "text_encoder.num_attention_heads=2",
    "text_encoder.num_key_value_heads=1",
    "text_encoder.head_dim=16",
    "text_encoder.vocab_size=300",
    "vae.block_out_channels=[8, 8, 16, 16]",
    "vae.norm_num_groups=4",
    "vae.sample_size=64",
];

fn settings(texts: &[&str]) -> Vec<Setting> {
    texts.iter().map(|text| text.parse().expect("a setting")).collect()
}

pub(crate) fn recipe(texts: &[&str]) -> Recipe {
    Recipe { settings: settings(texts), transformer: Precision::F32, seed: 5 }
}

fn written(recipe: &Recipe) -> TempDir {
    let folder = TempDir::new().expect("a temporary folder");
    synthetic::write(folder.path(), recipe, &mut |_, _| {}).expect("a checkpoint");
    folder
}

/// Writes a model whose step at 2048² needs more memory than a tile of its decoder.
pub(crate) fn wide_model() -> TempDir {
    let wider = ["transformer.dim=256", "transformer.axes_dims=[32, 48, 48]"];
    written(&recipe(&[&SMALL[..], &wider].concat()))
}

/// The published configurations, whose MD5 is that of the manifest, by their SHA-256.
const CONFIGS: [(&str, &str); 5] = [
    ("model_index.json", "18a90e1bc117a29a8b7961bb200c86ff0b9704609e87c7171511dc724fcdc9d3"),
    (
        "scheduler/scheduler_config.json",
        "3b979ab0956e4f5e8d02ec409ac6a4ece1555191d15bd10788fdc85fea5d13fc",
    ),
    (
        "text_encoder/config.json",
        "8ba006f74fecfaaeb392872a60f4a480e7ec9860153d2e1b769ec81f9a147f8a",
    ),
    ("transformer/config.json", "06d49d1ae533f825c4704cc616fc8bc7826e9d449dde292cc7a95163c69af24a"),
    ("vae/config.json", "e80af1e64a71883a9d10c3159d2e493e5934508da57852f6a180ae6ae63b14bd"),
];

#[test]
fn the_published_configurations_are_written_byte_for_byte() {
    for (file, told) in CONFIGS {
        let source = match file {
            "model_index.json" => "model_index",
            "scheduler/scheduler_config.json" => "scheduler_config",
            other => other.split('/').next().expect("a folder"),
        };
        let path = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join(format!("src/config/published/{source}.json"));
        let digest = Sha256::digest(std::fs::read(path).expect("a configuration"));
        let digest: String = digest.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(digest, told, "{file}");
    }
}

/// The full-size configuration, in a folder without weights.
fn full() -> PipelineConfig {
    let folder = TempDir::new().expect("a temporary folder");
    synthetic::write_configs(folder.path(), &[]).expect("the published configurations")
}

#[test]
fn at_full_size_names_shapes_and_shards_are_the_published_ones() {
    let layout = Layout::of(&full());
    let text = std::fs::read(golden().join("real_layout.json")).expect("the layout");
    let reference: Value = serde_json::from_slice(&text).expect("JSON");
    for (folder, stem, precision, shards) in synthetic::components(&layout, Precision::F32) {
        let ours: BTreeMap<&str, &[usize]> = shards
            .iter()
            .flat_map(|shard| &shard.tensors)
            .map(|tensor| (&*tensor.name, &*tensor.shape))
            .collect();
        let theirs: BTreeMap<String, Vec<usize>> =
            serde_json::from_value(reference[folder]["tensors"].clone()).expect("a layout");
        assert_eq!(ours.len(), theirs.len(), "{folder}");
        assert!(theirs.iter().all(|(name, shape)| ours.get(&**name) == Some(&&**shape)));
        let files: Vec<(&str, u64)> = shards.iter().map(|s| (&*s.file, s.bytes)).collect();
        let parameters = reference[folder]["parameters"].as_u64().expect("a count");
        let bytes: u64 = files.iter().map(|(_, bytes)| bytes).sum();
        assert_eq!(bytes, parameters * precision.bytes());
        // What cutting the reference's state in its own order at 10 and at 4 GB gives: 9.97, 9.97
        // and 4.67 GB, and 3.96, 3.99 and 0.10, as published.
        let told: &[u64] = match folder {
            "transformer" => &[9_973_670_144, 9_973_692_416, 4_672_272_384],
            "text_encoder" => &[3_957_880_832, 3_987_425_280, 99_630_080],
            _ => &[167_639_366],
        };
        assert_eq!(files.iter().map(|(_, bytes)| *bytes).collect::<Vec<_>>(), told, "{folder}");
        let first = match folder {
            "vae" => format!("{stem}.safetensors"),
            _ => format!("{stem}-00001-of-00003.safetensors"),
        };
        assert_eq!(files[0].0, first);
    }
    let [_, (_, _, _, base), _] = synthetic::components(&layout, Precision::Bf16);
    assert_eq!(base.len(), 2, "the base model's transformer is BF16 in two files");
}

#[test]
fn a_checkpoint_of_another_size_loads_and_draws() {
    let folder = written(&recipe(&SMALL));
    for file in ["tokenizer.json", "vocab.json", "merges.txt", "tokenizer_config.json"] {
        assert!(folder.path().join("tokenizer").join(file).exists(), "{file}");
    }
    let bytes =
        std::fs::read(folder.path().join("transformer/diffusion_pytorch_model.safetensors"));
    let bytes = bytes.expect("one file");
    let file = SafeTensors::deserialize(&bytes).expect("safetensors");
    assert!(file.tensors().iter().all(|(_, view)| view.dtype() == Dtype::F32));
    assert_eq!(
        file.tensor("layers.1.feed_forward.w2.weight").expect("a tensor").shape(),
        [48, 128]
    );
    let bytes = std::fs::read(folder.path().join("vae/diffusion_pytorch_model.safetensors"));
    let bytes = bytes.expect("one file");
    let file = SafeTensors::deserialize(&bytes).expect("safetensors");
    assert!(file.tensors().iter().all(|(_, view)| view.dtype() == Dtype::BF16));

    let model = load(folder.path()).expect("a whole model");
    // 256 bytes and the template's five tokens of text.
    let ids = model.tokenizer.encode("a fox 狐狸").ids;
    assert!(model.tokenizer.decode(&ids[1..]).contains("a fox 狐狸"), "{ids:?}");
    let request = Request { steps: 2, ..Request::new("a fox", 64, 48) };
    assert_eq!(draw(&model, &request), draw(&model, &request));
}

#[test]
fn values_depend_on_the_seed_and_on_nothing_else() {
    let read = |folder: &TempDir| {
        let path = folder.path().join("transformer/diffusion_pytorch_model.safetensors");
        std::fs::read(path).expect("one file")
    };
    let (first, again) = (written(&recipe(&SMALL)), written(&recipe(&SMALL)));
    assert!(read(&first) == read(&again));
    let other = written(&Recipe { seed: 6, ..recipe(&SMALL) });
    assert!(read(&first) != read(&other));

    let narrow = written(&Recipe { transformer: Precision::Bf16, ..recipe(&SMALL) });
    let (wide, narrow) = (read(&first), read(&narrow));
    let name = "layers.0.attention.to_q.weight";
    let tensor = |bytes: &[u8]| {
        SafeTensors::deserialize(bytes)
            .expect("safetensors")
            .tensor(name)
            .expect("it")
            .data()
            .to_vec()
    };
    let (wide, narrow) = (tensor(&wide), tensor(&narrow));
    let values: Vec<f32> = wide.as_chunks::<4>().0.iter().map(|b| f32::from_le_bytes(*b)).collect();
    let rounded: Vec<u8> =
        values.iter().flat_map(|v| half::bf16::from_f32(*v).to_le_bytes()).collect();
    assert!(rounded == narrow);
    // A bell around 0 as wide as one over the root of what is summed.
    let mean = values.iter().sum::<f32>() / values.len() as f32;
    let variance = values.iter().map(|v| v * v).sum::<f32>() / values.len() as f32;
    assert!(mean.abs() < 0.01 && (variance * 48.0 - 1.0).abs() < 0.1, "{mean} {variance}");
}

#[test]
fn the_medium_scale_is_the_one_that_is_measured() {
    let folder = TempDir::new().expect("a temporary folder");
    let texts = ["transformer.n_layers=1", "text_encoder.num_hidden_layers=2"];
    let mut medium = Scale::Medium.settings();
    medium.extend(settings(&texts));
    let recipe = Recipe { settings: medium, transformer: Precision::Bf16, seed: 1 };
    let mut last = (0, 0);
    let written = synthetic::write(folder.path(), &recipe, &mut |bytes, total| {
        assert!(bytes > last.0);
        last = (bytes, total);
    });
    let written = written.expect("a checkpoint");
    assert_eq!(last, (written.bytes, written.bytes), "all of it was told");
    let config = PipelineConfig::read(folder.path()).expect("configurations");
    assert_eq!((config.transformer.dim, config.transformer.head_dim()), (384, 64));
    assert_eq!(config.autoencoder.sample_size, 256);
}

#[test]
fn what_cannot_be_written_is_refused() {
    let refused = |texts: &[&str]| {
        let folder = TempDir::new().expect("a temporary folder");
        let error = synthetic::write(folder.path(), &recipe(texts), &mut |_, _| {});
        (error.expect_err("no checkpoint").to_string(), folder)
    };
    let (text, _) = refused(&["transformer.width=7"]);
    assert!(text.contains("transformer.width=7 is no setting"), "{text}");
    let (text, _) = refused(&["unet.dim=7"]);
    assert!(text.contains("unet.dim=7"), "{text}");
    let (text, folder) = refused(&["transformer.dim=100"]);
    assert!(text.contains("dim"), "{text}");
    assert!(!folder.path().join("model_index.json").exists(), "no model is left behind");
    let (text, _) = refused(&["text_encoder.vocab_size=281"]);
    assert!(text.contains("vocab_size is 281, expected 282"), "{text}");
    for wrong in ["transformer.dim", "dim=3", "transformer.dim=wide"] {
        assert!(wrong.parse::<Setting>().is_err(), "{wrong}");
    }
    let folder = written(&recipe(&SMALL));
    let again = synthetic::write(folder.path(), &recipe(&SMALL), &mut |_, _| {});
    assert!(matches!(again, Err(SyntheticError::NotEmpty(_))));
}
