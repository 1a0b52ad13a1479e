//! Loading reads each file once, tells what it does, and holds little beside the model.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::runs::load_within;
use crate::support::{Copy, draw, golden, golden_model, load, request};
use crate::synthetic::wide_model;
use atelier_diffusion::layout::Layout;
use atelier_diffusion::{
    Image, LoadError, LoadOptions, LoadProgress, MemoryPlan, Pipeline, Placement, Precision,
    Request, RequestError, Source, Watch,
};
use burn_flex::{Flex, FlexDevice};
use sha2::{Digest, Sha256};

fn load_with(directory: &Path, options: LoadOptions) -> Result<Pipeline<Flex>, LoadError> {
    let mut watch = Watch { progress: &mut |_| {}, bytes: None };
    Pipeline::load_with(directory, &FlexDevice, options, &mut watch)
}

#[test]
fn every_byte_of_every_file_is_read_once_and_in_order() {
    let directory = golden().join("pipeline");
    let mut seen: HashMap<PathBuf, Vec<u8>> = HashMap::new();
    let mut order: Vec<PathBuf> = Vec::new();
    let mut see = |path: &Path, bytes: &[u8]| {
        if order.last().is_none_or(|last| last != path) {
            order.push(path.to_path_buf());
        }
        seen.entry(path.to_path_buf()).or_default().extend(bytes);
    };
    let mut watch = Watch { progress: &mut |_| {}, bytes: Some(&mut see) };
    let options = LoadOptions::new(Precision::F32);
    let model = Pipeline::<Flex>::load_with(&directory, &FlexDevice, options, &mut watch);
    let files = model.expect("the golden model is whole").files;
    assert_eq!(files.len(), 5, "two, two and one");
    assert_eq!(order, files.iter().map(|file| file.path.clone()).collect::<Vec<_>>());
    assert!(order.is_sorted(), "files are read in the order of their paths");
    for file in files {
        let bytes = std::fs::read(&file.path).expect("a file of the golden model");
        assert!(seen[&file.path] == bytes, "{}", file.path.display());
        assert_eq!(file.bytes, bytes.len() as u64);
        assert_eq!(file.sha256[..], Sha256::digest(&bytes)[..], "{}", file.path.display());
    }
}

#[test]
fn progress_rises_to_all_bytes_and_all_tensors_of_each_component() {
    let mut told: Vec<LoadProgress> = Vec::new();
    let mut tell = |now| told.push(now);
    let mut watch = Watch { progress: &mut tell, bytes: None };
    let options = LoadOptions::new(Precision::F32);
    let directory = golden().join("pipeline");
    let model = Pipeline::<Flex>::load_with(&directory, &FlexDevice, options, &mut watch);
    let model = model.expect("the golden model is whole");
    for component in ["text_encoder", "transformer", "vae"] {
        let of: Vec<_> = told.iter().filter(|now| now.component == component).collect();
        assert!(of.is_sorted_by_key(|now| (now.bytes, now.tensors, now.elapsed)), "{component}");
        let last = of.last().expect("it was told");
        assert_eq!((last.bytes, last.tensors), (last.bytes_total, last.tensors_total));
        assert!(last.bytes_per_second() > 0.0);
        let folder = golden().join("pipeline").join(component);
        let files = model.files.iter().filter(|file| file.path.starts_with(&folder));
        assert_eq!(last.bytes_total, files.map(|file| file.bytes).sum::<u64>());
    }
}

#[test]
fn all_headers_are_judged_before_a_byte_of_weights_is_read() {
    let copy = Copy::new();
    copy.remove("vae", "decoder.conv_out.bias");
    let mut pieces = 0;
    let mut see = |_: &Path, _: &[u8]| pieces += 1;
    let mut watch = Watch { progress: &mut |_| {}, bytes: Some(&mut see) };
    let options = LoadOptions::new(Precision::F32);
    let refused = Pipeline::<Flex>::load_with(&copy.path(""), &FlexDevice, options, &mut watch);
    assert!(refused.is_err());
    assert_eq!(pieces, 0, "the last component was judged before the first was read");
}

#[test]
fn a_text_encoder_on_the_host_draws_the_same() {
    let directory = golden().join("pipeline");
    for precision in [Precision::F32, Precision::Bf16] {
        let picture = |text_encoder| {
            let text_encoder = Some(text_encoder);
            let options = LoadOptions { text_encoder, ..LoadOptions::new(precision) };
            let model = load_with(&directory, options).expect("the golden model is whole");
            draw(&model, &request("a fox"))
        };
        assert!(picture(Placement::Device) == picture(Placement::Host), "{precision:?}");
    }
}

/// The plan of the golden model at its own size, in F32.
fn plan() -> (MemoryPlan, atelier_diffusion::config::PipelineConfig) {
    let config = golden_model().config;
    let layout = Layout::of(&config);
    let size = [config.autoencoder.sample_size; 2];
    (MemoryPlan::new(&config, &layout, Precision::F32, Placement::Device, size), config)
}

#[test]
fn a_model_that_does_not_fit_is_refused_with_what_would_help() {
    let (whole, config) = plan();
    let tiled = whole.clone().tiled(&config, Precision::F32);
    assert!(tiled.work < whole.work);
    let load = |text_encoder, memory_bytes| {
        let (text_encoder, memory_bytes) = (Some(text_encoder), Some(memory_bytes));
        let options =
            LoadOptions { text_encoder, memory_bytes, ..LoadOptions::new(Precision::F32) };
        load_with(&golden().join("pipeline"), options)
    };
    let fits = load(Placement::Device, whole.device_bytes()).expect("exactly enough");
    assert!(!fits.plan.is_tiled);
    let fits = load(Placement::Device, whole.device_bytes() - 1).expect("enough for tiles");
    assert!(fits.plan.is_tiled);
    let refusal = |placement, bytes| load(placement, bytes).err().expect("too little").to_string();
    let text = refusal(Placement::Device, tiled.device_bytes() - 1);
    assert!(text.contains("--text-encoder host"), "{text}");
    let without = tiled.device_bytes() - tiled.text_encoder;
    load(Placement::Host, without).expect("enough without the text encoder");
    let options = LoadOptions { memory_bytes: Some(without), ..LoadOptions::new(Precision::F32) };
    let chosen = load_with(&golden().join("pipeline"), options).expect("the host has room");
    assert_eq!(chosen.plan.placement, Placement::Host, "where no place is named");
    let text = refusal(Placement::Host, without - 1);
    assert!(text.contains("use a device with more memory"), "{text}");
    assert!(text.contains("GB on a device with"), "{text}");
}

#[test]
fn a_picture_that_does_not_fit_is_refused_before_it_is_begun() {
    let folder = wide_model();
    let config = load(folder.path()).expect("a whole model").config;
    let layout = Layout::of(&config);
    let whole = MemoryPlan::new(&config, &layout, Precision::F32, Placement::Device, [1024; 2]);
    let model = load_within(folder.path(), whole.tiled(&config, Precision::F32).device_bytes());
    let plain = Request::new("a fox", 1024, 1024);
    assert_eq!(model.validate(&plain), Ok(()));
    let image = Image { width: 1024, height: 1024, rgb: vec![0; 3 << 20] };
    let source = Some(Source { image, strength: 0.5, mask: None });
    assert_eq!(model.validate(&Request { source, ..plain }), Ok(()), "encoded in tiles");
    let refusal = model.validate(&Request::new("a fox", 2048, 2048)).expect_err("a larger step");
    assert!(matches!(refusal, RequestError::Memory { .. }), "{refusal}");
    assert!(refusal.to_string().contains("--text-encoder host"), "{refusal}");
}

#[test]
fn beside_the_model_loading_holds_less_than_the_files() {
    let folder = tempfile::TempDir::new().expect("a temporary folder");
    let program = env!("CARGO_BIN_EXE_checkpoint");
    let model = folder.path().join("model");
    let mut generate = Command::new(program);
    generate.arg("generate").arg(&model).args(["--scale", "medium"]);
    for set in ["transformer.n_layers=40", "text_encoder.num_hidden_layers=2"] {
        generate.args(["--set", set]);
    }
    let made = generate.output().expect("the program runs");
    assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    let loaded =
        Command::new(program).arg("load").arg(&model).args(["--precision", "bf16"]).output();
    let loaded = loaded.expect("the program runs");
    let text = String::from_utf8_lossy(&loaded.stdout).into_owned();
    assert!(loaded.status.success(), "{text}{}", String::from_utf8_lossy(&loaded.stderr));
    let gigabytes = |line: &str| {
        let rest = text.lines().find_map(|l| l.strip_prefix(line)).expect("a figure is told");
        rest.split_whitespace().next().and_then(|n| n.parse::<f64>().ok()).expect("a number")
    };
    let (read, above) = (gigabytes("read "), gigabytes("above the model "));
    println!("{text}");
    assert!(read > 0.35, "{read} GB are too little to tell");
    assert!(above < 0.6 * read, "{above} GB beside the model of {read} GB of files");
}

#[test]
fn plans_of_cards_are_printed_and_refused_by_exit_status() {
    let golden = golden().join("pipeline");
    let plan = |arguments: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_checkpoint"));
        command.arg("plan").arg(&golden).args(arguments).output().expect("the program runs")
    };
    let all = plan(&[]);
    let text = String::from_utf8_lossy(&all.stdout).into_owned();
    assert!(all.status.success());
    for part in ["GPU with 16 GB", "GPU with 141 GB", "transformer", "decoded in strips"] {
        assert!(text.contains(part), "{text}");
    }
    let small = plan(&["--memory", "0.5"]);
    assert!(!small.status.success());
    assert!(String::from_utf8_lossy(&small.stdout).contains("does not fit"));
}
