//! Packed weights give the image of the values that they stand for.

use std::path::Path;

use atelier_diffusion::weights::Encoding;
use atelier_diffusion::{
    AnyPipeline, BackendChoice, LoadSettings, ModelSource, PrecisionChoice, Watch, synthetic,
};
use safetensors::Dtype;
use serde_json::json;

use crate::formats::{as_f32, comfyui, e4m3, floats, stored};
use crate::support::{Copy, Stored, golden, request};

fn cpu(memory_bytes: Option<u64>) -> LoadSettings {
    LoadSettings { backend: BackendChoice::Cpu, text_encoder: None, memory_bytes }
}

pub(crate) fn load(model: &Path, precision: PrecisionChoice) -> AnyPipeline {
    let source = ModelSource::of_directory(model).expect("a model");
    let watch = &mut Watch { progress: &mut |_| {}, bytes: None };
    AnyPipeline::load_in(&cpu(None), precision, &source, watch).expect("a whole model")
}

/// The latents after one step.
pub(crate) fn latents(copy: &Copy, precision: PrecisionChoice) -> Vec<f32> {
    let model = load(&copy.path(""), precision);
    let mut run = model.begin(&request("a fox")).expect("a valid request");
    let before = run.latents();
    run.step().expect("a finite step");
    run.latents().iter().zip(before).map(|(after, before)| after - before).collect()
}

pub(crate) fn distance(got: &[f32], expected: &[f32]) -> f32 {
    let error: f32 = got.iter().zip(expected).map(|(a, b)| (a - b) * (a - b)).sum();
    (error / expected.iter().map(|value| value * value).sum::<f32>()).sqrt()
}

#[test]
fn each_precision_is_a_class_of_its_own_and_takes_less_memory() {
    use PrecisionChoice::{Auto, Bf16, F32, Q8_0};
    let [auto, wide, half, quarter] =
        [Auto, F32, Bf16, Q8_0].map(|p| load(&golden().join("pipeline"), p));
    assert_eq!(auto.class(), wide.class(), "a small model stays in F32");
    assert!(wide.class().contains("/flex-f32/") && half.class().contains("/flex-bf16/"));
    assert!(quarter.class().contains("/flex-q8_0/"), "{}", quarter.class());
    assert!(quarter.plan().transformer < half.plan().transformer);
    assert!(half.plan().transformer < wide.plan().transformer);
}

#[test]
fn auto_takes_the_widest_precision_that_fits_a_large_model() {
    // A sparse file of the right layout: only headers are read.
    let folder = tempfile::tempdir().expect("a temporary folder");
    let config =
        synthetic::write_configs(folder.path(), &[]).expect("the published configurations");
    let layout = atelier_diffusion::layout::Layout::of(&config);
    let parts = [
        ("text_encoder", layout.text_encoder),
        ("transformer", layout.transformer),
        ("vae", layout.vae),
    ];
    for (component, tensors) in parts {
        let (mut header, mut end) = (serde_json::Map::new(), 0);
        for tensor in tensors {
            let start = end;
            end += 2 * tensor.shape.iter().product::<usize>();
            header.insert(
                tensor.name,
                json!({"dtype": "BF16", "shape": tensor.shape, "data_offsets": [start, end]}),
            );
        }
        let header = serde_json::to_vec(&header).expect("JSON");
        let path = folder.path().join(component).join("weights.safetensors");
        std::fs::write(&path, [&header.len().to_le_bytes()[..], &header].concat()).expect("a file");
        let file = std::fs::File::options().write(true).open(path).expect("a file");
        file.set_len((8 + header.len() + end) as u64).expect("a sparse file");
    }
    std::os::unix::fs::symlink(
        golden().join("pipeline/tokenizer"),
        folder.path().join("tokenizer"),
    )
    .expect("a link");
    let source = ModelSource::of_directory(folder.path()).expect("a model");
    let chosen = |gigabytes: u64, asked| {
        let estimate =
            AnyPipeline::estimate_in(&cpu(Some(gigabytes * 1_000_000_000)), asked, &source);
        estimate.map_or_else(|error| error.to_string(), |estimate| estimate.precision)
    };
    assert_eq!(chosen(128, PrecisionChoice::Auto), "bf16");
    assert_eq!(chosen(24, PrecisionChoice::Auto), "q8_0");
    assert_eq!(chosen(16, PrecisionChoice::Auto), "q8_0");
    assert_eq!(chosen(16, PrecisionChoice::Int8), "int8");
    assert!(chosen(8, PrecisionChoice::Auto).contains("smaller GGUF files"));
    assert!(chosen(24, PrecisionChoice::F32).contains("--precision auto"));
}

/// Stores the blocks' matrices through `scheme`, which returns their tensors and their true values.
/// Both widened and packed, the result must be that of a file with those values.
fn check(scheme: impl Fn(&str, [usize; 2]) -> (Vec<Stored>, Vec<f32>)) {
    let (small, wide) = (Copy::new(), Copy::new());
    let (mut in_small, mut in_wide) = (Vec::new(), Vec::new());
    for tensor in comfyui(small.tensors("transformer"), "") {
        let layer = tensor.name.strip_suffix(".weight").filter(|name| name.starts_with("layers."));
        match (layer, &tensor.shape[..]) {
            (Some(layer), &[rows, columns]) if columns % 16 == 0 => {
                let (tensors, values) = scheme(layer, [rows, columns]);
                assert_ne!(values, floats(&tensor));
                in_small.extend(tensors);
                in_wide.push(as_f32(&tensor.name, &tensor.shape, &values));
            }
            _ => {
                in_small.push(tensor.clone());
                in_wide.push(tensor);
            }
        }
    }
    small.replace("transformer", "small.safetensors", &in_small);
    wide.replace("transformer", "wide.safetensors", &in_wide);
    let expected = latents(&wide, PrecisionChoice::F32);
    let widened = distance(&latents(&small, PrecisionChoice::F32), &expected);
    let packed = distance(&latents(&small, PrecisionChoice::Bf16), &expected);
    assert!(widened < 1e-4 && packed < 0.04, "{widened}, {packed}");
}

pub(crate) fn codes([rows, columns]: [usize; 2]) -> Vec<u8> {
    let mut bytes = vec![0; rows * columns];
    blake3::Hasher::new().finalize_xof().fill(&mut bytes);
    bytes
}

#[test]
fn fp8_is_scaled_by_tensor_row_or_block() {
    // 128 rows do not divide the 64 of q, k and v, which are stored fused.
    for (ending, tile) in
        [("scale_weight", [4096; 2]), ("weight_scale", [1, 4096]), ("weight_scale_inv", [128, 16])]
    {
        check(|layer, shape @ [rows, columns]| {
            let codes: Vec<u8> = codes(shape).iter().map(|code| code & 0x8F | 0x30).collect();
            let counts = [rows.div_ceil(tile[0]), columns.div_ceil(tile[1])];
            let scales: Vec<f32> =
                (0..counts[0] * counts[1]).map(|i| (1 + i % 5) as f32 / 32.0).collect();
            let scale =
                |i: usize| scales[i / columns / tile[0] * counts[1] + i % columns / tile[1]];
            let values = codes.iter().enumerate().map(|(i, code)| e4m3(*code) * scale(i)).collect();
            let weight = stored(format!("{layer}.weight"), Dtype::F8_E4M3, &shape, codes);
            (vec![weight, as_f32(&format!("{layer}.{ending}"), &counts, &scales)], values)
        });
    }
}

pub(crate) fn described(layer: &str, description: &serde_json::Value) -> Stored {
    let bytes = description.to_string().into_bytes();
    stored(format!("{layer}.comfy_quant"), Dtype::U8, &[bytes.len()], bytes)
}

#[test]
fn the_rotation_of_comfyuis_int8_is_undone() {
    let four = |a: usize, b: usize| if a + b == 3 { -0.5 } else { 0.5 };
    check(|layer, shape| {
        let codes = codes(shape);
        let rotated = |i: usize| -> f32 {
            let value = |j: usize| f32::from(codes[i / 16 * 16 + j].cast_signed()) / 512.0;
            (0..16).map(|j| value(j) * four(j / 4, i % 16 / 4) * four(j % 4, i % 4)).sum()
        };
        let values = (0..codes.len()).map(rotated).collect();
        let tensors = vec![
            stored(format!("{layer}.weight"), Dtype::I8, &shape, codes.clone()),
            as_f32(&format!("{layer}.weight_scale"), &[shape[0], 1], &vec![1.0 / 512.0; shape[0]]),
            described(
                layer,
                &json!({"format": "int8_tensorwise", "convrot": true, "convrot_groupsize": 16}),
            ),
        ];
        (tensors, values)
    });
}

#[test]
fn nvfp4_is_widened_with_the_scales_of_its_blocks_and_of_the_tensor() {
    const MAGNITUDES: [f32; 8] = [0.0, 0.5, 1.0, 1.5, 2.0, 3.0, 4.0, 6.0];
    const TENSOR_SCALE: f32 = 1.0 / 32.0;

    check(|layer, [rows, columns]| {
        let bytes = codes([rows, columns / 2]);
        let tiled = [rows.next_multiple_of(128), columns.div_ceil(64) * 4];
        let scales: Vec<u8> = codes(tiled).iter().map(|code| code & 0x0F | 0x30).collect();
        let value = |at: usize| {
            let code = [bytes[at / 2] >> 4, bytes[at / 2] & 15][at % 2];
            let row = at / columns;
            let block = at % columns / 16;
            let tile = row / 128 * tiled[1] / 4 + block / 4;
            let scale = scales[tile * 512 + row % 32 * 16 + row % 128 / 32 * 4 + block % 4];
            let magnitude = MAGNITUDES[usize::from(code & 7)] * e4m3(scale) * TENSOR_SCALE;
            if code < 8 { magnitude } else { -magnitude }
        };

        let values = (0..rows * columns).map(value).collect();
        let tensors = vec![
            stored(format!("{layer}.weight"), Dtype::U8, &[rows, columns / 2], bytes),
            stored(format!("{layer}.weight_scale"), Dtype::F8_E4M3, &tiled, scales),
            as_f32(&format!("{layer}.weight_scale_2"), &[], &[TENSOR_SCALE]),
            described(layer, &json!({"format": "nvfp4"})),
        ];
        (tensors, values)
    });
}

#[test]
fn what_would_change_a_weight_and_is_not_supported_is_refused_by_name() {
    let layer = "layers.0.attention.to_q";
    for (extra, named) in [
        (described(layer, &json!({"format": "nvfp4"})), "nvfp4 needs a weight_scale"),
        (described(layer, &json!({"format": "mxfp8"})), "mxfp8"),
        (as_f32(&format!("{layer}.weight_scale_2"), &[], &[2.0]), "second scale"),
        (described(layer, &json!({"format": "int8_tensorwise", "smooth": true})), "smooth"),
        (as_f32(&format!("{layer}.weight_scale"), &[3], &[1.0; 3]), "weight_scale has shape [3]"),
        (as_f32(&format!("{layer}.pre_quant_scale"), &[1], &[2.0]), "pre_quant_scale"),
    ] {
        let copy = Copy::new();
        copy.replace(
            "transformer",
            "a.safetensors",
            &[copy.tensors("transformer"), vec![extra]].concat(),
        );
        let text = copy.refusal();
        assert!(text.contains(layer) && text.contains(named), "{text}");
    }
}

/// The digests are of what the Python package `gguf` dequantises the same bytes to.
#[test]
fn every_gguf_block_type_means_what_the_reference_means() {
    for (number, expected) in [
        (2, 0xCA90_0C00),
        (3, 0xF94F_1261),
        (6, 0x384A_7400),
        (7, 0xEF05_EDC3),
        (8, 0x1AEF_B480),
        (10, 0x7814_DDAD),
        (11, 0x8FE1_1980),
        (12, 0x7220_5560),
        (13, 0x7AF7_2663),
        (14, 0x8786_9246),
    ] {
        let encoding = Encoding::from_gguf(number);
        // Bit 6 is clear in every odd byte, so that each F16 scale is finite.
        let byte = |i: usize| {
            ((i * i * 31 + i * 17 + 5) % 251) as u8 & if i % 2 == 1 { 0xBF } else { 0xFF }
        };
        let (bytes, mut values) =
            ((0..encoding.bytes(1024)).map(byte).collect::<Vec<_>>(), [0.0; 1024]);
        encoding.widen(&bytes, 1.0, &mut values);
        let digest = values
            .iter()
            .fold(0_u32, |sum, value| sum.wrapping_mul(31).wrapping_add((value + 0.0).to_bits()));
        assert_eq!(digest, expected, "{encoding}");
    }
}
