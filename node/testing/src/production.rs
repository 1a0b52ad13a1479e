//! The production layout: every feature that a real cluster has, set up as the manual describes.

mod pools;
mod workers;

pub use workers::Worker;

use crate::launcher::Launcher;
use crate::{Minio, free_ports, lora, program, skip};
use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// A wait that takes longer has hung. A full-size model raises it.
static WAIT_MAX_S: AtomicU64 = AtomicU64::new(240);

const LOOPBACK: &str = "127.0.0.1";

/// The model of a cluster.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Model {
    /// Its directory.
    pub path: PathBuf,
    /// The width of its transformer.
    pub dim: usize,
}

impl Model {
    /// Returns the bundled model.
    #[must_use]
    pub fn toy() -> Model {
        let node = Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name("diffusion");
        Model { path: node.join("toy/model"), dim: 192 }
    }

    /// Returns a model with the published shapes, and gives every wait an hour.
    #[must_use]
    pub fn full_size(path: PathBuf) -> Model {
        WAIT_MAX_S.store(3_600, Ordering::Relaxed);
        Model { path, dim: 3_840 }
    }
}

/// A program that has ended.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Ran {
    /// Its exit code; -1 after a signal.
    pub code: i32,
    /// Its standard output.
    pub out: String,
    /// Its standard output, and then its standard error.
    pub text: String,
}

impl Ran {
    fn of(command: &mut Command) -> Ran {
        let output = command.stdin(Stdio::null()).output().expect("the program starts");
        let out = String::from_utf8_lossy(&output.stdout).into_owned();
        let text = format!("{out}{}", String::from_utf8_lossy(&output.stderr));
        Ran { code: output.status.code().unwrap_or(-1), out, text }
    }

    /// Returns its standard output, and panics if it failed.
    #[track_caller]
    pub fn ok(self) -> String {
        assert_eq!(self.code, 0, "{}", self.text);
        self.out
    }

    /// Returns the API key that it printed.
    #[track_caller]
    pub fn key(self) -> String {
        let out = self.ok();
        out.split_whitespace().find(|word| word.starts_with("atk_")).expect("a key").to_owned()
    }
}

/// A cluster from `cluster init --secure`: a worker in each of two regions and a witness, with API
/// keys, encrypted backups and kept results in MinIO, and a registered LoRA.
///
/// Programs run in its directory, which has `peer-N.toml`, `atelier-data-N` and `backup.key`.
/// Dropping it kills the processes and deletes the files. Its methods panic when they fail.
pub struct Production {
    launcher: Launcher,
    /// The IP address of all nodes.
    host: String,
    /// The HTTP port of each node. Its gRPC port is the next.
    ports: Vec<u16>,
    /// `None` if no voter has an engine.
    model: Option<Model>,
    /// The directory of the programs that are started; `None` for this build's.
    programs: Option<PathBuf>,
    /// The key that [`Production::cli`] uses.
    pub admin_key: String,
    /// A `generate` key of the tenant `app`.
    pub app_key: String,
    /// The object storage.
    pub minio: Minio,
}

impl Production {
    /// The worker of the primary region, `north`.
    pub const PRIMARY: u64 = 1;
    /// The worker of the standby region, `south`.
    pub const STANDBY: u64 = 2;
    /// The third voter.
    pub const WITNESS: u64 = 3;
    /// All nodes.
    pub const NODES: [u64; 3] = [1, 2, 3];
    /// The name of the registered LoRA.
    pub const LORA: &str = "ink";

    /// Starts the cluster, and waits until it is ready. If a prerequisite is missing, it calls
    /// [`skip`] and returns `None`.
    #[must_use]
    pub fn start(model: Model) -> Option<Production> {
        Production::start_from(model, None)
    }

    /// As [`Production::start`], with the programs of another build if a directory is given.
    #[must_use]
    pub fn start_from(model: Model, programs: Option<PathBuf>) -> Option<Production> {
        let dim = model.dim;
        let cluster = Production::found(LOOPBACK, Some(model), programs)?;
        cluster.write("ink.safetensors", lora("layers", dim, 0.02));
        cluster.cli(&["lora", "add", Self::LORA, "ink.safetensors"]).ok();
        Some(cluster)
    }

    fn found(host: &str, model: Option<Model>, programs: Option<PathBuf>) -> Option<Production> {
        let minio = Minio::start()?;
        let launcher = Launcher::new();

        let identity = launcher.directory().join("backup.key");
        if Command::new("age-keygen").arg("-o").arg(&identity).output().is_err() {
            skip("age is missing", "run .ci/setup");
            return None;
        }
        let recipient = Ran::of(Command::new("age-keygen").arg("-y").arg(&identity)).ok();

        let mut cluster = Production {
            launcher,
            host: host.to_owned(),
            ports: port_pairs(),
            model,
            programs,
            admin_key: String::new(),
            app_key: String::new(),
            minio,
        };
        cluster.init(recipient.trim());
        cluster.start_all();
        cluster.app_key = cluster.cli(&["key", "create", "app", "--role", "generate"]).key();
        Some(cluster)
    }

    fn init(&mut self, recipient: &str) {
        let [north, south, witness] =
            Self::NODES.map(|node| self.grpc(node).replace("https:", "http:"));
        let (north, south) = (format!("north={north}"), format!("south={south}"));
        let mut init = self.command("atelier");
        init.args(["cluster", "init", "studio", "--secure", "--site", &north, "--site", &south]);
        Ran::of(init.args(["--witness", &witness])).ok();
        self.admin_key = self.read("admin.key").trim().to_owned();
        let storage = self.minio.settings_toml();
        for node in Self::NODES {
            let name = format!("peer-{node}.toml");
            let text = self.read(&name);
            self.write(
                &name,
                format!("{text}\n{storage}\n[backup]\nrecipients = [\"{recipient}\"]\n"),
            );
        }
    }

    /// Returns a path in the cluster's directory.
    #[must_use]
    pub fn path(&self, name: &str) -> PathBuf {
        self.launcher.directory().join(name)
    }

    /// Reads a file in the cluster's directory.
    #[must_use]
    pub fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).expect("the file is readable")
    }

    /// Writes a file in the cluster's directory.
    pub fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::write(self.path(name), content).expect("the file is written");
    }

    /// Returns a node's HTTP URL.
    #[must_use]
    pub fn url(&self, node: u64) -> String {
        format!("https://{}:{}", self.host, self.ports[node as usize - 1])
    }

    /// Returns a node's gRPC URL.
    #[must_use]
    pub fn grpc(&self, node: u64) -> String {
        format!("https://{}:{}", self.host, self.ports[node as usize - 1] + 1)
    }

    /// Starts all nodes with the model, and waits until they are ready.
    pub fn start_all(&mut self) {
        Self::NODES.into_iter().for_each(|node| self.start_with_model(node));
        Self::NODES.into_iter().for_each(|node| self.until_ready(node));
    }

    /// Starts a node as at the beginning.
    pub fn start_with_model(&mut self, node: u64) {
        match self.model.as_ref().map(|model| model.path.display().to_string()) {
            _ if node == Self::WITNESS => self.start_node(node, &[]),
            Some(model) => self.start_node(node, &["--model", &model]),
            None => self.start_node(node, &["--no-engine"]),
        }
    }

    /// Restarts a node. From now on, every program that is started is this build's.
    pub fn upgrade(&mut self, node: u64) {
        self.kill(&[node]);
        self.programs = None;
        self.start_with_model(node);
        self.until_ready(node);
    }

    /// Starts a node from its configuration, which names no model.
    pub fn start_node(&mut self, node: u64, arguments: &[&str]) {
        let mut start = self.command("atelierd");
        start.args(["start", "--config", &format!("peer-{node}.toml")]).args(arguments);
        self.launcher.start(node, &mut start, "log");
    }

    /// Waits until a node's `/readyz` succeeds.
    pub fn until_ready(&mut self, node: u64) {
        eventually(&format!("node {node} is ready"), || {
            self.launcher.assert_alive(node);
            (self.http(node, "", "/readyz", None).0 == 200).then_some(())
        });
    }

    /// Shuts a node down with SIGTERM, and waits until it has exited with code 0.
    pub fn stop(&mut self, node: u64) {
        self.launcher.stop(&[node]);
    }

    /// Kills nodes, all before any is waited for. Their engines exit when their pipes close.
    pub fn kill(&mut self, nodes: &[u64]) {
        self.launcher.kill(nodes);
    }

    /// Kills all nodes, and deletes their data directories.
    pub fn lose_all_disks(&mut self) {
        self.kill(&Self::NODES);
        for node in Self::NODES {
            let data = self.path(&format!("atelier-data-{node}"));
            // An engine may still be writing its records.
            eventually("the data is deleted", || {
                fs::remove_dir_all(&data).ok().or((!data.exists()).then_some(()))
            });
        }
    }

    /// Runs `atelier` with the admin key.
    pub fn cli(&self, arguments: &[&str]) -> Ran {
        self.cli_as(&self.admin_key, arguments)
    }

    /// Runs `atelier` with a key, against the nodes that run.
    pub fn cli_as(&self, key: &str, arguments: &[&str]) -> Ran {
        let endpoints = Vec::from_iter(self.launcher.running().iter().map(|node| self.grpc(*node)));
        let mut cli = self.command("atelier");
        cli.envs((!endpoints.is_empty()).then(|| ("ATELIER_ENDPOINTS", endpoints.join(","))));
        Ran::of(cli.env("ATELIER_CA", "ca.pem").env("ATELIER_API_KEY", key).args(arguments))
    }

    /// Runs `atelierd` until it ends.
    pub fn daemon(&self, arguments: &[&str]) -> Ran {
        Ran::of(self.command("atelierd").args(arguments))
    }

    /// Sends a GET, or with a body a POST; an empty key is none. The status is 0 without a response.
    #[must_use]
    pub fn http(&self, node: u64, key: &str, path: &str, body: Option<&Value>) -> (u16, Vec<u8>) {
        let mut curl = Command::new("curl");
        curl.args(["-s", "--noproxy", "*", "--max-time", "600", "-w", "%{http_code}", "--cacert"]);
        curl.arg(self.path("ca.pem")).arg(self.url(node) + path);
        if !key.is_empty() {
            curl.args(["-H", &format!("Authorization: Bearer {key}")]);
        }
        curl.args(body.iter().flat_map(|body| ["--json".to_owned(), body.to_string()]));
        let mut bytes = curl.output().expect("curl is installed").stdout;
        let status = bytes.split_off(bytes.len().saturating_sub(3));
        (String::from_utf8_lossy(&status).parse().unwrap_or(0), bytes)
    }

    /// Submits a job with the app's key, and returns its id.
    #[must_use]
    pub fn submit(&self, node: u64, request: &Value) -> String {
        let (status, body) = self.http(node, &self.app_key, "/api/v1/jobs", Some(request));
        assert!((200..300).contains(&status), "{status}: {}", String::from_utf8_lossy(&body));
        let job: Value = serde_json::from_slice(&body).expect("a job");
        job["id"].as_str().expect("an id").to_owned()
    }

    /// Waits until a job meets a condition, and returns it. The job must not fail.
    pub fn until_job(&self, node: u64, id: &str, is_met: impl Fn(&Value) -> bool) -> Value {
        eventually(&format!("job {id} proceeds"), || {
            let (status, body) =
                self.http(node, &self.app_key, &format!("/api/v1/jobs/{id}"), None);
            let job: Value = serde_json::from_slice(&body).ok().filter(|_| status == 200)?;
            assert_ne!(job["phase"], "failed", "{job}");
            is_met(&job).then_some(job)
        })
    }

    /// Waits until a job has succeeded, and returns its first image.
    #[must_use]
    pub fn image(&self, node: u64, id: &str) -> Vec<u8> {
        self.until_job(node, id, |job| job["phase"] == "succeeded");
        let (status, body) =
            self.http(node, &self.app_key, &format!("/api/v1/jobs/{id}/images/0"), None);
        assert_eq!(status, 200, "{}", String::from_utf8_lossy(&body));
        body
    }

    /// Returns a command that sees nothing of this machine's configuration.
    fn command(&self, name: &str) -> Command {
        let path = self.programs.as_ref().map_or_else(|| program(name), |it| it.join(name));
        let (mut command, directory) = (Command::new(path), self.launcher.directory());
        command.current_dir(directory).env_clear().env("HOME", directory).env("TMPDIR", directory);
        command.env("HF_HUB_OFFLINE", "1");
        command
    }
}

impl Drop for Production {
    fn drop(&mut self) {
        self.launcher.finish(usize::MAX);
    }
}

/// Reserves two adjacent ports for each node, and returns the first of each.
fn port_pairs() -> Vec<u16> {
    let pairs = std::iter::repeat_with(|| free_ports(2));
    pairs.filter(|pair| pair[0] + 1 == pair[1]).map(|pair| pair[0]).take(3).collect()
}

/// Repeats `attempt` until it returns a value.
///
/// # Panics
/// If it never does.
pub fn eventually<T>(what: &str, attempt: impl FnMut() -> Option<T>) -> T {
    poll(what, Duration::from_millis(100), attempt)
}

pub(crate) fn poll<T>(what: &str, pause: Duration, mut attempt: impl FnMut() -> Option<T>) -> T {
    let begun = Instant::now();
    loop {
        if let Some(value) = attempt() {
            return value;
        }
        assert!(
            begun.elapsed().as_secs() < WAIT_MAX_S.load(Ordering::Relaxed),
            "timed out until {what}"
        );
        std::thread::sleep(pause);
    }
}
