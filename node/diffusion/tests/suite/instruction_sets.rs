//! The whole engine under each limit of its instruction set, on weights with outlier channels.

use std::path::Path;
use std::process::{Command, Output};

use atelier_diffusion::synthetic::{self, Channels, Quantization};
use atelier_diffusion::{PrecisionChoice, Request};
use tempfile::TempDir;

use crate::precision::{distance, load};
use crate::support::golden;
use crate::synthetic::{SMALL, recipe};

const LIMIT: &str = "ATELIER_CPU_MAX_ISA";
/// The narrowest transformer whose rows are all whole blocks of 256.
const WIDE: [&str; 5] = [
    "transformer.dim=768",
    "transformer.n_heads=6",
    "transformer.n_kv_heads=6",
    "transformer.axes_dims=[32, 48, 48]",
    "transformer.n_layers=1",
];

fn generated(quantization: Quantization, channels: Channels) -> TempDir {
    let (folder, recipe) =
        (TempDir::new().expect("a folder"), recipe(&[&SMALL[..], &WIDE].concat()));
    let progress = &mut |_, _| {};
    synthetic::write_comfyui_with(folder.path(), &recipe, Some(quantization), channels, progress)
        .expect("a checkpoint");
    folder
}

/// Returns the class, and the transformer's output.
fn velocity(model: &Path, precision: PrecisionChoice) -> (String, Vec<f32>) {
    let model = load(model, precision);
    let mut run =
        model.begin(&Request { steps: 1, ..Request::new("a fox", 64, 64) }).expect("a request");
    let before = run.latents();
    run.step().expect("a finite step");
    (model.class().to_owned(), run.latents().iter().zip(before).map(|(a, b)| a - b).collect())
}

/// The next test runs this one under each limit.
#[test]
fn packed_weights_give_what_they_give_when_widened() {
    for (quantization, bound) in [(Quantization::Q8_0, 0.02), (Quantization::Q4KM, 0.04)] {
        let model = generated(quantization, Channels::WithOutliers);
        let (class, packed) = velocity(model.path(), PrecisionChoice::Bf16);
        let error = distance(&packed, &velocity(model.path(), PrecisionChoice::F32).1);
        println!("class {class}\n{quantization:?}: {error}");
        assert!(error < bound);
        let (_, int8) = velocity(model.path(), PrecisionChoice::Int8);
        assert!(distance(&int8, &packed) < 0.1, "INT8: {}", distance(&int8, &packed));
    }
}

#[test]
fn a_limit_selects_lower_kernels_which_are_right_too() {
    let classes =
        ["base", "avx2", "avx-vnni", "avx512", "avx512-vnni", "avx512-bf16"].map(|limit| {
            let mut test = Command::new(std::env::current_exe().expect("a file"));
            let name = "instruction_sets::packed_weights_give_what_they_give_when_widened";
            let Output { status, stdout, .. } = test
                .args(["--exact", name, "--nocapture"])
                .env(LIMIT, limit)
                .output()
                .expect("a process");
            let text = String::from_utf8(stdout).expect("text");
            assert!(status.success(), "{limit}: {text}");
            text.split_once("class ").expect("a class").1.lines().next().expect("a line").to_owned()
        });
    assert!(classes[0].contains("-base-f32/"), "{}", classes[0]);
    #[cfg(target_arch = "x86_64")]
    if is_x86_feature_detected!("avx2") && is_x86_feature_detected!("fma") {
        assert!(classes[1].contains("-avx2-q4+q5+q6+i16+f32/"), "{}", classes[1]);
    }
}

#[test]
fn a_limit_that_names_no_instruction_set_is_refused() {
    let mut load = Command::new(env!("CARGO_BIN_EXE_checkpoint"));
    let output = load
        .arg("load")
        .arg(golden().join("pipeline"))
        .env(LIMIT, "avx3")
        .output()
        .expect("a process");
    let text = String::from_utf8(output.stderr).expect("text");
    assert!(!output.status.success() && text.contains("ATELIER_CPU_MAX_ISA is \"avx3\""), "{text}");
}

#[test]
fn the_attention_of_a_block_has_four_outlier_channels_before_each_linear_layer() {
    let [even, planted] = [Channels::Even, Channels::WithOutliers].map(|channels| {
        let folder = TempDir::new().expect("a folder");
        synthetic::write_with(folder.path(), &recipe(&SMALL), channels, &mut |_, _| {})
            .expect("a checkpoint");
        crate::support::read(&folder.path().join("transformer/diffusion_pytorch_model.safetensors"))
    });
    let mut changed = Vec::new();
    for plain in even.iter().filter(|tensor| tensor.name.starts_with("layers.0.attention")) {
        let other =
            planted.iter().find(|tensor| tensor.name == plain.name).expect("the same names");
        let [a, b] = [plain, other].map(|tensor| {
            tensor.bytes.as_chunks().0.iter().map(|b| f32::from_le_bytes(*b)).collect::<Vec<_>>()
        });
        let rows = (0..a.len()).step_by(a.len() / plain.shape[0]);
        let gains: Vec<f32> =
            rows.map(|at| (b[at] / a[at]).round()).filter(|gain| *gain != 1.0).collect();
        if a != b {
            assert_eq!(gains, [100.0, 200.0, 500.0, 1000.0], "{}", plain.name);
            changed.push(&plain.name["layers.0.".len()..plain.name.len() - ".weight".len()]);
        }
    }
    changed.sort_unstable();
    assert_eq!(changed, ["attention.to_v", "attention_norm1"]);
}
