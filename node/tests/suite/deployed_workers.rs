//! The files of `node/deploy` that start workers outside Kubernetes.

use std::collections::BTreeSet;
use std::process::Command;

use crate::support::today;

const NODE_UNIT: &str = include_str!("../../deploy/atelierd.service");
const WORKER_UNIT: &str = include_str!("../../deploy/atelier-worker.service");

/// The beginnings of the settings in which the two units may differ.
const OWN_SETTINGS: [&str; 15] = [
    "CacheDirectory=",
    "Environment",
    "ExecStart=/",
    "Group=",
    "InaccessiblePaths=-/etc/atelier/environment",
    "LimitNOFILE=",
    "LoadCredential=",
    "LogsDirectory",
    "RestartSec=",
    "StateDirectory=",
    "TimeoutStartSec=",
    "TimeoutStopSec=",
    "Type=",
    "User=",
    "WorkingDirectory=",
];

fn service_settings(unit: &str) -> impl Iterator<Item = &str> {
    let section = unit.lines().skip_while(|line| *line != "[Service]");
    section.filter(|line| !line.starts_with('#') && line.contains('='))
}

#[test]
fn both_units_have_the_same_restrictions() {
    let is_common = |line: &&str| !OWN_SETTINGS.iter().any(|own| line.starts_with(own));
    let [node, worker] = [NODE_UNIT, WORKER_UNIT]
        .map(|unit| BTreeSet::from_iter(service_settings(unit).filter(is_common)));

    assert_eq!(node, worker);
    for setting in ["LimitCORE=0", "UMask=0077", "NoNewPrivileges=yes"] {
        assert!(node.contains(setting), "{setting}");
    }
    // Such a command could run as root, with the service's variables and directories.
    assert!(!node.iter().any(|line| line.starts_with("Exec")), "{node:?}");
}

#[test]
fn a_worker_has_neither_the_nodes_user_nor_its_variables() {
    for key in ["User=", "Group=", "EnvironmentFile="] {
        let [node, worker] = [NODE_UNIT, WORKER_UNIT].map(|unit| {
            BTreeSet::from_iter(service_settings(unit).filter(|line| line.starts_with(key)))
        });
        assert!(!worker.is_empty() && worker.is_disjoint(&node), "{worker:?}");
    }
}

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
    let setting = |key| WORKER_UNIT.lines().find_map(|line| line.strip_prefix(key)).expect(key);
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
