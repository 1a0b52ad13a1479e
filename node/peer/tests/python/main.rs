//! A Python client, generated from the contracts by grpcio-tools, against a real peer; and the tools
//! that people have ([`tools`]), also while a leader is killed ([`failover`]).
//!
//! `.ci/setup` installs the packages of the `.txt` files here before any test starts.

#![allow(clippy::unwrap_used, reason = "a test that panics has failed")]
#![forbid(unsafe_code)]

mod failover;
mod tools;

use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::Arc;
use std::time::Duration;

use atelier_engine::port::Engine;
use atelier_engine::testing::PaperEngine;
use atelier_peer::config::{Config, Member};
use atelier_peer::peer::{Listeners, Outside, Peer};
use tokio::net::TcpListener;

/// Returns the interpreter of an environment that `.ci/setup` installs, or reports the test as skipped.
fn python_with(packages: &str) -> Option<PathBuf> {
    let environment = Path::new(env!("CARGO_TARGET_TMPDIR")).join("python").join(packages);
    if !environment.join("installed").exists() {
        atelier_testing::skip(
            &format!("the packages of {packages}.txt are missing"),
            "run `.ci/setup full`",
        );
        return None;
    }
    Some(environment.join("bin/python3"))
}

/// A cluster of one, ready, and its gRPC address.
async fn start(directory: &Path, engine: Arc<dyn Engine>) -> (Peer, String) {
    let bind = || TcpListener::bind("127.0.0.1:0");
    let listeners = Listeners { grpc: bind().await.unwrap(), http: bind().await.unwrap() };
    let address = listeners.grpc.local_addr().unwrap().to_string();
    let peers = vec![Member { id: 1, address: format!("http://{address}") }];
    let data = directory.join("data");
    let mut config = Config::default();
    (config.node, config.data, config.peers) = (1, data, peers);
    let outside = Outside::open(&config, Some(engine)).await.unwrap();
    let peer = Peer::start(&config, outside, Some(listeners)).await.unwrap();
    peer.ready().await;
    (peer, address)
}

fn run(python: &Path, address: &str, generated: &Path) -> Output {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    let contracts = here.join("../../proto");
    let mut generate = Command::new(python);
    generate.args(["-m", "grpc_tools.protoc"]);
    for path in [&contracts, &here.join("tests/python")] {
        generate.arg(format!("-I{}", path.display()));
    }
    for kind in ["--python_out", "--grpc_python_out"] {
        generate.arg(format!("{kind}={}", generated.display()));
    }
    generate.args(["client/v1/client.proto", "health.proto"]);
    let output = generate.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let mut client = Command::new(python);
    client.arg(here.join("tests/python/draw.py")).arg(address);
    client.env("PYTHONPATH", generated).env("PYTHONDONTWRITEBYTECODE", "1");
    client.output().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_generated_by_grpcio_tools_works_unmodified() {
    let Some(python) = python_with("grpc") else { return };
    let directory = tempfile::tempdir().unwrap();
    let (peer, address) = start(directory.path(), Arc::new(PaperEngine::new(Duration::ZERO))).await;
    let generated = directory.path().to_owned();
    let ran = tokio::task::spawn_blocking(move || run(&python, &address, &generated));
    let output = ran.await.unwrap();
    peer.stop().await;
    let (told, errors) =
        (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{told}{errors}");
    assert!(told.ends_with("done\n"), "{told}{errors}");
}
