//! Each trainer's file generates the image of weights with the same change merged in.

use std::collections::BTreeMap;

use atelier_diffusion::lora::Lora;
use atelier_diffusion::{LoadOptions, Pipeline, Placement, Precision, Watch};
use burn_flex::{Flex, FlexDevice};
use safetensors::Dtype;

use super::files::{Matrix, assert_generates, file, linear_layers, merged_image, parse, scalar};
use crate::formats::floats;
use crate::support::{Copy, Stored, golden, golden_model};

const RANK: usize = 4;
const PEFT: [&str; 2] = ["lora_A.weight", "lora_B.weight"];
const KOHYA: [&str; 2] = ["lora_down.weight", "lora_up.weight"];
const QKV: [&str; 3] = ["to_q", "to_k", "to_v"];

/// Down and up, by layer.
type Pairs = BTreeMap<String, [Matrix; 2]>;

/// A change to every linear layer of a component.
fn pairs(folder: &str) -> Pairs {
    // The golden model's image depends only weakly on the prompt.
    let size = if folder == "text_encoder" { 2.0 } else { 0.25 };
    let pair = |(name, [d_out, d_in]): (String, [usize; 2])| {
        let down = Matrix::random(&format!("{name}.down"), [RANK, d_in]);
        let up = Matrix::random(&format!("{name}.up"), [d_out, RANK]).scaled(size);
        (name, [down, up])
    };
    linear_layers(folder).into_iter().map(pair).collect()
}

fn products(pairs: &Pairs) -> Vec<(String, Matrix)> {
    pairs.iter().map(|(name, [down, up])| (name.clone(), up.product(down))).collect()
}

/// Stores each up divided by its layer's factor, so that honouring the factor restores the change.
fn tensors(
    pairs: &Pairs,
    module: impl Fn(&str) -> String,
    [down_key, up_key]: [&str; 2],
    factor: impl Fn(&str) -> f32,
) -> Vec<Stored> {
    let stored = |(name, [down, up]): (&String, &[Matrix; 2])| {
        let (module, up) = (module(name), up.scaled(1.0 / factor(name)));
        [down.stored(format!("{module}.{down_key}")), up.stored(format!("{module}.{up_key}"))]
    };
    pairs.iter().flat_map(stored).collect()
}

/// kohya's form with a factor of 2, and alpha as a 64-bit integer.
fn kohya(pairs: &Pairs, prefix: &str) -> Vec<Stored> {
    let module = |name: &str| format!("{prefix}{}", name.replace('.', "_"));
    let alpha = |(name, [down, _]): (&String, &[Matrix; 2])| {
        let alpha = 2 * down.shape[0] as i64;
        scalar(format!("{}.alpha", module(name)), Dtype::I64, &alpha.to_le_bytes())
    };
    let alphas: Vec<_> = pairs.iter().map(alpha).collect();
    [tensors(pairs, module, KOHYA, |_| 2.0), alphas].concat()
}

fn prefixed(prefix: &str) -> impl Fn(&str) -> String {
    move |name| format!("{prefix}{name}")
}

/// The same change under ComfyUI's names, with q, k and v fused into a block-diagonal up.
fn comfy(pairs: &Pairs) -> Pairs {
    let mut renamed = Pairs::new();
    for (name, pair) in pairs {
        if let Some(stem) = name.strip_suffix("to_q") {
            let parts = QKV.map(|part| &pairs[&format!("{stem}{part}")]);
            let dim = pair[0].shape[1];
            let down = Matrix::from_fn([3 * RANK, dim], |i, j| parts[i / RANK][0].at(i % RANK, j));
            let up = Matrix::from_fn([3 * dim, 3 * RANK], |i, j| {
                if i / dim == j / RANK { parts[i / dim][1].at(i % dim, j % RANK) } else { 0.0 }
            });
            renamed.insert(format!("{stem}qkv"), [down, up]);
        } else if !QKV.iter().any(|part| name.ends_with(part)) {
            let name = name.replace("all_", "").replace(".2-1", "").replace("to_out.0", "out");
            renamed.insert(name, pair.clone());
        }
    }
    renamed
}

#[test]
fn every_key_spelling_changes_every_layer_of_the_transformer() {
    let (mut model, pairs) = (golden_model(), pairs("transformer"));
    let expected = merged_image(&products(&pairs));
    let both = [kohya(&comfy(&pairs), "lora_unet_"), tensors(&pairs, prefixed(""), PEFT, |_| 1.0)];
    for tensors in [
        tensors(&comfy(&pairs), prefixed("diffusion_model."), PEFT, |_| 1.0),
        tensors(&pairs, |name| format!("Transformer.{}", name.to_uppercase()), PEFT, |_| 1.0),
        kohya(&pairs, "lora_unet__"),
        both.concat(),
    ] {
        assert_generates(&mut model, &[parse(&tensors, None).expect("a LoRA")], &expected);
    }
}

#[test]
fn alpha_in_the_header_is_honoured() {
    let (mut model, pairs) = (golden_model(), pairs("transformer"));
    let expected = merged_image(&products(&pairs));
    let mut check = |tensors: Vec<Stored>, metadata: &str| {
        let lora = parse(&tensors, Some(metadata)).expect("a LoRA");
        assert_generates(&mut model, &[lora], &expected);
    };
    let scaled = |factor: fn(&str) -> f32| tensors(&pairs, prefixed("transformer."), PEFT, factor);

    check(scaled(|_| 2.0), r#"{"transformer.r": 4, "transformer.lora_alpha": 8}"#);
    check(scaled(|_| 4.0), r#"{"r": 4, "lora_alpha": 8, "use_rslora": true, "use_dora": false}"#);
    // The first pattern in the file wins, and a pattern matches whole segments only.
    let patterns = r#"{"r": 64, "rank_pattern": {".*": 4}, "lora_alpha": 2,
        "alpha_pattern": {"w2": 16, "^layers\\.1\\..*": 12, "o_q": 1}}"#;
    let factor = |name: &str| match name {
        _ if name.ends_with(".w2") => 4.0,
        _ if name.starts_with("layers.1.") => 3.0,
        _ => 0.5,
    };
    check(scaled(factor), patterns);
    // Alpha tensors take precedence, unless they only repeat the alpha of an rsLoRA.
    check(kohya(&pairs, "lora_unet_"), r#"{"r": 4, "lora_alpha": 1}"#);
    let halved =
        pairs.iter().map(|(name, [down, up])| (name.clone(), [down.clone(), up.scaled(0.5)]));
    check(
        kohya(&halved.collect(), "lora_unet_"),
        r#"{"r": 4, "lora_alpha": 8, "use_rslora": true}"#,
    );
}

#[test]
fn a_peft_folder_is_read_with_its_configuration() {
    let (mut model, pairs) = (golden_model(), pairs("transformer"));
    let expected = merged_image(&products(&pairs));
    let folder = tempfile::TempDir::new().expect("a temporary folder");
    let weights = folder.path().join("adapter_model.safetensors");
    let tensors = tensors(&pairs, prefixed("base_model.model."), PEFT, |_| 4.0);
    std::fs::write(&weights, file(&tensors, None)).expect("a writable folder");
    let config = r#"{"peft_type": "LORA", "r": 4, "lora_alpha": 8, "rank_pattern": {},
        "alpha_pattern": null, "target_modules": ["to_q"], "init_lora_weights": "gaussian"}"#;
    std::fs::write(folder.path().join("adapter_config.json"), config).expect("a writable folder");
    for path in [folder.path(), &weights] {
        assert_generates(&mut model, &[Lora::read(path, 2.0).expect("a LoRA")], &expected);
    }
}

#[test]
fn the_text_encoder_is_changed_on_the_device_and_on_the_host() {
    let (text, transformer) = (pairs("text_encoder"), pairs("transformer"));
    assert!(text.contains_key("model.layers.2.mlp.up_proj"), "the unused last layer is included");
    let expected = merged_image(&[products(&text), products(&transformer)].concat());
    let both = [
        tensors(&text, prefixed("text_encoder."), PEFT, |_| 0.25),
        tensors(&transformer, prefixed("transformer."), PEFT, |_| 2.0),
    ];
    let metadata = r#"{"transformer.r": 4, "transformer.lora_alpha": 8,
        "text_encoder.r": 4, "text_encoder.lora_alpha": 1}"#;
    let both = [parse(&both.concat(), Some(metadata)).expect("a LoRA")];
    let alone = [parse(&kohya(&text, "lora_te_"), None).expect("a LoRA")];
    let expected_alone = merged_image(&products(&text));

    for placement in [Placement::Device, Placement::Host] {
        let options =
            LoadOptions { text_encoder: Some(placement), ..LoadOptions::new(Precision::F32) };
        let mut watch = Watch { progress: &mut |_| {}, bytes: None };
        let directory = golden().join("pipeline");
        let model = Pipeline::<Flex>::load_with(&directory, &FlexDevice, options, &mut watch);
        let mut model = model.expect("the golden model loads");
        assert_generates(&mut model, &both, &expected);
        assert_generates(&mut model, &alone, &expected_alone);
    }
}

/// A LoKr for every layer of the transformer, with fused qkv, and the changes that it stands for.
///
/// The four outer rows do not divide into q, k and v. A factor with a rank is stored factorised.
fn lokr(ranks: [Option<usize>; 2], factor: f32) -> (Vec<Stored>, Vec<(String, Matrix)>) {
    let (mut tensors, mut changes) = (Vec::new(), Vec::new());
    for (name, [d_out, d_in]) in linear_layers("transformer") {
        if name.ends_with("to_k") || name.ends_with("to_v") {
            continue;
        }
        let is_fused = name.ends_with("to_q");
        let module = format!("lycoris_{}", name.replace("to_q", "qkv").replace('.', "_"));
        let rows = if is_fused { 3 * d_out } else { d_out };
        let outer = [if rows % 4 == 0 { 4 } else { 2 }, 2];
        let shapes = [outer, [rows / outer[0], d_in / outer[1]]];
        let mut random = |key: String, shape: [usize; 2]| {
            let matrix = Matrix::random(&key, shape).scaled(0.6);
            tensors.push(matrix.stored(key));
            matrix
        };
        let [w1, w2] = [0, 1].map(|i| match (format!("{module}.lokr_w{}", i + 1), ranks[i]) {
            (key, None) => random(key, shapes[i]),
            (key, Some(rank)) => random(format!("{key}_a"), [shapes[i][0], rank])
                .product(&random(format!("{key}_b"), [rank, shapes[i][1]])),
        });
        let change = w1.kronecker(&w2).scaled(factor);
        for (i, part) in QKV.iter().enumerate().take(rows / d_out) {
            let rows =
                Matrix::from_fn([d_out, d_in], |row, column| change.at(i * d_out + row, column));
            changes.push((name.replace("to_q", part), rows));
        }
    }
    (tensors, changes)
}

fn with_alpha(tensors: Vec<Stored>, alpha: f64) -> Vec<Stored> {
    let alpha = |stored: &Stored| {
        let module =
            stored.name.strip_suffix(".lokr_w1").or(stored.name.strip_suffix(".lokr_w1_a"))?;
        Some(scalar(format!("{module}.alpha"), Dtype::F64, &alpha.to_le_bytes()))
    };
    [tensors.iter().filter_map(alpha).collect(), tensors].concat()
}

#[test]
fn a_lokr_adds_the_kronecker_product_of_full_or_factorised_matrices() {
    let mut model = golden_model();
    for (ranks, alpha, factor) in [
        ([None, None], f64::INFINITY, 1.0),
        ([None, Some(3)], 6.0, 2.0),
        ([Some(2), None], 1.0, 0.5),
        ([Some(2), Some(3)], 6.0, 2.0),
    ] {
        let (tensors, changes) = lokr(ranks, factor);
        let lora = parse(&with_alpha(tensors, alpha), None).expect("a LoKr");
        assert_generates(&mut model, &[lora], &merged_image(&changes));
    }
    // PEFT, unlike LyCORIS, also scales full factors.
    let (tensors, changes) = lokr([None, None], 0.5);
    let lora = parse(&tensors, Some(r#"{"peft_type": "LOKR", "r": 64, "alpha": 32}"#));
    assert_generates(&mut model, &[lora.expect("a LoKr")], &merged_image(&changes));
}

#[test]
fn lokrs_and_loras_add_up_with_their_strengths() {
    let pairs = pairs("transformer");
    let (full, first) = lokr([None, None], 0.5);
    let (factorised, second) = lokr([None, Some(3)], -1.0);
    let loras = [(full, 0.5), (kohya(&pairs, "lora_unet_"), 1.0), (factorised, -1.0)]
        .map(|(tensors, strength)| Lora::parse(&file(&tensors, None), strength).expect("a LoRA"));
    let expected = merged_image(&[first, second, products(&pairs)].concat());
    assert_generates(&mut golden_model(), &loras, &expected);
}

#[test]
fn a_change_stored_as_both_fused_and_split_lokr_is_applied_once() {
    let (w1, w2) = (Matrix::random("w1", [6, 4]), Matrix::random("w2", [32, 16]).scaled(2.0));
    let key = |layer: &str, part: &str| format!("layers.0.attention.{layer}.lokr_{part}");
    let (mut tensors, mut changes) = (Vec::new(), Vec::new());
    tensors.extend([w1.stored(key("qkv", "w1")), w2.stored(key("qkv", "w2"))]);
    for (i, layer) in QKV.into_iter().enumerate() {
        let rows = Matrix::from_fn([2, 4], |row, column| w1.at(2 * i + row, column));
        tensors.extend([rows.stored(key(layer, "w1")), w2.stored(key(layer, "w2"))]);
        changes.push((format!("layers.0.attention.{layer}"), rows.kronecker(&w2)));
    }
    let lora = parse(&tensors, None).expect("a LoKr");
    assert_generates(&mut golden_model(), &[lora], &merged_image(&changes));
}

#[test]
fn a_peft_dora_has_the_stored_length_in_each_row() {
    let name = "layers.0.attention.to_out.0";
    let weights = Copy::new().tensors("transformer");
    let stored = weights.iter().find(|it| it.name == format!("{name}.weight")).expect("a layer");
    let weight = Matrix { shape: [64, 64], values: floats(stored) };
    let pairs = Pairs::from([(
        name.to_owned(),
        [("d", [RANK, 64]), ("u", [64, RANK])].map(|(seed, shape)| Matrix::random(seed, shape)),
    )]);
    let change = &products(&pairs)[0].1;
    let sum = Matrix::from_fn([64, 64], |i, j| weight.at(i, j) + change.at(i, j));
    let length = |i| (0..64).map(|j| sum.at(i, j).powi(2)).sum::<f32>().sqrt();
    let magnitude = Matrix::from_fn([64, 1], |i, _| 0.25 + (i % 5) as f32);
    let expected = Matrix::from_fn([64, 64], |i, j| {
        0.75 * (sum.at(i, j) * magnitude.at(i, 0) / length(i) - weight.at(i, j))
    });

    // Under the original model's name for the layer.
    let module = "base_model.model.layers.0.attention.wo";
    let mut tensors = tensors(&pairs, |_| module.to_owned(), PEFT, |_| 2.0);
    let key = format!("{module}.lora_magnitude_vector");
    tensors.push(Stored { shape: vec![64], ..magnitude.stored(key) });
    let config = r#"{"r": 4, "lora_alpha": 8, "use_dora": true}"#;
    let lora = Lora::parse(&file(&tensors, Some(config)), 0.75).expect("a DoRA");
    assert_generates(&mut golden_model(), &[lora], &merged_image(&[(name.to_owned(), expected)]));
}

#[test]
fn a_diff_changes_the_pad_tokens() {
    let pairs = pairs("transformer");
    let (mut tensors, mut changes) = (kohya(&pairs, "lora_unet_"), products(&pairs));
    for name in ["x_pad_token", "cap_pad_token"] {
        let diff = Matrix::random(name, [1, 64]).scaled(16.0);
        tensors.push(diff.stored(format!("diffusion_model.{name}.diff")));
        changes.push((name.to_owned(), diff));
    }
    let lora = parse(&tensors, None).expect("a LoRA");
    assert_generates(&mut golden_model(), &[lora], &merged_image(&changes));
}
