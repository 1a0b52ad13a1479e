//! How `atelierd worker` starts for a pool, before any node or server has responded.

use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use atelier_proto::worker_token::WorkerToken;

use crate::support::{PATIENCE, today};

/// A running worker, which is killed when dropped.
pub(crate) struct Worker(pub(crate) Child);

impl Drop for Worker {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Returns the command of a worker whose node and server are both `silent`.
fn command(directory: &Path, silent: &TcpListener) -> Command {
    let address = silent.local_addr().unwrap().to_string();
    let token = WorkerToken::new(vec![address.clone()], [7; 40]).encode();
    let mut command = Command::new(today());
    command.current_dir(directory).env_clear().stdin(Stdio::null());
    command.env("ATELIER_WORKER_TOKEN", token).env("PATH", "/usr/bin:/bin");
    command.args(["worker", "--http", "127.0.0.1:0", "--upstream", &format!("http://{address}")]);
    command
}

#[test]
fn a_worker_refuses_a_relay_and_a_bad_pool_name_with_the_remedy() {
    let (directory, silent) =
        (tempfile::tempdir().unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
    for (flags, expected) in [
        ("--serves chat", "engine.protocol: expected comfyui or openai-images (--protocol)"),
        ("--serves a/b --protocol comfyui", "engine.serves: expected a pool's name"),
        ("--serves a --protocol openai-images --upstream-dir .", "engine.upstream_dir: expected"),
        ("--serves a --protocol openai-images --comfy-org-key-file k", "comfy_org_key_file: "),
    ] {
        let output = command(directory.path(), &silent).args(flags.split(' ')).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(2) && error.contains(expected), "{error}");
    }
}

#[test]
fn a_worker_without_a_model_starts_its_server_without_the_token() {
    let (directory, silent) =
        (tempfile::tempdir().unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
    let server = r#"engine.command=["sh", "-c", "env >new && mv new seen && exec sleep 600"]"#;
    let mut command = command(directory.path(), &silent);
    command.args(["--protocol", "comfyui", "--serves", "studio", "--set", server]);
    let (mut worker, begun) = (Worker(command.spawn().unwrap()), Instant::now());
    let seen = loop {
        if let Ok(seen) = std::fs::read_to_string(directory.path().join("seen")) {
            break seen;
        }
        assert_eq!(worker.0.try_wait().unwrap(), None, "the worker exited");
        assert!(begun.elapsed() < PATIENCE, "the server was not started");
        std::thread::sleep(Duration::from_millis(20));
    };
    assert!(seen.contains("PATH=") && !seen.contains("atw_"), "{seen}");
}
