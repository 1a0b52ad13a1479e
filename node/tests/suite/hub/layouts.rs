//! One id is enough for a repository that is not in the diffusers layout.

use super::*;

/// Returns the sorted names of the weights that were downloaded since the last call.
fn take_downloads(machine: &Machine) -> Vec<String> {
    let downloads = machine.hub.downloads();
    machine.hub.state().requests.clear();

    let names = downloads.iter().filter_map(|request| request.target.rsplit('/').next());
    let mut names: Vec<String> = names.map(str::to_owned).collect();
    names.sort();
    names
}

/// Returns what `atelier model add` would upload.
fn files(machine: &Machine, id: &str) -> String {
    succeeded(machine.atelierd(&["files", "--model", id]).output().unwrap())
}

#[test]
fn a_comfyui_repository_gives_the_same_variants_whatever_is_cached() {
    let machine = Machine::new();
    let int8 = "split_files/diffusion_models/turbo_int8_convrot.safetensors";
    let fp8 = "split_files/text_encoders/qwen_fp8_mixed.safetensors";
    machine.repackage("transformer", int8);
    machine.repackage("transformer", "split_files/diffusion_models/turbo_bf16.safetensors");
    machine.repackage("text_encoder", fp8);
    machine.repackage("text_encoder", "split_files/text_encoders/qwen.safetensors");
    machine.repackage("vae", "split_files/vae/ae.safetensors");

    let named = files(&machine, &format!("{REPACKAGED}/{int8}"));
    assert_eq!(
        take_downloads(&machine),
        ["ae.safetensors", "qwen.safetensors", "turbo_int8_convrot.safetensors"]
    );

    succeeded(machine.download(&format!("{REPACKAGED}/{fp8}")));
    assert_eq!(take_downloads(&machine), ["qwen_fp8_mixed.safetensors"]);

    let output = machine.plan(&["--model", REPACKAGED]).output().unwrap();
    let log = String::from_utf8_lossy(&output.stderr);
    assert_eq!(log.matches(&format!("chose {REPACKAGED}/split_files/")).count(), 3, "{log}");
    succeeded(output);
    assert_eq!(take_downloads(&machine), ["turbo_bf16.safetensors"]);

    assert_eq!(files(&machine, &format!("{REPACKAGED}/{int8}")), named);
    assert_eq!(files(&machine, REPACKAGED), named.replace("int8_convrot", "bf16"));
    assert_eq!(machine.hub.state().requests.len(), 0);
}

#[test]
fn a_repository_of_transformers_gets_the_rest_from_the_default_one() {
    let machine = Machine::new();
    // The choice reads only names, and the loader only contents.
    for name in ["turbo-Q2_K.gguf", "turbo-Q4_K_M.gguf", "turbo-Q8_0.gguf"] {
        machine.repackage("transformer", name);
    }

    assert!(succeeded(machine.download(REPACKAGED)).ends_with("/turbo-Q4_K_M.gguf"));
    assert_eq!(
        take_downloads(&machine),
        ["diffusion_pytorch_model.safetensors", "model.safetensors", "turbo-Q4_K_M.gguf"]
    );

    ready(machine.engine(&["--model", REPACKAGED]));
    succeeded(
        machine.atelierd(&["download", REPACKAGED]).env("HF_HUB_OFFLINE", "1").output().unwrap(),
    );
    assert_eq!(machine.hub.state().requests.len(), 0);

    files(&machine, &format!("{REPACKAGED}/turbo-Q8_0.gguf"));
    assert_eq!(take_downloads(&machine), ["turbo-Q8_0.gguf"]);
}

#[test]
fn a_transformer_whose_other_components_are_unavailable_is_only_downloaded_on_request() {
    let machine = Machine::new();
    machine.repackage("transformer", "turbo.safetensors");
    machine.hub.state().files.clear();

    assert_fails(machine.plan(&["--model", REPACKAGED]).output().unwrap(), "--text-encoder-file");
    assert!(take_downloads(&machine).is_empty());

    let output = machine.download(REPACKAGED);
    assert!(String::from_utf8_lossy(&output.stderr).contains("could not be downloaded"));
    succeeded(output);
    assert_eq!(take_downloads(&machine), ["turbo.safetensors"]);
}

#[test]
fn download_fetches_a_named_file_alone_and_fails_for_an_incomplete_choice() {
    let machine = Machine::new();
    machine.repackage("transformer", "turbo_bf16.safetensors");
    machine.repackage("transformer", "turbo_fp8.safetensors");

    succeeded(machine.download(&format!("{REPACKAGED}/turbo_fp8.safetensors")));
    assert_eq!(take_downloads(&machine), ["turbo_fp8.safetensors"]);

    machine.repackage("vae", "vae/one.safetensors");
    machine.repackage("vae", "vae/other.safetensors");
    assert_fails(machine.download(REPACKAGED), "since there are several");
}

#[test]
fn a_file_of_another_kind_is_refused_by_its_header() {
    let machine = Machine::new();
    machine.repackage("vae", "turbo.safetensors");

    assert_fails(machine.plan(&["--model", REPACKAGED]).output().unwrap(), "no transformer");
    assert!(take_downloads(&machine).is_empty());
}
