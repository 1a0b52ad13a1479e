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

/// Whether the installed worker has the node's user, and must keep it. Only the operator knows
/// which files it needs, and shows that they are handed over by giving it `HOME` too.
pub(super) fn is_shared() -> bool {
    !belongs_to(WORKER_USER) && (Path::new(DROP_IN).exists() || belongs_to(NODE_USER))
}

fn belongs_to(user: &str) -> bool {
    execute("stat", &["--dereference", "--format=%U", HOME]).is_ok_and(|owner| owner.trim() == user)
}

/// Deletes the package's drop-in, and returns whether there was one.
pub(super) fn remove_drop_in() -> io::Result<bool> {
    match std::fs::remove_file(DROP_IN) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        removed => removed.map(|()| true),
    }
}

/// Returns a line of a worker's section in Supervisor's file, as it is for the worker's own user.
pub(super) fn separate(line: &str) -> String {
    if line.replace(' ', "") == format!("user={NODE_USER}") {
        return format!("user={WORKER_USER}");
    }
    line.replace("/etc/atelier/environment", "/etc/atelier/worker.environment")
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
    fn the_workers_section_gets_its_user_and_its_environment_file() {
        let worker = include_str!("../../../../node/deploy/supervisor-worker.conf");
        let released = worker
            .replace("user=atelier-worker", "user = atelier")
            .replace("worker.environment", "environment");

        assert_eq!(Vec::from_iter(released.lines().map(separate)), Vec::from_iter(worker.lines()));
    }
}
