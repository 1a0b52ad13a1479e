//! Which builds have CUDA. `make` only prints its commands here, so nothing is built.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Output};

use crate::support::today;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
/// An ordinary Debian user's, which lacks `ldconfig`.
const USER_PATH: &str = "/usr/local/bin:/usr/bin:/bin";
const DRIVER: &str = "libcuda.so.1";
const NO_DRIVER: &str = "libc.so.6";

#[test]
fn a_package_has_cuda_unless_it_is_turned_off() {
    assert!(has_cuda(NO_DRIVER, "make -n package"));
    assert!(has_cuda(DRIVER, "make -n package"));
    assert!(!has_cuda(DRIVER, "make -n package CUDA=0"));
    assert!(!has_cuda(DRIVER, "CUDA=0 make -n package"));
}

#[test]
fn other_targets_have_cuda_if_there_is_a_driver() {
    for target in ["demo", "drill", "bench-log"] {
        assert!(has_cuda(DRIVER, &format!("make -n {target}")));
        assert!(!has_cuda(NO_DRIVER, &format!("make -n {target}")));
        assert!(!has_cuda(DRIVER, &format!("make -n {target} CUDA=0")));
        assert!(has_cuda(NO_DRIVER, &format!("make -n {target} CUDA=1")));
    }
}

#[test]
fn another_value_is_refused_on_the_command_line_and_ignored_in_the_environment() {
    for value in ["no", "", "0 1", "%"] {
        let output = run(DRIVER, &format!("make -n package CUDA='{value}'"));
        assert_fails(&output, &format!("CUDA is '{value}', expected 0 or 1"));
    }
    assert!(has_cuda(NO_DRIVER, "CUDA=/usr/local/cuda make -n package"));
    assert!(!has_cuda(NO_DRIVER, "CUDA=/usr/local/cuda make -n demo"));
}

#[test]
fn programs_without_cuda_are_not_packaged_by_default() {
    let programs = tempfile::tempdir().unwrap();
    for name in ["atelier", "atelierd"] {
        let path = programs.path().join(name);
        fs::write(&path, "#!/bin/sh\necho 'atelierd 0.2.0 (cpu)'\n").unwrap();
        fs::set_permissions(path, Permissions::from_mode(0o755)).unwrap();
    }
    let path = programs.path().display();
    let line = format!("ATELIER_PROGRAMS='{path}' CARGO_TARGET_DIR='{path}' node/scripts/package");
    assert_fails(&run(NO_DRIVER, &line), "was built without CUDA");
}

#[test]
fn the_version_is_followed_by_the_back_ends() {
    let output = Command::new(today()).arg("--version").output().unwrap();
    let line = String::from_utf8(output.stdout).unwrap();
    let backends = line.strip_prefix(concat!("atelierd ", env!("CARGO_PKG_VERSION")));
    // `ATELIER_PROGRAMS` may name a build with other features than this test's.
    assert!(matches!(backends, Some(" (cpu)\n" | " (cpu, cuda)\n")), "{line}");
}

#[track_caller]
fn has_cuda(library: &str, line: &str) -> bool {
    let output = run(library, line);
    assert!(output.status.success(), "{line}: {output:?}");
    let commands = String::from_utf8(output.stdout).unwrap();
    let is_build = |line: &&str| line.starts_with("cargo build") || line.contains("build-release");
    let build = commands.lines().find(is_build).unwrap();
    build.contains("--features atelier-node/cuda")
}

#[track_caller]
fn assert_fails(output: &Output, message: &str) {
    assert!(!output.status.success(), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains(message), "{output:?}");
}

/// Runs a line of shell with [`USER_PATH`], on a machine whose `ldconfig` lists only `library`.
fn run(library: &str, line: &str) -> Output {
    // The function replaces `ldconfig` in every bash, but works only where the real one is found.
    let startup = tempfile::NamedTempFile::new().unwrap();
    let mock = format!("ldconfig() {{ type -P ldconfig >/dev/null && echo {library}; }}");
    fs::write(&startup, mock).unwrap();
    let mut shell = Command::new("/bin/bash");
    shell.env_clear().env("PATH", USER_PATH).env("BASH_ENV", startup.path());
    shell.current_dir(ROOT).args(["-c", line]).output().unwrap()
}
