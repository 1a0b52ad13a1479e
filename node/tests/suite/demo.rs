//! `atelier demo` with real daemons.

use std::path::Path;
use std::process::{Command, Output, Stdio};

use crate::support::{Setup, command_line, free_ports};

/// Reserves all ports that a demo of three nodes may use, and returns the first.
pub(crate) fn base_port() -> String {
    const PORTS: u16 = 30;
    loop {
        let ports = free_ports(PORTS.into());
        if ports.last() == Some(&(ports[0] + PORTS - 1)) {
            return ports[0].to_string();
        }
    }
}

fn demo(directory: &Path, model: &Path, flags: &[&str]) -> Output {
    let port = base_port();
    let mut command = Command::new(command_line());
    // A failover takes minutes on a busy machine. The timeout is below nextest's limit of 600 s,
    // so that a failed test still shows the demo's output.
    command.args(["demo", "--base-port", &port, "--prompt", "a cat", "--timeout", "540s"]);
    command.arg("--directory").arg(directory).arg("--model").arg(model).args(flags);
    command.stdin(Stdio::null()).output().unwrap()
}

#[test]
fn the_demo_plans_and_generates_the_requested_size() {
    let directory = tempfile::tempdir().unwrap();
    let flags = ["--size", "128x64", "--steps", "2", "--backend", "cpu"];
    let output = demo(directory.path(), &Setup::default().model, &flags);
    let notes = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && notes.contains("generate on the CPU"), "{notes}");
    assert!(String::from_utf8_lossy(&output.stdout).contains("denoise, 2 steps"));
    let png = std::fs::read(directory.path().join("a-cat-7.png")).unwrap();
    assert_eq!(png[16..24], [0, 0, 0, 128, 0, 0, 0, 64], "width and height in the PNG header");
}

#[test]
fn the_demo_fails_with_the_reason_of_an_engine_that_cannot_load() {
    let directory = tempfile::tempdir().unwrap();
    let model = directory.path().join("model");
    let copied = Command::new("cp").arg("-r").arg(Setup::default().model).arg(&model).status();
    assert!(copied.unwrap().success());
    std::fs::write(model.join("vae/config.json"), "{").unwrap();
    let output = demo(directory.path(), &model, &["--peers", "1"]);
    let notes = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{notes}");
    assert!(notes.contains("vae/config.json"), "{notes}");
}

#[test]
fn the_demo_kills_a_worker_and_the_job_resumes_with_the_same_bytes() {
    let directory = tempfile::tempdir().unwrap();
    let output = demo(directory.path(), &Setup::default().model, &["--failover"]);
    let [report, notes] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    assert!(output.status.success(), "{report}{notes}");

    let node_that = |text: &str| {
        let line = report.lines().find(|line| line.contains(text));
        line.unwrap_or_else(|| panic!("no {text:?} in {report}")).split_whitespace().nth(1).unwrap()
    };
    let killed = node_that("was killed after step");
    assert_ne!(node_that("resumed the job"), killed);
    assert!(report.contains("all 12 images are the same, byte for byte"), "{report}");

    let cluster = report.rsplit_once(" are in ").unwrap().1.trim();
    let log = std::fs::read_to_string(format!("{cluster}/peer-{killed}.log")).unwrap();
    assert_eq!(log.matches("Running on local URL").count(), 2, "it has started twice");
}

#[test]
fn a_failover_that_cannot_be_shown_is_refused_or_with_auto_skipped() {
    let (directory, model) = (tempfile::tempdir().unwrap(), Setup::default().model);
    for (flag, code) in [("--failover", 2), ("--failover=auto", 0)] {
        let output = demo(directory.path(), &model, &[flag, "--peers", "1"]);
        let notes = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.code() == Some(code) && notes.contains("needs three nodes"),
            "{notes}"
        );
    }
}
