//! Decides which of the demo's nodes get an engine, and with which settings.
//!
//! The daemon knows model formats and memory; this module asks it, by `atelierd plan`.

use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::Context as _;
use serde::Deserialize;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::ChildStderr;

use super::args::DemoArgs;
use super::process;
use super::process::Settings;
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::text::note;

/// A diffusers directory below this size is a toy: any number of engines fit.
const TOY_BYTES_MAX: u64 = 64 << 20;
/// One of these exists where NVIDIA's driver is installed: on Linux, and in WSL2.
const NVIDIA_DRIVER: [&str; 2] = ["/proc/driver/nvidia", "/usr/lib/wsl/lib/libcuda.so.1"];
/// The user's choice of devices, which the demo divides among its nodes.
const DEVICES: &str = "ATELIER_ENGINE_DEVICES";

/// The engines of the demo.
#[derive(Debug)]
pub(super) struct Engines {
    /// One entry for each generating node, from node 1 on. The remaining nodes have no engine.
    pub(super) nodes: Vec<Settings>,
    /// Explains the placement to the user.
    pub(super) note: Option<String>,
    pub(super) is_toy: bool,
}

/// The output of `atelierd plan --json`.
#[derive(Debug, Deserialize)]
struct Plan {
    device: Device,
    gpus: usize,
    precision: String,
    engine_bytes: u64,
    available_bytes: Option<u64>,
    engines: usize,
}

#[derive(Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Device {
    Cpu,
    Cuda,
}

/// Plans the engines. Downloads the model first if necessary.
pub(super) async fn engines(args: &DemoArgs, atelierd: &Path) -> Result<Engines, Failure> {
    let settings = settings(args)?;
    let is_toy = args.transformer.is_none() && args.model.as_deref().is_some_and(is_toy);
    let peers = usize::from(args.peers);
    let has_driver = NVIDIA_DRIVER.iter().any(|path| Path::new(path).exists());
    if is_toy && settings.len() == 1 && !has_driver {
        return Ok(Engines { nodes: vec![settings; peers], note: None, is_toy });
    }
    // A path that is no diffusers directory and cannot be run is a wrong argument.
    let is_other = |model: &Path| !model.join("model_index.json").is_file();
    let plan = ask(atelierd, &settings).await.map_err(|failure| {
        let is_wrong = args.model.as_deref().is_some_and(is_other);
        Failure { exit: if is_wrong { Exit::Usage } else { failure.exit }, ..failure }
    })?;
    let nodes = plan.place(settings, peers, &std::env::var(DEVICES).unwrap_or_default());
    if nodes.is_empty() {
        return Err(Failure::new(
            Exit::Failed,
            format!("the model does not fit: {}", plan.memory()),
        )
        .hint("free memory, or use --precision q8_0 or a quantised file"));
    }
    let note = Some(plan.note(nodes.len(), peers));
    Ok(Engines { nodes, note, is_toy })
}

/// The engine settings that the arguments name.
fn settings(args: &DemoArgs) -> Result<Settings, Failure> {
    if let Some(model) = args.model.as_deref().filter(|it| !it.exists() && !is_hub_id(it)) {
        let what = format!("{} is not a directory, a file or a Hugging Face id", model.display());
        return Err(Failure::new(Exit::Usage, what)
            .hint("correct --model, or omit it to use the built-in toy model"));
    }
    let paths = [
        ("model", &args.model),
        ("transformer", &args.transformer),
        ("text_encoder_file", &args.text_encoder_file),
        ("vae", &args.vae),
        ("tokenizer", &args.tokenizer),
    ];
    let words = [
        ("variant", &args.variant),
        ("precision", &args.precision),
        ("backend", &args.backend),
        ("text_encoder", &args.text_encoder),
    ];
    let paths = paths.map(|(key, path)| (key, path.as_deref().map(absolute)));
    let all = paths.into_iter().chain(words.map(|(key, word)| (key, word.clone())));
    Ok(all.filter_map(|(key, value)| Some((key, value?))).collect())
}

/// Leaves a hub id as it is. Does not resolve links: a file's name and neighbours matter.
fn absolute(path: &Path) -> String {
    let absolute = std::path::absolute(path).ok().filter(|_| path.exists());
    absolute.as_deref().unwrap_or(path).to_string_lossy().into_owned()
}

/// Whether it has the form `[hf://]owner/name[/file][@revision]`, where the file holds weights.
pub(crate) fn is_hub_id(model: &Path) -> bool {
    let text = model.to_string_lossy();
    let id = text.split_once('@').map_or(&*text, |(id, _)| id);
    let names: Vec<&str> = id.split('/').collect();
    let is_file = [".gguf", ".safetensors", ".sft"].iter().any(|ending| id.ends_with(ending));
    let is_plain = names.iter().all(|name| !name.is_empty() && !name.starts_with('.'));
    id.starts_with("hf://") || is_plain && (names.len() == 2 || names.len() > 2 && is_file)
}

fn is_toy(model: &Path) -> bool {
    let entries = |directory: &Path| -> Vec<PathBuf> {
        std::fs::read_dir(directory).into_iter().flatten().flatten().map(|it| it.path()).collect()
    };
    let files = entries(model).into_iter().flat_map(|path| [entries(&path), vec![path]].concat());
    let bytes = files.filter_map(|file| Some(file.metadata().ok()?.len()));
    model.join("model_index.json").is_file() && bytes.sum::<u64>() < TOY_BYTES_MAX
}

/// Runs `atelierd plan`. On a terminal it shows its own progress bar and error.
async fn ask(atelierd: &Path, settings: &Settings) -> Result<Plan, Failure> {
    let mut command = process::command(atelierd, settings);
    command.args(["plan", "--json"]);
    for (key, value) in settings {
        command.arg(format!("--{}", key.replace('_', "-"))).arg(value);
    }
    let stderr = if std::io::stderr().is_terminal() { Stdio::inherit() } else { Stdio::piped() };
    let spawned = command.stdout(Stdio::piped()).stderr(stderr).spawn();
    let mut child = spawned.with_context(|| format!("cannot start {}", atelierd.display()))?;
    let (reason, output) = tokio::join!(forward(child.stderr.take()), child.wait_with_output());
    let output = output?;
    if !output.status.success() {
        let exit = if output.status.code() == Some(2) { Exit::Usage } else { Exit::Failed };
        let ended =
            || format!("cannot run the model: atelierd plan {}", process::how(output.status));
        return Err(Failure::new(exit, reason.unwrap_or_else(ended)));
    }
    Ok(serde_json::from_slice(&output.stdout)
        .context("cannot parse the output of atelierd plan")?)
}

/// Prints progress lines, and returns the error message that follows them, if any.
async fn forward(stderr: Option<ChildStderr>) -> Option<String> {
    let mut lines = BufReader::new(stderr?).split(b'\n');
    let mut reason: Option<String> = None;
    while let Ok(Some(line)) = lines.next_segment().await {
        let line = String::from_utf8_lossy(&line);
        match (&mut reason, line.strip_prefix("error: ")) {
            (Some(reason), _) => reason.extend(["\n", &line]),
            (None, Some(first)) => reason = Some(first.to_owned()),
            (None, None) => note(&line),
        }
    }
    reason
}

impl Plan {
    /// Returns the settings of each generating node. `devices` is the user's `engine.devices`.
    fn place(&self, mut settings: Settings, peers: usize, devices: &str) -> Vec<Settings> {
        // With `auto`, an engine that starts beside a loaded one could choose a lower precision.
        // It would then generate other images, and could not resume the other's checkpoints.
        // INT8 is left as it was asked for, because naming it rounds more layers than `auto` does.
        if self.precision != "int8" {
            settings.retain(|(key, _)| *key != "precision");
            settings.push(("precision", self.precision.clone()));
        }
        let named = devices.split(',').map(str::trim);
        if self.device == Device::Cpu {
            let engines_per_node = named.count();
            return vec![settings; (self.engines / engines_per_node).min(peers)];
        }
        let mut gpus: Vec<String> =
            named.filter(|name| name.starts_with("cuda:")).map(str::to_owned).collect();
        if gpus.is_empty() {
            gpus = (0..self.gpus).map(|gpu| format!("cuda:{gpu}")).collect();
        }
        let used = gpus.into_iter().take(self.engines.min(peers));
        used.map(|gpu| [settings.clone(), vec![("devices", gpu)]].concat()).collect()
    }

    fn memory(&self) -> String {
        let gb = |bytes: u64| format!("{:.1} GB", bytes as f64 / 1e9);
        let available = self.available_bytes.map(|bytes| format!(", {} is available", gb(bytes)));
        let (needed, available) = (gb(self.engine_bytes), available.unwrap_or_default());
        format!("an engine needs {needed} in {}{available}", self.precision)
    }

    fn note(&self, generating: usize, peers: usize) -> String {
        let who = match generating {
            1 => "node 1 generates".to_owned(),
            _ => format!("nodes 1 to {generating} generate"),
        };
        let device = match (&self.device, generating) {
            (Device::Cpu, _) => "the CPU",
            (Device::Cuda, 1) => "a GPU",
            (Device::Cuda, _) => "one GPU each",
        };
        let rest = if generating < peers { "; the rest only vote and serve requests" } else { "" };
        format!("{}: {who} on {device}{rest}", self.memory())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The `devices` of each generating node of three.
    fn placed(device: Device, gpus: usize, engines: usize, named: &str) -> Vec<String> {
        let precision = "bf16".to_owned();
        let plan =
            Plan { device, gpus, precision, engine_bytes: 1, available_bytes: None, engines };
        let nodes = plan.place(vec![("precision", "auto".to_owned())], 3, named);
        let device = |settings: Settings| {
            assert_eq!(settings[0], ("precision", "bf16".to_owned()));
            settings.get(1).map_or_else(String::new, |(_, device)| device.clone())
        };
        nodes.into_iter().map(device).collect()
    }

    #[test]
    fn nodes_get_as_many_engines_as_fit_and_never_share_a_gpu() {
        assert_eq!(placed(Device::Cpu, 0, 1, ""), [""]);
        assert_eq!(placed(Device::Cpu, 0, 900, "auto"), ["", "", ""]);
        assert_eq!(placed(Device::Cpu, 0, 3, "cpu,cpu"), [""]);
        assert!(placed(Device::Cpu, 0, 0, "").is_empty());
        assert_eq!(placed(Device::Cuda, 1, 900, ""), ["cuda:0"]);
        assert_eq!(placed(Device::Cuda, 8, 8, "auto"), ["cuda:0", "cuda:1", "cuda:2"]);
        assert_eq!(placed(Device::Cuda, 8, 2, ""), ["cuda:0", "cuda:1"]);
        assert_eq!(placed(Device::Cuda, 8, 8, "cuda:5, cuda:2"), ["cuda:5", "cuda:2"]);
    }

    #[test]
    fn autos_int8_is_not_replaced_by_the_setting_that_rounds_every_layer() {
        let (device, precision) = (Device::Cpu, "int8".to_owned());
        let plan =
            Plan { device, gpus: 0, precision, engine_bytes: 1, available_bytes: None, engines: 1 };
        assert_eq!(plan.place(Vec::new(), 1, ""), [Settings::new()]);
    }

    #[test]
    fn a_hub_id_has_an_owner_and_a_name() {
        let check = |text: &str| is_hub_id(Path::new(text));
        assert!(["a/b", "a/b@refs/pr/1", "hf://a/b", "a/b/c/d.gguf"].into_iter().all(check));
        assert!(!["a", "/a", "./a", "a/", "a/b/c"].into_iter().any(check));
    }
}
