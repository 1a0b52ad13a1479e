//! Ephemeral workers in the production layout.

use super::{LOOPBACK, Production};
use crate::process::Process;
use rustix::process::Signal;
use serde_json::Value;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

/// An ephemeral worker. Dropping it kills it without notice.
#[derive(Debug)]
pub struct Worker {
    process: Process,
    log: PathBuf,
}

impl Production {
    /// As [`Production::start`], but no voter has an engine, and there is no model and no LoRA.
    #[must_use]
    pub fn start_voters() -> Option<Production> {
        Production::start_voters_from(LOOPBACK, None)
    }

    /// As [`Production::start_voters`], at an IP address of this machine, and with the programs of
    /// another build if a directory is given.
    #[must_use]
    pub fn start_voters_from(host: &str, programs: Option<PathBuf>) -> Option<Production> {
        Production::found(host, None, programs)
    }

    /// Creates a worker key, and returns its token.
    #[must_use]
    pub fn worker_token(&self, name: &str) -> String {
        let out = self.cli(&["worker", "token", name]).ok();
        out.split_whitespace().find(|word| word.starts_with("atw_")).expect("a token").to_owned()
    }

    /// Sends a signal to a running node.
    pub fn signal(&self, node: u64, signal: Signal) {
        self.launcher.process(node).signal(signal);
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
        self.launcher.process(node).pid()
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
        let urls = Vec::from_iter(through.iter().map(|node| self.grpc(*node))).join(",");
        let mut start = self.command("atelierd");
        start.args(["start", "--ephemeral", "--join", &urls, "--token", token]);
        self.start_worker_with(name, start.args(flags))
    }

    /// Starts `atelierd worker`, with the token in its variable, in the new directory `name`.
    #[must_use]
    pub fn start_token_worker(&self, name: &str, token: &str, flags: &[&str]) -> Worker {
        let mut start = self.command("atelierd");
        start.env("ATELIER_WORKER_TOKEN", token).arg("worker");
        self.start_worker_with(name, start.args(flags))
    }

    /// Starts a command that becomes a worker. All its files go to the new directory `name`.
    #[must_use]
    pub fn start_worker_with(&self, name: &str, start: &mut Command) -> Worker {
        let (directory, log) = (self.path(name), self.path(&format!("{name}.log")));
        fs::create_dir(&directory).expect("the name is new");
        start.current_dir(&directory).env("HOME", &directory).env("TMPDIR", &directory);
        Worker { process: Process::start(start, &log, &log), log }
    }
}

impl Worker {
    /// Returns its process id.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.process.pid()
    }

    /// Returns what it has printed.
    #[must_use]
    pub fn log(&self) -> String {
        self.process.output()
    }

    /// Waits until it serves, and returns its HTTP URL.
    pub fn until_ready(&mut self) -> String {
        self.process.until_ready()
    }

    /// Sends it a signal.
    pub fn signal(&self, signal: Signal) {
        self.process.signal(signal);
    }

    /// Waits until it has exited, and returns its exit code.
    pub fn until_ended(&mut self) -> Option<i32> {
        self.process.until_ended().code()
    }

    /// Shuts it down with SIGTERM, and waits until it has exited with code 0.
    pub fn stop(mut self) {
        self.signal(Signal::TERM);
        assert_eq!(self.until_ended(), Some(0));
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}:\n{}", self.log.display(), self.log());
        }
    }
}
