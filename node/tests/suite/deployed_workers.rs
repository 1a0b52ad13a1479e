//! The files of `node/deploy` that start workers outside Kubernetes.

use std::process::Command;

use crate::support::today;

#[test]
fn the_autoscaler_passes_its_tests() {
    let tests = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/python/test_autoscale.py");
    let Ok(output) = Command::new("python3").args(["-B", tests]).output() else {
        return atelier_testing::skip("python3 is missing", "install Python 3.10 or later");
    };
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn the_unit_does_not_restart_a_worker_with_a_damaged_token() {
    let unit = include_str!("../../deploy/atelier-worker.service");
    let setting = |key| unit.lines().find_map(|line| line.strip_prefix(key)).expect(key);
    let (name, path) = setting("LoadCredential=").split_once(':').unwrap();
    assert!(include_str!("../../deploy/cloud-init.yaml").contains(&format!("path: {path}\n")));

    let credentials = tempfile::tempdir().unwrap();
    std::fs::write(credentials.path().join(name), "atw_REPLACE").unwrap();
    let directory = credentials.path().to_str().unwrap();
    let words = setting("ExecStart=").split(' ').skip(1);
    let words = words.map(|word| word.replace("${CREDENTIALS_DIRECTORY}", directory));
    let output = Command::new(today()).args(words).output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(error.contains("the worker token is cut off"), "{error}");
    assert_eq!(output.status.code(), setting("RestartPreventExitStatus=").parse().ok());
}
