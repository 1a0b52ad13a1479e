//! What tests and benchmarks of real processes share: the built programs, free ports, an S3 server,
//! the production layout, and what happens when a prerequisite is missing.
//!
//! The hidden modules `comfyui`, `disk`, `network`, `polling`, `slow_link` and `support` serve this
//! workspace alone, and change with its tests.

#![forbid(unsafe_code)]

#[doc(hidden)]
pub mod comfyui;
mod controlnet;
#[doc(hidden)]
pub mod disk;
mod launcher;
mod lora;
mod minio;
#[doc(hidden)]
pub mod network;
#[doc(hidden)]
pub mod polling;
mod process;
mod production;
#[doc(hidden)]
pub mod slow_link;
#[cfg(feature = "support")]
#[doc(hidden)]
pub mod support;

pub use controlnet::write_controlnet;
pub use lora::lora;
pub use minio::Minio;
pub use production::{Model, Production, Ran, Worker, eventually};

use std::env;
use std::fs::{File, OpenOptions};
use std::io::Write as _;
use std::net::TcpListener;
use std::path::PathBuf;

/// Returns a program of this workspace, such as `atelierd`.
///
/// It is taken from the directory in `ATELIER_PROGRAMS`, or else from the build of the running test.
///
/// # Panics
/// If it has not been built.
#[must_use]
pub fn program(name: &str) -> PathBuf {
    let directory = env::var_os("ATELIER_PROGRAMS").map_or_else(build_directory, PathBuf::from);
    let program = directory.join(name);
    assert!(program.is_file(), "{} is missing; build with --workspace", program.display());
    program
}

/// Reports that the running test cannot run here. The caller then returns.
///
/// The report is appended to `skipped.txt` in the build directory, which `make test` prints last.
///
/// # Panics
/// With `CI=true`, so that a gate never passes without testing.
pub fn skip(missing: &str, remedy: &str) {
    let test = std::thread::current().name().unwrap_or("a test").to_owned();
    let report = format!("{test}: {missing}; {remedy}\n");
    assert!(env::var_os("CI").is_none_or(|ci| ci != "true"), "prerequisite missing: {report}");
    print!("skipped {report}");
    let list = build_directory().join("skipped.txt");
    let file = OpenOptions::new().create(true).append(true).open(list);
    file.and_then(|mut file| file.write_all(report.as_bytes())).expect("the list is writable");
}

/// Returns `target/<profile>`, which holds the running program, or somewhere below it the running test.
///
/// The layout below that directory is cargo's own, so it is recognized by cargo's lock file.
fn build_directory() -> PathBuf {
    let test = env::current_exe().expect("the running test has a path");
    let own = test.parent().expect("it is in a directory");
    own.ancestors().find(|it| it.join(".cargo-lock").exists()).unwrap_or(own).to_owned()
}

/// Returns how often a test repeats: `quick` times in `make test`, and `full` in `make test-full`.
pub fn rounds<T>(quick: T, full: T) -> T {
    // Nodes inherit the variable, and reject unknown ones that begin with `ATELIER_`.
    if env::var_os("TEST_FULL").is_some() { full } else { quick }
}

/// Reserves TCP ports on loopback until this process ends.
///
/// They are below the range of outgoing connections, and each has a lock file, so a port stays free while its
/// node is down and another test runs.
///
/// # Panics
/// If there are not enough free ports.
#[must_use]
pub fn free_ports(count: usize) -> Vec<u16> {
    let locks = env::temp_dir().join("atelier-test-ports");
    std::fs::create_dir_all(&locks).expect("the temporary directory is writable");
    let reserve = |port: &u16| {
        let Ok(lock) = File::create(locks.join(port.to_string())) else { return false };
        let is_free = lock.try_lock().is_ok() && TcpListener::bind(("127.0.0.1", *port)).is_ok();
        if is_free {
            std::mem::forget(lock);
        }
        is_free
    };
    let ports: Vec<u16> = (20_000..32_000).filter(reserve).take(count).collect();
    assert_eq!(ports.len(), count, "too few free ports");
    ports
}
