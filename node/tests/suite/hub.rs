//! Models from a mock hub: `atelierd download`, `atelierd plan`, and engines that download.

mod checks;
mod layouts;
mod network;

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};

use crate::mock_hub::{COMMIT, MockHub, REPACKAGED, REPOSITORY, files_in, sha256};
use crate::support::{Setup, today};
use atelier_engine::process::frame::read_frame;
use atelier_proto::engine::v1::{EngineReply, Ready, engine_reply::Reply};
use serde_json::{Value, json};
use tempfile::TempDir;

const FOLDER: &str = "models--Tongyi-MAI--Z-Image-Turbo";
const TRANSFORMER: &str = "transformer/diffusion_pytorch_model.safetensors";

/// A hub with the toy, and a user with an empty home directory.
struct Machine {
    hub: MockHub,
    home: TempDir,
}

impl Machine {
    fn new() -> Machine {
        Machine { hub: MockHub::serve(&Setup::default().model), home: tempfile::tempdir().unwrap() }
    }

    fn atelierd(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(today());
        command.args(arguments).current_dir(self.home.path()).env_clear();
        command.env("HOME", self.home.path()).env("HF_ENDPOINT", self.hub.endpoint());
        command
    }

    fn download(&self, id: &str) -> Output {
        self.atelierd(&["download", id]).output().unwrap()
    }

    fn plan(&self, flags: &[&str]) -> Command {
        self.atelierd(&[&["plan", "--json", "--backend", "cpu"], flags].concat())
    }

    fn engine(&self, flags: &[&str]) -> Child {
        let mut command = self.atelierd(&[&["engine", "--backend", "cpu"], flags].concat());
        command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().unwrap()
    }

    /// Adds a component of the toy to the second repository, as a file with its own configuration.
    fn repackage(&self, component: &str, name: &str) {
        let mut state = self.hub.state();
        let config = &state.files[&format!("{component}/config.json")];
        let config = json!({ component: serde_json::from_slice::<Value>(config).unwrap() });
        let is_weights = |path: &&String| path.starts_with(component) && path.ends_with("tensors");
        let weights = &state.files[state.files.keys().find(is_weights).unwrap()];

        let file = edited(weights, |header, _| {
            header["__metadata__"] = json!({ "atelier.config": config.to_string(), "name": name });
        });
        state.repackaged.insert(name.to_owned(), file);
    }

    fn cache(&self, path: &str) -> PathBuf {
        self.home.path().join(".cache/huggingface/hub").join(path)
    }

    fn digest(&self, name: &str) -> String {
        sha256(&self.hub.state().files[name])
    }
}

/// Returns a safetensors file after a change to its header and its data.
fn edited(file: &[u8], edit: impl FnOnce(&mut Value, &mut Vec<u8>)) -> Vec<u8> {
    let (length, rest) = file.split_first_chunk().unwrap();
    let (header, data) = rest.split_at(u64::from_le_bytes(*length) as usize);
    let mut header = serde_json::from_slice(header).unwrap();
    let mut data = data.to_vec();
    edit(&mut header, &mut data);

    let header = header.to_string();
    [&header.len().to_le_bytes(), header.as_bytes(), &data].concat()
}

fn succeeded(output: Output) -> String {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap().trim_end().to_owned()
}

#[track_caller]
fn assert_fails(output: Output, reason: &str) {
    let error = String::from_utf8(output.stderr).unwrap();
    assert!(
        error.lines().any(|line| line.starts_with("error: ")) && error.contains(reason),
        "{error}"
    );
    assert_eq!((output.status.code(), output.stdout.len()), (Some(1), 0));
}

fn next_reply(engine: &mut Child) -> Reply {
    let frame = read_frame::<EngineReply>(engine.stdout.as_mut().unwrap());
    frame.unwrap().expect("the engine ended early").reply.unwrap()
}

/// Returns an engine's announcement.
fn ready(mut engine: Child) -> Ready {
    loop {
        if let Reply::Ready(ready) = next_reply(&mut engine) {
            assert!(engine.wait().unwrap().success());
            return ready;
        }
    }
}

#[test]
fn a_download_fills_the_standard_cache_and_is_then_used_without_the_hub() {
    let machine = Machine::new();
    let snapshot = machine.cache(&format!("{FOLDER}/snapshots/{COMMIT}"));
    assert_eq!(PathBuf::from(succeeded(machine.download(REPOSITORY))), snapshot);
    let blob = PathBuf::from("../../../blobs").join(machine.digest(TRANSFORMER));
    assert_eq!(fs::read_link(snapshot.join(TRANSFORMER)).unwrap(), blob);
    assert!(
        fs::read(snapshot.join(TRANSFORMER)).unwrap() == machine.hub.state().files[TRANSFORMER]
    );
    assert_eq!(fs::read_to_string(machine.cache(&format!("{FOLDER}/refs/main"))).unwrap(), COMMIT);
    assert!(!snapshot.join("tokenizer/vocab.json").exists(), "the engine does not need it");
    let file = succeeded(machine.download(&format!("{REPOSITORY}/{TRANSFORMER}@refs/pr/1")));
    assert_eq!(PathBuf::from(file), snapshot.join(TRANSFORMER));
    assert_eq!(machine.hub.downloads().len(), 3, "each file of weights once");

    // Older versions of `huggingface_hub` write no list of files.
    fs::remove_dir_all(machine.cache(&format!("{FOLDER}/trees"))).unwrap();
    machine.hub.state().requests.clear();
    succeeded(machine.plan(&["--model", REPOSITORY]).output().unwrap());
    succeeded(machine.plan(&["--model", &format!("{REPOSITORY}@{COMMIT}")]).output().unwrap());
    fs::remove_file(snapshot.join(TRANSFORMER)).unwrap();
    let offline = machine.plan(&["--model", REPOSITORY]).env("HF_HUB_OFFLINE", "1").output();
    assert_fails(offline.unwrap(), "HF_HUB_OFFLINE is set");
    assert_eq!(machine.hub.state().requests.len(), 0);
}

#[test]
fn a_download_resumes_after_an_outage_a_broken_connection_and_a_restart() {
    let machine = Machine::new();
    let content = machine.hub.state().files[TRANSFORMER].clone();
    let partial = machine.cache(&format!("{FOLDER}/blobs/{}.incomplete", sha256(&content)));
    fs::create_dir_all(partial.parent().unwrap()).unwrap();
    let download = |left: &[u8]| {
        fs::write(&partial, left).unwrap();
        machine.hub.state().requests.clear();
        let path = succeeded(machine.download(&format!("{REPOSITORY}/{TRANSFORMER}")));
        assert!(fs::read(path).unwrap() == content);
        fs::remove_file(partial.with_extension("")).unwrap();
        machine.hub.downloads().iter().map(|request| request.offset).collect::<Vec<_>>()
    };
    machine.hub.state().refusals = vec![("/", 503, "")];
    machine.hub.state().cut_after = Some(3_000_000);
    assert_eq!(download(&content[..100]), [100, 3_000_100, 6_000_100]);
    machine.hub.state().cut_after = None;
    assert_eq!(download(b"damaged"), [7, 0], "a bad remainder is discarded");
    machine.hub.state().ignores_ranges = true;
    assert_eq!(download(&content[..100]), [100]);
}

#[test]
fn the_token_goes_to_the_hub_and_not_to_the_host_of_a_redirect() {
    let machine = Machine::new();
    machine.hub.state().token = Some("test-token");
    assert_fails(machine.download(REPOSITORY), "401 Unauthorized; check the spelling");
    let mut command = machine.atelierd(&["download", REPOSITORY]);
    succeeded(command.env("HF_TOKEN", "test-token").output().unwrap());
    fs::write(machine.cache("../token"), "test-token\n").unwrap();
    succeeded(machine.download(REPOSITORY));
    let sent: Vec<_> = machine.hub.downloads().into_iter().map(|it| it.authorization).collect();
    assert_eq!(sent, [None, None, None]);
}

#[test]
fn bad_names_and_bad_responses_are_refused_with_their_cause() {
    let machine = Machine::new();
    assert_fails(machine.download("Tongyi-MAI/Z-Imgae"), "404 Not Found; check the spelling");
    assert_fails(machine.download(&format!("{REPOSITORY}@v9")), "has no revision v9");
    let with_entry = |path: &str, oid: &str, size: u64| {
        let entry = json!({ "type": "file", "path": path, "oid": oid, "size": size });
        machine.hub.state().extra_entries = vec![entry];
        machine.download(REPOSITORY)
    };
    assert_fails(with_entry("vae/../../config.json", COMMIT, 1), "invalid path");
    assert_fails(with_entry("vae/config.json", "../config", 1), "invalid digest");
    assert_fails(with_entry("vae/config.json", COMMIT, 1 << 60), "the download needs 1.15 EB");
    assert_fails(with_entry("model_index.json", COMMIT, 1), "model_index.json arrived with");
    machine.hub.state().extra_entries.clear();
    machine.hub.state().corrupts = true;
    assert_fails(machine.download(REPOSITORY), "model.safetensors arrived with the digest");
    let blob = format!("{FOLDER}/blobs/{}", machine.digest("text_encoder/model.safetensors"));
    assert!(!machine.cache(&blob).exists() && !machine.cache(&format!("{FOLDER}/refs")).exists());
}

#[test]
fn engines_report_progress_while_they_wait_for_the_lock_and_download_once() {
    let machine = Machine::new();
    let lock = machine.cache(&format!(".locks/{FOLDER}/{}.lock", machine.digest(TRANSFORMER)));
    fs::create_dir_all(lock.parent().unwrap()).unwrap();
    let lock = File::create(lock).unwrap();
    lock.lock().unwrap();
    let mut engines = [(); 3].map(|()| machine.engine(&["--model", REPOSITORY]));
    for engine in &mut engines {
        // A frame that repeats a position comes from waiting.
        let mut before = 0;
        loop {
            let Reply::Loading(loading) = next_reply(engine) else { panic!("the lock is held") };
            if loading.bytes > 0 && std::mem::replace(&mut before, loading.bytes) == loading.bytes {
                break;
            }
        }
    }
    lock.unlock().unwrap();
    let names = engines.map(|engine| ready(engine).model);
    assert!(names.iter().all(|name| *name == names[0]), "{names:?}");
    assert_eq!(machine.hub.downloads().len(), 3, "each file of weights once");
}

#[test]
fn an_engine_reports_each_stage_of_its_self_test() {
    let (machine, model) = (Machine::new(), Setup::default().model);
    let mut engine = machine.engine(&["--model", model.to_str().unwrap(), "--records", "records"]);
    let mut after_loading = 0;
    while let Reply::Loading(loading) = next_reply(&mut engine) {
        after_loading += usize::from(loading.bytes == loading.bytes_total);
    }
    assert!(engine.wait().unwrap().success());
    assert!(after_loading > 6, "three stages, twice: {after_loading}");
}

#[test]
fn plan_reports_the_memory_or_why_the_model_cannot_be_loaded() {
    let (machine, model) = (Machine::new(), Setup::default().model);
    let plan = |precision: &str| -> Value {
        let mut command = machine.plan(&["--precision", precision]);
        let output = command.env("ATELIER_ENGINE_MODEL", &model).output().unwrap();
        serde_json::from_str(&succeeded(output)).unwrap()
    };
    let auto = plan("auto");
    let [needed, available] =
        ["engine_bytes", "available_bytes"].map(|key| auto[key].as_u64().unwrap());
    let expected = json!({
        "device": "cpu", "gpus": 0, "precision": "f32", "engine_bytes": needed,
        "available_bytes": available, "engines": available / needed,
    });
    assert_eq!(auto, expected);
    assert_eq!(plan("int8")["precision"], "int8");
    let small = plan("q8_0");
    assert!(small["precision"] == "q8_0" && small["engine_bytes"].as_u64().unwrap() < needed);

    fs::create_dir(machine.home.path().join("models")).unwrap();
    let fails =
        |flags: &[&str], reason| assert_fails(machine.plan(flags).output().unwrap(), reason);
    fails(&["--model", "models/typo"], "models/typo does not exist");
    fails(&["--model", REPOSITORY, "--vae", "ae.sft"], "ae.sft does not exist");
    fails(&["--model", REPOSITORY, "--precision", "f16"], "expected auto, f32, bf16, q8_0 or int8");
    fails(&["--vae", "models"], "engine.model: expected");
    assert_eq!(machine.hub.state().requests.len(), 0);
    fails(&["--model", "modles/typo"], "modles/typo is not a local path");
}

#[test]
fn plan_warns_of_a_damaged_file_that_it_skips() {
    let machine = Machine::new();
    let mut generate = Command::new(atelier_testing::program("checkpoint"));
    generate.args(["generate", "comfy", "--scale", "medium", "--format", "comfyui"]);
    succeeded(generate.current_dir(machine.home.path()).output().unwrap());
    fs::write(machine.home.path().join("comfy/models/diffusion_models/cut.gguf"), "GGUF").unwrap();
    let output = machine.plan(&["--model", "comfy"]).output().unwrap();
    let warnings = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(warnings.contains("skipping a file") && warnings.contains("cut.gguf"), "{warnings}");
    succeeded(output);
}
