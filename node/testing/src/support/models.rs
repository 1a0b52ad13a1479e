//! Variants of the toy model, and the `atelier model` and `atelier lora` commands.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use atelier_client::JobRequest;
use serde_json::Value;

use super::{Cluster, PATIENCE, Setup, command_line, picture, risen};

/// The file that [`fill_tensor`] changes.
pub const TRANSFORMER: &str = "transformer/diffusion_pytorch_model.safetensors";
/// The feature level of the model registry.
const REGISTRY_LEVEL: u32 = 8;

/// Copies the toy model to `folder/name`.
pub fn copy_toy(folder: &Path, name: &str) -> PathBuf {
    let model = folder.join(name);
    copy(&Setup::default().model, &model);
    model
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        match entry.file_type().unwrap().is_dir() {
            true => copy(&entry.path(), &to.join(entry.file_name())),
            false => drop(fs::copy(entry.path(), to.join(entry.file_name())).unwrap()),
        }
    }
}

/// Fills the bias of the transformer's last layer, which changes every image.
pub fn fill_tensor(model: &Path, value: f32) {
    let path = model.join(TRANSFORMER);
    let mut file = fs::read(&path).unwrap();
    let data = 8 + u64::from_le_bytes(file[..8].try_into().unwrap()) as usize;
    let header: Value = serde_json::from_slice(&file[8..data]).unwrap();
    let offsets = &header["all_final_layer.2-1.linear.bias"]["data_offsets"];
    let [begin, end] = [0, 1].map(|at| data + offsets[at].as_u64().unwrap() as usize);
    for bf16 in file[begin..end].chunks_mut(2) {
        bf16.copy_from_slice(&value.to_le_bytes()[2..]);
    }
    fs::write(path, file).unwrap();
}

/// Returns a new job whose small image depends only on the model.
pub fn small_cat() -> JobRequest {
    picture("a cat on a blue background", 7, 2).width(64).height(64)
}

/// Returns the elements of a JSON array.
pub fn list(array: &Value) -> &[Value] {
    array.as_array().unwrap_or_else(|| panic!("expected an array, got {array}"))
}

/// Returns the element of a JSON array whose field `key` has a value.
pub fn find<'a>(array: &'a Value, key: &str, value: impl Into<Value>) -> &'a Value {
    let value = value.into();
    list(array).iter().find(|element| element[key] == value).unwrap_or(&Value::Null)
}

/// Returns the active version's label, from the output of `atelier model status`.
pub fn active_label(models: &Value) -> &str {
    find(&models["versions"], "id", models["active"].clone())["model"].as_str().unwrap_or("")
}

/// Whether `count` nodes have loaded the active version.
pub fn is_served_by(models: &Value, count: usize) -> bool {
    let label = active_label(models);
    let serves = |node: &&Value| node["loaded"] == label && node["eligible"] == true;
    !label.is_empty() && list(&models["nodes"]).iter().filter(serves).count() == count
}

impl Cluster {
    /// Starts one node for each model, and waits until they all have loaded theirs.
    pub async fn start_with_models(setup: Setup, models: &[PathBuf]) -> Cluster {
        let mut cluster = Cluster::prepare(Setup { peers: models.len() as u64, ..setup });
        for (id, model) in (1..).zip(models) {
            let config = fs::read_to_string(cluster.config(id)).unwrap();
            let default = cluster.setup.model.to_str().unwrap();
            let config = config.replace(default, model.to_str().unwrap());
            fs::write(cluster.config(id), config).unwrap();
            cluster.start_one(id);
        }
        cluster.await_registry().await;
        let has_loaded = |node: &&Value| node["loaded"] != "";
        let loaded = |status: &Value| list(&status["nodes"]).iter().filter(has_loaded).count();
        cluster.await_models("all nodes load", |status| loaded(status) == models.len());
        cluster
    }

    /// Waits until the cluster's feature level allows changes of the registry.
    pub async fn await_registry(&self) {
        let client = self.client();
        let start = Instant::now();
        while let Err(error) = client.status().await {
            assert!(start.elapsed() < PATIENCE, "{error}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        risen(&client, REGISTRY_LEVEL).await;
    }

    /// Starts `atelier` with JSON output.
    pub fn spawn_cli(&self, arguments: &[&str]) -> Child {
        let endpoints: Vec<String> = self.ids().into_iter().map(|id| self.address(id)).collect();
        Command::new(command_line())
            .args(["--format", "json", "--timeout", "2m", "--endpoints", &endpoints.join(",")])
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap()
    }

    /// Runs `atelier` to its end.
    pub fn run_cli(&self, arguments: &[&str]) -> Output {
        self.spawn_cli(arguments).wait_with_output().unwrap()
    }

    /// Runs a command that must succeed, and returns its output.
    #[track_caller]
    pub fn cli(&self, arguments: &[&str]) -> Value {
        let output = self.run_cli(arguments);
        assert!(output.status.success(), "{arguments:?}: {}", text_of(&output));
        json_of(&output)
    }

    /// Runs a command that must fail with `cause` in its error.
    #[track_caller]
    pub fn cli_refuses(&self, arguments: &[&str], cause: &str) {
        let output = self.run_cli(arguments);
        let text = text_of(&output);
        assert!(!output.status.success() && text.contains(cause), "{arguments:?}: {text}");
    }

    /// Waits until the output of `atelier model status` meets a condition, and returns it.
    #[track_caller]
    pub fn await_models(&self, what: &str, condition: impl Fn(&Value) -> bool) -> Value {
        let start = Instant::now();
        loop {
            let models = self.cli(&["model", "status"]);
            if condition(&models) {
                return models;
            }
            assert!(start.elapsed() < PATIENCE, "timed out until {what}: {models:#}");
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}

/// Parses a command's standard output.
#[track_caller]
pub fn json_of(output: &Output) -> Value {
    let parsed = serde_json::from_slice(&output.stdout);
    parsed.unwrap_or_else(|error| panic!("{error}: {}", text_of(output)))
}

/// Returns all that a command printed.
pub fn text_of(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}
