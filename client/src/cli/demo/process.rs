//! Builds the command that runs `atelierd` for the demo, and describes its exit status.

use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{ExitStatus, Stdio};

use tokio::process::Command;

/// Part of util-linux, which every Debian has.
const SETPRIV: &str = "/usr/bin/setpriv";

/// Keys of the `[engine]` table with their values.
pub(super) type Settings = Vec<(&'static str, String)>;

/// The daemon, told to stop when this process dies where the machine can do that.
pub(super) fn command(atelierd: &Path, settings: &Settings) -> Command {
    // A bare name would be looked up in PATH by one and in the directory by the other.
    let atelierd = std::path::absolute(atelierd).unwrap_or_else(|_| atelierd.to_owned());
    let mut command = Command::new(&atelierd);
    if Path::new(SETPRIV).is_file() {
        command = Command::new(SETPRIV);
        command.args(["--pdeathsig", "TERM", "--"]).arg(atelierd);
    }
    for (name, _) in std::env::vars_os() {
        if !is_inherited(&name.to_string_lossy(), settings) {
            command.env_remove(name);
        }
    }
    command.stdin(Stdio::null()).kill_on_drop(true);
    command
}

/// Whether the daemon gets a variable. Variables outrank its configuration file, so it gets only
/// those engine settings that the demo does not set itself.
fn is_inherited(variable: &str, settings: &Settings) -> bool {
    let Some(name) = variable.strip_prefix("ATELIER_") else { return true };
    let Some(key) = name.strip_prefix("ENGINE_") else { return name.starts_with("CUDA_") };
    key != "ENABLED" && !settings.iter().any(|(own, _)| own.eq_ignore_ascii_case(key))
}

pub(super) fn how(status: ExitStatus) -> String {
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("exited with code {code}"),
        (None, Some(signal)) => format!("was killed by signal {signal}"),
        (None, None) => "exited".to_owned(),
    }
}
