//! Starts and ends the nodes of a cluster. It knows nothing about their configuration.

use crate::process::Process;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

/// The running nodes and their directory, in which node N logs to `N.log`.
///
/// Dropping it kills the nodes and deletes the directory.
pub(crate) struct Launcher {
    running: BTreeMap<u64, Process>,
    ever_started: BTreeSet<u64>,
    directory: TempDir,
}

impl Launcher {
    pub(crate) fn new() -> Launcher {
        Launcher {
            running: BTreeMap::new(),
            ever_started: BTreeSet::new(),
            directory: tempfile::tempdir().expect("a temporary directory"),
        }
    }

    pub(crate) fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Starts a node, whose standard output is appended to `N.<out_extension>`.
    pub(crate) fn start(&mut self, node: u64, command: &mut Command, out_extension: &str) {
        assert!(!self.running.contains_key(&node), "node {node} runs already");

        let process =
            Process::start(command, &self.file(node, out_extension), &self.file(node, "log"));
        self.running.insert(node, process);
        self.ever_started.insert(node);
    }

    /// Returns the nodes that were started and not taken.
    pub(crate) fn running(&self) -> Vec<u64> {
        self.running.keys().copied().collect()
    }

    pub(crate) fn process(&self, node: u64) -> &Process {
        self.running.get(&node).expect("the node runs")
    }

    pub(crate) fn process_mut(&mut self, node: u64) -> &mut Process {
        self.running.get_mut(&node).expect("the node runs")
    }

    pub(crate) fn take(&mut self, node: u64) -> Process {
        self.running.remove(&node).expect("the node runs")
    }

    #[track_caller]
    pub(crate) fn assert_alive(&mut self, node: u64) {
        let ended = self.process_mut(node).ended();
        assert_eq!(ended, None, "node {node} has ended by itself:\n{}", self.log(node));
    }

    /// Sends SIGTERM to nodes, and then waits until each has exited with code 0.
    pub(crate) fn stop(&mut self, nodes: &[u64]) {
        Process::stop_all(nodes.iter().map(|node| self.take(*node)));
    }

    /// Kills those of the nodes that run, all before any is waited for.
    pub(crate) fn kill(&mut self, nodes: &[u64]) {
        Process::kill_all(nodes.iter().filter_map(|node| self.running.remove(node)));
    }

    /// Returns what all of a node's processes have logged.
    pub(crate) fn log(&self, node: u64) -> String {
        fs::read_to_string(self.file(node, "log")).unwrap_or_default()
    }

    fn file(&self, node: u64, extension: &str) -> PathBuf {
        self.directory().join(format!("{node}.{extension}"))
    }

    /// Kills all nodes. In a failing test it prints the last lines of each log.
    pub(crate) fn finish(&mut self, lines_max: usize) {
        self.kill(&self.running());
        if !std::thread::panicking() {
            return;
        }

        for node in &self.ever_started {
            let log = self.log(*node);
            let lines = Vec::from_iter(log.lines());
            let first = lines.len().saturating_sub(lines_max);
            eprintln!("--- log of node {node}\n{}", lines[first..].join("\n"));
        }
    }
}
