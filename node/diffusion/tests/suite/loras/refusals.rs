//! A file that cannot be applied completely is refused, and the error names the cause.

use atelier_diffusion::lora::{Lora, LoraError};
use safetensors::Dtype;

use super::files::{Matrix, file, image, parse, scalar};
use crate::support::{Stored, golden_model};

const LAYER: &str = "layers.0.attention.to_q";

fn matrix(key: &str, shape: [usize; 2]) -> Stored {
    Matrix::random(key, shape).stored(key.to_owned())
}

/// A LoRA of rank 2 for a layer with 64 inputs.
fn pair(module: &str, d_out: usize) -> Vec<Stored> {
    let key = |part| format!("{module}.{part}.weight");
    vec![matrix(&key("lora_A"), [2, 64]), matrix(&key("lora_B"), [d_out, 2])]
}

#[track_caller]
fn assert_refused<T>(result: Result<T, LoraError>, parts: &[&str]) {
    let error = result.map(drop).expect_err("refused").to_string();
    assert!(parts.iter().all(|part| error.contains(part)), "{error}");
}

#[test]
fn other_kinds_of_files_are_named() {
    for (key, kind) in [
        ("control_layers.0.attention.to_q.weight", "is a ControlNet"),
        ("lora_unet_layers_0_attention_to_k.oft_blocks", "of the kind OFT"),
        ("lora_unet_double_blocks_0_img_attn_proj.alpha", "such as FLUX"),
        ("layers.0.attention.to_q.lora_B.bias", "expected lora_A"),
        ("layers.0.ffn_norm1.weight", "expected lora_A"),
    ] {
        let tensors = [pair(LAYER, 64), vec![matrix(key, [1, 64])]].concat();
        assert_refused(parse(&tensors, None), &[key, kind]);
    }
    let checkpoint = [matrix("layers.0.attention.to_q.weight", [64, 64])];
    assert_refused(parse(&checkpoint, None), &["is a whole model", "as the model"]);
    let whole = file(&pair(LAYER, 64), None);
    assert_refused(
        Lora::parse(&whole[..whole.len() - 1], 1.0),
        &["truncated", "download it again"],
    );
    let pointer = b"version https://git-lfs.github.com/spec/v1\noid sha256:00\nsize 1\n";
    assert_refused(Lora::parse(pointer, 1.0), &["git-lfs pointer", "git lfs pull"]);
}

#[test]
fn one_key_without_a_layer_refuses_the_whole_lora() {
    let mut model = golden_model();
    let plain = image(&model);
    for module in [
        "transformer.layers.2.attention.to_q",
        "text_encoder.model.layers.3.self_attn.q_proj",
        "text_encoder.model.layers.2.self_attn.other_proj",
        "vae.decoder.mid_block.attentions.0.to_q",
    ] {
        let lora = parse(&[pair(LAYER, 64), pair(module, 64)].concat(), None).expect("a LoRA");
        assert_refused(model.adapt(&[lora]), &[&format!("{module}.lora_A.weight matches no")]);
    }
    assert!(image(&model) == plain, "a part was applied");
}

#[test]
fn different_changes_to_one_layer_are_refused() {
    let fused = [pair(LAYER, 64), pair("layers.0.attention.qkv", 192)].concat();
    assert_refused(parse(&fused, None), &["qkv.lora_A", "to_q.lora_A", "differently"]);
    let adapters =
        [pair(LAYER, 64), vec![matrix(&format!("{LAYER}.lora_A.other.weight"), [2, 64])]];
    assert_refused(parse(&adapters.concat(), None), &["lora_A.other.weight", "differently"]);
}

#[test]
fn malformed_tensors_are_refused() {
    let key = |part: &str| format!("{LAYER}.{part}");
    let with = |extra: Stored| parse(&[pair(LAYER, 64), vec![extra]].concat(), None);
    assert_refused(with(matrix(&key("alpha"), [1, 2])), &["alpha has 2 values"]);
    assert_refused(with(scalar(key("alpha"), Dtype::BOOL, &[1])), &["alpha has type BOOL"]);
    let infinite = scalar(key("alpha"), Dtype::F32, &f32::INFINITY.to_le_bytes());
    assert_refused(with(infinite), &["alpha", "no finite number"]);
    assert_refused(with(matrix(&key("lokr_w1"), [2, 2])), &["both LoRA and LoKr"]);
    assert_refused(parse(&[matrix(&key("lokr_w1"), [2, 2])], None), &["missing"]);
    let empty = [matrix(&key("lokr_w1"), [2, 2]), matrix(&key("lokr_w2"), [0, 32])];
    assert_refused(parse(&empty, None), &["lokr_w2 has shape [0, 32]"]);
    let narrow = [matrix(&key("lokr_w1"), [2, 2]), matrix(&key("lokr_w2"), [32, 16])];
    let narrow = parse(&narrow, None).expect("a LoKr");
    assert_refused(golden_model().adapt(&[narrow]), &["from 32 to 64", "from 64 to 64"]);
}

#[test]
fn a_configuration_that_cannot_be_honoured_is_refused_by_field() {
    let tensors = pair(LAYER, 64);
    for (json, cause) in [
        (r#"{"transformer.r": 2, "transformer.use_dora": true}"#, "no DoRA magnitude"),
        (r#"{"r": 2, "peft_type": "ADALORA"}"#, "peft_type to adalora"),
        (r#"{"r": 2, "init_lora_weights": "pissa_niter_4"}"#, "modified base weights"),
        (r#"{"r": 4, "lora_alpha": 8}"#, "rank 4, but its matrices have rank 2"),
        (r#"{"r": 2, "lora_alpha": "8"}"#, "lora_alpha to a non-number"),
        (r#"{"r": 2, "lora_alpha": 1e300}"#, "a scale of"),
        (r#"{"r": 2, "alpha_pattern": {"to_[": 1}}"#, "invalid pattern to_["),
        (r#"{"r": 2, "alpha_pattern": {"((?!a).|(?!b).|(?!c).)*(?<!q)": 1}}"#, "simplify it"),
        (r#"{"r": 2, "alpha_pattern": {"to_q": "1"}}"#, "alpha_pattern wrongly"),
        ("[]", "not a valid JSON object"),
    ] {
        assert_refused(parse(&tensors, Some(json)), &["lora_adapter_metadata", cause]);
        let beside = Lora::parse_with_config(&file(&tensors, None), Some(json.as_bytes()), 1.0);
        assert_refused(beside, &["adapter_config.json", cause]);
    }
}
