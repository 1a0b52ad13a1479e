//! A running `atelierd`. Every cluster and worker of the tests is made of these.

use crate::production::poll;
use rustix::process::{Pid, Signal, kill_process};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

/// Short, because benchmarks time a start.
const PAUSE: Duration = Duration::from_millis(5);

/// A child process. Dropping it kills it. Its methods panic when they fail.
#[derive(Debug)]
pub(crate) struct Process {
    child: Child,
    out: PathBuf,
    /// What earlier processes had written to `out`.
    earlier_bytes: usize,
}

impl Process {
    /// Starts a command that appends its standard output to `out`, and its errors to `log`.
    pub(crate) fn start(command: &mut Command, out: &Path, log: &Path) -> Process {
        let open = |path| File::options().create(true).append(true).open(path).expect("it opens");
        command.stdin(Stdio::null()).stdout(open(out)).stderr(open(log));
        let earlier_bytes = fs::metadata(out).expect("it exists").len() as usize;
        Process { child: command.spawn().expect("it starts"), out: out.to_owned(), earlier_bytes }
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns what it has written to `out`.
    pub(crate) fn output(&self) -> String {
        let bytes = fs::read(&self.out).unwrap_or_default();
        String::from_utf8_lossy(bytes.get(self.earlier_bytes..).unwrap_or_default()).into_owned()
    }

    /// Returns how it ended, or `None` while it runs.
    pub(crate) fn ended(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().expect("it is a child")
    }

    /// Waits until it announces that it is ready, and returns its HTTP URL.
    pub(crate) fn until_ready(&mut self) -> String {
        poll(&format!("{} announces a URL", self.out.display()), PAUSE, || {
            assert_eq!(self.ended(), None, "{} has ended", self.out.display());
            let output = self.output();
            let mut lines = output.lines();
            lines.find_map(|line| line.strip_prefix("Running on local URL: ")).map(str::to_owned)
        })
    }

    pub(crate) fn until_ended(&mut self) -> ExitStatus {
        poll(&format!("{} ends", self.out.display()), PAUSE, || self.ended())
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).expect("it gets the signal");
    }

    /// Sends SIGTERM to all, and then waits until each has exited with code 0.
    pub(crate) fn stop_all(processes: impl IntoIterator<Item = Process>) {
        let processes = Vec::from_iter(processes);
        processes.iter().for_each(|process| process.signal(Signal::TERM));
        for mut process in processes {
            let status = process.until_ended();
            assert!(status.success(), "{}: {status}", process.out.display());
        }
    }

    /// Kills all before any is waited for.
    pub(crate) fn kill_all(processes: impl IntoIterator<Item = Process>) {
        let mut processes = Vec::from_iter(processes);
        // It fails only if the process has ended already.
        processes.iter_mut().for_each(|process| drop(process.child.kill()));
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Both fail only if it has ended already. A frozen process takes SIGKILL too.
        drop((self.child.kill(), self.child.wait()));
    }
}
