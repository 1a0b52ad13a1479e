//! Starts, stops and observes a service under systemd or Supervisor.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;

use super::bundle::DATA_DIRECTORY;
use super::host::{NODE_USER, WORKER_USER, create_directory, execute};
use super::{supervisor, worker_user};
use crate::cli::daemon;
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::text::note;

/// The directories that Debian's and Fedora's Supervisor include, with the ending that each expects.
const SUPERVISOR_DIRECTORIES: [(&str, &str); 2] =
    [("/etc/supervisor/conf.d", "conf"), ("/etc/supervisord.d", "ini")];
/// The lines of a log that explain a failure.
const LOG_LINES: &str = "6";

/// One of the two services.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Program {
    /// The name of its unit, and of its program in Supervisor.
    pub(super) name: &'static str,
    pub(super) user: &'static str,
    /// What Supervisor needs, and systemd has in the unit.
    supervisor_file: &'static str,
    directories: &'static [&'static str],
    /// Supervisor opens it as root, so its folder belongs to root.
    log: &'static str,
    /// The log up to release 0.4, in a folder of the node's user.
    former_log: &'static str,
}

pub(super) const NODE: Program = Program {
    name: "atelierd",
    user: NODE_USER,
    supervisor_file: include_str!("../../../../node/deploy/supervisor.conf"),
    directories: &[DATA_DIRECTORY, "/var/cache/atelier", "/var/log/atelier"],
    log: "/var/log/atelierd/supervisor.log",
    former_log: "/var/log/atelier/supervisor.log",
};

pub(super) const WORKER: Program = Program {
    name: "atelier-worker",
    user: WORKER_USER,
    supervisor_file: include_str!("../../../../node/deploy/supervisor-worker.conf"),
    directories: &[worker_user::HOME],
    log: "/var/log/atelier-worker/supervisor.log",
    former_log: "/var/log/atelier/worker.log",
};

/// A worker of release 0.4 that still has the node's user.
pub(super) const SHARED_WORKER: Program = Program { user: NODE_USER, ..WORKER };

/// A service under its manager.
pub(super) struct Managed {
    program: &'static Program,
    /// Where Supervisor reads the program; `None` under systemd.
    supervisor_file: Option<PathBuf>,
}

/// The state of a service's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Process {
    Starting,
    Running { pid: u32 },
    Exited,
}

impl Managed {
    /// Finds the manager, and fails unless it can run the program. Changes nothing.
    pub(super) fn find(
        program: &'static Program,
        supervisor_file: Option<&Path>,
    ) -> Result<Managed, Failure> {
        if supervisor_file.is_none() && Path::new("/run/systemd/system").exists() {
            let hint = "install the Debian package, or the tarball in /usr/local";
            for arguments in [&["daemon-reload"][..], &["cat", program.name]] {
                execute("systemctl", arguments).map_err(|error| Failure::from(error).hint(hint))?;
            }
            return Ok(Managed { program, supervisor_file: None });
        }

        execute("supervisorctl", &["pid"]).map_err(|error| {
            Failure::new(Exit::Failed, "neither systemd nor Supervisor is running")
                .why([format!("{error:#}")])
                .hint("start supervisord, or only write the files with --no-start")
        })?;
        let mut usual = SUPERVISOR_DIRECTORIES.iter().filter(|(it, _)| Path::new(it).is_dir());
        let usual =
            usual.next().map(|(it, ending)| format!("{it}/{}.{ending}", program.name).into());
        let file = supervisor_file.map(Path::to_owned).or(usual).ok_or_else(|| {
            Failure::new(Exit::Failed, "Supervisor's configuration is not in a usual place")
                .hint("give --supervisor FILE, a new file that its [include] section matches")
        })?;

        let managed = Managed { program, supervisor_file: Some(file.clone()) };
        if !managed.is_known()
            && std::fs::read_to_string(&file).is_ok_and(|it| !it.contains(&managed.heading()))
        {
            let what =
                format!("{} exists with other contents; nothing was changed", file.display());
            return Err(Failure::new(Exit::Conflict, what).hint("give --supervisor a new file"));
        }
        Ok(managed)
    }

    pub(super) fn is_supervisor(&self) -> bool {
        self.supervisor_file.is_some()
    }

    /// If the worker has the node's user, stops it, and gives it its own from the next start on.
    pub(super) fn separate_worker(&self) -> anyhow::Result<()> {
        let had_drop_in = worker_user::remove_drop_in()?;
        if !self.edit_file(worker_user::separate)? && !had_drop_in {
            return Ok(());
        }

        self.stop()?;
        if !self.is_supervisor() {
            execute("systemctl", &["daemon-reload"])?;
        }
        note(&format!("the worker's user is now {WORKER_USER}"));
        Ok(())
    }

    pub(super) fn stop(&self) -> anyhow::Result<()> {
        let name = self.program.name;
        if self.is_running() {
            note(&format!(
                "stopping {name}, which hands over its jobs; this can take several minutes"
            ));
        }
        match self.supervisor_file {
            None => execute("systemctl", &["stop", name]).map(drop),
            Some(_) if self.is_known() => execute("supervisorctl", &["stop", name]).map(drop),
            Some(_) => Ok(()),
        }
    }

    /// Starts the service unless it runs, also at every boot. Does not wait until it is ready.
    pub(super) fn start(&self) -> Result<(), Failure> {
        let Program { name, user, .. } = *self.program;
        let Some(file) = &self.supervisor_file else {
            execute("systemctl", &["enable", name])?;
            // An earlier failure must not be taken for one of this start.
            drop(execute("systemctl", &["reset-failed", name]));
            return Ok(execute("systemctl", &["start", "--no-block", name]).map(drop)?);
        };

        self.program.directories.iter().try_for_each(|path| create_directory(path, user))?;
        self.prepare_log()?;
        if self.is_known() {
            if self.is_in(file) && !self.is_running() {
                // Only this makes Supervisor read a changed file.
                drop(execute("supervisorctl", &["update", name]));
            }
            // If the process exits at once, `process` shows that.
            drop(execute("supervisorctl", &["start", name]));
            return Ok(());
        }

        if !self.is_in(file) {
            let daemon = daemon::locate(Exit::Failed)?.display().to_string();
            let text = self.program.supervisor_file.replace("/usr/local/bin/atelierd", &daemon);
            std::fs::write(file, text)
                .with_context(|| format!("cannot write {}", file.display()))?;
            note(&format!("wrote {}", file.display()));
        }
        execute("supervisorctl", &["update", name]).map(drop).map_err(|error| {
            Failure::from(error)
                .hint("the [include] section of supervisord.conf must match that file")
        })
    }

    /// Creates the log's folder, where the service can only read, and moves a former log there.
    fn prepare_log(&self) -> anyhow::Result<()> {
        let Program { name, user, log, former_log, .. } = *self.program;
        let (folder, _) = log.rsplit_once('/').expect("a log's path is absolute");
        execute("install", &["-d", "-m750", "-o", "root", "-g", user, folder])?;

        if self.edit_file(|line| line.replace(former_log, log))? && self.is_running() {
            note(&format!(
                "warning: Supervisor writes as root to {former_log}, which the service can \
                 replace; run `supervisorctl update {name}`, which restarts it with {log}"
            ));
        }
        supervisor::link_log(former_log, log).with_context(|| format!("cannot link {former_log}"))
    }

    /// Edits the lines of the program in Supervisor's file, and returns whether any has changed.
    fn edit_file(&self, edit: impl Fn(&str) -> String) -> anyhow::Result<bool> {
        let Some(file) = &self.supervisor_file else { return Ok(false) };
        let text = std::fs::read_to_string(file).unwrap_or_default();
        let edited = supervisor::edit_section(&text, &self.heading(), edit);
        if edited == text {
            return Ok(false);
        }

        std::fs::write(file, edited).with_context(|| format!("cannot write {}", file.display()))?;
        Ok(true)
    }

    fn is_running(&self) -> bool {
        matches!(self.process(), Process::Running { .. })
    }

    pub(super) fn process(&self) -> Process {
        let running =
            |pid: &str| pid.parse().map_or(Process::Starting, |pid| Process::Running { pid });
        if self.is_supervisor() {
            let status = self.supervisor_status();
            let words = Vec::from_iter(status.split([' ', ',']).filter(|word| !word.is_empty()));
            return match words[..] {
                [_, "RUNNING", "pid", pid, ..] => running(pid),
                [_, "EXITED" | "BACKOFF" | "FATAL", ..] => Process::Exited,
                _ => Process::Starting,
            };
        }

        let show = |property| {
            execute("systemctl", &["show", "--value", "-p", property, self.program.name])
        };
        let [state, pid] = ["SubState", "MainPID"].map(|it| show(it).unwrap_or_default());
        match (state.trim(), pid.trim()) {
            ("failed" | "auto-restart", _) => Process::Exited,
            (_, "0") => Process::Starting,
            (_, pid) => running(pid),
        }
    }

    /// Returns the last lines of the service's log.
    pub(super) fn log_tail(&self) -> Vec<String> {
        let tail = match self.supervisor_file {
            None => execute(
                "journalctl",
                &["-q", "-o", "cat", "-n", LOG_LINES, "-t", "atelierd", "-u", self.program.name],
            ),
            Some(_) => execute("tail", &["-n", LOG_LINES, self.program.log]),
        };
        tail.unwrap_or_default().lines().map(str::to_owned).collect()
    }

    /// Returns the command that shows the service's log.
    pub(super) fn log_command(&self) -> String {
        match self.supervisor_file {
            None => format!("journalctl -u {}", self.program.name),
            Some(_) => format!("supervisorctl tail {}", self.program.name),
        }
    }

    fn heading(&self) -> String {
        format!("[program:{}]", self.program.name)
    }

    fn is_in(&self, file: &Path) -> bool {
        std::fs::read_to_string(file).is_ok_and(|text| text.contains(&self.heading()))
    }

    /// Whether Supervisor has the program, perhaps from a file that the operator has changed.
    fn is_known(&self) -> bool {
        self.supervisor_status().split_whitespace().next() == Some(self.program.name)
    }

    /// Returns a line such as `atelierd RUNNING pid 7, uptime 0:01:00`. Its exit code varies with the state.
    fn supervisor_status(&self) -> String {
        let output = Command::new("supervisorctl").args(["status", self.program.name]).output();
        output.map(|it| String::from_utf8_lossy(&it.stdout).trim().to_owned()).unwrap_or_default()
    }
}
