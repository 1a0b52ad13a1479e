//! A native library that prints to standard output does not disturb the engine's frames.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use crate::support::{Cluster, Setup, picture, today};

const SOURCE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/noisy.c");

#[tokio::test(flavor = "multi_thread")]
async fn what_a_library_prints_goes_to_the_log() {
    let folder = tempfile::tempdir().unwrap();
    let (library, program) = (folder.path().join("noisy.so"), folder.path().join("atelierd"));
    let mut compiler = Command::new("cc");
    compiler.args(["-shared", "-fPIC", "-w", "-o"]).arg(&library).arg(SOURCE);
    assert!(compiler.status().unwrap().success());
    let script = format!("#!/bin/sh\nexport LD_PRELOAD={library:?}\nexec {:?} \"$@\"\n", today());
    fs::write(&program, script).unwrap();
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();

    let cluster = Cluster::start(Setup { peers: 1, program, ..Setup::default() });
    cluster.client().run(&picture("a cat", 7, 1), |_, _| ()).await.unwrap();
    let log = cluster.log_of(1);
    assert!(log.contains("noisy: loaded") && log.contains("noisy: running"), "{log}");
}
