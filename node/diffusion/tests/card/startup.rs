//! Opening the GPU with various toolkits, libraries and neighbours. These tests configure the
//! emulator, so `make card` leaves them out on a real GPU.
//!
//! A process opens its GPU once, so each case runs [`the_gpu_opens`] in a child process.

mod transfers;

use std::path::{Path, PathBuf};
use std::process::Command;

use atelier_diffusion::backend::Card;
use atelier_diffusion::{AnyPipeline, LoadSettings, ModelSource, Watch};

const MIB: u64 = 1 << 20;

#[test]
fn the_gpu_opens() {
    tracing_subscriber::fmt().with_max_level(tracing::Level::WARN).with_ansi(false).init();
    let card = Card::first().unwrap_or_else(|reason| panic!("refused: {reason}"));
    println!("kind={} memory={} .", card.kind, card.memory_bytes);
}

#[test]
fn the_gpu_opens_or_the_cpu_loads_the_toy() {
    tracing_subscriber::fmt().with_max_level(tracing::Level::INFO).with_ansi(false).init();
    let toy = crate::TOY.as_ref();
    let precision = std::env::var("PRECISION").map_or(Ok(Default::default()), |it| it.parse());
    let (source, watch) =
        (ModelSource::of_directory(toy), &mut Watch { progress: &mut |_| {}, bytes: None });
    let (source, precision) = (source.expect("the toy"), precision.expect("a precision"));
    let model = AnyPipeline::load_in(&LoadSettings::default(), precision, &source, watch);
    let model = model.expect("the toy");
    println!("class={}", model.class());
}

/// Returns everything that a process prints while it loads the toy.
fn load(variables: &[(&str, &str)]) -> String {
    run("startup::the_gpu_opens_or_the_cpu_loads_the_toy", variables)
}

fn run(test: &str, variables: &[(&str, &str)]) -> String {
    let output = Command::new(std::env::current_exe().expect("the test program"))
        .args(["--exact", test, "--nocapture"])
        .env("ATELIER_CUDA_WITHOUT", "")
        .envs(variables.iter().copied())
        .output()
        .expect("a child process");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

#[track_caller]
fn check(variables: &[(&str, &str)], expected: &[&str]) {
    let output = run("startup::the_gpu_opens", variables);
    assert!(expected.iter().all(|text| output.contains(text)), "expected {expected:?} in {output}");
}

/// A toolkit with links to all headers but one.
fn toolkit_without(header: &str) -> tempfile::TempDir {
    let toolkit = tempfile::tempdir().expect("a temporary directory");
    let include = toolkit.path().join("include");
    std::fs::create_dir(&include).expect("a directory");
    for entry in headers().read_dir().expect("the headers").flatten() {
        if entry.file_name() != header {
            std::os::unix::fs::symlink(entry.path(), include.join(entry.file_name()))
                .expect("a link");
        }
    }
    toolkit
}

fn headers() -> PathBuf {
    Path::new(&std::env::var_os("CUDA_PATH").expect("`make card` sets it")).join("include")
}

#[test]
fn an_older_cudnn_is_used_for_convolutions() {
    check(&[("CARD_CUDNN", "90100")], &["-cudnn-90100-convolutions ", "attention needs 91301"]);
    check(&[("CARD_CUDNN", "8907")], &["-cublas-1 ", "expected 90000 or more"]);
}

#[test]
fn only_the_broken_part_of_cudnn_is_dropped() {
    check(
        &[("CARD_CUDNN_BROKEN", "attention")],
        &["-91301-convolutions ", "in attention over 1024 keys it"],
    );
    check(
        &[("CARD_CUDNN_BROKEN", "convolutions")],
        &["-91301-attention ", "in a convolution (Same) of 66x64 pixels"],
    );
}

#[test]
fn a_kernel_that_only_large_shapes_get_is_checked_too() {
    check(&[("CARD_CUDNN_BROKEN", "large-attention")], &["-91301-convolutions "]);
    check(&[("CARD_CUDNN_BROKEN", "large-convolutions")], &["-91301-attention "]);
}

#[test]
fn a_full_gpu_is_reported_instead_of_checked() {
    check(&[("CARD_GIB", "1"), ("CARD_USED_MB", "900")], &["stop other programs", "kind="]);
}

#[test]
fn a_part_of_cudnn_can_be_turned_off() {
    check(&[("ATELIER_CUDA_WITHOUT", "cudnn-attention")], &["-cudnn-91301-convolutions "]);
}

/// pip's packages for CUDA 12 put `crt/` into another directory than `mma.h`.
#[test]
fn incomplete_headers_are_refused_by_name() {
    let toolkit = toolkit_without("crt");
    let path = toolkit.path().to_str().expect("UTF-8");
    check(&[("CUDA_PATH", path)], &["refused: NVRTC", "\"crt/", "set CUDA_PATH"]);
}

#[test]
fn headers_of_another_release_get_a_warning() {
    let toolkit = toolkit_without("cuda_runtime_api.h");
    let header = std::fs::read_to_string(headers().join("cuda_runtime_api.h")).expect("a header");
    let older = header.replace("#define CUDART_VERSION ", "#define CUDART_VERSION 11080\n// ");
    std::fs::write(toolkit.path().join("include/cuda_runtime_api.h"), older).expect("a file");
    let path = toolkit.path().to_str().expect("UTF-8");
    check(&[("CUDA_PATH", path)], &["different CUDA releases", "headers=11", "kind="]);
}

#[test]
fn a_gpu_that_nvrtc_does_not_know_is_refused() {
    check(&[("CARD_CAPABILITY", "990")], &["refused: NVRTC", "(sm_990)", "newer CUDA toolkit"]);
}

#[test]
fn a_small_desktop_does_not_use_up_the_reserve() {
    // A CUDA context alone, then with a desktop of 350 MB.
    for (used_mb, expected) in [("450", 8192 * MIB), ("800", 7680 * MIB)] {
        check(&[("CARD_GIB", "8"), ("CARD_USED_MB", used_mb)], &[&format!("memory={expected} ")]);
    }
}

/// The host must have 2 GiB available.
#[test]
fn the_page_cache_is_available_to_an_integrated_gpu() {
    let full = [("CARD_GIB", "2"), ("CARD_USED_MB", "1500")];
    check(&full, &[&format!("memory={} ", 1024 * MIB)]);
    let integrated = [full[0], full[1], ("CARD_INTEGRATED", "1")];
    check(&integrated, &[&format!("memory={} ", 2048 * MIB)]);
}

#[test]
fn the_class_of_a_gpu_does_not_depend_on_its_memory() {
    let [less, more] = [("2", "1"), ("3", "0")].map(|(gib, is_integrated)| {
        let output = load(&[("CARD_INTEGRATED", is_integrated), ("CARD_GIB", gib)]);
        let class = output.split_whitespace().find(|word| word.starts_with("class="));
        class.unwrap_or_else(|| panic!("no class in {output}")).to_owned()
    });
    assert!(less.contains("/cuda-bf16/"), "{less}");
    assert_eq!(less, more);
}

#[test]
fn gpus_of_one_name_with_other_multiprocessors_are_of_another_kind() {
    for count in ["132", "114"] {
        check(&[("CARD_MULTIPROCESSORS", count)], &[&format!("kind=Simulated-card-{count}sm-")]);
    }
}

#[test]
fn falling_back_to_the_cpu_is_logged_with_its_reason() {
    let output = load(&[("CARD_CAPABILITY", "75")]);
    let line = output.lines().find(|line| line.contains("using the CPU"));
    assert!(line.is_some_and(|line| line.contains("compute capability 7.5")), "{output}");
}

#[test]
fn the_checks_of_a_large_gpu_take_its_whole_images() {
    let large = ("CARD_GIB", "79.1");
    check(&[large], &["-large-cublas-1-cudnn-91301 "]);
    check(&[large, ("CARD_USED_MB", "84400")], &["its check needs 1.14 GB"]);
}

#[test]
fn a_gpu_that_fails_the_check_of_int8_computes_in_bf16_and_says_so() {
    for (variable, reason) in [
        (("CARD_INT8", "off-by-one"), "cuBLAS sums to"),
        (("CARD_INT8", "unsupported"), "CUBLAS_STATUS_NOT_SUPPORTED"),
        (("CARD_INT8", "unloadable"), "see the message above"),
        (("ATELIER_CUDA_WITHOUT", "cublas"), "it needs cuBLAS"),
    ] {
        let output = load(&[("PRECISION", "int8"), variable]);
        let line = output.lines().find(|line| line.contains("falling back to BF16"));
        assert!(
            line.is_some_and(|line| line.contains("WARN") && line.contains(reason)),
            "{output}"
        );
        assert!(output.contains("/cuda-bf16/"), "{output}");
    }
}
