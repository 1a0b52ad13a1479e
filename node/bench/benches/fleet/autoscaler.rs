//! Runs the shipped autoscaling script, and follows what it does.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use atelier_testing::Production;
use rustix::process::{Pid, Signal, kill_process};

/// Seconds that the script keeps a worker that is not needed.
pub(crate) const COOLDOWN_S: u64 = 5;

pub(crate) struct Autoscaler {
    script: Child,
    actions: PathBuf,
}

/// Returns the command line of a worker in the primary region.
fn worker_command(cluster: &Production) -> [String; 3] {
    let (through, token) = (cluster.grpc(Production::PRIMARY), cluster.token());
    let data = cluster.path("workers");
    let config = format!(
        "ephemeral = true\njoin = true\njoin_through = {through:?}\ncluster_token = {token:?}\n\
         data = {data:?}\n[engine]\nmodel = {data:?}\n"
    );
    let program = std::env::current_exe().expect("this program's file");
    [program.display().to_string(), "worker".to_owned(), config]
}

/// Opens the log that all workers share.
pub(crate) fn worker_log(cluster: &Production) -> File {
    File::options().create(true).append(true).open(cluster.path("workers.log")).expect("a log")
}

impl Autoscaler {
    pub(crate) fn start(cluster: &Production, key: &str, workers_max: usize) -> Autoscaler {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name("deploy/autoscale.py");
        let (mut command, actions) = (Command::new("python3"), cluster.path("actions.log"));
        command.arg(script).env("ATELIER_API_KEY", key).env("no_proxy", "*");
        for node in Production::NODES {
            command.args(["--url", &cluster.url(node)]);
        }
        command.arg("--ca").arg(cluster.path("ca.pem")).args(["--interval", "1"]);
        command.args(["--max", &workers_max.to_string(), "--cooldown", &COOLDOWN_S.to_string()]);
        command.arg("--").args(worker_command(cluster)).stderr(worker_log(cluster));
        command.stdout(File::create(&actions).expect("a file"));
        Autoscaler { script: command.spawn().expect("Python is installed"), actions }
    }

    /// Returns the workers that it has started.
    pub(crate) fn started(&self) -> Vec<Pid> {
        let actions = fs::read_to_string(&self.actions).expect("its output");
        let pids = actions.lines().filter_map(|line| line.strip_prefix("started "));
        pids.filter_map(|pid| Pid::from_raw(pid.parse().ok()?)).collect()
    }
}

impl Drop for Autoscaler {
    fn drop(&mut self) {
        if kill_process(Pid::from_child(&self.script), Signal::TERM).is_ok() {
            drop(self.script.wait());
        }
    }
}
