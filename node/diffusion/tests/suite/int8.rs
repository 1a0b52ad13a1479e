//! `--precision int8` on the CPU, from every kind of file.

use atelier_diffusion::PrecisionChoice::{Auto, Bf16, F32, Int8};
use atelier_diffusion::weights::PackedMatrix;
use safetensors::Dtype;
use serde_json::json;

use crate::formats::{as_f32, comfyui, floats, stored};
use crate::precision::{codes, described, distance, latents, load};
use crate::support::{Copy, Stored, golden};

/// A copy of the golden model as ComfyUI stores it, with the blocks' matrices replaced by `scheme`.
fn rewritten(scheme: impl Fn(&str, [usize; 2], Vec<f32>) -> Option<Vec<Stored>>) -> Copy {
    let copy = Copy::new();
    let tensors = comfyui(copy.tensors("transformer"), "").into_iter().flat_map(|tensor| {
        let is_in_block =
            |name: &&str| name.contains(".attention.") || name.contains(".feed_forward.");
        match (tensor.name.strip_suffix(".weight").filter(is_in_block), &tensor.shape[..]) {
            (Some(layer), &[rows, columns]) => scheme(layer, [rows, columns], floats(&tensor)),
            _ => None,
        }
        .unwrap_or_else(|| vec![tensor.clone()])
    });
    copy.replace("transformer", "model.safetensors", &tensors.collect::<Vec<_>>());
    copy
}

/// The tensors of ComfyUI's INT8 format; a group of 1 is no rotation.
fn in_int8(
    layer: &str,
    shape: [usize; 2],
    group: usize,
    bytes: Vec<u8>,
    scales: &[f32],
) -> Vec<Stored> {
    let format =
        json!({"format": "int8_tensorwise", "convrot": group > 1, "convrot_groupsize": group});
    vec![
        stored(format!("{layer}.weight"), Dtype::I8, &shape, bytes),
        as_f32(&format!("{layer}.weight_scale"), &[scales.len(), 1], scales),
        described(layer, &format),
    ]
}

#[test]
fn int8_is_a_class_of_its_own_near_f32_and_takes_less_memory() {
    let [half, int8] = [Bf16, Int8].map(|precision| load(&golden().join("pipeline"), precision));
    assert!(int8.class().contains("/flex-int8/"), "{}", int8.class());
    assert!(int8.plan().transformer < half.plan().transformer);
    assert!(int8.plan().text_encoder < half.plan().text_encoder);

    let copy = Copy::new();
    let [exact, half, int8] = [F32, Bf16, Int8].map(|precision| latents(&copy, precision));
    let error = distance(&int8, &exact);
    assert!(int8 != half && error < 0.04, "{error}");
}

#[test]
fn a_file_in_the_engines_own_format_gives_the_bytes_of_the_file_that_it_was_made_from() {
    let quantised = rewritten(|layer, shape, values| {
        let matrix = PackedMatrix::int8(values, shape)?;
        Some(in_int8(
            layer,
            shape,
            matrix.rotation()?,
            matrix.bytes().to_vec(),
            &matrix.scales()?.values,
        ))
    });
    assert!(latents(&quantised, F32) != latents(&Copy::new(), F32));
    assert!(latents(&quantised, Int8) == latents(&Copy::new(), Int8));
}

#[test]
fn comfyuis_files_load_with_any_group_or_none_and_with_either_kind_of_scales() {
    for (group, is_per_row) in [(16, true), (4, false), (1, true), (1, false)] {
        let file = rewritten(|layer, shape @ [rows, columns], _| {
            let scale = |row: usize| (2 + row % 3) as f32 / 2048.0;
            let scales: Vec<_> = (0..if is_per_row { rows } else { 1 }).map(scale).collect();
            (columns % 16 == 0).then(|| in_int8(layer, shape, group, codes(shape), &scales))
        });
        let error = distance(&latents(&file, Int8), &latents(&file, F32));
        assert!(error < 0.04, "{group}, {is_per_row}: {error}");

        let is_chosen = load(&file.path(""), Auto).class().contains("/flex-int8/");
        assert_eq!(is_chosen, group > 1, "`auto` multiplies only rotated files in INT8");
    }
}

#[test]
fn the_parts_of_a_fused_layer_may_be_stored_in_different_formats() {
    let mixed = |name: &'static str| {
        let copy = Copy::new();
        let tensors = copy.tensors("transformer").into_iter().flat_map(|tensor| {
            let Some(layer) = tensor.name.strip_suffix(".weight").filter(|it| it.ends_with(name))
            else {
                return vec![tensor];
            };
            let shape = [tensor.shape[0], tensor.shape[1]];
            in_int8(layer, shape, 16, codes(shape), &[1.0 / 512.0])
        });
        copy.replace("transformer", "model.safetensors", &tensors.collect::<Vec<_>>());
        copy
    };
    for file in ["to_q", "to_v"].map(mixed) {
        let error = distance(&latents(&file, Int8), &latents(&file, F32));
        assert!(error < 0.04, "{error}");
    }
}

/// A rotated file that keeps its noise refiner wide, where one channel of the values is `gain` times
/// larger. The next layer undoes that, so the model's function is the same.
fn with_wide_refiner(gain: f32, is_weight_only: bool) -> Copy {
    rewritten(|layer, shape @ [rows, columns], mut values| {
        if layer.starts_with("noise_refiner") {
            if layer.ends_with(".qkv") {
                values[(rows - 1) * columns..].iter_mut().for_each(|value| *value *= gain);
            } else if layer.ends_with(".out") {
                values.chunks_mut(columns).for_each(|row| row[columns - 1] /= gain);
            }
            return Some(vec![as_f32(&format!("{layer}.weight"), &shape, &values)]);
        }

        let mut tensors = in_int8(layer, shape, 16, codes(shape), &[1.0 / 512.0]);
        let format = json!({
            "format": "int8_tensorwise",
            "convrot": true,
            "convrot_groupsize": 16,
            "full_precision_matrix_mult": is_weight_only && layer.starts_with("layers.0."),
        });
        tensors[2] = described(layer, &format);
        (columns % 16 == 0).then_some(tensors)
    })
}

#[test]
fn auto_rounds_neither_what_a_rotated_file_keeps_wide_nor_the_text_encoder() {
    let file = with_wide_refiner(4096.0, false);

    let [auto, named, half] = [Auto, Int8, Bf16].map(|precision| load(&file.path(""), precision));
    assert!(auto.class().contains("/flex-int8/") && auto.class() != named.class());
    assert_eq!(auto.plan().text_encoder, half.plan().text_encoder);

    let exact = latents(&file, F32);
    let [auto, named] = [Auto, Int8].map(|precision| distance(&latents(&file, precision), &exact));
    assert!(auto < 0.04 && named > 3.0 * auto, "{auto}, {named}");
}

#[test]
fn only_auto_follows_a_files_request_for_a_product_in_full_precision() {
    let [plain, marked] =
        [false, true].map(|is_weight_only| with_wide_refiner(1.0, is_weight_only));

    assert!(latents(&marked, Auto) != latents(&plain, Auto));
    assert!(latents(&marked, Int8) == latents(&plain, Int8));
}
