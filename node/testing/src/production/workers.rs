//! Ephemeral workers in the production layout.

use super::{Production, eventually};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Stdio};

/// An ephemeral worker. Dropping it kills it without notice.
#[derive(Debug)]
pub struct Worker {
    child: Child,
    log: PathBuf,
}

impl Production {
    /// As [`Production::start`], but no voter has an engine, and there is no model and no LoRA.
    #[must_use]
    pub fn start_voters() -> Option<Production> {
        Production::found(None, None)
    }

    /// Returns the cluster token.
    #[must_use]
    pub fn token(&self) -> String {
        let config = self.read("peer-1.toml");
        let line = config.lines().find(|line| line.starts_with("cluster_token ="));
        line.and_then(|line| line.split('"').nth(1)).expect("a token").to_owned()
    }

    /// Returns the process id of a running node.
    #[must_use]
    pub fn pid(&self, node: u64) -> u32 {
        self.nodes[&node].id()
    }

    /// Returns the JSON of a route, read with the admin key; null if the request fails.
    #[must_use]
    pub fn get(&self, node: u64, path: &str) -> Value {
        let (status, body) = self.http(node, &self.admin_key, path, None);
        serde_json::from_slice(&body).ok().filter(|_| status == 200).unwrap_or_default()
    }

    /// Starts a worker that joins through one of some nodes, in a new directory that has none of the
    /// cluster's files.
    #[must_use]
    pub fn start_worker(&self, name: &str, through: &[u64], token: &str, flags: &[&str]) -> Worker {
        let (directory, log) = (self.path(name), self.path(&format!("{name}.log")));
        fs::create_dir(&directory).expect("the name is new");
        let (file, mut start) = (File::create(&log).expect("a log"), self.command("atelierd"));
        start.current_dir(&directory).env("HOME", &directory);
        let urls = Vec::from_iter(through.iter().map(|node| self.grpc(*node))).join(",");
        start.args(["start", "--ephemeral", "--join", &urls, "--token", token]);
        start.args(flags).stdin(Stdio::null());
        start.stdout(file.try_clone().expect("the log is shared")).stderr(file);
        Worker { child: start.spawn().expect("it starts"), log }
    }
}

impl Worker {
    /// Returns what it has printed.
    #[must_use]
    pub fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Waits until it serves, and returns its HTTP URL.
    pub fn until_ready(&mut self) -> String {
        eventually("the worker is ready", || {
            assert_eq!(self.child.try_wait().expect("wait"), None, "it has ended");
            let log = self.log();
            let url = log.lines().find_map(|line| line.strip_prefix("Running on local URL: "));
            url.map(str::to_owned)
        })
    }

    /// Sends it a signal.
    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).expect("it gets the signal");
    }

    /// Waits until it has exited, and returns its exit code.
    pub fn until_ended(&mut self) -> Option<i32> {
        eventually("the worker ends", || self.child.try_wait().expect("wait")).code()
    }

    /// Shuts it down with SIGTERM, and waits until it has exited with code 0.
    pub fn stop(mut self) {
        self.signal(Signal::TERM);
        assert_eq!(self.until_ended(), Some(0));
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        // Both fail only if it has ended already.
        drop((self.child.kill(), self.child.wait()));
        if std::thread::panicking() {
            eprintln!("{}:\n{}", self.log.display(), self.log());
        }
    }
}
