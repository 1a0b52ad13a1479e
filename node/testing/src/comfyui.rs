//! A ComfyUI server on loopback: the stand-in of `node/testing/comfyui`, or a real one.
//!
//! If `ATELIER_TEST_COMFYUI_COMMAND` is set, it names a program that takes `PORT DIRECTORY` and
//! becomes (by `exec`) a real ComfyUI with that port and `--base-directory`. Faults come from the
//! test nodes of [`workflows`], from ordinary routes and from signals, so they work with both.

pub mod workflows;

use crate::process::Process;
use crate::production::poll;
use crate::{build_directory, free_ports, skip};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{env, fs};
use tempfile::TempDir;

/// The checkpoint that a server has by default. The file is empty.
pub const MODEL: &str = "toy.safetensors";

const SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/comfyui");
const TEST_NODES: &str = "custom_nodes/atelier_test_nodes.py";
const PAUSE: Duration = Duration::from_millis(20);

/// What a server has installed.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The files in `models/checkpoints`. By default, [`MODEL`].
    pub models: &'static [&'static str],
    /// Node classes that it lacks, such as `ImageInvert`.
    pub without: &'static [&'static str],
    /// Another version for `/system_stats` to report. Such a server is always the stand-in.
    pub version: Option<&'static str>,
}

impl Default for Options {
    fn default() -> Options {
        Options { models: &[MODEL], without: &[], version: None }
    }
}

/// A running server. Dropping it kills the server and deletes its files.
///
/// Its methods panic when they fail.
#[derive(Debug)]
pub struct ComfyUi {
    process: Option<Process>,
    options: Options,
    port: u16,
    directory: TempDir,
}

impl ComfyUi {
    /// Starts a server. If its Python packages are missing, it calls [`skip`] and returns `None`.
    #[must_use]
    pub fn start(options: Options) -> Option<ComfyUi> {
        installed("python3")?;
        let directory = tempfile::tempdir().expect("a temporary directory");
        let root = directory.path();
        for folder in ["input", "custom_nodes", "models/checkpoints"] {
            fs::create_dir_all(root.join(folder)).expect("the folder is created");
        }
        fs::copy(Path::new(SOURCES).join(TEST_NODES), root.join(TEST_NODES)).expect("it is copied");
        let mut server = ComfyUi { process: None, options, port: free_ports(1)[0], directory };
        options.models.iter().for_each(|name| server.add_model(name));
        server.restart();
        Some(server)
    }

    /// Returns `http://127.0.0.1:PORT`.
    #[must_use]
    pub fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    /// Returns its port on loopback.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the base directory, which holds `input`, `output` and `temp`.
    #[must_use]
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Kills the process. Its queue, history and cache are lost.
    pub fn kill(&mut self) {
        self.process = None;
    }

    /// Kills the process if it runs, and starts another with the same port, files and flags.
    pub fn restart(&mut self) {
        self.kill();
        let log = self.directory().join("log");
        let mut process = Process::start(&mut self.command(), &log, &log);
        poll("ComfyUI starts", PAUSE, || {
            assert_eq!(process.ended(), None, "ComfyUI has ended: {}", process.output());
            self.request("GET", "/system_stats", "").ok()
        });
        self.process = Some(process);
    }

    /// Stops the process, so that requests hang.
    pub fn pause(&self) {
        self.process.as_ref().expect("ComfyUI is running").signal(Signal::STOP);
    }

    /// Continues after [`ComfyUi::pause`].
    pub fn resume(&self) {
        self.process.as_ref().expect("ComfyUI is running").signal(Signal::CONT);
    }

    /// Installs a checkpoint, which [`workflows::needing_model`] can use at once.
    pub fn add_model(&self, name: &str) {
        let file = self.directory().join("models/checkpoints").join(name);
        fs::write(file, "").expect("the model is written");
    }

    /// While this is set, no [`workflows::sleeping`] ends on this server by itself.
    pub fn set_hold(&self, is_set: bool) {
        self.set_flag("hold", is_set);
    }

    /// While this is set, [`workflows::failing_if_faulty`] causes its fault on this server.
    pub fn set_faulty(&self, is_set: bool) {
        self.set_flag("faulty", is_set);
    }

    /// Waits until a prompt runs, and returns `[number, prompt_id, graph, extra_data, outputs]`.
    ///
    /// It skips prompts without the node class `class`, such as a worker's probe.
    pub fn until_running(&self, class: &str) -> Value {
        poll(&format!("ComfyUI runs {class}"), PAUSE, || {
            let item = self.get("/queue")["queue_running"][0].clone();
            let mut nodes = item[2].as_object()?.values();
            nodes.any(|node| node["class_type"] == class).then(|| item.clone())
        })
    }

    /// Runs a workflow without Atelier, and returns its files in the order of their nodes.
    ///
    /// A PNG holds its workflow as text, so compare pixels and not bytes.
    #[must_use]
    pub fn run(&self, workflow: &Value) -> Vec<Vec<u8>> {
        let reply = self.post("/prompt", &json!({"prompt": workflow, "client_id": "test"}));
        let id = reply["prompt_id"].as_str().expect("an id");
        let path = format!("/history/{id}");
        let entry = poll("the workflow ends", PAUSE, || self.get(&path).get(id).cloned());
        assert_eq!(entry["status"]["status_str"], "success", "{entry}");
        let outputs = entry["outputs"].as_object().expect("outputs").values();
        let files = outputs.filter_map(|output| output["images"].as_array()).flatten();
        let read = |file: &Value| {
            let parts = ["type", "subfolder", "filename"].map(|key| file[key].as_str());
            let path = self.directory().join(PathBuf::from_iter(parts.iter().flatten()));
            fs::read(path).expect("the file exists")
        };
        files.map(read).collect()
    }

    /// Returns the JSON of a route, which must respond with status 200.
    #[must_use]
    pub fn get(&self, path: &str) -> Value {
        self.request("GET", path, "").expect("ComfyUI responds")
    }

    /// Posts JSON to a route, which must respond with status 200. An empty response is `null`.
    pub fn post(&self, path: &str, body: &Value) -> Value {
        self.request("POST", path, &body.to_string()).expect("ComfyUI responds")
    }

    fn request(&self, method: &str, path: &str, body: &str) -> io::Result<Value> {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port))?;
        stream.set_read_timeout(Some(Duration::from_secs(60)))?;
        let head = format!("{method} {path} HTTP/1.0\r\nContent-Length: {}", body.len());
        stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes())?;
        let mut response = String::new();
        stream.read_to_string(&mut response)?;
        match response.split_once("\r\n\r\n") {
            Some((head, body)) if head.split(' ').nth(1) == Some("200") => {
                Ok(if body.is_empty() { Value::Null } else { serde_json::from_str(body)? })
            }
            _ => Err(io::Error::other(response)),
        }
    }

    fn set_flag(&self, name: &str, is_set: bool) {
        let file = self.directory().join("input").join(name);
        fs::write(file, if is_set { "1" } else { "" }).expect("the flag is written");
    }

    fn command(&self) -> Command {
        let (port, Options { without, version, .. }) = (self.port.to_string(), self.options);
        if let (Some(program), None) = (env::var_os("ATELIER_TEST_COMFYUI_COMMAND"), version) {
            let mut real = Command::new(program);
            real.arg(port).arg(self.directory());
            real.env("ATELIER_TEST_COMFYUI_WITHOUT", without.join(" "));
            return real;
        }
        let mut stand_in = python("standin").expect("it was installed at the start");
        stand_in.args(["--port", &port, "--base-directory"]).arg(self.directory());
        stand_in.args(without.iter().flat_map(|class| ["--without", class]));
        stand_in.args(version.iter().flat_map(|version| ["--report-version", version]));
        stand_in
    }
}

/// Returns `comfy run`, ComfyUI's own client, set to run a workflow at `http://127.0.0.1:PORT`.
///
/// It keeps its files in `home`, and contacts no other host. It prints JSON Lines, of which the
/// last has `ok` and `data.outputs`. If it is missing, this calls [`skip`] and returns `None`.
///
/// # Panics
/// If `url` has another form, or `home` is not writable.
#[must_use]
pub fn comfy_run(workflow: &Value, url: &str, home: &Path) -> Option<Command> {
    let port = url.strip_prefix("http://127.0.0.1:").expect("plain HTTP on loopback");
    let mut command = Command::new(installed("comfy")?);
    fs::write(home.join("workflow.json"), workflow.to_string()).expect("the workflow is written");
    let offline = ["DO_NOT_TRACK", "COMFY_NO_UPDATE_CHECK", "COMFY_CLI_NO_REMOTE_REFRESH"];
    command.current_dir(home).env_clear().env("HOME", home).envs(offline.map(|name| (name, "1")));
    command.args(["--skip-prompt", "run", "--workflow", "workflow.json", "--wait", "--json"]);
    command.args(["--where", "local", "--host", "127.0.0.1", "--port", port]);
    Some(command)
}

/// Returns a command that runs a package of `node/testing/comfyui`.
///
/// If what it needs is missing, this calls [`skip`] and returns `None`.
#[must_use]
pub fn python(package: &str) -> Option<Command> {
    let mut command = Command::new(installed("python3")?);
    command.current_dir(SOURCES).args(["-m", package]);
    Some(command)
}

/// Returns a program of the Python environment that `.ci/setup` makes from `comfyui.txt`.
fn installed(program: &str) -> Option<PathBuf> {
    let environment = build_directory().with_file_name("tmp").join("python/comfyui");
    if !environment.join("installed").is_file() {
        skip("the Python packages for ComfyUI's tests are missing", "run .ci/setup");
        return None;
    }
    Some(environment.join("bin").join(program))
}
