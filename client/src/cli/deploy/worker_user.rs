//! Separates a worker from the node, whose user and environment file it shared up to release 0.4.

use std::io::{self, ErrorKind};
use std::path::Path;

use super::host::{self, NODE_USER, WORKER_USER, execute};

pub(super) const HOME: &str = "/var/lib/atelier-worker";
/// The Debian package writes it during an upgrade, so that a worker keeps its user until now.
const DROP_IN: &str = "/etc/systemd/system/atelier-worker.service.d/shared-user.conf";
/// The beginnings of the lines that a worker may have of the node's environment file.
const VARIABLES: [&str; 15] = [
    "ATELIER_DATA=",
    "ATELIER_ENGINE_",
    "ATELIER_LISTEN_HTTP=",
    "ATELIER_LOG=",
    "ATELIER_LOG_FORMAT=",
    "ATELIER_REGION=",
    "ATELIER_TLS_CA=",
    "CUDA_",
    "HTTP_PROXY=",
    "HTTPS_PROXY=",
    "LD_LIBRARY_PATH=",
    "NO_PROXY=",
    "PATH=",
    "PYTHONPATH=",
    "VIRTUAL_ENV=",
];

/// Whether the installed worker has the node's user.
pub(super) fn is_shared() -> bool {
    Path::new(DROP_IN).exists() || is_of_node_user(HOME)
}

/// Returns a path of the node's user that the worker's variables name. Without it, the worker fails.
pub(super) fn needed_path(environment: &Path) -> Option<String> {
    let variables = variables_of(&atelier_files::text::read(environment).ok()?);
    let values = variables.lines().filter_map(|line| Some(line.split_once('=')?.1));
    let mut paths =
        values.map(|value| value.trim_matches(['"', '\''])).filter(|it| it.starts_with('/'));
    paths
        .find(|path| !Path::new(path).starts_with(HOME) && is_of_node_user(path))
        .map(str::to_owned)
}

fn is_of_node_user(path: &str) -> bool {
    let owner = execute("stat", &["--dereference", "--format=%U", path]);
    owner.is_ok_and(|owner| owner.trim() == NODE_USER)
}

/// Gives a stopped worker's files to its own user.
pub(super) fn separate() -> anyhow::Result<()> {
    if Path::new(HOME).exists() {
        // It follows no link below the directory.
        let (from, to) = (format!("--from={NODE_USER}"), format!("{WORKER_USER}:"));
        execute("chown", &["--recursive", &from, &to, &format!("{HOME}/")])?;
    }
    match std::fs::remove_file(DROP_IN) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error.into()),
        _ => Ok(()),
    }
}

/// Changes the worker's section in a file of Supervisor, and keeps the operator's other settings.
pub(super) fn separate_in_supervisor(file: &Path, heading: &str) -> io::Result<()> {
    let mut text = String::new();
    let mut is_in_section = false;
    for line in std::fs::read_to_string(file)?.lines() {
        if line.starts_with('[') {
            is_in_section = line.starts_with(heading);
        }

        if !is_in_section {
            text += line;
        } else if line.replace(' ', "") == format!("user={NODE_USER}") {
            text += &format!("user={WORKER_USER}");
        } else {
            text += &line
                .replace("/etc/atelier/environment", "/etc/atelier/worker.environment")
                .replace("/var/log/atelier/worker.log", "/var/log/atelier-worker/supervisor.log");
        }
        text.push('\n');
    }
    std::fs::write(file, text)
}

/// Returns the lines of the node's environment file that a worker may have.
pub(super) fn variables_of(environment: &str) -> String {
    let is_allowed = |line: &&str| {
        let data = line.strip_prefix("ATELIER_DATA=").map(|path| path.trim_matches(['"', '\'']));
        let is_nodes_data = data.is_some_and(|path| host::is_of_a_node(Path::new(path)));
        !is_nodes_data && VARIABLES.iter().any(|it| line.to_uppercase().starts_with(it))
    };
    environment.lines().map(str::trim).filter(is_allowed).flat_map(|line| [line, "\n"]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_gets_neither_the_nodes_secrets_nor_its_data_directory() -> io::Result<()> {
        let data = tempfile::tempdir()?;
        for name in ["log", "state"] {
            std::fs::create_dir(data.path().join(name))?;
        }
        let own = "ATELIER_DATA=/mnt/worker\nATELIER_ENGINE_BACKEND=cuda\nhttps_proxy=http://a\n";
        let nodes = format!(
            "ATELIER_CLUSTER_TOKEN=a\nAWS_SECRET_ACCESS_KEY=b\nHF_TOKEN=c\nUNKNOWN=d\n\
             ATELIER_TLS_KEY=e\nATELIER_DATA={:?}\n",
            data.path()
        );

        assert_eq!(variables_of(&(nodes + own)), own);
        Ok(())
    }

    #[test]
    fn only_the_workers_section_changes() -> io::Result<()> {
        let node = include_str!("../../../../node/deploy/supervisor.conf");
        let worker = include_str!("../../../../node/deploy/supervisor-worker.conf");
        let released = worker
            .replace("user=atelier-worker", "user = atelier")
            .replace("worker.environment", "environment")
            .replace("atelier-worker/supervisor.log", "atelier/worker.log");
        let file = tempfile::NamedTempFile::new()?;
        std::fs::write(&file, format!("{released}priority=5\n{node}"))?;

        separate_in_supervisor(file.path(), "[program:atelier-worker]")?;

        assert_eq!(std::fs::read_to_string(&file)?, format!("{worker}priority=5\n{node}"));
        Ok(())
    }
}
