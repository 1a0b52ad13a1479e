//! Starts, stops and observes a service under systemd or Supervisor.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;

use super::bundle::DATA_DIRECTORY;
use super::host::{NODE_USER, WORKER_USER, create_directory, execute, protect_log};
use super::worker_user;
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
    log: &'static str,
}

pub(super) const NODE: Program = Program {
    name: "atelierd",
    user: NODE_USER,
    supervisor_file: include_str!("../../../../node/deploy/supervisor.conf"),
    directories: &[DATA_DIRECTORY, "/var/cache/atelier"],
    log: "/var/log/atelier/supervisor.log",
};

pub(super) const WORKER: Program = Program {
    name: "atelier-worker",
    user: WORKER_USER,
    supervisor_file: include_str!("../../../../node/deploy/supervisor-worker.conf"),
    directories: &[worker_user::HOME],
    log: "/var/log/atelier-worker/supervisor.log",
};

/// A worker of release 0.4 that needs files of the node's user.
pub(super) const SHARED_WORKER: Program =
    Program { user: NODE_USER, log: "/var/log/atelier/worker.log", ..WORKER };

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

    /// Stops a worker that has the node's user, and gives it its own from the next start on.
    pub(super) fn separate_worker(&self) -> Result<(), Failure> {
        let file = self.supervisor_file.as_ref();
        let is_known = self.is_supervisor() && self.is_known();
        if let Some(file) = file.filter(|file| is_known && !self.is_in(file)) {
            let what = format!("the worker needs a new user, but is not in {}", file.display());
            return Err(Failure::new(Exit::Conflict, what)
                .hint("give --supervisor the file that has its program"));
        }

        self.stop()?;
        if let Some(file) = file.filter(|file| self.is_in(file)) {
            worker_user::separate_in_supervisor(file, &self.heading())
                .with_context(|| format!("cannot write {}", file.display()))?;
        }
        if is_known {
            // Supervisor then reads the changed file at the next start.
            execute("supervisorctl", &["remove", self.program.name])?;
        }
        worker_user::separate()?;
        if !self.is_supervisor() {
            execute("systemctl", &["daemon-reload"])?;
        }
        note(&format!(
            "the worker's user is now {WORKER_USER}; give it any other folder that the worker or \
             its server writes"
        ));
        Ok(())
    }

    pub(super) fn stop(&self) -> anyhow::Result<()> {
        let name = self.program.name;
        if matches!(self.process(), Process::Running { .. }) {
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
        protect_log(self.program.log, user)?;
        if self.is_known() {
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
